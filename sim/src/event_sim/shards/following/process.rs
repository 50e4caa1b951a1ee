//! A simulated process, whose blocking code runs on real threads.
//!
//! Either the simulator runs, or exactly one of the threads. A thread runs until it blocks, and then wakes the next
//! one, which the seed chooses, or the simulator if none can run. No simulated time passes meanwhile. A socket is only
//! a pair of buffers, which the simulator fills and empties.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, ErrorKind, Read, Write},
    net::SocketAddr,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use base::probe::{Mutant, planted};
use tool::runtime::{self, Simulator, Socket};

use crate::{
    chance::Chance,
    oracle::{Failure, Kind, panics},
};

/// The size of each buffer of a socket.
pub(super) const BUFFER_SIZE: usize = 64 << 10;

/// Dropping a process kills it.
pub(super) struct Process {
    shared: Shared,
    main: Option<JoinHandle<()>>,
}

#[derive(Clone)]
struct Shared(Arc<Mutex<State>>);

pub(super) struct State {
    pub(super) sockets: BTreeMap<usize, Buffers>,
    pub(super) output: String,
    /// What the main thread has returned.
    pub(super) outcome: Option<Result<(), String>>,
    pub(super) panic: Option<Failure>,
    threads: BTreeMap<usize, Waiter>,
    /// The number of the next thread or socket.
    next_id: usize,
    /// The thread that runs, or `None` while the simulator does.
    running: Option<usize>,
    simulator: thread::Thread,
    is_killed: bool,
    /// The `Instant` that stands for the start of the run.
    origin: Instant,
    now_us: u64,
    chance: Chance,
    mutant: Option<Mutant>,
}

#[derive(Default)]
pub(super) struct Buffers {
    pub(super) port: u16,
    pub(super) is_connected: bool,
    pub(super) received: VecDeque<u8>,
    pub(super) unsent: Vec<u8>,
    /// Whether the end of the stream follows `received`.
    pub(super) has_ended: bool,
    pub(super) error: Option<ErrorKind>,
    /// Whether the process has closed the socket.
    pub(super) is_dropped: bool,
}

struct Waiter {
    /// `None` until the real thread has started.
    thread: Option<thread::Thread>,
    wait: Wait,
    until_us: u64,
}

/// What a thread waits for, besides its timeout.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    Connect(usize),
    Notify(usize),
    Read(usize),
    Time,
    Write(usize),
}

/// One thread's view of its process.
#[derive(Clone)]
struct Thread {
    shared: Shared,
    id: usize,
}

struct Stream {
    shared: Shared,
    id: usize,
    port: u16,
    timeout: Duration,
}

impl Process {
    /// Creates a process, which begins with the first call of [`Self::run`].
    pub(super) fn spawn(
        chance: Chance,
        main: impl FnOnce() -> Result<(), String> + Send + 'static,
    ) -> Self {
        let shared = Shared(Arc::new(Mutex::new(State {
            sockets: BTreeMap::new(),
            output: String::new(),
            outcome: None,
            panic: None,
            threads: BTreeMap::new(),
            next_id: 0,
            running: None,
            simulator: thread::current(),
            is_killed: false,
            origin: Instant::now(),
            now_us: 0,
            chance,
            mutant: Mutant::ALL.iter().copied().find(|mutant| planted(*mutant)),
        })));
        let own = shared.add_thread();
        let main = thread::spawn(move || {
            runtime::simulate(Arc::new(own.clone()));
            let outcome = catch_unwind(AssertUnwindSafe(|| {
                own.begin_thread();
                main()
            }));
            match outcome {
                Ok(outcome) => own.shared.lock().outcome = Some(outcome),
                Err(_) => {
                    let unknown = || Failure::new(Kind::Safety, "panic", "the tool has panicked");
                    own.shared
                        .lock()
                        .panic
                        .get_or_insert_with(|| panics::take().unwrap_or_else(unknown));
                }
            }
            own.end_thread();
        });
        Self { shared, main: Some(main) }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.shared.lock()
    }

