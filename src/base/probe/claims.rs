//! Claims: facts that a node relies on or reports to others, recorded at the line of code where it does so. The
//! simulator sees all nodes, and checks whether each claim is true. Without the feature `probes` claims are not
//! recorded, and cost nothing.

/// Whether claims are recorded. Otherwise nothing is computed for them.
pub const HEARD: bool = cfg!(feature = "probes");

/// A fact about a version of a key that a node relies on or reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub db: u8,
    pub key: Vec<u8>,
    pub version: u128,
    pub says: Says,
}

/// What a claim asserts about a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Says {
    /// These members (one bit each) have this version or a newer one.
    HeldBy(u64),
    HeldByMajority,
    /// The node removes this version.
    TakenOut,
    /// A client is told that the key exists.
    Replied,
}

/// A member has acknowledged a position of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    pub by: u16,
    /// The incarnation of the stream's sender at that moment. The sender may take a higher one later in the same turn.
    pub incarnation: u64,
    pub generation: u64,
    pub pos: u64,
}

/// Any other event that a node reports to the simulator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    /// The invariant with this description is violated.
    Broken(&'static str),
    /// The node has recovered, because this peer has offered it all the data that a voting member has.
    RecoveredFrom(u16),
    /// A repair pass has started, in which this peer offers all its data.
    RepairPassBegun(u16),
    /// The repair pass from this peer has ended: the peer has offered all its data.
    RepairPassEnded(u16),
}

/// Everything that nodes have claimed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heard {
    pub claims: Vec<Claim>,
    pub acknowledged: Vec<Acknowledged>,
    pub words: Vec<Word>,
}

/// Claims that a majority has this version of a key, or a newer one. The node relies on that from here on.
#[inline]
pub fn held_by_majority(db: u8, key: &[u8], version: u128) {
    claim(Says::HeldByMajority, db, key, version);
}

/// Claims that these members (one bit each) have this version of a key, or a newer one.
#[inline]
pub fn held_by(members: u64, db: u8, key: &[u8], version: u128) {
    claim(Says::HeldBy(members), db, key, version);
}

/// Claims that the node removes this version of a key, and that all other members have it or have removed it.
#[inline]
pub fn taken_out(db: u8, key: &[u8], version: u128) {
    claim(Says::TakenOut, db, key, version);
}

#[inline]
fn claim(says: Says, db: u8, key: &[u8], version: u128) {
    hear(|heard| heard.claims.push(Claim { db, key: key.to_vec(), version, says }));
}

/// Claims that member `by` has durably applied the stream of this session up to `pos`.
#[inline]
pub fn acknowledged(by: u16, (incarnation, generation): (u64, u64), pos: u64) {
    hear(|heard| heard.acknowledged.push(Acknowledged { by, incarnation, generation, pos }));
}

#[inline]
pub fn say(word: Word) {
    hear(|heard| heard.words.push(word));
}

/// Reports `rule` as violated if `holds` returns false. `holds` is called only if claims are recorded.
#[inline]
pub fn must(holds: impl FnOnce() -> bool, rule: &'static str) {
    if HEARD && !holds() {
        say(Word::Broken(rule));
    }
}

/// The keys that a search has found, as (database, key, version). They are claimed when the client gets the reply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Found(Vec<(u8, Box<[u8]>, u128)>);

impl Found {
    #[inline]
    pub fn push(&mut self, db: u8, key: &[u8], version: u128) {
        if HEARD {
            self.0.push((db, key.into(), version));
        }
    }

    pub fn replied(&self) {
        self.0.iter().for_each(|(db, key, version)| claim(Says::Replied, *db, key, *version));
    }
}

/// The exact set of the hashes of the keys that something touches. Only the checks need it to be exact, not the node
/// itself.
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

#[cfg(feature = "probes")]
pub use hooks::take_heard;

/// Records a claim.
#[cfg(feature = "probes")]
fn hear(hear: impl FnOnce(&mut Heard)) {
    hooks::hear(hear);
}

#[cfg(not(feature = "probes"))]
#[inline]
fn hear(_hear: impl FnOnce(&mut Heard)) {}

#[cfg(feature = "probes")]
mod hooks {
    use std::cell::{Cell, RefCell};

    use super::Heard;

    thread_local! {
        /// The recorded claims. `None` until somebody reads claims, so that they don't pile up.
        static HEARD: RefCell<Option<Heard>> = const { RefCell::new(None) };
        /// Whether `HEARD` contains anything. In most turns it does not.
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

    /// Returns what the nodes on this thread have claimed since the last call, if anything. The first call starts the
    /// recording.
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
