//! Scoped threads, like those of `std`, which a simulator can schedule.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::Arc,
    thread,
    time::Duration,
};

use super::{Monitor, simulate, simulator};

pub struct Scope<'scope, 'env> {
    inner: &'scope thread::Scope<'scope, 'env>,
    threads: Arc<Monitor<Threads>>,
}

#[derive(Default)]
struct Threads {
    running: usize,
    first_panic: Option<Box<dyn Any + Send>>,
}

impl<'scope> Scope<'scope, '_> {
    pub fn spawn(&self, work: impl FnOnce() + Send + 'scope) {
        let threads = Arc::clone(&self.threads);
        let simulator = simulator().map(|parent| parent.add_thread());
        threads.lock().running += 1;
        self.inner.spawn(move || {
            let outcome = catch_unwind(AssertUnwindSafe(|| {
                if let Some(simulator) = &simulator {
                    simulate(Arc::clone(simulator));
                    simulator.begin_thread();
                }
                work();
            }));
            threads.update(|threads| {
                threads.running -= 1;
                threads.first_panic = threads.first_panic.take().or_else(|| outcome.err());
            });
            if let Some(simulator) = simulator {
                simulator.end_thread();
            }
        });
    }

    /// Waits for at most `timeout`, and returns whether all spawned threads have ended.
    pub fn join(&self, timeout: Duration) -> bool {
        self.threads.wait_until(timeout, |threads| threads.running == 0).running == 0
    }
}

/// Runs `work`, and waits for the threads that it has spawned. A panic of one of them continues here.
pub fn scope<'env, T>(work: impl for<'scope> FnOnce(&Scope<'scope, 'env>) -> T) -> T {
    thread::scope(|inner| {
        let scope = Scope { inner, threads: Arc::default() };
        let outcome = catch_unwind(AssertUnwindSafe(|| work(&scope)));
        scope.join(Duration::MAX);
        let first_panic = scope.threads.lock().first_panic.take();
        match (outcome, first_panic) {
            (Ok(result), None) => result,
            (_, Some(panic)) | (Err(panic), None) => resume_unwind(panic),
        }
    })
}

/// Runs `work` for all items at once, and returns the results in their order.
pub fn in_parallel<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    let (items, work) = (Vec::from_iter(items), &work);
    let mut results = Vec::from_iter(items.iter().map(|_| None));
    scope(|scope| {
        for (item, result) in items.into_iter().zip(&mut results) {
            scope.spawn(move || *result = Some(work(item)));
        }
    });
    results.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_run_at_once_and_results_keep_their_order() {
        let turn = Monitor::new(2);
        let results = in_parallel(0..3, |own| {
            let seen = *turn.wait_until(Duration::from_secs(20), |turn| *turn == own);
            turn.update(|turn| *turn -= 1);
            seen
        });
        assert_eq!(results, [0, 1, 2]);
    }

    #[test]
    fn the_panic_of_a_thread_reaches_its_scope() {
        let outcome = catch_unwind(|| scope(|scope| scope.spawn(|| resume_unwind(Box::new(7)))));
        assert_eq!(outcome.unwrap_err().downcast_ref(), Some(&7));
    }
}
