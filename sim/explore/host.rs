//! A node with its disk and its clock.
//!
//! A host is immutable: an input produces a new host. Most worlds differ only in the order in which different hosts got
//! their inputs, so a host caches the result of each input. The cache is exact, because it compares inputs and not
//! hashes.

use std::{
    cell::{OnceCell, RefCell},
    hash::{Hash, Hasher},
    rc::Rc,
};

use xxhash_rust::xxh3::xxh3_64;

use super::setup::{Loss, NEAR, Setup};
use base::{
    members::Members,
    protocol::Protocol,
    record::{Db, NodeId},
    time::{Instant, Now},
};
use harness::MemoryLog;
use node::{
    Access, Addresses, LinkId, Node, NodeConfig, Origin,
    turn::{Storage as _, Transport, finish_turn},
};

/// The wall-clock time at which a world starts.
const EPOCH_MS: u64 = 1_700_000_000_000;
/// Maximum number of turns that may follow from one input.
const TURNS_MAX: usize = 1_000;

#[derive(Debug, PartialEq)]
pub(super) enum Input {
    Bytes(LinkId, Rc<[u8]>),
    Close(LinkId),
    Crash(Loss),
    /// The disk completes its batch.
    Durable,
    Open(LinkId, Origin),
    /// A new client sends an inline command. If `hangs_up` is set, it disconnects when it gets the reply.
    Request {
        link: LinkId,
        words: String,
        hangs_up: bool,
    },
    /// The node starts a new incarnation from the contents of its disk.
    Start(Box<Members>),
    /// The clock moves to this time.
    Time(Instant),
}

#[derive(Debug)]
pub(super) struct Host {
    machine: Machine,
    /// The effects of the turns that led to this state.
    pub(super) turns: Vec<Turn>,
    /// When the next timer fires, if that is in the future.
    pub(super) next_timer: Option<Instant>,
    fingerprint: OnceCell<u64>,
    /// Cached transitions: the input, whether the disk was slow, and the resulting host.
    successors: RefCell<Vec<(Input, bool, Rc<Self>)>>,
}

#[derive(Clone, Debug, Hash)]
struct Machine {
    node: Option<Node>,
    disk: MemoryLog,
    mono: Instant,
    incarnation: u64,
    /// The clients that disconnect when they get their reply, sorted.
    clients: Vec<LinkId>,
}

/// The network effects of one turn of a node.
#[derive(Debug, Default)]
pub(super) struct Turn {
    pub(super) sent: Vec<(LinkId, Rc<[u8]>)>,
    pub(super) closed: Vec<LinkId>,
    pub(super) dialed: Vec<NodeId>,
}

impl Transport for Turn {
    fn dial(&mut self, peer: NodeId) {
        self.dialed.push(peer);
    }

    fn send(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        match self.sent.iter_mut().find(|(known, _)| *known == link) {
            Some((_, chunk)) => *chunk = [chunk, bytes].concat().into(),
            None => self.sent.push((link, bytes.into())),
        }
        bytes.len()
    }

    fn close(&mut self, link: LinkId) {
        self.closed.push(link);
    }
}

impl Host {
    /// Creates a host with an empty disk and no running node.
    pub(super) fn new() -> Rc<Self> {
        let machine = Machine {
            node: None,
            disk: MemoryLog::default(),
            mono: Instant::from_micros(1_000_000),
            incarnation: 0,
            clients: Vec::new(),
        };
        Self::of(machine, Vec::new())
    }

    fn of(machine: Machine, turns: Vec<Turn>) -> Rc<Self> {
        let node = machine.node.as_ref();
        Rc::new(Self {
            next_timer: node.and_then(Node::poll_timeout).filter(|due| *due > machine.mono),
            machine,
            turns,
            fingerprint: OnceCell::new(),
            successors: RefCell::default(),
        })
    }

    pub(super) const fn node(&self) -> Option<&Node> {
        self.machine.node.as_ref()
    }

    pub(super) const fn mono(&self) -> Instant {
        self.machine.mono
    }

    /// Whether the disk has a batch to complete.
    pub(super) fn is_working(&self) -> bool {
        !self.machine.disk.is_idle()
    }

    /// Whether a tick would fire a timer.
    pub(super) fn has_near_timer(&self) -> bool {
        self.next_timer.is_some_and(|due| due <= self.mono() + NEAR)
    }

    /// Returns a hash of the state. It includes whether a timer is near, because the hash of a node omits the Raft
    /// timers.
    pub(super) fn fingerprint(&self) -> u64 {
        *self.fingerprint.get_or_init(|| fingerprint(&(&self.machine, self.has_near_timer())))
    }

