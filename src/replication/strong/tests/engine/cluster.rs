//! Three engines with links and disks in memory. A turn takes one millisecond, and by default so do a message and a
//! write.

use std::collections::{BTreeMap, VecDeque};

use base::{
    limits::{Limits, RequestLimits, Timing},
    members::Members,
    proto::{Stored, Style},
    record::NodeId,
    rng::Rng,
    time::{Instant, Millis, Now},
};
use data::{
    command::Spec,
    messages::Events,
    store::{
        Store,
        strong::{StrongDb, Tables},
    },
    tx::{Context, Extent, Replies, Requests},
};
use net::{
    LinkId,
    wire::{Frame, FrameStep},
};
use quorate_strong::{
    After, BlockProgress, Engine, Finished, OriginId, Outcome, Replicator, Response, Submission,
    Ticket, Turn,
};

/// The node of another shard that relays requests.
pub(crate) const ORIGIN: OriginId = OriginId(7);
const SIZE: usize = 3;
const SLOTS: u32 = 16;
const CONTEXT: Context = Context {
    db: StrongDb::FIRST,
    style: Style::Resp,
    all_are_strong: true,
    user: None,
    credentials: data::acl::Credentials::FINAL,
    shortage: None,
    reader: None,
    author: None,
    extent: Extent::Cluster,
};

pub(crate) struct Cluster {
    members: Vec<Member>,
    now: Now,
    rng: Rng,
    isolated: Option<usize>,
    /// How many milliseconds a message takes in addition to the turn.
    pub(crate) delay: u64,
    /// How many milliseconds a write takes in addition to the turn.
    pub(crate) sync_time: u64,
    /// The frames on their way, oldest first.
    in_transit: VecDeque<Frames>,
    /// The replies that each client of each member has got.
    replies: BTreeMap<(usize, LinkId), String>,
    /// The last response to each batch of [`ORIGIN`].
    responses: BTreeMap<u64, Response>,
}

struct Frames {
    due: Instant,
    from: usize,
    to: NodeId,
    is_answer: bool,
    bytes: Vec<u8>,
}

struct Member {
    engine: Engine,
    tables: Tables,
    disk: Vec<u8>,
    /// When the write in progress completes.
    written_at: Instant,
}

impl Member {
    fn new(at: usize) -> Self {
        let all = Vec::from_iter((0..SIZE).map(|at| format!("127.0.0.1:{}", 7000 + at)));
        let members = Members::form(&all[at], &all).expect("a valid test cluster");
        let engine = Engine::new(&members, Limits::DEFAULT, Timing::DEFAULT);
        Self { engine, tables: Tables::new(SLOTS, 1), disk: Vec::new(), written_at: Instant::ZERO }
    }
}

impl Cluster {
    /// Returns a cluster that has elected a leader.
    pub(crate) fn new() -> Self {
        let mut cluster = Self {
            members: (0..SIZE).map(Member::new).collect(),
            now: Now::default(),
            rng: Rng::new(1),
            isolated: None,
            delay: 0,
            sync_time: 0,
            in_transit: VecDeque::new(),
            replies: BTreeMap::new(),
            responses: BTreeMap::new(),
        };
        (0..SIZE).for_each(|at| cluster.with(at, |engine, turn| engine.start(turn, 1)));
        cluster.run(1000);
        cluster
    }

    pub(crate) fn engine(&self, at: usize) -> &Engine {
        &self.members[at].engine
    }

    pub(crate) fn leader(&self) -> usize {
        (0..SIZE)
            .find(|at| Some(*at) != self.isolated && self.engine(*at).log().takes_writes())
            .expect("a valid test cluster")
    }

    pub(crate) fn follower(&self) -> usize {
        (self.leader() + 1) % SIZE
    }

