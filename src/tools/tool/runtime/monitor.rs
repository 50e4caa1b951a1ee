//! A value that threads share, and whose changes they can wait for.

use std::{
    ptr,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use super::{now, simulator, since};

#[derive(Default)]
pub struct Monitor<T> {
    value: Mutex<T>,
    changed: Condvar,
}

impl<T> Monitor<T> {
    pub const fn new(value: T) -> Self {
        Self { value: Mutex::new(value), changed: Condvar::new() }
    }

    /// Locks the value, without waking anybody.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.value.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the value, and wakes the threads that wait.
    pub fn update<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let result = change(&mut self.lock());
        match simulator() {
            Some(simulator) => simulator.notify(self.key()),
            None => self.changed.notify_all(),
        }
        result
    }

    /// Locks the value once `is_ready` holds, or `timeout` has passed. That may be `Duration::MAX`.
    pub fn wait_until(
        &self,
        timeout: Duration,
        is_ready: impl Fn(&T) -> bool,
    ) -> MutexGuard<'_, T> {
        let Some(simulator) = simulator() else {
            let waited = self.changed.wait_timeout_while(self.lock(), timeout, |it| !is_ready(it));
            return waited.unwrap_or_else(PoisonError::into_inner).0;
        };
        let begun = now();
        while !is_ready(&self.lock()) && since(begun) < timeout {
            simulator.wait(Some(self.key()), timeout.saturating_sub(since(begun)));
        }
        self.lock()
    }

    fn key(&self) -> usize {
        ptr::from_ref(self).addr()
    }
}
