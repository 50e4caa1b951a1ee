//! The two ways to stop a reactor: signals, and a [`Stopper`]. Both only set a flag and wake the loop. A
//! [`Stopper`] can also freeze a reactor, which is how the demo imitates SIGSTOP for one of its nodes.
//!
//! SIGHUP makes a node reload its configuration. Only the demo, which has no configuration, exits when its terminal
//! closes, unless it was started with SIGHUP ignored, as by nohup.
//!
//! Before a reactor catches SIGTERM and SIGINT, they end the process at once: see [`exit_on_signals`].

use std::sync::{
    Arc, Condvar, LazyLock, Mutex, MutexGuard, PoisonError,
    atomic::{AtomicBool, Ordering},
};
use std::{env, io, os::unix::process::CommandExt as _, path::PathBuf, process::Command};

use mio::{Interest, Registry, Token, Waker};
use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGTERM},
    flag,
    low_level::raise,
};
use signal_hook_mio::v1_0::Signals;
use tracing::{error, info};

use crate::system::ignores_signal;

/// True until something takes over SIGTERM and SIGINT.
static UNCAUGHT: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));
/// Whether a SIGHUP has arrived. See [`defer_sighup`].
static GOT_SIGHUP: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Makes SIGTERM and SIGINT end the first process of a container, as they end any other process. The system drops
/// signals for process 1 unless it has a handler. The exit code is the one that a shell shows for a killed process.
pub fn exit_on_signals() -> io::Result<()> {
    if std::process::id() == 1 {
        for signal in [SIGTERM, SIGINT] {
            flag::register_conditional_shutdown(signal, 128 + signal, Arc::clone(&UNCAUGHT))?;
        }
    }
    Ok(())
}

/// Declares that the caller handles SIGTERM and SIGINT from now on, to shut down gracefully.
pub fn on_signals_caught() {
    UNCAUGHT.store(false, Ordering::SeqCst);
}

/// Catches the signals that stop a reactor without a configuration, and returns a flag that they set. This is for a
/// process that goes on while none of its reactors runs.
pub fn catch_stop_signals() -> io::Result<Arc<AtomicBool>> {
    let is_signalled = Arc::default();
    for signal in [SIGTERM, SIGINT].into_iter().chain((!ignores_signal(SIGHUP)).then_some(SIGHUP)) {
        flag::register(signal, Arc::clone(&is_signalled))?;
    }
    on_signals_caught();
    Ok(is_signalled)
}

/// Defers a SIGHUP until the reactor catches signals. It must not be dropped, because the files that it asks to reload
/// may have been read before it arrived.
pub fn defer_sighup() -> io::Result<()> {
    flag::register(SIGHUP, Arc::clone(&GOT_SIGHUP)).map(drop)
}

/// Starts the program again in the same process, unless it was told to stop.
#[derive(Debug)]
pub struct Restarter {
    program: PathBuf,
    is_signalled: Arc<AtomicBool>,
}

impl Restarter {
    /// From now on, SIGTERM and SIGINT end the process successfully while no reactor catches them.
    pub fn new() -> io::Result<Self> {
        let is_signalled = Arc::default();
        for signal in [SIGTERM, SIGINT] {
            flag::register(signal, Arc::clone(&is_signalled))?;
            flag::register_conditional_shutdown(signal, 0, Arc::clone(&UNCAUGHT))?;
        }
        Ok(Self { program: env::current_exe()?, is_signalled })
    }

    /// Returns only if SIGTERM or SIGINT was received, or with an error.
    pub fn restart(self) -> io::Result<()> {
        UNCAUGHT.store(true, Ordering::SeqCst);
        if self.is_signalled.load(Ordering::SeqCst) {
            return Ok(());
        }
        let mut arguments = env::args_os();
        let name = arguments.next().unwrap_or_default();
        Err(Command::new(self.program).arg0(name).args(arguments).exec())
    }
}

