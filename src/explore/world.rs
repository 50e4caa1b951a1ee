//! The world of a search: real nodes, their disks, the links between them, and clients. It can be
//! copied and compared.
//!
//! Worlds share the nodes that are the same in them, so a step copies only the nodes that it
//! concerns. Each node has a clock of its own, which moves only when the search fires a timer, so
//! few different times occur.

use std::{
    collections::BTreeMap,
    hash::{Hash, Hasher},
    rc::Rc,
};

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use super::{
    outcomes::{Fate, Outcomes},
    setup::{Act, KEY, Loss, Role, Setup},
    wires::{Side, Wires},
};
use crate::{
    fuzzing::MemoryLog,
    members::Map,
    node::{Access, Addresses, LinkId, Node, NodeConfig, Origin},
    record::{Ballot, Db, NodeId, Version},
    time::{Instant, Millis, Now},
    turn::{Transport, finish_turn},
};

/// The wall clock when a world begins.
const EPOCH_MS: u64 = 1_700_000_000_000;
/// The most turns that may follow from one input.
const TURNS_MAX: usize = 1_000;

/// A node's place, with its disk.
#[derive(Clone, Debug, Hash)]
pub(super) struct Host {
    pub(super) node: Option<Node>,
    disk: MemoryLog,
    mono: Instant,
    incarnation: u64,
    /// By host: the node wants to be connected to it.
    wishes: Vec<bool>,
    /// The highest ballot that was promised durably here.
    promised_durably: Ballot,
}

impl Host {
    pub(super) fn now(&self) -> Now {
        Now { mono: self.mono, wall_ms: EPOCH_MS + self.mono.as_micros() / 1000 }
    }

    /// Whether the node wants to be connected to another one.
    pub(super) fn wishes(&self, to: usize) -> bool {
        self.wishes[to]
    }

    /// When its next timer fires, if that is not now.
    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.node.as_ref()?.poll_timeout().filter(|due| *due > self.mono)
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = Gathered(Vec::with_capacity(8192));
        self.hash(&mut hasher);
        hasher.finish()
    }
}

/// How often each event has happened that a setup limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Spent {
    pub(super) crashes: u8,
    pub(super) breaks: u8,
    pub(super) mutes: u8,
    pub(super) ticks: u8,
    pub(super) lates: u8,
}

#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) setup: Rc<Setup>,
    /// What clients send, also before the search.
    pub(super) acts: Rc<[Act]>,
    /// Each with its hash, unless it has changed since the last fingerprint.
    hosts: Vec<(Option<u64>, Rc<Host>)>,
    pub(super) wires: Wires,
    /// By operation: the link on which its client waits.
    clients: Vec<Option<(usize, LinkId)>>,
    /// The link of the client that has asked for the change of the members.
    pub(super) operator: Option<(usize, LinkId)>,
    pub(super) outcomes: Outcomes,
    pub(super) spent: Spent,
    /// The hosts by their roles.
    roles: Rc<[usize]>,
    /// Every version that was seen on the way here, with a hash of its value. It is not compared,
    /// because it is only about the past.
    bodies: Rc<BTreeMap<Version, u64>>,
    /// The same for maps, by epoch.
    pub(super) maps: Rc<BTreeMap<u32, Map>>,
}

/// What a turn of a node did to links.
#[derive(Debug, Default)]
struct Outlet {
    sent: Vec<(LinkId, Vec<u8>)>,
    closed: Vec<LinkId>,
    dialed: Vec<NodeId>,
}

impl Transport for Outlet {
    fn dial(&mut self, peer: NodeId) {
        self.dialed.push(peer);
    }

    fn send(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        match self.sent.iter_mut().find(|(known, _)| *known == link) {
            Some((_, piece)) => piece.extend_from_slice(bytes),
            None => self.sent.push((link, bytes.to_vec())),
        }
        bytes.len()
    }

    fn close(&mut self, link: LinkId) {
        self.closed.push(link);
    }
}

