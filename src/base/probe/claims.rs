//! Claims: what a node relies on or tells others, reported at the line of code where it does so.
//! The simulator sees all nodes, and judges whether a claim is true. Without the feature `hooks`
//! claims are not recorded, and cost nothing.

/// Whether claims are recorded. Otherwise nothing is computed for them.
pub const HEARD: bool = cfg!(feature = "hooks");

/// What a node relies on or says about a version of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub db: u8,
    pub key: Vec<u8>,
    pub version: u128,
    pub says: Says,
}

/// What a claim says about a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Says {
    /// These members have it or a newer one; one bit each.
    HeldBy(u64),
    HeldByMajority,
    /// The node removes it.
    TakenOut,
    /// A client is told that the key exists.
    Told,
}

/// A member has acknowledged a position of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    pub by: u16,
    /// That of the sender at that moment. It may take a higher one later in the same turn.
    pub incarnation: u64,
    pub generation: u64,
    pub pos: u64,
}

/// Anything else that a node does or hears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    /// A rule that must hold does not.
    Broken(&'static str),
    /// The node has recovered, because this peer has shown all that a voting member has.
    RecoveredFrom(u16),
    /// A peer begins to show all that it has.
    RepairPassBegun(u16),
    /// A peer has shown all that it has.
    RepairPassEnded(u16),
}

/// Everything that nodes have claimed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heard {
    pub claims: Vec<Claim>,
    pub acknowledged: Vec<Acknowledged>,
    pub words: Vec<Word>,
}

/// From now on a node relies on a majority having this version of a key, or a newer one.
#[inline]
pub fn held_by_majority(db: u8, key: &[u8], version: u128) {
    claim(Says::HeldByMajority, db, key, version);
}

/// The same of these members; one bit each.
#[inline]
pub fn held_by(members: u64, db: u8, key: &[u8], version: u128) {
    claim(Says::HeldBy(members), db, key, version);
}

/// A node removes this version of a key, which all others have or have removed.
#[inline]
pub fn taken_out(db: u8, key: &[u8], version: u128) {
    claim(Says::TakenOut, db, key, version);
}

#[inline]
fn claim(says: Says, db: u8, key: &[u8], version: u128) {
    hear(|heard| heard.claims.push(Claim { db, key: key.to_vec(), version, says }));
}

/// A node relies on this member having applied this session durably up to `pos`.
#[inline]
pub fn acknowledged(by: u16, (incarnation, generation): (u64, u64), pos: u64) {
    hear(|heard| heard.acknowledged.push(Acknowledged { by, incarnation, generation, pos }));
}

#[inline]
pub fn say(word: Word) {
    hear(|heard| heard.words.push(word));
}

/// Reports this rule if it is broken. It is not checked if nobody reads claims.
#[inline]
pub fn must(holds: impl FnOnce() -> bool, rule: &'static str) {
    if HEARD && !holds() {
        say(Word::Broken(rule));
    }
}

/// What a search has found, until its client is told.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Found(Vec<(u8, Box<[u8]>, u128)>);

impl Found {
    #[inline]
    pub fn push(&mut self, db: u8, key: &[u8], version: u128) {
        if HEARD {
            self.0.push((db, key.into(), version));
        }
    }

    pub fn told(&self) {
        self.0.iter().for_each(|(db, key, version)| claim(Says::Told, *db, key, *version));
    }
}

/// The keys that something touches, by their hashes. This is exact, which the node itself does not
/// need.
#[derive(Clone, Debug, Default)]
pub struct Touched(Vec<u64>);

impl Touched {
    pub fn push(&mut self, hash: u64) {
        if HEARD {
            self.0.push(hash);
        }
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    pub fn has(&self, hash: u64) -> bool {
        self.0.contains(&hash)
    }
}

#[cfg(feature = "hooks")]
pub use hooks::take_heard;

/// Records a claim.
#[cfg(feature = "hooks")]
fn hear(hear: impl FnOnce(&mut Heard)) {
    hooks::hear(hear);
}

#[cfg(not(feature = "hooks"))]
#[inline]
fn hear(_hear: impl FnOnce(&mut Heard)) {}

#[cfg(feature = "hooks")]
mod hooks {
    use std::cell::{Cell, RefCell};

    use super::Heard;

    thread_local! {
        /// None until somebody reads claims, so that they don't pile up.
        static HEARD: RefCell<Option<Heard>> = const { RefCell::new(None) };
        /// Whether there is anything in it: in most turns there is not.
        static ANY: Cell<bool> = const { Cell::new(false) };
    }

    pub(super) fn hear(hear: impl FnOnce(&mut Heard)) {
        HEARD.with_borrow_mut(|heard| {
            if let Some(heard) = heard {
                hear(heard);
                ANY.set(true);
            }
        });
    }

    /// What the nodes on this thread have claimed since the last call, if anything. The first call
    /// begins the recording.
    pub fn take_heard() -> Option<Heard> {
        if ANY.take() {
            return HEARD.replace(Some(Heard::default()));
        }
        HEARD.with_borrow_mut(|heard| {
            heard.get_or_insert_default();
        });
        None
    }
}