    /// Drops all messages from and to `member`, without closing its links. The previous isolation, if any, ends, and
    /// both ends of that member's links see a disconnect. `None` only ends the isolation.
    pub(crate) fn isolate(&mut self, member: Option<usize>) {
        if let Some(old) = std::mem::replace(&mut self.isolated, member) {
            for other in (0..SIZE).filter(|other| *other != old) {
                self.members[old].engine.replicator.handle_disconnected(NodeId(other as u16));
                self.members[other].engine.replicator.handle_disconnected(NodeId(old as u16));
            }
        }
    }

    /// Shuts a member down cleanly, and restarts it from the log on its disk.
    pub(crate) fn restart(&mut self, at: usize) {
        self.members[at].engine.replicator.disk.write_all();
        self.run(2);
        let Member { engine, disk, .. } = std::mem::replace(&mut self.members[at], Member::new(at));
        let (member, mut rest) = (&mut self.members[at], &disk[..]);
        while let Some(log::Entry::Strong(part)) =
            log::Entry::split_first(&mut rest).expect("a valid test cluster")
        {
            let Replicator { disk, log, .. } = &mut member.engine.replicator;
            disk.recover(part, log, &mut member.tables);
        }
        member.disk = disk;
        self.with(at, |next, turn| next.start(turn, engine.log().incarnation + 1));
    }

