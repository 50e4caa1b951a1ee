//! The combined sharding state of a node, and the driver's access to the links between shards.

use crate::{
    catalog::CatalogSync,
    cluster_ports::ClusterPorts,
    levels::Mail,
    libraries::LibrarySync,
    message::{Answer, HAS_SUPPORT_BIT, Question, Reach, Role, State},
    origins::Origins,
    pubsub::{incoming::IncomingStreams, outgoing::OutgoingStreams, tracking::Caches},
    report::{Pace, Report},
    rollback_state::Review,
    router::Router,
    shard_links::ShardLinks,
    survey::Survey,
};
use base::{
    limits::{Limits, Timing},
    members::{MemberAddress, Members, Votes},
    protocol::Protocol,
    record::NodeId,
    shards::{Owners, Phase, ShardId, ShardState, SlotSet, TargetAssignment},
    time::{Earliest, Instant},
};
use clients::{
    ports::{
        cluster,
        cluster::Topology,
        directory::{Directory, Mode},
    },
    tracking::Trackers,
};
use driver::{Action, LinkId};
use monitoring::bulletin::Bulletin;
use net::{Link, Table};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};
use strong::{Engine, Obstacle, OriginId, Replication};

#[derive(Clone, Debug, Hash)]
pub struct Shards {
    /// The name by which the nodes that this one dials know it.
    pub name: OriginId,
    pub limits: Limits,
    pub timing: Timing,
    pub links: Table<End>,
    pub(crate) origins: Origins,
    pub(crate) catalog_sync: CatalogSync,
    pub(crate) library_sync: LibrarySync,
    pub(crate) shard_links: ShardLinks,
    pub(crate) router: Router,
    pub(crate) outgoing: OutgoingStreams,
    pub incoming: IncomingStreams,
    pub caches: Caches,
    /// The last committed shard state of this node's shard.
    pub shard_state: Option<Arc<ShardState>>,
    /// The newest assignment and the newest slot owners known to this node.
    pub assignment: Option<TargetAssignment>,
    pub owners: Owners,
    /// The newest known slot owners for the weaker databases, and the messages about these databases received in this
    /// turn.
    pub(crate) level_owners: Owners,
    pub mail: Vec<Mail>,
    pub kill_mail: Vec<KillMail>,
    /// A pending invitation from the first shard for this node's cluster to become a shard: the new ID, and the
    /// assignment.
    pub(crate) invited: Option<(ShardId, TargetAssignment)>,
    /// The latest bulletin of each shard, until the node takes it.
    pub(crate) bulletins: BTreeMap<ShardId, Bulletin>,
    pub(crate) survey: Survey,
    pub review: Review,
    /// Progress of the slot moves. `None` while no slot is left to move.
    pub(crate) pace: Option<Pace>,
    /// Dirty flag: whether a shard link may have events or output.
    pub is_dirty: bool,
    /// Whether something was received that may change the shard state, and whether the list of shard links must be
    /// updated.
    pub(crate) needs_update: bool,
    pub(crate) needs_list: bool,
    /// Whether this node reached no majority of its shard in the last turn.
    pub was_cut_off: bool,
    /// From this time on, a received state sets `needs_update` even if only its counters have changed.
    pub(crate) review_at: Instant,
    /// The last time at which a node was busy.
    pub(crate) busy_at: Instant,
    /// Whether a dialed node has reported in this turn that its shard is held up by a large request or a busy member.
    pub(crate) has_held_up_shard: bool,
    pub actions: VecDeque<Action>,
}

/// This node's end of a link: one that it has accepted from another node, or one that it has dialed to a shard.
#[derive(Clone, Copy, Debug, Hash)]
pub enum End {
    Accepted(OriginId),
    Dialed(ShardId),
}

/// A message about CLIENT KILL that was received in this turn.
#[derive(Clone, Debug, Hash)]
pub enum KillMail {
    Question { origin: OriginId, id: u64, options: Box<[u8]> },
    Answer { shard: ShardId, id: u64, closed: u64, missed: String },
}