    /// Returns the host that results from `input`, once all its consequences have run. If `is_slow` is set, the disk
    /// does not complete batches by itself.
    pub(super) fn after(
        &self,
        input: Input,
        is_slow: bool,
        setup: &Setup,
    ) -> Result<Rc<Self>, String> {
        let mut successors = self.successors.borrow_mut();
        if let Some((.., known)) =
            successors.iter().find(|(known, slow, _)| (known, *slow) == (&input, is_slow))
        {
            return Ok(Rc::clone(known));
        }
        let mut machine = self.machine.clone();
        machine.take(&input, setup);
        let turns = machine.run(is_slow)?;
        let next = Self::of(machine, turns);
        successors.push((input, is_slow, Rc::clone(&next)));
        Ok(next)
    }
}

impl Machine {
    fn now(&self) -> Now {
        Now { mono: self.mono, wall_ms: EPOCH_MS + self.mono.as_micros() / 1000 }
    }

    fn take(&mut self, input: &Input, setup: &Setup) {
        if let Input::Time(mono) = input {
            self.mono = *mono;
        }
        let now = self.now();
        match (input, &mut self.node) {
            (Input::Crash(loss), _) => self.crash(*loss),
            (Input::Start(members), _) => self.start(members, setup),
            (_, None) => {}
            (Input::Bytes(link, bytes), Some(node)) => node.handle_bytes(now, *link, bytes),
            (Input::Close(link), Some(node)) => node.handle_close(now, *link),
            (Input::Durable, Some(node)) => _ = self.disk.work(node, now),
            (Input::Open(link, origin), Some(node)) => node.handle_open(now, *link, *origin),
            (Input::Request { link, words, hangs_up }, Some(node)) => {
                self.clients.extend(hangs_up.then_some(link));
                self.clients.sort_unstable();
                node.handle_open(now, *link, Origin::Accepted(Addresses::UNKNOWN));
                if setup.db != Db::STRONG {
                    select(node, now, *link, setup.db);
                }
                node.handle_bytes(now, *link, format!("{words}\r\n").as_bytes());
            }
            (Input::Time(_), Some(node)) => node.handle_timeout(now),
        }
    }

    fn crash(&mut self, loss: Loss) {
        self.node = None;
        self.clients.clear();
        match loss {
            Loss::Undurable => self.disk.crash(),
            Loss::Batches(count) => self.disk.lose_batches(count.into()),
            Loss::Everything => self.disk.wipe(),
        }
    }

    fn start(&mut self, members: &Members, setup: &Setup) {
        self.incarnation += 1;
        let config = NodeConfig {
            members: members.clone(),
            incarnation: self.incarnation,
            protocol: Protocol::NEWEST,
            slots: 1,
            limits: Setup::limits(),
            timing: setup.timing(),
            access: Access::default(),
            synced: true,
            // The seed differs in each incarnation, because request numbers start from it.
            seed: self.incarnation << 8 | u64::from(members.me().0),
        };
        let now = self.now();
        self.disk.recover(self.node.insert(Node::new(config, now)), now, self.incarnation, false);
    }

    /// Runs turns until the node is idle.
    fn run(&mut self, is_slow: bool) -> Result<Vec<Turn>, String> {
        let (now, mut turns) = (self.now(), Vec::new());
        let Some(node) = &mut self.node else { return Ok(turns) };
        while turns.len() < TURNS_MAX {
            let mut turn = Turn::default();
            finish_turn(node, now, &mut turn, &mut self.disk);
            let worked = !is_slow && self.disk.work(node, now);
            // A removed node is about to stop. Its dial timer has no delay in the search, so it would fire forever.
            let due = !node.is_removed() && node.poll_timeout().is_some_and(|due| due <= now.mono);
            if !worked && due {
                node.handle_timeout(now);
            }
            let mut is_at_rest = !worked && !due;
            for answered in self
                .clients
                .extract_if(.., |client| turn.sent.iter().any(|(link, _)| link == client))
            {
                node.handle_close(now, answered);
                is_at_rest = false;
            }
            turns.push(turn);
            if is_at_rest {
                return Ok(turns);
            }
        }
        Err("it does not come to rest".to_owned())
    }
}

/// Sends SELECT for a client, and consumes the reply.
fn select(node: &mut Node, now: Now, link: LinkId, db: Db) {
    const OK: &[u8] = b"+OK\r\n";
    node.handle_bytes(now, link, format!("SELECT {}\r\n", db.select_number()).as_bytes());
    assert_eq!(node.output(link).concat(), OK, "SELECT is answered at once");
    node.consume(link, OK.len());
}

pub(super) fn fingerprint(state: &impl Hash) -> u64 {
    let mut hasher = BufferingHasher(Vec::with_capacity(8192));
    state.hash(&mut hasher);
    hasher.finish()
}

/// A hasher that collects all bytes and hashes them at the end. A node has thousands of small fields, and a streaming
/// hash is slow for those.
struct BufferingHasher(Vec<u8>);

impl Hasher for BufferingHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        xxh3_64(&self.0)
    }
}
