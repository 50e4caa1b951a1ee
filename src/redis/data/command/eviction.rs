//! Which keys a node deletes when its data reach the memory limit.

use std::{fmt, str::FromStr};

/// Redis' `maxmemory-policy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// How keys are chosen for eviction, or `None` if nothing is evicted.
    pub order: Option<Order>,
    /// Whether only keys with an expiry are evicted.
    pub volatile: bool,
}

/// Which keys are evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Lru,
    Lfu,
    Random,
    /// The keys that would expire soonest.
    Ttl,
}

/// The policies by name, in the order in which Redis' error message lists them.
const POLICIES: [(&str, Policy); 8] = [
    ("volatile-lru", Policy { order: Some(Order::Lru), volatile: true }),
    ("volatile-lfu", Policy { order: Some(Order::Lfu), volatile: true }),
    ("volatile-random", Policy { order: Some(Order::Random), volatile: true }),
    ("volatile-ttl", Policy { order: Some(Order::Ttl), volatile: true }),
    ("allkeys-lru", Policy { order: Some(Order::Lru), volatile: false }),
    ("allkeys-lfu", Policy { order: Some(Order::Lfu), volatile: false }),
    ("allkeys-random", Policy { order: Some(Order::Random), volatile: false }),
    ("noeviction", Policy::NONE),
];

impl Policy {
    pub const NONE: Self = Self { order: None, volatile: false };

    #[must_use]
    pub const fn scope(self) -> Scope {
        match self.order {
            None => Scope::NoKeys,
            Some(_) if self.volatile => Scope::Volatile,
            Some(_) => Scope::AllKeys,
        }
    }

    /// Returns this policy, limited to the keys of `scope`.
    #[inline]
    #[must_use]
    pub const fn within(self, scope: Scope) -> Self {
        match (scope, self.order) {
            (Scope::NoKeys, _) | (_, None) => Self::NONE,
            (Scope::Volatile, order) => Self { order, volatile: true },
            (Scope::AllKeys, _) => self,
        }
    }
}

/// The keys that a policy may evict. The most cautious scope comes first, and members send each other its number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    #[default]
    NoKeys = 0,
    Volatile = 1,
    AllKeys = 2,
}

impl Scope {
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        [Self::NoKeys, Self::Volatile, Self::AllKeys].into_iter().find(|it| *it as u8 == number)
    }
}

impl FromStr for Policy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = POLICIES.iter().find(|(name, _)| text.eq_ignore_ascii_case(name));
        named.map(|(_, policy)| *policy).ok_or_else(|| {
            let names = POLICIES.map(|(name, _)| name).join(", ");
            format!("argument(s) must be one of the following: {names}")
        })
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = POLICIES.iter().find(|(_, policy)| policy == self);
        f.write_str(named.map_or("noeviction", |(name, _)| name))
    }
}
