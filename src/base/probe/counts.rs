//! How often each hook was reached on this thread.

use super::Hook;
use std::cell::Cell;

/// Hooks that were reached, and how often, in the order of [`Hook::ALL`].
pub type Passed = Vec<(Hook, u32)>;

const WORDS: usize = Hook::ALL.len().div_ceil(64);

thread_local! {
    static PASSED: [Cell<u32>; Hook::ALL.len()] = const { [const { Cell::new(0) }; Hook::ALL.len()] };
    /// A bit for each hook that was reached since the last `take_reached`. Most turns reach few or none.
    static WHICH: [Cell<u64>; WORDS] = const { [const { Cell::new(0) }; WORDS] };
}

pub fn reached(hook: Hook) {
    let place = hook as usize;
    PASSED.with(|passed| passed[place].set(passed[place].get().wrapping_add(1)));
    WHICH.with(|which| {
        let word = &which[place / 64];
        word.set(word.get() | 1 << (place % 64));
    });
}

/// Returns the hooks that this thread has reached since the last call, and how often.
pub fn take_reached() -> Passed {
    let mut taken = Vec::new();
    WHICH.with(|which| {
        for (word, bits) in which.iter().enumerate() {
            let mut bits = bits.take();
            while bits > 0 {
                let hook = Hook::ALL[word * 64 + bits.trailing_zeros() as usize];
                let count = PASSED.with(|passed| passed[hook as usize].take());
                taken.push((hook, count));
                bits &= bits - 1;
            }
        }
    });
    taken
}
