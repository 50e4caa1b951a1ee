//! Members without an `Engine`, for the tests of its parts.

use crate::{
    client::{
        sessions::Sessions,
        submission::{After, Submission, Ticket},
    },
    format::notes::Note,
    replication::{raft_log::RaftLog, replicator::Replicator},
    turn::Turn,
    upgrade::Importer,
};
use base::{
    limits::{Limits, RequestLimits, Timing},
    members::Members,
    proto::{Stored, Style},
    record::{NodeId, Version},
    rng::Rng,
    time::{Instant, Millis, Now},
};
use data::{
    acl::Credentials,
    command::Spec,
    lua,
    messages::Events,
    store::{
        Store,
        strong::{StrongDb, Tables},
    },
    tx::{Context, Extent, Replies, Requests, Tx},
};
use net::LinkId;

pub(crate) const CLIENT: LinkId = LinkId(3);
/// No request is overdue before this time, which is long after the election.
pub(crate) const TIMEOUT: Millis = Millis(60_000);
const SLOTS: u32 = 16;
const CONTEXT: Context = Context {
    db: StrongDb::FIRST,
    style: Style::Resp,
    all_are_strong: true,
    user: None,
    credentials: Credentials::FINAL,
    shortage: None,
    reader: None,
    author: None,
    extent: Extent::Cluster,
};

/// One of two members.
pub(crate) struct Member {
    pub(crate) replicator: Replicator,
    pub(crate) tables: Tables,
    pub(crate) disk: Vec<u8>,
    pub(crate) rng: Rng,
    now: Now,
}

impl Member {
    pub(crate) fn new(id: NodeId) -> Self {
        let all = ["127.0.0.1:7000".to_owned(), "127.0.0.1:7001".to_owned()];
        let members = Members::form(&all[id.index()], &all).unwrap();
        Self {
            replicator: Replicator::new(&members, Limits::DEFAULT, Timing::DEFAULT),
            tables: Tables::new(SLOTS, 1),
            disk: Vec::new(),
            rng: Rng::new(id.0.into()),
            now: Now::default(),
        }
    }

    /// Returns a leader that serves requests, and its follower.
    pub(crate) fn pair() -> (Self, Self) {
        let [mut first, mut second] = [0, 1].map(|id| {
            let mut member = Self::new(NodeId(id));
            member.replicator.log.incarnation = 1;
            member.replicator.log.raft.start(Instant::ZERO, 1, &mut member.rng);
            member.replicator.on_connected(NodeId(1 - id));
            member
        });
        (0..20).for_each(|_| first.run_with(&mut second));
        let (mut leader, mut follower) =
            if first.log().raft.leads().is_some() { (first, second) } else { (second, first) };
        let (log, store) = (&mut leader.replicator.log, Store::new(SLOTS, 1, 1));
        let (mut importer, mut entry) = (Importer::new(log.import(), Version::NONE), Vec::new());
        let import = importer.write(&store, (log.raft.term(), 0), &mut leader.rng, &mut entry);
        Note::Import(import).encode(&mut entry);
        log.note_time(&mut entry);
        log.raft.propose(entry, usize::MAX);
        leader.run_with(&mut follower);
        follower.apply();
        assert!(leader.log().takes_writes() && follower.log().has_all_keys());
        (leader, follower)
    }

    pub(crate) const fn log(&self) -> &RaftLog {
        &self.replicator.log
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.tables.keys.find(StrongDb::FIRST, self.tables.keys.key(key.as_bytes())).is_some()
    }

    pub(crate) fn with<T>(&mut self, work: impl FnOnce(&mut Replicator, &mut Turn<'_>) -> T) -> T {
        let turn = &mut Turn {
            now: self.now,
            tables: &mut self.tables,
            rng: &mut self.rng,
            is_reluctant: false,
            is_paused: false,
            limits: RequestLimits::DEFAULT,
            clock: None,
            running: None,
            events: Events::NONE,
            info: None,
            usage: None,
            headroom: None,
        };
        work(&mut self.replicator, turn)
    }

    /// Proposes an entry with the changes of one request.
    pub(crate) fn write(&mut self, request: &str) {
        let (requests, lua) = (requests(request), &mut lua::Engine::new(&Limits::DEFAULT));
        self.with(|Replicator { log, .. }, turn| {
            let options = turn.options(log.leader_mode().unwrap());
            let mut tx = Tx::new(turn.tables, &mut log.entry, turn.rng, options);
            requests.run(0, &mut tx, lua, &mut Replies::default(), |_, _, _| true);
            drop(tx);
            log.propose(turn.tables);
        });
    }

    pub(crate) fn apply(&mut self) {
        self.replicator.log.apply(&mut self.tables, |_, _, _| {});
    }

    /// Runs Raft for some heartbeats at both members. Only this one applies what is committed.
    pub(crate) fn run_with(&mut self, other: &mut Self) {
        for _ in 0..30 {
            self.end_turn(other);
            other.end_turn(self);
        }
        self.apply();
    }

    fn end_turn(&mut self, other: &mut Self) {
        self.now.mono = self.now.mono + Millis(10);
        self.with(|replicator, turn| {
            replicator.begin_turn(turn);
            replicator.log.raft.advance();
            replicator.log.raft.end_turn(turn.now.mono, turn.rng);
        });
        if self.replicator.has_unwritten() {
            self.replicator.poll_write(None, usize::MAX, u64::MAX, &mut self.disk);
            self.replicator.on_written(self.now.mono, &mut self.rng);
        }
        while let Some((_, message)) = self.replicator.log.raft.poll_message() {
            let (from, raft) = (self.log().me, &mut other.replicator.log.raft);
            raft.handle(other.now.mono, from, message, &mut other.rng).unwrap();
        }
    }
}

fn parse(request: &str) -> Stored {
    let mut stored = Stored::default();
    request.split(' ').for_each(|word| stored.push_word(word.as_bytes()));
    stored.end_request();
    stored
}

pub(crate) fn requests(request: &str) -> Requests {
    let mut requests = Requests::new(CONTEXT);
    parse(request).iter().for_each(|args| requests.push(Spec::of(args).unwrap(), args));
    requests
}

/// Returns sessions in which [`CLIENT`] has submitted one request.
pub(crate) fn sessions_with(request: &str) -> Sessions {
    let (mut sessions, stored) = (Sessions::new(TIMEOUT), parse(request));
    let args = stored.iter().next().unwrap();
    let called = Spec::of(args).unwrap();
    let submission = Submission {
        called,
        args,
        more: &[],
        may_write: called.may_write,
        transaction: None,
        scripts: &[],
        context: &CONTEXT,
        readonly: false,
        is_tracked: false,
        ticket: Ticket(0),
        after: After::Nothing,
    };
    sessions.submit(Instant::ZERO, CLIENT, &submission);
    sessions
}

/// Returns the replies of the next finished attempt.
pub(crate) fn finished(sessions: &mut Sessions) -> Option<String> {
    let replies = sessions.poll_finished()?.replies;
    Some(String::from_utf8_lossy(replies.bytes(0, replies.len())).into_owned())
}