    /// Runs the threads until all are blocked.
    pub(super) fn run(&self, now_us: u64) {
        self.state().now_us = now_us;
        self.shared.wake_next();
        while self.state().running.is_some() {
            thread::park();
        }
    }

    /// Returns the time from which a thread can run, unless a socket changes.
    pub(super) fn due_us(&self) -> u64 {
        let state = self.state();
        state.threads.values().map(|waiter| state.due_us(waiter)).min().unwrap_or(u64::MAX)
    }
}

impl Drop for Process {
    /// All threads unwind at once, but nobody looks at their state any more. The main thread joins the others.
    fn drop(&mut self) {
        let mut state = self.state();
        state.is_killed = true;
        state.threads.values().flat_map(|waiter| &waiter.thread).for_each(thread::Thread::unpark);
        drop(state);
        if let Some(main) = self.main.take() {
            let _ = main.join();
        }
    }
}

impl State {
    fn due_us(&self, waiter: &Waiter) -> u64 {
        if self.is_ready(waiter.wait) { 0 } else { waiter.until_us }
    }

    fn is_ready(&self, wait: Wait) -> bool {
        let holds = |id, is_ready: fn(&Buffers) -> bool| {
            let buffers = &self.sockets[&id];
            buffers.error.is_some() || is_ready(buffers)
        };
        match wait {
            Wait::Connect(id) => holds(id, |it| it.is_connected),
            Wait::Read(id) => holds(id, |it| it.has_ended || !it.received.is_empty()),
            Wait::Write(id) => holds(id, |it| it.unsent.len() <= BUFFER_SIZE / 2),
            Wait::Notify(_) | Wait::Time => false,
        }
    }

    const fn take_id(&mut self) -> usize {
        self.next_id += 1;
        self.next_id
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add_thread(&self) -> Thread {
        let mut state = self.lock();
        let id = state.take_id();
        state.threads.insert(id, Waiter { thread: None, wait: Wait::Time, until_us: 0 });
        Thread { shared: self.clone(), id }
    }

    /// Gives the turn to a thread that can run, or else to the simulator.
    fn wake_next(&self) {
        let mut state = self.lock();
        if state.is_killed {
            return;
        }
        // The tool may catch a panic, and wait for its other threads.
        if state.panic.is_none() && state.running.is_some() {
            state.panic = panics::take();
        }
        let due = state.threads.iter().filter(|(_, waiter)| state.due_us(waiter) <= state.now_us);
        let due = Vec::from_iter(due.map(|(id, _)| *id));
        state.running = if due.is_empty() { None } else { Some(state.chance.pick(&due)) };
        let next = match state.running {
            Some(id) => state.threads[&id].thread.clone(),
            None => Some(state.simulator.clone()),
        };
        drop(state);
        next.iter().for_each(thread::Thread::unpark);
    }

    /// Blocks the running thread.
    fn block(&self, wait: Wait, timeout: Duration) {
        let mut state = self.lock();
        let timeout_us = u64::try_from(timeout.as_nanos().div_ceil(1000)).unwrap_or(u64::MAX);
        let (own, until_us) = (state.running, state.now_us.saturating_add(timeout_us.max(1)));
        if let Some(waiter) = own.and_then(|id| state.threads.get_mut(&id)) {
            (waiter.wait, waiter.until_us) = (wait, until_us);
        }
        drop(state);
        self.wake_next();
        self.await_turn(own);
    }

    /// Parks a thread until it may run. Unwinds it if the process is killed, unless it is unwinding already.
    fn await_turn(&self, own: Option<usize>) {
        loop {
            let state = self.lock();
            let (is_killed, running) = (state.is_killed, state.running);
            drop(state);
            if is_killed && !thread::panicking() {
                resume_unwind(Box::new(()));
            } else if is_killed || running == own {
                return;
            }
            thread::park();
        }
    }
}

impl Simulator for Thread {
    fn now(&self) -> Instant {
        let state = self.shared.lock();
        state.origin + Duration::from_micros(state.now_us)
    }

