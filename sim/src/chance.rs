//! Random numbers without shared state: each one is a hash of what it is used for.
//!
//! A number is determined by seed, domain, entity and counter, so it does not depend on what was drawn before. Removing
//! a fault from a case or adding a client changes nothing else. The domain names are part of the hash, so renaming one
//! would change the case of every seed and must be avoided.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Size of the buffer that is hashed. It must fit an entity, a counter and the longest domain name.
const NAME_SIZE_MAX: usize = 64;

/// A sequence of random numbers.
#[derive(Clone, Debug)]
pub struct Chance {
    seed: u64,
    domain: &'static str,
    entity: u64,
    counter: u64,
}

impl Chance {
    /// Returns the sequence for `entity` (such as a client, fault or link) in `domain`, which names what the numbers
    /// are used for.
    pub const fn new(seed: u64, domain: &'static str, entity: u64) -> Self {
        Self { seed, domain, entity, counter: 0 }
    }

    pub fn bits(&mut self) -> u64 {
        let (numbers, end) = (16, 16 + self.domain.len());
        let mut name = [0; NAME_SIZE_MAX];
        name[..8].copy_from_slice(&self.entity.to_le_bytes());
        name[8..numbers].copy_from_slice(&self.counter.to_le_bytes());
        name[numbers..end].copy_from_slice(self.domain.as_bytes());
        self.counter += 1;
        xxh3_64_with_seed(&name[..end], self.seed)
    }

    /// Returns a number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "nothing is below zero");
        ((u128::from(self.bits()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a number from `low` to `high`, inclusive.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "nothing is between {low} and {high}");
        low + self.below(high - low + 1)
    }

    /// Returns true with a probability of `share` percent.
    pub fn percent(&mut self, share: u64) -> bool {
        self.below(100) < share
    }

    /// Returns one of `choices`, which must not be empty.
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::Chance;

    #[test]
    fn a_number_depends_on_its_name_only() {
        let first = |seed, domain, entity| Chance::new(seed, domain, entity).bits();
        assert_eq!(first(1, "fault", 2), first(1, "fault", 2));
        assert_ne!(first(1, "fault", 2), first(2, "fault", 2));
        assert_ne!(first(1, "fault", 2), first(1, "client", 2));
        assert_ne!(first(1, "fault", 2), first(1, "fault", 3));
        let mut chance = Chance::new(1, "fault", 2);
        assert_ne!(chance.bits(), chance.bits());
    }

    #[test]
    fn numbers_keep_their_bounds_and_reach_them() {
        let mut chance = Chance::new(7, "bounds", 0);
        let drawn: Vec<u64> = (0..200).map(|_| chance.between(3, 6)).collect();
        assert!((3..=6).all(|number| drawn.contains(&number)));
        assert!(drawn.iter().all(|number| (3..=6).contains(number)));
    }
}
