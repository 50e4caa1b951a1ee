//! One state of a search: real nodes, their disks, the links between them, and clients. A world can be cloned and
//! compared.
//!
//! Worlds share identical nodes, so a step clones only the nodes that it affects. Each node has its own clock, which
//! advances only when the search fires a timer, so few distinct times occur.

use std::{collections::BTreeMap, rc::Rc};

use super::{
    history::History,
    host::{Host, Input, Turn, fingerprint},
    outcomes::Outcomes,
    setup::{ClientOp, Loss, NEAR, Role, Setup},
    wires::{Side, Wires},
};
use base::{members::Configuration, record::NodeId};
use node::{Addresses, LinkId, Node, Origin};

/// Counts of the events that a setup limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct EventCounts {
    pub(super) crashes: u8,
    pub(super) breaks: u8,
    pub(super) mutes: u8,
    pub(super) ticks: u8,
    pub(super) distant_timers: u8,
}

#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) setup: Rc<Setup>,
    /// The clients' operations, including those that run before the search.
    pub(super) operations: Rc<[ClientOp]>,
    hosts: Vec<Rc<Host>>,
    /// For each host, a bit mask of the hosts that its node wants to connect to.
    wanted_links: [u8; u8::BITS as usize],
    pub(super) wires: Wires,
    /// For each operation, the host and link on which its client waits for the reply.
    clients: Vec<Option<(usize, LinkId)>>,
    /// The host and link of the client that requested the membership change.
    pub(super) operator: Option<(usize, LinkId)>,
    pub(super) outcomes: Outcomes,
    pub(super) counts: EventCounts,
    /// The host index for each role, the leader first.
    roles: Rc<[usize]>,
    /// The facts observed on the path to this world. The fingerprint excludes them, and also `configurations`, which
    /// holds the configurations seen on the path, by epoch.
    pub(super) history: History,
    pub(super) configurations: Rc<BTreeMap<u32, Configuration>>,
}

impl World {
    /// Creates a world whose nodes have just started with empty disks.
    pub(super) fn new(setup: Setup) -> Result<Self, String> {
        let operations: Rc<[ClientOp]> =
            setup.before.iter().chain(setup.asks).map(|(_, op)| *op).collect();
        let mut world = Self {
            hosts: vec![Host::new(); setup.nodes],
            wanted_links: Default::default(),
            wires: Wires::default(),
            clients: vec![None; operations.len()],
            outcomes: Outcomes::new(operations.len()),
            counts: EventCounts::default(),
            roles: (0..setup.nodes).collect(),
            history: History::default(),
            configurations: Rc::default(),
            operator: None,
            setup: Rc::new(setup),
            operations,
        };
        for at in 0..setup.founders() {
            world.start(at)?;
        }
        Ok(world)
    }

    pub(super) fn host(&self, at: usize) -> &Host {
        &self.hosts[at]
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().map(Rc::as_ref)
    }

    pub(super) fn node(&self, at: usize) -> Option<&Node> {
        self.host(at).node()
    }

    pub(super) const fn wanted_links(&self, from: usize, to: usize) -> bool {
        self.wanted_links[from] >> to & 1 == 1
    }

    pub(super) fn at(&self, role: Role) -> usize {
        match role {
            Role::Leader => self.roles[0],
            Role::Other(number) => self.roles[1 + usize::from(number)],
        }
    }

    /// Assigns `Role::Leader` to this host, and the other roles to the remaining hosts in order.
    pub(super) fn set_leader(&mut self, leader: usize) {
        let others = (0..self.hosts.len()).filter(|at| *at != leader);
        self.roles = [leader].into_iter().chain(others).collect();
    }

    /// Returns a hash of all state that can affect what happens next.
    pub(super) fn fingerprint(&self) -> u64 {
        let hosts: Vec<u64> = self.hosts().map(Host::fingerprint).collect();
        fingerprint(&(
            hosts,
            self.wanted_links,
            &self.wires,
            &self.clients,
            self.operator,
            &self.outcomes,
            self.counts,
        ))
    }

    /// Sends operation `index` to host `at` from a new client.
    pub(super) fn ask(&mut self, at: usize, index: usize) -> Result<(), String> {
        self.outcomes.ask(index);
        let link = self.free_link(at);
        self.clients[index] = Some((at, link));
        self.input(
            at,
            Input::Request { link, words: self.operations[index].words(), hangs_up: true },
        )
    }

    /// Delivers the next piece to one side of a link, or the notice that the link is closed.
    pub(super) fn deliver(&mut self, wire: usize, side: Side) -> Result<(), String> {
        let end = self.wires.get(wire).end(side);
        let (host, link) = (end.host, end.link);
        match self.wires.take(wire, side) {
            Some(chunk) => self.input(host, Input::Bytes(link, chunk)),
            None => self.close_end(wire, side),
        }
    }