    fn random(&self) -> u64 {
        self.shared.lock().chance.bits()
    }

    fn print(&self, text: &str) {
        self.shared.lock().output.push_str(text);
    }

    fn connect(&self, _host: &str, port: u16, timeout: Duration) -> io::Result<Box<dyn Socket>> {
        let id = self.shared.lock().take_id();
        self.shared.lock().sockets.insert(id, Buffers { port, ..Buffers::default() });
        let stream = Stream { shared: self.shared.clone(), id, port, timeout };
        stream.when(Wait::Connect(id), |_| Ok(()))?;
        Ok(Box::new(stream))
    }

    fn wait(&self, key: Option<usize>, timeout: Duration) {
        self.shared.block(key.map_or(Wait::Time, Wait::Notify), timeout);
    }

    fn notify(&self, key: usize) {
        for waiter in self.shared.lock().threads.values_mut() {
            if waiter.wait == Wait::Notify(key) {
                waiter.until_us = 0;
            }
        }
    }

    fn add_thread(&self) -> Arc<dyn Simulator> {
        Arc::new(self.shared.add_thread())
    }

    fn begin_thread(&self) {
        let mut state = self.shared.lock();
        base::probe::plant(state.mutant);
        state.threads.entry(self.id).and_modify(|waiter| waiter.thread = Some(thread::current()));
        drop(state);
        self.shared.await_turn(Some(self.id));
    }

    fn end_thread(&self) {
        self.shared.lock().threads.remove(&self.id);
        self.shared.wake_next();
    }
}

impl Stream {
    /// Uses the buffers once they are ready.
    fn when<T>(
        &self,
        wait: Wait,
        work: impl FnOnce(&mut Buffers) -> io::Result<T>,
    ) -> io::Result<T> {
        if !self.shared.lock().is_ready(wait) {
            self.shared.block(wait, self.timeout);
        }
        let mut state = self.shared.lock();
        if !state.is_ready(wait) {
            return Err(ErrorKind::TimedOut.into());
        }
        let buffers = state.sockets.get_mut(&self.id).expect("a socket stays until it is dropped");
        buffers.error.map_or_else(|| work(buffers), |kind| Err(kind.into()))
    }
}

impl Read for Stream {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.when(Wait::Read(self.id), |buffers| buffers.received.read(bytes))
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.when(Wait::Write(self.id), |buffers| {
            let size = bytes.len().min(BUFFER_SIZE - buffers.unsent.len());
            buffers.unsent.write(&bytes[..size])
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Socket for Stream {
    fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.timeout = timeout;
        Ok(())
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], self.port).into())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.shared.lock().sockets.entry(self.id).and_modify(|buffers| buffers.is_dropped = true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_decides_the_order_of_threads() {
        let order = |seed| {
            let process = Process::spawn(Chance::new(seed, "test", 0), || {
                runtime::in_parallel(0..8, |number| tool::output::print(format_args!("{number}")));
                Ok(())
            });
            process.run(0);
            assert_eq!(process.state().outcome, Some(Ok(())));
            process.state().output.clone()
        };
        assert_eq!(order(1), order(1));
        assert_ne!(order(1), order(2));
    }

    #[test]
    fn a_kill_ends_all_threads() {
        let held = Arc::new(());
        let shares = [Arc::clone(&held), Arc::clone(&held)];
        let process = Process::spawn(Chance::new(1, "test", 0), || {
            runtime::in_parallel(shares, |_share| runtime::sleep(Duration::from_secs(1)));
            Ok(())
        });
        process.run(5);
        assert_eq!((process.due_us(), Arc::strong_count(&held)), (1_000_005, 3));
        drop(process);
        assert_eq!(Arc::strong_count(&held), 1);
    }

    #[test]
    fn a_panic_is_a_failure() {
        let process = Process::spawn(Chance::new(1, "test", 0), || {
            runtime::scope(|scope| scope.spawn(|| panic!("on purpose")));
            Ok(())
        });
        process.run(0);
        assert!(process.state().panic.is_some());
    }
}
