//! Which keys a node deletes when its data reach the memory limit.

use std::{fmt, str::FromStr};

use base::record::Db;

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

/// The databases whose keys may be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caches([bool; Db::COUNT]);

impl Caches {
    /// Databases 1 and 2. Locks and counters in database 0 must not be evicted unless the operator allows it.
    pub const DEFAULT: Self = Self([false, true, true]);

    pub fn has(self, db: Db) -> bool {
        self.0.get(db.index()) == Some(&true)
    }

    pub fn iter(self) -> impl Iterator<Item = Db> {
        Db::ALL.into_iter().filter(move |db| self.has(*db))
    }
}

impl FromStr for Caches {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let mut caches = Self([false; Db::COUNT]);
        for number in text.split(',') {
            let db = number.trim().parse().ok().and_then(Db::new);
            caches.0[db.ok_or("argument must be a list of databases, like 0,1,2")?.index()] = true;
        }
        Ok(caches)
    }
}

impl fmt::Display for Caches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers: Vec<String> = self.iter().map(|db| db.number().to_string()).collect();
        f.write_str(&numbers.join(","))
    }
}