    /// Closes one side of a link, and notifies its node.
    pub(super) fn close_end(&mut self, wire: usize, side: Side) -> Result<(), String> {
        let end = self.wires.get(wire).end(side);
        let (host, link, open) = (end.host, end.link, end.open);
        self.wires.close(wire, side);
        if open { self.input(host, Input::Close(link)) } else { Ok(()) }
    }

    /// Breaks a link. Everything in flight on it is lost.
    pub(super) fn break_wire(&mut self, wire: usize) -> Result<(), String> {
        self.close_end(wire, Side::Accepter)?;
        self.close_end(wire, Side::Dialer)
    }

    /// Makes the peers of a host consider it dead, without the host knowing yet.
    pub(super) fn mute(&mut self, at: usize) -> Result<(), String> {
        for wire in 0..self.wires.len() {
            if self.wires.get(wire).end(Side::Dialer).host == at {
                self.close_end(wire, Side::Accepter)?;
            }
        }
        Ok(())
    }

    /// Advances the clock of a host by one tick, or to its next timer if that is later. This way the jitter of near
    /// timers creates no extra states.
    pub(super) fn fire(&mut self, at: usize) -> Result<(), String> {
        let (host, tick) = (self.host(at), self.host(at).mono() + NEAR);
        self.input(at, Input::Time(host.next_timer.map_or(tick, |due| due.max(tick))))
    }

    /// Opens the links that two hosts want to each other, and runs each handshake up to the response to the dialer's
    /// Hello.
    pub(super) fn connect(&mut self, a: usize, b: usize) -> Result<(), String> {
        for (from, to) in [(a, b), (b, a)] {
            if !self.wanted_links(from, to) {
                continue;
            }
            self.wanted_links[from] &= !(1 << to);
            let (here, there) = (self.free_link(from), self.free_link(to));
            let wire = self.wires.open((from, here), (to, there));
            self.input(to, Input::Open(there, Origin::Accepted(Addresses::UNKNOWN)))?;
            self.input(from, Input::Open(here, Origin::Dialed(NodeId(to as u16))))?;
            // Deliver the Hello frame, and then the Welcome frame.
            let place = |world: &Self| world.wires.find(from, here);
            let is_gone = |at| {
                self.node(from)
                    .is_some_and(|node| node.configuration().get(NodeId(at as u16)).is_none())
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

    /// Crashes a node. All other nodes notice at once.
    pub(super) fn crash(&mut self, at: usize, loss: Loss) -> Result<(), String> {
        self.input(at, Input::Crash(loss))?;
        self.wanted_links[at] = 0;
        for (index, client) in self.clients.iter_mut().enumerate() {
            if client.is_some_and(|(host, _)| host == at) {
                *client = None;
                self.outcomes.on_link_lost(index);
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
        self.wires.remove_closed();
        Ok(())
    }

    /// Starts a new incarnation of a node from the contents of its disk.
    pub(super) fn start(&mut self, at: usize) -> Result<(), String> {
        let members = self.members_at_start(at).ok_or_else(|| format!("no map lists n{at}"))?;
        self.input(at, Input::Start(members.into()))
    }

    pub(super) fn free_link(&self, host: usize) -> LinkId {
        let taken = |link| self.clients.contains(&Some((host, link))) || self.wires.has(host, link);
        let mut free =
            (0..).map(LinkId).filter(|link| !taken(*link) && self.operator != Some((host, *link)));
        free.next().unwrap_or(LinkId(u32::MAX))
    }

    /// Gives a node an input, and carries out all its consequences.
    pub(super) fn input(&mut self, at: usize, input: Input) -> Result<(), String> {
        let is_slow = self.setup.slow_disks.iter().any(|role| self.at(*role) == at);
        let host = self
            .host(at)
            .after(input, is_slow, &self.setup)
            .map_err(|why| format!("n{at}: {why}"))?;
        host.turns.iter().try_for_each(|turn| self.apply_turn(at, turn))?;
        self.hosts[at] = host;
        if let Some(node) = self.hosts[at].node() {
            self.history.note(node, self.setup.db).map_err(|why| format!("n{at} {why}"))?;
        }
        self.note_configuration(at)
    }

    /// Applies the network effects of a turn to the links and clients.
    fn apply_turn(&mut self, at: usize, turn: &Turn) -> Result<(), String> {
        for (link, chunk) in &turn.sent {
            if let Some(index) = self.clients.iter().position(|c| *c == Some((at, *link))) {
                self.outcomes.on_reply(index, chunk)?;
                self.clients[index] = None;
            } else if let Some(end) = self.wires.find(at, *link) {
                self.wires.send(end, chunk);
            }
        }
        for link in &turn.closed {
            if let Some((wire, side)) = self.wires.find(at, *link) {
                self.wires.close(wire, side);
            }
        }
        turn.dialed.iter().for_each(|peer| self.wanted_links[at] |= 1 << peer.index());
        Ok(())
    }
}