    /// Submits a pipeline, whose requests are separated by semicolons.
    pub(crate) fn submit(&mut self, at: usize, client: u32, pipeline: &str) {
        for args in parse(pipeline).iter() {
            let called = Spec::of(args).expect("a valid test cluster");
            let request = Submission {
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
            self.members[at].engine.sessions.submit(self.now.mono, LinkId(client), &request);
        }
    }

    /// Relays a pipeline from [`ORIGIN`] as its batch `number`.
    pub(crate) fn relay(&mut self, at: usize, number: u64, pipeline: &str) {
        let (mut requests, mut bytes) = (Requests::new(CONTEXT), Vec::new());
        parse(pipeline)
            .iter()
            .for_each(|args| requests.push(Spec::of(args).expect("a valid test cluster"), args));
        requests.encode(0, &mut bytes);
        let block = requests.called(0).blocks.then_some(BlockProgress {
            ms: 0,
            is_expired: false,
            saved: None,
        });
        let engine = &mut self.members[at].engine;
        let term = engine.raft().term();
        assert!(engine.shards().handle_relayed(
            self.now.mono,
            (ORIGIN, term, number),
            block,
            &bytes
        ));
    }

    /// Returns the replies that a client has got, with spaces in place of line ends.
    pub(crate) fn replies(&self, at: usize, client: u32) -> &str {
        self.replies.get(&(at, LinkId(client))).map_or("", |text| text.trim_end())
    }

    /// Lets the cluster come to rest, and then returns how many milliseconds the reply to a request takes.
    pub(crate) fn time(&mut self, at: usize, request: &str) -> u64 {
        const CLIENT: u32 = 99;
        self.run(500);
        self.replies.remove(&(at, LinkId(CLIENT)));
        self.submit(at, CLIENT, request);
        let is_answered = |_: &u64| {
            self.run(1);
            !self.replies(at, CLIENT).is_empty()
        };
        let took = (1..1000).find(is_answered).expect("a reply within a second");
        let reply = self.replies(at, CLIENT);
        assert!(reply.starts_with(['+', '$', ':', '*']), "{reply}");
        took
    }

    pub(crate) fn response(&mut self, number: u64) -> Option<Response> {
        self.responses.remove(&number)
    }

    pub(crate) fn relayed_replies(&mut self, number: u64) -> String {
        match self.response(number) {
            Some(Response::Replies(replies)) => text_of(&replies).trim_end().to_owned(),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn assert_equal_tables(&self) {
        let digests = Vec::from_iter(self.members.iter().map(|member| member.tables.digest()));
        assert_eq!(digests, [digests[0]; SIZE]);
    }

    pub(crate) fn with<T>(
        &mut self,
        at: usize,
        work: impl FnOnce(&mut Engine, &mut Turn<'_>) -> T,
    ) -> T {
        let Member { engine, tables, .. } = &mut self.members[at];
        let turn = &mut Turn {
            now: self.now,
            tables,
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
        work(engine, turn)
    }

    pub(crate) fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.now = Now { mono: self.now.mono + Millis(1), wall_ms: self.now.wall_ms + 1 };
            for at in 0..SIZE {
                self.dial(at);
                self.end_turn(at);
                self.send_frames(at);
                self.deliver_frames();
            }
        }
    }

    fn is_up(&self, from: usize, to: usize) -> bool {
        self.isolated.is_none_or(|isolated| isolated != from && isolated != to)
    }

    fn dial(&mut self, at: usize) {
        for other in (0..SIZE).filter(|other| *other != at) {
            let (id, is_up) = (NodeId(other as u16), self.is_up(at, other));
            let engine = &mut self.members[at].engine;
            if is_up && !engine.replicator.connected().contains(id) {
                engine.handle_connected(id);
            }
        }
    }

    fn end_turn(&mut self, at: usize) {
        let Member { engine, tables, written_at, .. } = &mut self.members[at];
        let is_idle = *written_at <= self.now.mono;
        if is_idle {
            engine.replicator.on_written(self.now.mono, &mut self.rng);
        }
        if engine.imports() {
            engine.import_next(&Store::new(SLOTS, 1, 1), tables.version(), 0, &mut self.rng);
        }
        self.with(at, Engine::end_turn);
        let Member { engine, disk, written_at, .. } = &mut self.members[at];
        if is_idle && engine.replicator.has_unwritten() {
            engine.replicator.poll_write(None, usize::MAX, u64::MAX, disk);
            *written_at = self.now.mono + Millis(1 + self.sync_time);
        }
        while let Some(Finished { client, replies, outcome, .. }) = engine.sessions.poll_finished()
        {
            self.replies.entry((at, client)).or_default().push_str(&match outcome {
                Outcome::Answered => text_of(replies),
                Outcome::Failed { is_in_doubt: true, .. } => "in doubt ".to_owned(),
                Outcome::Failed { is_in_doubt: false, .. } => "refused ".to_owned(),
            });
            engine.sessions.on_delivered(self.now.mono, client, false);
        }
        while let Some((_, number, response)) = engine.shards().poll_response() {
            self.responses.insert(number, response);
        }
    }

    fn send_frames(&mut self, from: usize) {
        let due = self.now.mono + Millis(self.delay);
        self.members[from].engine.replicator.post.poll_frames(|to, is_answer, bytes| {
            self.in_transit.push_back(Frames { due, from, to, is_answer, bytes: bytes.clone() });
        });
    }

    fn deliver_frames(&mut self) {
        while let Some(Frames { from, to, is_answer, bytes, .. }) =
            self.in_transit.pop_front_if(|frames| frames.due <= self.now.mono)
        {
            if !self.is_up(from, to.index()) {
                continue;
            }
            let (sender, mut rest) = ((NodeId(from as u16), is_answer), &bytes[..]);
            while let FrameStep::Complete { frame: Frame::Strong { is_last, part }, consumed } =
                Frame::next(rest, usize::MAX)
            {
                self.with(to.index(), |engine, turn| {
                    engine.handle_frame(turn, sender, (is_last, part))
                })
                .expect("a valid test cluster");
                rest = &rest[consumed..];
            }
        }
    }
}

fn parse(pipeline: &str) -> Stored {
    let mut stored = Stored::default();
    for request in pipeline.split(';') {
        request.split(' ').for_each(|word| stored.push_word(word.as_bytes()));
        stored.end_request();
    }
    stored
}

fn text_of(replies: &Replies) -> String {
    String::from_utf8_lossy(replies.bytes(0, replies.len())).replace("\r\n", " ")
}
