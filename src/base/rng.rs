//! Randomness as an argument: the driver chooses the seed, so that a run can be repeated.

use std::hash::{Hash, Hasher};

use rand::{Rng as _, SeedableRng, rngs::StdRng};

/// Random numbers for the jitter of timers. Nothing that correctness depends on is random.
#[derive(Debug)]
pub struct Rng {
    generator: StdRng,
    seed: u64,
    /// How many numbers were drawn.
    drawn: u64,
}

/// The library's generator can't be cloned, so the clone starts from the seed and draws the same numbers again. Only
/// the exhaustive search clones nodes, and those have drawn few numbers.
impl Clone for Rng {
    fn clone(&self) -> Self {
        let mut copy = Self::new(self.seed);
        for _ in 0..self.drawn {
            copy.bits();
        }
        copy
    }
}

/// Hashes nothing: the generator does not count as state, because correctness does not depend on it.
impl Hash for Rng {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self { generator: StdRng::seed_from_u64(seed), seed, drawn: 0 }
    }

    /// Returns a number below `bound`, or 0 if `bound` is 0. For the small bounds of timers the bias is below 2^-32.
    pub fn below(&mut self, bound: u64) -> u64 {
        let product = u128::from(self.bits()) * u128::from(bound);
        (product >> 64) as u64
    }

    pub fn bits(&mut self) -> u64 {
        self.drawn += 1;
        self.generator.next_u64()
    }
}

#[cfg(test)]
mod tests {
    use super::Rng;

    #[test]
    fn a_seed_names_its_sequence_and_bounds_hold() {
        let (mut a, mut b, mut c) = (Rng::new(7), Rng::new(7), Rng::new(8));
        let from_a: Vec<u64> = (0..100).map(|_| a.below(10)).collect();
        let from_b: Vec<u64> = (0..100).map(|_| b.below(10)).collect();
        let from_c: Vec<u64> = (0..100).map(|_| c.below(10)).collect();
        assert_eq!(from_a, from_b);
        assert_ne!(from_a, from_c);
        assert!(from_a.iter().all(|n| *n < 10));
        assert!((0..10).all(|n| from_a.contains(&n)));
        assert_eq!(a.below(0), 0);
        assert_eq!(a.clone().bits(), a.bits());
    }
}
