//! Eviction: a cursor cycles through all keys, and the least valuable eighth of each sample is deleted.
//!
//! An eviction is a deletion like a client's, or else repair would bring the key back. In the strong databases only the
//! leader evicts, and followers tell it which keys their clients use. In the weaker databases the node with active
//! clients evicts, because it knows what they read.
//!
//! A key that has an expiry in an outdated replica may have none by now. So the quorum database asks a majority first,
//! and in the eventual database a volatile policy waits until this node has caught up.

use std::collections::BTreeSet;

use crate::{
    memory::{counted, excess},
    usage::Usage,
};
use base::{
    buffer::ShortBytes,
    members::Votes,
    record::{Db, Version},
    shares,
    slot::Slot,
    time::{Instant, Millis, Now},
};
use cluster::Advice;
use data::{
    command::{eviction::Order, op::Answer, parameters::Settings},
    store::{
        Databases, PageCursor, RECORD_COST,
        strong::{KeyHeader, StrongDb},
    },
};
use peers::{Peers, reply_to::ReplyTo};

/// Number of keys in a full sample. One victim is chosen for every [`KEYS_PER_VICTIM`] of them.
const SAMPLE: usize = 64;
const KEYS_PER_VICTIM: usize = 8;
/// Number of records and slots that a turn examines, a fraction of a millisecond of work. The turn examines one more
/// for each byte that it has written, so that eviction keeps up.
const LOOKS_PER_TURN: u64 = 4096;
const LOOKS_MAX: u64 = 1 << 18;
/// Pause after a full cycle in which nothing could be evicted. Also the time allowed for the evictions of other nodes
/// to arrive.
const PAUSE: Millis = Millis(100);

#[derive(Clone, Debug, Default)]
pub struct Eviction {
    pub evicted: u64,
    /// Whether a client has used a key or changed the limit in this turn.
    pub is_asked: bool,
    /// Until when this node counts as having active clients. Their writes have arrived by then.
    active_until: Instant,
    /// When to continue evicting, while the data are above the limit.
    pub due_at: Option<Instant>,
    /// Peers that have completed a repair pass to this node on their current link.
    pub current: Votes,
    /// Bytes of the quorum database whose eviction waits for a majority.
    pending: u64,
    /// The hashes of those keys. They are still in the database, and must not be chosen again meanwhile.
    pending_keys: BTreeSet<u64>,
    /// Bytes that counted against the limit after the last turn.
    counted: u64,
    /// The limit of the data in the last turn, or 0 for none.
    limit: u64,
    /// Number of records and slots that this turn may still examine.
    looks: u64,
    /// Position of the cursor: `slot * Db::COUNT` plus the index of the database.
    table: usize,
    /// The strong database that the cursor is in, while `table` points to the strong databases.
    strong_db: StrongDb,
    page: PageCursor,
    /// Number of tables that the current sample has covered.
    tables: usize,
    sample: Vec<Candidate>,
    /// The keys chosen for eviction, with the least valuable last.
    victims: Vec<Candidate>,
}

#[derive(Clone, Debug)]
pub struct Candidate {
    worth: u64,
    pub db: Db,
    pub strong_db: StrongDb,
    pub key: ShortBytes,
    version: Version,
}

/// The state and settings by which victims are chosen.
pub struct Cache<'a> {
    pub databases: Databases<'a>,
    pub settings: &'a Settings,
    pub usage: &'a Usage,
    pub peers: &'a Peers,
    pub is_clock_wrong: bool,
    /// Number of members that make a majority.
    pub quorum: usize,
    /// Whether the log currently accepts no writes, because its backlog is full or the disk has stalled.
    pub is_held_up: bool,
    /// Whether this node can currently delete keys of the strong databases.
    pub takes_strong: bool,
    /// Whether this node votes, and has room for more operations of the quorum database.
    pub takes_quorum: bool,
    /// Slots whose keys of the weaker databases are being moved between shards. An eviction would abort that attempt.
    pub moving: Option<&'a base::shards::Slots>,
}

