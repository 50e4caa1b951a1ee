//! Turns panics into failures.

use std::{
    cell::RefCell,
    panic::{PanicHookInfo, resume_unwind},
};

use super::failure::{Failure, Kind};

thread_local! {
    static PANIC: RefCell<Option<Failure>> = const { RefCell::new(None) };
}

/// Installs a panic hook that turns each panic into a failure of the running case. Call it once per process.
pub fn catch_panics() {
    std::panic::set_hook(Box::new(|info| PANIC.set(Some(failure_of(info)))));
}

/// Takes the last panic of this thread, after [`catch_panics`].
pub fn take() -> Option<Failure> {
    PANIC.take()
}

/// Ends the running case with a failure, from a place that can't return one.
pub fn abort(failure: Failure) -> ! {
    PANIC.set(Some(failure));
    resume_unwind(Box::new(()))
}

/// Converts a panic to a failure: a safety violation if the product panicked, and a harness failure if the simulator
/// did.
fn failure_of(info: &PanicHookInfo<'_>) -> Failure {
    let ours = |file: &str| file.starts_with("sim/") || file.contains("/turmoil-");
    let ours = info.location().is_some_and(|at| ours(at.file()));
    let kind = if ours { Kind::Harness } else { Kind::Safety };
    Failure::new(kind, "panic", &info.to_string().replace('\n', " "))
}