impl World {
    /// A world whose nodes have just started, with nothing on their disks.
    pub(super) fn new(setup: Setup) -> Result<Self, String> {
        let acts: Rc<[Act]> = setup.before.iter().chain(setup.asks).map(|(_, act)| *act).collect();
        let host = Host {
            node: None,
            disk: MemoryLog::default(),
            mono: Instant::from_micros(1_000_000),
            incarnation: 0,
            wishes: vec![false; setup.nodes],
            promised_durably: Ballot::NONE,
        };
        let mut world = Self {
            hosts: vec![(None, Rc::new(host)); setup.nodes],
            wires: Wires::default(),
            clients: vec![None; acts.len()],
            outcomes: Outcomes::new(acts.len()),
            spent: Spent::default(),
            roles: (0..setup.nodes).collect(),
            bodies: Rc::new(BTreeMap::new()),
            maps: Rc::default(),
            operator: None,
            setup: Rc::new(setup),
            acts,
        };
        for at in 0..setup.founders() {
            world.start(at)?;
        }
        Ok(world)
    }

    pub(super) fn host(&self, at: usize) -> &Host {
        &self.hosts[at].1
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().map(|(_, host)| host.as_ref())
    }

    pub(super) fn node(&self, at: usize) -> Option<&Node> {
        self.host(at).node.as_ref()
    }

    pub(super) fn at(&self, role: Role) -> usize {
        match role {
            Role::Leader => self.roles[0],
            Role::Other(number) => self.roles[1 + usize::from(number)],
        }
    }

    /// Makes this host the leader. The others follow in order.
    pub(super) fn set_leader(&mut self, leader: usize) {
        let others = (0..self.hosts.len()).filter(|at| *at != leader);
        self.roles = [leader].into_iter().chain(others).collect();
    }

    /// A hash of everything that can matter from here on.
    pub(super) fn fingerprint(&mut self) -> u64 {
        let mut hasher = Xxh3Default::new();
        for (hash, host) in &mut self.hosts {
            hash.get_or_insert_with(|| host.fingerprint()).hash(&mut hasher);
        }
        (&self.wires, &self.clients, self.operator, &self.outcomes, self.spent).hash(&mut hasher);
        hasher.finish()
    }

    /// A new client sends an operation to a host.
    pub(super) fn ask(&mut self, at: usize, index: usize) -> Result<(), String> {
        self.outcomes.ask(index);
        let link = self.free_link(at);
        self.clients[index] = Some((at, link));
        self.send(at, link, &self.acts[index].words())
    }

    /// A new client connects, and sends one request.
    pub(super) fn send(&mut self, at: usize, link: LinkId, words: &str) -> Result<(), String> {
        let words = format!("{words}\r\n");
        self.input(at, |node, now| {
            node.handle_open(now, link, Origin::Accepted(Addresses::UNKNOWN));
            node.handle_bytes(now, link, words.as_bytes());
        })
    }

    /// The next piece arrives at one side of a link, or the news that the link is closed.
    pub(super) fn deliver(&mut self, wire: usize, side: Side) -> Result<(), String> {
        let end = self.wires.get(wire).end(side);
        let (host, link) = (end.host, end.link);
        match self.wires.take(wire, side) {
            Some(piece) => self.input(host, |node, now| node.handle_bytes(now, link, &piece)),
            None => self.close_end(wire, side),
        }
    }

    /// One side of a link is told that it is closed.
    pub(super) fn close_end(&mut self, wire: usize, side: Side) -> Result<(), String> {
        let end = self.wires.get(wire).end(side);
        let (host, link, open) = (end.host, end.link, end.open);
        self.wires.close(wire, side);
        if open { self.input(host, |node, now| node.handle_close(now, link)) } else { Ok(()) }
    }

    /// A link breaks, with everything in flight on it.
    pub(super) fn break_wire(&mut self, wire: usize) -> Result<(), String> {
        self.close_end(wire, Side::Accepter)?;
        self.close_end(wire, Side::Dialer)
    }

    /// The peers of a host take it for dead, which it does not know yet.
    pub(super) fn mute(&mut self, at: usize) -> Result<(), String> {
        for wire in 0..self.wires.len() {
            if self.wires.get(wire).end(Side::Dialer).host == at {
                self.close_end(wire, Side::Accepter)?;
            }
        }
        Ok(())
    }

    /// Moves the clock of a host to its next timer.
    pub(super) fn fire(&mut self, at: usize) -> Result<(), String> {
        let Some(due) = self.host(at).next_timer() else { return Ok(()) };
        self.host_mut(at).mono = due;
        self.input(at, |node, now| node.handle_timeout(now))
    }

