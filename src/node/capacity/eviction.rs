//! Eviction: a cursor goes round all keys, and of each sample the worst eighth is deleted.
//!
//! An eviction is a deletion like a client's, or repair would bring the key back. In the strong databases only
//! the leader evicts, and followers tell it which keys their clients use. In the others the node does whose clients
//! are active, for it knows what they read.
//!
//! A key that has an expiry in an outdated copy may have none by now. So database 1 asks a majority first,
//! and in database 2 a volatile policy waits until this node has caught up.

use super::{counted, excess, tracks_usage, usage::Usage};
use crate::{
    Node,
    client::local,
    reply_to::ReplyTo,
    wire::{self, Frame},
};
use base::{
    buffer::ShortBytes,
    members::Votes,
    record::{Db, Record, Version},
    slot::Slot,
    time::{Instant, Millis, Now},
};
use data::store::strong::StrongDb;
use data::{
    command::{
        eviction::Order,
        op::{Action, Answer, Op},
        parameters::Settings,
    },
    store::{PageCursor, RECORD_COST, Store},
};

const SAMPLE: usize = 64;
const VICTIMS_PART: usize = 8;
/// Records and slots that a turn looks at, a fraction of a millisecond of work; and as many more as it
/// has written bytes, so that eviction keeps up.
const LOOKS_PER_TURN: u64 = 4096;
const LOOKS_MAX: u64 = 1 << 18;
/// After a round in which nothing could be evicted; and for the evictions of others to arrive.
const PAUSE: Millis = Millis(100);
/// A node without active clients leaves this part of the limit for others to evict.
const SLACK_PART: u64 = 16;

#[derive(Clone, Debug, Default)]
pub(crate) struct Eviction {
    pub(crate) evicted: u64,
    /// A client has used a key or changed the limit in this turn.
    pub(crate) is_asked: bool,
    /// What that client writes has arrived by then.
    active_until: Instant,
    /// When to go on, while the data are above the limit.
    pub(crate) due_at: Option<Instant>,
    /// Peers that have shown this node all they had, on their present link.
    pub(crate) current: Votes,
    /// Bytes of database 1 whose eviction waits for a majority.
    pending: u64,
    /// Bytes that counted after the last turn.
    counted: u64,
    /// Counts through the databases of each slot.
    table: usize,
    /// Which strong database, if it is their turn.
    strong_db: StrongDb,
    page: PageCursor,
    /// Tables that the sample is of.
    tables: usize,
    sample: Vec<Candidate>,
    /// The worst last.
    victims: Vec<Candidate>,
}

#[derive(Clone, Debug)]
struct Candidate {
    worth: u64,
    db: Db,
    strong_db: StrongDb,
    key: ShortBytes,
    version: Version,
}

impl Eviction {
    pub(crate) fn on_answer(&mut self, now: Now, size: u32, answer: &Answer<'_>) {
        self.pending -= u64::from(size);
        self.evicted += u64::from(*answer == Answer::Integer(1));
        let failed = matches!(answer, Answer::Error(_));
        self.due_at = Some(if failed { now.mono + PAUSE } else { now.mono });
    }
}

/// Whether the policy allows any key to be evicted.
pub(super) fn has_candidates(store: &Store, Settings { policy, caches, .. }: &Settings) -> bool {
    let keys = |db| if policy.volatile { store.expiring(db) } else { store.live(db) };
    policy.order.is_some() && caches.iter().any(|db| keys(db) > 0)
}

/// Whether the policy would evict keys of a database that is not named as a cache.
pub(super) fn spares_a_database(store: &Store, Settings { policy, caches, .. }: &Settings) -> bool {
    let keys = |db| if policy.volatile { store.expiring(db) } else { store.live(db) };
    policy.order.is_some() && Db::ALL.into_iter().any(|db| !caches.has(db) && keys(db) > 0)
}

/// How much a record deserves to stay. None if it must.
fn worth(record: &Record<'_>, settings: &Settings, usage: &Usage) -> Option<u64> {
    let Settings { policy, caches, .. } = settings;
    let may_go = caches.has(record.db) && (!policy.volatile || record.expires_at_ms.is_some());
    record.value.filter(|_| may_go)?;
    Some(match policy.order? {
        Order::Lru => u64::from(!usage.of(record.key).idle),
        Order::Lfu => {
            let used = usage.of(record.key);
            u64::from(used.count) << 32 | u64::from(!used.idle)
        }
        // Tables are in the order of hashes.
        Order::Random => 0,
        Order::Ttl => record.expires_at_ms?,
    })
}

