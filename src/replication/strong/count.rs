//! A plain counter.

use std::hash::{Hash, Hasher};

/// A counter that is left out of the hash of the node's state.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count(u64);

impl Hash for Count {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Count {
    #[inline]
    pub const fn add(&mut self) {
        self.0 += 1;
    }

    #[inline]
    pub const fn get(self) -> u64 {
        self.0
    }
}