    /// Connects two hosts that want to be, up to the answer to the dialer's hello.
    pub(super) fn connect(&mut self, a: usize, b: usize) -> Result<(), String> {
        for (from, to) in [(a, b), (b, a)] {
            if !self.host(from).wishes[to] {
                continue;
            }
            self.host_mut(from).wishes[to] = false;
            let (here, there) = (self.free_link(from), self.free_link(to));
            let wire = self.wires.open((from, here), (to, there));
            self.input(to, |node, now| {
                node.handle_open(now, there, Origin::Accepted(Addresses::UNKNOWN))
            })?;
            let dialed = Origin::Dialed(NodeId(to as u16));
            self.input(from, |node, now| node.handle_open(now, here, dialed))?;
            // Hello, and then Welcome.
            let place = |world: &Self| world.wires.find(from, here);
            let is_gone = |at| {
                self.node(from).is_some_and(|node| node.map().get(NodeId(at as u16)).is_none())
            };
            debug_assert!(
                place(self) == Some((wire, Side::Dialer)) || is_gone(from) || is_gone(to)
            );
            if let Some((wire, _)) = place(self) {
                self.deliver(wire, Side::Accepter)?;
            }
            if let Some((wire, _)) = place(self)
                && self.wires.get(wire).can_arrive(Side::Dialer)
            {
                self.deliver(wire, Side::Dialer)?;
            }
        }
        Ok(())
    }

    /// Time passes everywhere, and nothing else happens.
    pub(super) fn wait(&mut self, span: Millis) -> Result<(), String> {
        for at in 0..self.hosts.len() {
            let host = self.host_mut(at);
            host.mono = host.mono + span;
            self.input(at, |node, now| node.handle_timeout(now))?;
        }
        Ok(())
    }

    /// A host's disk completes its batch.
    pub(super) fn work(&mut self, at: usize) -> Result<(), String> {
        let Some(batch) = self.host_mut(at).disk.finish() else { return Ok(()) };
        self.input(at, |node, now| node.handle_durable(now, batch))
    }

    /// Whether a host's disk has a batch to complete.
    pub(super) fn is_working(&self, at: usize) -> bool {
        !crate::turn::Storage::is_idle(&self.host(at).disk)
    }

    /// A node crashes, and all others know at once.
    pub(super) fn crash(&mut self, at: usize, loss: Loss) -> Result<(), String> {
        let host = self.host_mut(at);
        host.node = None;
        match loss {
            Loss::Undurable => host.disk.crash(),
            Loss::Batches(count) => host.disk.lose_batches(count.into()),
            Loss::Everything => host.disk.wipe(),
        }
        if loss != Loss::Undurable {
            host.promised_durably = Ballot::NONE;
        }
        host.wishes.fill(false);
        for (index, client) in self.clients.iter_mut().enumerate() {
            if client.is_some_and(|(host, _)| host == at) {
                *client = None;
                self.outcomes.lose(index);
            }
        }
        for wire in 0..self.wires.len() {
            for side in [Side::Dialer, Side::Accepter] {
                if self.wires.get(wire).end(side).host == at {
                    self.wires.close(wire, side);
                    self.close_end(wire, side.other())?;
                }
            }
        }
        self.wires.sweep();
        Ok(())
    }

    /// A node starts in a new incarnation, with what is on its disk.
    pub(super) fn start(&mut self, at: usize) -> Result<(), String> {
        let members = self.members_at_start(at).ok_or_else(|| format!("no map lists n{at}"))?;
        let setup = Rc::clone(&self.setup);
        let host = self.host_mut(at);
        host.incarnation += 1;
        let now = host.now();
        let config = NodeConfig {
            members,
            incarnation: host.incarnation,
            slots: 1,
            limits: Setup::limits(),
            timing: setup.timing(),
            access: Access::default(),
            synced: true,
            // Different in each incarnation, because request numbers begin with it.
            seed: host.incarnation << 8 | at as u64,
        };
        let mut node = Node::new(config, now);
        host.disk.recover(&mut node, now, host.incarnation, false);
        host.node = Some(node);
        let (promised, promised_durably) = (self.promised(at), self.host(at).promised_durably);
        if promised < promised_durably {
            return Err(format!(
                "I13: n{at} promised {promised_durably:?} durably, and after a restart {promised:?}"
            ));
        }
        self.input(at, |_, _| {})
    }

    pub(super) fn promised(&self, at: usize) -> Ballot {
        self.node(at).map_or(Ballot::NONE, |node| node.promised(0))
    }

    fn host_mut(&mut self, at: usize) -> &mut Host {
        self.hosts[at].0 = None;
        Rc::make_mut(&mut self.hosts[at].1)
    }