impl Eviction {
    /// Returns whether this turn should evict keys. [`Eviction::next_victim`] then names them.
    pub fn begin(&mut self, now: Now, databases: Databases<'_>, settings: &Settings) -> bool {
        if std::mem::take(&mut self.is_asked) {
            self.active_until = now.mono + PAUSE;
        }
        let (is_idle, due_at) = (now.mono >= self.active_until, self.due_at.take());
        let limit = std::mem::replace(&mut self.limit, settings.data_limit());
        let excess = excess(databases, settings);
        if excess == 0 || !has_candidates(databases, settings) {
            return false;
        }
        let leaves_it = is_idle && due_at.is_none() && !has_strong_candidates(databases, settings);
        if leaves_it && excess <= shares::EVICTION_SLACK.of(settings.data_limit()) {
            return false;
        }
        if leaves_it || due_at.is_some_and(|due| due > now.mono) {
            self.due_at = Some(due_at.unwrap_or(now.mono + PAUSE));
            return false;
        }
        // What exceeds only a limit that has just been set or lowered was not written in this turn.
        let before = if limit == 0 { u64::MAX } else { self.counted.max(limit) };
        let grown = counted(databases).saturating_sub(before);
        self.looks = (LOOKS_PER_TURN + grown).min(LOOKS_MAX);
        true
    }

    /// Returns the next key to delete, and its size. Returns `None` once the data are within the limit, or this turn
    /// has done its share.
    pub fn next_victim(&mut self, now: Now, cache: &Cache<'_>) -> Option<(Candidate, u32)> {
        self.due_at = loop {
            if excess(cache.databases, cache.settings) <= self.pending {
                break None;
            } else if cache.is_held_up || cache.is_clock_wrong {
                break Some(now.mono + PAUSE);
            } else if let Some(victim) = self.victims.pop() {
                if let Some(size) = self.confirm(&victim, cache) {
                    return Some((victim, size));
                }
            } else if self.looks == 0 {
                break Some(now.mono);
            } else if !self.sample(now, cache) {
                break Some(now.mono + PAUSE);
            }
        };
        self.counted = counted(cache.databases);
        None
    }

    /// Records that the eviction of a key of the quorum database waits for a majority. Returns where to send the
    /// answer.
    pub fn expect_answer(&mut self, key_hash: u64, size: u32, settings: &Settings) -> ReplyTo {
        self.pending += u64::from(size);
        self.pending_keys.insert(key_hash);
        ReplyTo::Eviction { key_hash, size, volatile: settings.policy_in_force().volatile }
    }

    pub fn on_answer(&mut self, now: Now, key_hash: u64, size: u32, answer: &Answer<'_>) {
        self.pending -= u64::from(size);
        self.pending_keys.remove(&key_hash);
        self.evicted += u64::from(*answer == Answer::Integer(1));
        let failed = matches!(answer, Answer::Error(_));
        self.due_at = Some(if failed { now.mono + PAUSE } else { now.mono });
    }

    /// Samples the next table, and chooses victims if the sample is complete. Returns false after a full cycle without
    /// a candidate.
    fn sample(&mut self, now: Now, cache: &Cache<'_>) -> bool {
        let table = self.table;
        let (db, slot) = (Db::ALL[table % Db::COUNT], (table / Db::COUNT) as u32);
        // The keys of a moving slot can't be evicted. If they were sampled, they would be chosen again at once.
        let moves = match db {
            Db::STRONG => !cache.databases.strong.metadata.serves(slot),
            _ => cache.moving.is_some_and(|slots| slots.contains(&slot)),
        };
        let is_ours = self.may_evict(db, cache) && !moves;
        let Self { table, strong_db, page, tables, sample, victims, looks, pending_keys, .. } =
            self;
        *looks -= 1;
        let look = |header: KeyHeader<'_>| {
            *looks = looks.saturating_sub(1);
            let is_pending = db == Db::QUORUM
                && pending_keys.contains(&cache.databases.strong.keys.hash(header.key()));
            // Outside the strong databases an expired value can't be deleted; a sweep frees it.
            if (db == Db::STRONG || header.is_visible(now.wall_ms))
                && !is_pending
                && let Some(worth) = worth(&header, cache)
            {
                sample.push(Candidate {
                    worth,
                    db,
                    strong_db: *strong_db,
                    key: header.key().into(),
                    version: header.version(),
                });
            }
            sample.len() < SAMPLE && *looks > 0
        };
        let databases = cache.databases;
        let rest =
            if is_ours { databases.page((db, *strong_db), Slot(slot), *page, look) } else { None };
        let round = databases.store.slots() as usize * Db::COUNT;
        *page = rest.unwrap_or_default();
        if rest.is_none() {
            let has_keys = |next: &StrongDb| {
                db == Db::STRONG
                    && is_ours
                    && next > strong_db
                    && databases.strong.keys.counts(*next).keys > 0
            };
            let next = StrongDb::all().find(has_keys);
            *strong_db = next.unwrap_or_default();
            if next.is_none() {
                (*table, *tables) = ((*table + 1) % round, *tables + 1);
            }
        }
        if sample.len() < SAMPLE && *tables < round {
            return true;
        }
        *tables = 0;
        sample.sort_by_key(|candidate| candidate.worth);
        sample.truncate(sample.len().div_ceil(KEYS_PER_VICTIM));
        victims.extend(sample.drain(..).rev());
        !victims.is_empty()
    }

    fn may_evict(&self, db: Db, cache: &Cache<'_>) -> bool {
        let (policy, peers) = (cache.settings.policy_in_force(), cache.peers);
        match db {
            Db::STRONG => cache.takes_strong,
            Db::QUORUM => cache.takes_quorum && peers.have_quorum(),
            _ if policy.volatile => {
                self.current.count() + 1 >= cache.quorum
                    && peers.in_reach().without(self.current).count() == 0
            }
            _ => true,
        }
    }

    /// Returns the bytes that evicting the victim frees. Returns `None` if the key was written or used, or the policy
    /// has changed, since it was chosen.
    fn confirm(&self, victim: &Candidate, cache: &Cache<'_>) -> Option<u32> {
        let held = cache.databases.header((victim.db, victim.strong_db), &victim.key)?;
        let is_same = held.version() == victim.version && worth(&held, cache)? <= victim.worth;
        (is_same && self.may_evict(victim.db, cache))
            .then(|| (held.encoded_size() + RECORD_COST) as u32)
    }
}