/// The facts that the sharding code needs from the rest of the node.
#[derive(Clone, Copy, Debug)]
pub struct LocalStatus<'a> {
    pub members: &'a Members,
    /// Whether the log is synced before a write is acknowledged.
    pub is_synced: bool,
    pub directory: &'a Directory,
    /// Number of keys and bytes in all databases.
    pub keys: u64,
    pub bytes: u64,
    pub memory_max: u64,
    pub all_have_users: bool,
    /// Whether all members are reachable, and have compared their keys with this node.
    pub all_are_here: bool,
    /// The other members that this one reaches.
    pub in_reach: Votes,
    /// Whether this node reaches no majority of its shard.
    pub is_cut_off: bool,
    pub protocol: Protocol,
    /// Whether all members of this shard speak [`Protocol::NEW_COMMANDS`].
    pub is_upgraded: bool,
    /// Another member is busy. The nodes of other shards get no Busy frames from it, so its leader tells them.
    pub has_busy_member: bool,
    /// A shard to which keys of the weaker databases can't move, and why.
    pub obstacle: Option<(ShardId, Obstacle)>,

    pub trackers: &'a Trackers,
}

/// The sharding state that this node's subscribers and caching clients need.
#[derive(Debug)]
pub struct OtherShards<'a> {
    pub me: ShardId,
    pub incoming: &'a mut IncomingStreams,
    pub caches: &'a mut Caches,
    pub owners: &'a Owners,
}

impl LocalStatus<'_> {
    pub fn role(&self, strong: &Engine) -> Role {
        let (shard_state, leader) = (strong.shard.committed_state(), strong.raft().leader());
        Role {
            cluster: shard_state.map_or(0, |shard_state| shard_state.assignment.cluster),
            shard: shard_state.map_or(ShardId::FIRST, |shard_state| shard_state.me),
            token: shard_state.map_or(0, |shard_state| shard_state.token),
            hosts: strong.serving_term(),
            leader: self.members.ids().position(|member| Some(member) == leader).map(|at| at as u8),
            is_held_up: strong.is_held_up() || self.has_busy_member,
            spread: Replication {
                others: self.members.quorum() as u8 - 1,
                is_synced: self.is_synced,
            },
            lacks_users: shard_state
                .map_or(!self.all_are_here, |own| own.is_joining() && !self.all_have_users),
            rollback: strong.rollback(),
            reach: self.reach(),
            is_outdated: self.protocol < HAS_SUPPORT_BIT,
            is_upgraded: self.is_upgraded,
        }
    }

    fn reach(&self) -> Reach {
        let is_missed =
            |member: NodeId| member != self.members.me() && !self.in_reach.contains(member);
        let missed = self.members.ids().enumerate().filter(|(_, member)| is_missed(*member));
        Reach {
            missed: missed.fold(0, |bits, (at, _)| bits | 1 << at),
            is_cut_off: self.is_cut_off,
        }
    }

    fn cluster_ports(&self, strong: &Engine) -> ClusterPorts {
        let Self { members, directory, .. } = self;
        let open = members
            .ids()
            .filter(|member| directory.client_port(*member, Mode::Cluster, members).is_some());
        let (reached, others): (Vec<_>, Vec<_>) = open.partition(|member| {
            *member == members.me() || strong.replicator.connected().contains(*member)
        });
        let contact = |member: &NodeId| directory.contact(*member, Mode::Cluster, members);
        ClusterPorts {
            id: members.cluster_id(),
            term: strong.raft().term().0,
            leader: strong.raft().leader(),
            contacts: reached.iter().chain(&others).map(contact).collect(),
            reached: reached.len() as u8,
        }
    }

    pub fn own_state(&self, strong: &Engine) -> State {
        self.state(self.role(strong), strong)
    }

    pub fn state(&self, role: Role, strong: &Engine) -> State {
        State {
            role,
            committed: strong.log().committed().index,
            members: self.members.addresses().cloned().collect(),
            cluster_ports: self.cluster_ports(strong),
            keys: self.keys,
            bytes: self.bytes,
            memory_max: self.memory_max,
            all_are_strong: strong.log().all_are_strong,

            obstacle: strong.obstacle().or(self.obstacle),
        }
    }
}