    pub(super) fn free_link(&self, host: usize) -> LinkId {
        let taken = |link| self.clients.contains(&Some((host, link))) || self.wires.has(host, link);
        let mut free =
            (0..).map(LinkId).filter(|link| !taken(*link) && self.operator != Some((host, *link)));
        free.next().unwrap_or(LinkId(u32::MAX))
    }

    /// A node gets an input, and all that follows from it happens.
    fn input(&mut self, at: usize, mut input: impl FnMut(&mut Node, Now)) -> Result<(), String> {
        let before = self.promised(at);
        let host = self.host_mut(at);
        let now = host.now();
        if let Some(node) = &mut host.node {
            input(node, now);
        }
        self.run(at)?;
        let after = self.promised(at);
        if self.node(at).is_some() && after < before {
            return Err(format!("I13: n{at} promised {before:?}, and now {after:?}"));
        }
        Ok(())
    }

    /// Runs turns of a node until it is at rest.
    fn run(&mut self, at: usize) -> Result<(), String> {
        for _ in 0..TURNS_MAX {
            let mut outlet = Outlet::default();
            let at_once = !self.setup.slow_disks.iter().any(|role| self.at(*role) == at);
            let host = self.host_mut(at);
            let now = host.now();
            let Host { node: Some(node), disk, .. } = host else { return Ok(()) };
            finish_turn(node, now, &mut outlet, disk);
            let worked = if at_once { disk.finish() } else { None };
            if let Some(batch) = worked {
                node.handle_durable(now, batch);
            }
            // A removed node is about to stop. Its timer for dialing, without a pause here, would spin.
            let due = !node.is_removed() && node.poll_timeout().is_some_and(|due| due <= now.mono);
            if worked.is_none() && due {
                node.handle_timeout(now);
            }
            if crate::turn::Storage::is_idle(disk) {
                host.promised_durably = host
                    .promised_durably
                    .max(host.node.as_ref().map_or(Ballot::NONE, |node| node.promised(0)));
            }
            let quiet = self.carry_out(at, outlet)?;
            if quiet && worked.is_none() && !due {
                self.note_bodies(at)?;
                self.note_map(at)?;
                return Ok(());
            }
        }
        Err(format!("n{at} does not come to rest"))
    }

    /// Passes on what a turn did. Returns whether the node has nothing to hear of it.
    fn carry_out(&mut self, at: usize, outlet: Outlet) -> Result<bool, String> {
        for (link, piece) in outlet.sent {
            if let Some(index) = self.clients.iter().position(|c| *c == Some((at, link))) {
                self.outcomes.hear(index, &piece)?;
            } else if let Some(end) = self.wires.find(at, link) {
                self.wires.send(end, &piece);
            }
        }
        for link in outlet.closed {
            if let Some((wire, side)) = self.wires.find(at, link) {
                self.wires.close(wire, side);
            }
        }
        for peer in outlet.dialed {
            self.host_mut(at).wishes[peer.index()] = true;
        }
        // A client that was answered disconnects.
        let over = |fate: &Fate| !matches!(fate, Fate::Asked { .. });
        let mut quiet = true;
        for index in 0..self.clients.len() {
            if let Some((host, link)) = self.clients[index]
                && host == at
                && over(&self.outcomes.fates[index])
            {
                self.clients[index] = None;
                quiet = false;
                let host = self.host_mut(at);
                let now = host.now();
                if let Some(node) = &mut host.node {
                    node.handle_close(now, link);
                }
            }
        }
        Ok(quiet)
    }

    /// I1: a version names one value. Remembers the version that a node holds.
    fn note_bodies(&mut self, at: usize) -> Result<(), String> {
        let Some(node) = self.node(at) else { return Ok(()) };
        let Some(record) = node.store().get(Db::STRONG, KEY.as_bytes()) else { return Ok(()) };
        let mut hasher = Xxh3Default::new();
        record.value.hash(&mut hasher);
        let (version, body) = (record.version, hasher.finish());
        match self.bodies.get(&version) {
            Some(known) if *known != body => Err(format!("I1: {version:?} has two bodies")),
            Some(_) => Ok(()),
            None => {
                Rc::make_mut(&mut self.bodies).insert(version, body);
                Ok(())
            }
        }
    }
}

/// Hashes at the end: a node is thousands of small fields, and a streaming hash is slow at those.
struct Gathered(Vec<u8>);

impl Hasher for Gathered {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        xxh3_64(&self.0)
    }
}
