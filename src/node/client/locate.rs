//! REPLICAS: which member holds which version of a key. Each member answers with what it has durably. One that
//! is not connected, or does not answer in time, is shown as unreachable.

use std::{collections::BTreeMap, fmt::Write as _};

use crate::{
    LinkId, Node,
    conn::Ticket,
    wire::{Frame, SILENT, TOMBSTONE},
};
use base::{
    record::{Db, NodeId, Version},
    time::{Instant, Millis, Now},
};
use data::store::strong::StrongDb;
use log::Batch;

/// How long members have to answer.
const PATIENCE: Millis = Millis(1000);

/// Requests in progress. Each counts among its connection's open requests.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Locates {
    open: BTreeMap<u64, Locate>,
    last_id: u64,
}

#[derive(Clone, Debug, Hash)]
struct Locate {
    link: LinkId,
    ticket: Ticket,
    db: Db,
    until: Instant,
    /// Our own answer waits until this is durable.
    wait: Option<Batch>,
    /// How many members have not answered yet.
    missing: usize,
    held: BTreeMap<NodeId, Holding>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Holding {
    version: Version,
    flags: u8,
}

impl Locates {
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.open.values().map(|locate| locate.until).min()
    }

    /// A connection is closed.
    pub(crate) fn forget(&mut self, link: LinkId) {
        self.open.retain(|_, locate| locate.link != link);
    }
}

impl Node {
    pub(crate) fn begin_locate(
        &mut self,
        now: Now,
        (link, ticket): (LinkId, Ticket),
        both @ (db, strong_db): (Db, StrongDb),
        key: &[u8],
    ) {
        self.clients.locates.last_id += 1;
        let (id, me, own) =
            (self.clients.locates.last_id, self.members.me(), self.holding(both, key));
        let mut missing = 0;
        for peer in self.peers.iter_mut().filter(|peer| peer.live) {
            peer.ask(&Frame::Locate { id, db, number: strong_db.number(), key });
            missing += 1;
        }
        let wait = self.replica.group_commit.wait_for_key(db, key);
        let (until, held) = (now.mono + PATIENCE, BTreeMap::from([(me, own)]));
        let locate = Locate { link, ticket, db, until, wait, missing, held };
        self.clients.locates.open.insert(id, locate);
        self.run_locates(now);
    }

    /// A member asks which version we hold.
    pub(crate) fn on_locate(
        &mut self,
        from: NodeId,
        id: u64,
        both @ (db, _): (Db, StrongDb),
        key: &[u8],
    ) {
        let Holding { version, flags } = self.holding(both, key);
        let wait = self.replica.group_commit.wait_for_key(db, key);
        if let Some(peer) = self.peers.get_mut(from) {
            peer.answer_when_durable(wait, &Frame::Located { id, version, flags });
        }
    }

    /// A member answers which version it holds.
    pub(crate) fn on_located(&mut self, from: NodeId, id: u64, version: Version, flags: u8) {
        let Some(locate) = self.clients.locates.open.get_mut(&id) else { return };
        if locate.held.insert(from, Holding { version, flags }).is_none() {
            locate.missing = locate.missing.saturating_sub(1);
        }
    }

    /// Replies to requests that are complete or late.
    pub(crate) fn run_locates(&mut self, now: Now) {
        if self.clients.locates.open.is_empty() {
            return;
        }
        let group_commit = &self.replica.group_commit;
        let stops = self.stopping.draining.is_some();
        let over = self.clients.locates.open.extract_if(.., |_, locate| {
            let durable = locate.wait.is_none_or(|batch| group_commit.is_durable(batch));
            durable && (locate.missing == 0 || locate.until <= now.mono || stops)
        });
        let over: Vec<Locate> = over.map(|(_, locate)| locate).collect();
        for locate in over {
            let text = self.show(&locate);
            self.reply(locate.link, locate.ticket, |writer| writer.lines(&text));
        }
    }

    fn holding(&self, both @ (db, _): (Db, StrongDb), key: &[u8]) -> Holding {
        let record = self.replica.store.held(both, key);
        let version = record.map_or(Version::NONE, |record| record.version);
        let mut flags = 0;
        if record.is_some_and(|record| record.value.is_none()) {
            flags |= TOMBSTONE;
        }
        if db == Db::STRONG && !self.voting.recovery.votes() {
            flags |= SILENT;
        }
        Holding { version, flags }
    }

    fn show(&self, locate: &Locate) -> String {
        let mut text = String::new();
        for member in self.members.ids() {
            let name = self.members.name(member);
            let leads = locate.db == Db::STRONG && self.strong.raft.leader() == Some(member);
            let leads = if leads { ", leads" } else { "" };
            let holding = locate.held.get(&member).copied();
            let what = holding
                .map_or_else(|| "unreachable".to_owned(), |holding| describe(locate.db, holding));
            // Writing to a string can't fail.
            let _ = writeln!(text, "{member} {name}: {what}{leads}");
        }
        text
    }
}

fn describe(db: Db, holding: Holding) -> String {
    let Holding { version, flags } = holding;
    let counts = if flags & SILENT != 0 {
        ", does not vote"
    } else if db == Db::STRONG && version != Version::NONE {
        ", accepted"
    } else {
        ""
    };
    if version == Version::NONE {
        return format!("absent{counts}");
    }
    let deleted = if flags & TOMBSTONE != 0 { ", deleted" } else { "" };
    // In the form of VERSION.
    format!("version {:032x}{deleted}{counts}", version.to_bits())
}