impl Shards {
    /// `name` must be random, and different in each incarnation.
    pub fn new(name: u64, slots: u32, limits: Limits, timing: Timing) -> Self {
        Self {
            name: OriginId(name),
            limits,
            timing,
            links: Table::default(),
            origins: Origins::default(),
            catalog_sync: CatalogSync::default(),
            library_sync: LibrarySync::default(),
            shard_links: ShardLinks::default(),
            router: Router::new(&limits),
            outgoing: OutgoingStreams::default(),
            incoming: IncomingStreams::default(),
            caches: Caches::default(),
            shard_state: None,
            assignment: None,
            owners: Owners::first(slots),
            level_owners: Owners::first(slots),
            mail: Vec::new(),
            kill_mail: Vec::new(),
            invited: None,
            survey: Survey::default(),
            review: Review::default(),
            pace: None,
            bulletins: BTreeMap::new(),
            is_dirty: false,
            needs_update: false,
            needs_list: false,
            was_cut_off: false,
            review_at: Instant::ZERO,
            busy_at: Instant::ZERO,
            has_held_up_shard: false,
            actions: VecDeque::new(),
        }
    }

    pub fn me(&self) -> ShardId {
        self.shard_state.as_ref().map_or(ShardId::FIRST, |shard_state| shard_state.me)
    }

    /// Whether no other shard has last reported a member that lacks [`Protocol::NEW_COMMANDS`]. A joining cluster
    /// counts once it has agreed to be that shard.
    pub fn are_others_upgraded(&self) -> bool {
        let Some(assignment) = &self.assignment else { return true };
        let is_old = |id: ShardId| {
            self.shard_links.state(id).is_some_and(|State { role, .. }| {
                !role.is_upgraded && (role.cluster, role.shard) == (assignment.cluster, id)
            })
        };
        !assignment.shards.iter().any(|shard| shard.id != self.me() && is_old(shard.id))
    }

    /// Returns the reply to SHARDS. A cluster that was never given a shard is shown as the first one.
    pub fn report(
        &self,
        now: Instant,
        (local_status, strong): (LocalStatus<'_>, &Engine),
        as_json: bool,
    ) -> String {
        let (own, first) =
            (&local_status.own_state(strong), TargetAssignment::first(0, self.owners.slots()));
        let report = self.report_on(now, self.assignment.as_ref().unwrap_or(&first), Some(own));
        if as_json { replies::to_line(&report.list()) } else { report.text() }
    }

    /// Returns the report for the status of a node, or `None` if there is only one shard.
    pub fn overview(&self, now: Instant) -> Option<Report<'_>> {
        let is_sharded = self.shard_state.as_ref()?.is_sharded();
        self.assignment
            .as_ref()
            .filter(|_| is_sharded)
            .map(|assignment| self.report_on(now, assignment, None))
    }

    /// Returns the bulletins that other shards have sent since the last call.
    pub fn take_bulletins(&mut self) -> impl Iterator<Item = Bulletin> + use<> {
        if let Some(shard_state) = &self.shard_state {
            self.bulletins.remove(&shard_state.me);
        }
        std::mem::take(&mut self.bulletins).into_values()
    }

    /// Sends the bulletin of this node's shard to the nodes that have a link to this one.
    pub fn send_bulletin(&mut self, bulletin: Bulletin) {
        self.origins.send_to_greeted(&Answer::Bulletin(bulletin));
    }