/// Stops one reactor, from any thread. Clones stop the same one.
#[derive(Clone, Debug)]
pub struct Stopper(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    is_requested: AtomicBool,
    is_killed: AtomicBool,
    freeze: Mutex<Freeze>,
    resumed: Condvar,
    waker: Waker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Freeze {
    Frozen,
    /// The reactor freezes when its turn has ended.
    Requested,
    Running,
}

impl Stopper {
    pub(crate) fn new(registry: &Registry, token: Token) -> io::Result<Self> {
        Ok(Self(Arc::new(Shared {
            is_requested: false.into(),
            is_killed: false.into(),
            freeze: Mutex::new(Freeze::Running),
            resumed: Condvar::new(),
            waker: Waker::new(registry, token)?,
        })))
    }

    /// Stops the reactor as SIGTERM does, even if it is frozen. Further calls change nothing.
    pub fn stop(&self) {
        self.0.is_requested.store(true, Ordering::Release);
        self.resume();
        self.wake();
    }

    /// Stops the reactor before its next turn, without telling peers or clients. To them it looks like a crash.
    pub fn kill(&self) {
        self.0.is_killed.store(true, Ordering::Release);
        self.resume();
        self.wake();
    }

    /// Asks the reactor to run no further turn until it is resumed. Its sockets stay open, so to peers and clients it
    /// looks like a process that has got SIGSTOP. [`Stopper::is_frozen`] tells when its last turn has ended.
    pub fn freeze(&self) {
        let mut freeze = self.lock_freeze();
        if *freeze == Freeze::Running {
            *freeze = Freeze::Requested;
            self.wake();
        }
    }

    /// Lets a frozen reactor go on.
    pub fn resume(&self) {
        *self.lock_freeze() = Freeze::Running;
        self.0.resumed.notify_one();
    }

    pub fn is_frozen(&self) -> bool {
        *self.lock_freeze() == Freeze::Frozen
    }

    /// Blocks the reactor's thread for as long as a freeze is wanted.
    pub(crate) fn wait_while_frozen(&self) {
        let mut freeze = self.lock_freeze();
        // A second freeze may have been requested before this thread has noticed the end of the first.
        while *freeze != Freeze::Running {
            *freeze = Freeze::Frozen;
            freeze = self.0.resumed.wait(freeze).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Wakes the loop.
    pub(crate) fn wake(&self) {
        if let Err(error) = self.0.waker.wake() {
            error!("can't wake the event loop: {error}");
        }
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.0.is_killed.load(Ordering::Acquire)
    }

    pub(crate) fn is_stop_requested(&self) -> bool {
        self.0.is_requested.load(Ordering::Acquire)
    }

    fn lock_freeze(&self) -> MutexGuard<'_, Freeze> {
        self.0.freeze.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// SIGTERM, SIGINT and SIGHUP as an event source. Each reactor of a process has its own, and each sees
/// every signal.
pub(crate) struct StopSignals(Signals);

/// Which signals have been received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReceivedSignals {
    /// SIGTERM or SIGINT.
    pub(crate) stop: bool,
    /// SIGHUP.
    pub(crate) sighup: bool,
}

impl StopSignals {
    /// Starts catching signals. If `reloads` is set, SIGHUP reloads the node's files instead of stopping it.
    pub(crate) fn catch(registry: &Registry, token: Token, reloads: bool) -> io::Result<Self> {
        let mut signals = Signals::new([SIGTERM, SIGINT])?;
        on_signals_caught();
        if reloads || !ignores_signal(SIGHUP) {
            signals.add_signal(SIGHUP)?;
        }
        registry.register(&mut signals, token, Interest::READABLE)?;
        if GOT_SIGHUP.load(Ordering::SeqCst) {
            raise(SIGHUP)?;
        }
        Ok(Self(signals))
    }

    /// Returns the signals received since the last call.
    pub(crate) fn take(&mut self) -> ReceivedSignals {
        let mut signalled = ReceivedSignals::default();
        for signal in self.0.pending() {
            info!("received {}", name_of(signal));
            signalled.sighup |= signal == SIGHUP;
            signalled.stop |= signal != SIGHUP;
        }
        signalled
    }
}

const fn name_of(signal: i32) -> &'static str {
    match signal {
        SIGHUP => "SIGHUP",
        SIGINT => "SIGINT",
        SIGTERM => "SIGTERM",
        _ => "a signal",
    }
}
