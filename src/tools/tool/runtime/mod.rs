//! The clock, randomness, sockets and threads of a subcommand.
//!
//! They come from the operating system, unless the thread runs under a [`Simulator`]. That lets one thread run at a
//! time, in an order that its seed decides. So blocking code is deterministic if it uses this module for all four, and
//! holds no lock while it waits.

mod monitor;
mod threads;

use std::{
    cell::RefCell,
    hash::{BuildHasher as _, RandomState},
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

pub use monitor::Monitor;
pub use threads::{Scope, in_parallel, scope};

/// A blocking byte stream to a server.
pub trait Socket: Read + Write + Send {
    /// Sets the timeout of each later read and write.
    fn set_timeout(&mut self, timeout: Duration) -> io::Result<()>;

    fn peer_address(&self) -> io::Result<SocketAddr>;
}

impl Socket for TcpStream {
    fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.set_read_timeout(Some(timeout))?;
        self.set_write_timeout(Some(timeout))
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.peer_addr()
    }
}

/// The operating system as one thread of a simulated process sees it. To kill the process, the methods that block
/// unwind.
pub trait Simulator: Send + Sync {
    fn now(&self) -> Instant;

    fn random(&self) -> u64;

    /// Takes what the process writes to stdout or stderr.
    fn print(&self, text: &str);

    fn connect(&self, host: &str, port: u16, timeout: Duration) -> io::Result<Box<dyn Socket>>;

    /// Blocks until `timeout` has passed, or another thread calls `notify` with `key`. Keys differ between runs, so
    /// only their equality may matter.
    fn wait(&self, key: Option<usize>, timeout: Duration);

    fn notify(&self, key: usize);

    /// Registers a thread that is about to be spawned.
    fn add_thread(&self) -> Arc<dyn Simulator>;

    /// Blocks a new thread until its first turn.
    fn begin_thread(&self);

    fn end_thread(&self);
}

thread_local! {
    static SIMULATOR: RefCell<Option<Arc<dyn Simulator>>> = const { RefCell::new(None) };
}

/// Puts the current thread, and those that it spawns, under a simulator.
pub fn simulate(simulator: Arc<dyn Simulator>) {
    SIMULATOR.set(Some(simulator));
}

pub fn simulator() -> Option<Arc<dyn Simulator>> {
    SIMULATOR.with_borrow(Clone::clone)
}

pub fn now() -> Instant {
    simulator().map_or_else(Instant::now, |simulator| simulator.now())
}

pub fn since(earlier: Instant) -> Duration {
    now().saturating_duration_since(earlier)
}

pub fn sleep(time: Duration) {
    match simulator() {
        Some(simulator) => simulator.wait(None, time),
        None => thread::sleep(time),
    }
}

/// Returns a number for a name that must not occur twice. It is no secret.
pub fn random() -> u64 {
    simulator().map_or_else(|| RandomState::new().hash_one(0), |simulator| simulator.random())
}