impl Node {
    /// Evicts keys until the data are within the limit, or this turn has done its share.
    pub(crate) fn evict(&mut self, now: Now) {
        let (settings, store) = (self.admin.observer.settings, &self.replica.store);
        let eviction = &mut self.capacity.eviction;
        if std::mem::take(&mut eviction.is_asked) {
            eviction.active_until = now.mono + PAUSE;
        }
        let (is_idle, due_at) = (now.mono >= eviction.active_until, eviction.due_at.take());
        let leaves_it = is_idle && due_at.is_none() && !settings.caches.has(Db::STRONG);
        let slack = if leaves_it { settings.memory_max / SLACK_PART } else { 0 };
        if excess(store, &settings) <= slack || !has_candidates(store, &settings) {
            return;
        }
        if leaves_it || due_at.is_some_and(|due| due > now.mono) {
            eviction.due_at = Some(due_at.unwrap_or(now.mono + PAUSE));
            return;
        }
        let grown = counted(store).saturating_sub(eviction.counted.max(settings.memory_max));
        let mut looks = (LOOKS_PER_TURN + grown).min(LOOKS_MAX);
        self.capacity.eviction.due_at = loop {
            if excess(&self.replica.store, &settings) <= self.capacity.eviction.pending {
                break None;
            } else if self.is_log_full()
                || self.capacity.disk.is_stalled()
                || self.peers.clock.is_wrong()
            {
                break Some(now.mono + PAUSE);
            } else if let Some(victim) = self.capacity.eviction.victims.pop() {
                self.evict_one(now, &victim);
            } else if looks == 0 {
                break Some(now.mono);
            } else if !self.sample(now, &mut looks) {
                break Some(now.mono + PAUSE);
            }
        };
        self.strong.propose(&self.replica.store.strong);
        self.capacity.eviction.counted = counted(&self.replica.store);
    }

    /// Looks at the next table, and chooses victims if the sample is complete. False after a whole round
    /// without a candidate.
    fn sample(&mut self, now: Now, looks: &mut u64) -> bool {
        let table = self.capacity.eviction.table;
        let (db, slot) = (Db::ALL[table % Db::COUNT], (table / Db::COUNT) as u32);
        let is_ours = self.may_evict(db);
        let Eviction { table, strong_db, page, tables, sample, victims, .. } =
            &mut self.capacity.eviction;
        *looks -= 1;
        let look = |record: Record<'_>| {
            *looks = looks.saturating_sub(1);
            // Elsewhere an expired value can't be deleted; a sweep frees it.
            if (db == Db::STRONG || record.visible(now.wall_ms).is_some())
                && let Some(worth) =
                    worth(&record, &self.admin.observer.settings, &self.capacity.usage)
            {
                sample.push(Candidate {
                    worth,
                    db,
                    strong_db: *strong_db,
                    key: record.key.into(),
                    version: record.version,
                });
            }
            sample.len() < SAMPLE && *looks > 0
        };
        let store = &self.replica.store;
        let rest = match db {
            _ if !is_ours => None,
            Db::STRONG => store.strong.page(*strong_db, slot, *page, look),
            _ => store.page(db, Slot(slot), *page, look),
        };
        let round = self.setup.slots as usize * Db::COUNT;
        *page = rest.unwrap_or_default();
        if rest.is_none() {
            let has_keys = |next: &StrongDb| {
                db == Db::STRONG
                    && is_ours
                    && next > strong_db
                    && store.strong.counts(*next).keys > 0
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
        sample.truncate(sample.len().div_ceil(VICTIMS_PART));
        victims.extend(sample.drain(..).rev());
        !victims.is_empty()
    }

    fn may_evict(&self, db: Db) -> bool {
        let Settings { policy, caches, .. } = self.admin.observer.settings;
        let (current, quorum) = (self.capacity.eviction.current, self.members.quorum());
        match db {
            _ if !caches.has(db) => false,
            Db::STRONG => self.strong.takes_writes(),
            Db::QUORUM => self.votes() && self.peers.have_quorum() && !self.is_crowded(),
            _ if policy.volatile => {
                current.count() + 1 >= quorum && self.peers.in_reach().without(current).count() == 0
            }
            _ => true,
        }
    }

    /// Deletes a key, unless it was written or used, or the policy has changed, since it was chosen.
    fn evict_one(
        &mut self,
        now: Now,
        Candidate { worth: was, db, strong_db, key, version }: &Candidate,
    ) {
        let held =
            self.replica.store.held((*db, *strong_db), key).filter(|held| held.version == *version);
        let is =
            held.and_then(|held| worth(&held, &self.admin.observer.settings, &self.capacity.usage));
        let size = held.map_or(0, |held| held.encoded_size() + RECORD_COST) as u32;

        if is.is_none_or(|is| is > *was) || !self.may_evict(*db) {
            return;
        }
        let evicted = match *db {
            Db::STRONG => self.with_strong(now, |strong, turn| strong.evict(turn, *strong_db, key)),
            Db::QUORUM => {
                self.capacity.eviction.pending += u64::from(size);
                let origin = ReplyTo::Eviction {
                    size,
                    volatile: self.admin.observer.settings.policy.volatile,
                };
                let (quorum, mut ctx) = self.quorum(now);
                return quorum.submit(&mut ctx, origin, &Op::new(key, Action::Delete));
            }
            db => local::delete(now, (&mut self.replica, &mut self.peers), db, key),
        };
        self.capacity.eviction.evicted += u64::from(evicted);
    }

    /// Notes which keys the clients of a peer use, as far as a frame shows it.
    #[inline]
    pub(crate) fn note_usage(&mut self, frame: &Frame<'_>) {
        if !tracks_usage(&self.admin.observer.settings) {
            return;
        }
        let touch = |key| self.capacity.usage.touch(&self.replica.store, key);
        match *frame {
            Frame::Record { record, .. } => {
                let written = Record::decode(record).ok().filter(|record| record.value.is_some());
                written.map(|record| record.key).into_iter().for_each(touch);
            }
            Frame::Query { keys, .. } => wire::keys(keys).map_while(|key| key).for_each(touch),
            _ => {}
        }
    }
}