    fn report_on<'a>(
        &'a self,
        now: Instant,
        assignment: &'a TargetAssignment,
        own: Option<&'a State>,
    ) -> Report<'a> {
        let Self { owners, shard_links, pace, timing, .. } = self;
        Report {
            now,
            timeout: timing.request,
            me: self.me(),
            assignment,
            owners,
            level_owners: &self.level_owners,
            shard_links,
            own,
            pace: *pace,
        }
    }

    /// Adds the other shards to a topology in which this node's shard has all slots. This shard keeps the slots of
    /// shards without a cluster port, because it relays their requests.
    pub fn complete(&self, topology: &mut Topology) {
        let runs =
            |slots: &SlotSet| slots.ranges().iter().map(|run| run.start..=run.end - 1).collect();
        let mut own = SlotSet::of(0..self.owners.slots());
        for (id, shard_link) in self.shard_links.iter().filter(|(id, _)| **id != self.me()) {
            let has_joined = self
                .assignment
                .as_ref()
                .and_then(|assignment| assignment.get(*id))
                .is_some_and(|of| of.phase != Phase::Joining);
            if let Some(shard) = shard_link.for_clients().filter(|_| has_joined) {
                let slots = self.owners.slots_of(*id);
                own = own.without(&slots);
                topology.others.push(cluster::Shard { slots: runs(&slots), ..shard });
            }
        }
        topology.own.slots = runs(&own);
    }

    pub fn next_timer(&self) -> Option<Instant> {
        let mut due = Earliest::NONE;
        due.now_if(self.is_dirty);
        due.maybe(self.shard_links.due_at());
        due.maybe(self.router.due_at);
        due.maybe(self.incoming.due_at);
        due.now_if(self.outgoing.can_send_more(&self.origins));
        due.maybe(self.origins.check_at);
        due.maybe(self.catalog_sync.next_timer());
        due.get()
    }

    pub fn for_listeners(&mut self) -> OtherShards<'_> {
        let me = self.me();
        OtherShards {
            me,
            incoming: &mut self.incoming,
            caches: &mut self.caches,
            owners: &self.owners,
        }
    }

    /// Drops the state of a client that has disconnected.
    pub fn forget_client(&mut self, client: LinkId) {
        self.is_dirty |= !self.router.is_empty();
        self.catalog_sync.client.forget(client);
        self.caches.forget(client);
        let parts = self.router.forget(client);
        self.cancel(parts);
    }
}

/// CLIENT KILL with SCOPE CLUSTER.
impl Shards {
    /// Sends the command to the other shards. Returns those that were asked, and adds the rest to `missed`.
    pub fn ask_to_kill(
        &mut self,
        id: u64,
        options: &[u8],
        missed: &mut Vec<String>,
    ) -> BTreeSet<ShardId> {
        let (me, mut asked) = (self.me(), BTreeSet::new());
        let listed = self.assignment.iter().flat_map(|assignment| &assignment.shards);
        for shard in listed.map(|listed| listed.id).filter(|shard| *shard != me) {
            if self.shard_links.get(&shard).is_some_and(|shard_link| shard_link.is_known()) {
                self.shard_links.ask(shard, &Question::Kill { id, options });
                asked.insert(shard);
            } else {
                missed.push(format!("shard {shard} (unreachable)"));
            }
        }
        self.is_dirty = true;
        asked
    }

    pub fn answer_kill(&mut self, origin: OriginId, id: u64, closed: u64, missed: String) {
        self.origins.send(origin, &Answer::Killed { id, closed, missed });
        self.is_dirty = true;
    }
}

/// For the driver.
impl Shards {
    pub fn members(&self) -> impl Iterator<Item = &MemberAddress> {
        self.assignment
            .iter()
            .flat_map(|assignment| &assignment.shards)
            .flat_map(|shard| &shard.members)
    }

    /// Returns the address to dial for a shard.
    pub fn address(&self, shard: ShardId) -> Option<&MemberAddress> {
        self.shard_links.get(&shard)?.search.current()
    }

    pub(crate) fn link_mut(&mut self, id: LinkId) -> Option<&mut Link> {
        match self.links.get(id)? {
            End::Accepted(origin) => Some(&mut self.origins.get_mut(*origin)?.link),
            End::Dialed(shard) => self
                .shard_links
                .get_mut(shard)
                .filter(|shard_link| shard_link.link() == Some(id))?
                .link_mut(),
        }
    }

    pub fn poll_output(&mut self, id: LinkId) -> &[u8] {
        self.link_mut(id).map_or(&[], Link::poll_output)
    }

    pub fn consume(&mut self, id: LinkId, count: usize) {
        if let Some(link) = self.link_mut(id) {
            link.handle_written(count);
        }
    }

    /// Whether to read from a link. A link that another node has dialed is paused while that node does not read its
    /// answers. A link that this node has dialed is always read.
    pub fn wants_read(&self, id: LinkId) -> bool {
        match self.links.get(id) {
            Some(End::Accepted(origin)) => self.origins.get(*origin).is_none_or(|accepted| {
                accepted.link.unsent().len() < self.limits.requests_size_max
            }),
            Some(End::Dialed(_)) => true,
            None => false,
        }
    }

    pub fn mark_dirty(&mut self, link: LinkId) {
        self.links.mark_dirty(link);
    }

    pub fn poll_dirty(&mut self) -> Option<LinkId> {
        self.links.pop_dirty()
    }

    pub fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }
}