/// Whether the policy allows any key to be evicted.
pub fn has_candidates(databases: Databases<'_>, settings: &Settings) -> bool {
    let policy = settings.policy_in_force();
    policy.order.is_some()
        && !settings.holds_eviction
        && Db::ALL.into_iter().any(|db| has_evictable(databases, db, policy.volatile))
}

/// Like [`has_candidates`], for the strong databases alone.
pub(crate) fn has_strong_candidates(databases: Databases<'_>, settings: &Settings) -> bool {
    has_candidates(databases, settings)
        && has_evictable(databases, Db::STRONG, settings.policy_in_force().volatile)
}

/// Describes a volatile policy that can evict nothing, once the data are near their limit.
pub fn futility(databases: Databases<'_>, settings: &Settings) -> Option<Advice> {
    let (policy, limit) = (settings.policy_in_force(), settings.data_limit());
    let has_keys =
        |is_volatile| Db::ALL.into_iter().any(|db| has_evictable(databases, db, is_volatile));
    let is_near = limit > 0 && counted(databases) > shares::DATA_NEARLY_FULL.of(limit);
    let is_futile = policy.volatile
        && !settings.holds_eviction
        && is_near
        && has_keys(false)
        && !has_keys(true);
    is_futile.then(|| {
        let finding = format!(
            "eviction-policy {policy} can evict nothing, so writes get OOM at the memory limit: no key has an expiry"
        );
        Advice::by_hand(finding, "set expiries, choose allkeys-lru on all members, or raise the limit")
    })
}

/// Whether a database has keys that a policy can evict. The keys of a source that the cluster follows are all kept.
fn has_evictable(databases: Databases<'_>, db: Db, is_volatile: bool) -> bool {
    let keys = if is_volatile { databases.expiring(db) } else { databases.live(db) };
    keys > 0 && !(db == Db::STRONG && databases.strong.metadata.following().is_on())
}

/// Returns how valuable a record is: lower values are evicted first. Returns `None` if it must not be evicted.
fn worth(header: &KeyHeader<'_>, Cache { settings, usage, .. }: &Cache<'_>) -> Option<u64> {
    let policy = settings.policy_in_force();
    let may_go = !policy.volatile || header.expires_at_ms().is_some();
    if !may_go || header.is_tombstone() {
        return None;
    }
    Some(match policy.order? {
        Order::Lru => u64::from(!usage.of(header.key()).idle),
        Order::Lfu => {
            let used = usage.of(header.key());
            u64::from(used.count) << 32 | u64::from(!used.idle)
        }
        // Tables are ordered by hash, so the sample is already random.
        Order::Random => 0,
        Order::Ttl => header.expires_at_ms()?,
    })
}
