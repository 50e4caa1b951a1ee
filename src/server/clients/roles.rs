//! Closes the clients whose view of this node's role is outdated (`docs/internals/requests.md#changes-of-role`).
//!
//! Some clients choose their node by its role, and ask again only after a minute or when a connection ends.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    connections::{Connection, Connections, jobs::RECORDING_MAX, state::Client},
    ports::directory::Directory,
    wind_down::WindDown,
};
use base::{
    probe::{Mutant, planted},
    record::{Db, NodeId},
    time::{Earliest, Instant, Millis, Now},
};
use driver::LinkId;
use strong::{Engine, Unblock};

/// How long a client may take to complete the request, pipeline or transaction that it has begun.
const COMPLETION_MAX: Millis = Millis(1000);
/// A client that has sent nothing for this long is between two pipelines. Some libraries write each request of a
/// pipeline separately, and don't repeat a pipeline that has been answered in part.
const QUIET: Millis = Millis(5);
/// How long the node waits for a client to be quiet, since a busy one never is.
const QUIET_WAIT_MAX: Millis = Millis(50);
/// How long a node that serves again waits for the clients of its shared port to ask for its role. A monitor that
/// polls keeps its connection that way.
const RECHECK: Millis = Millis(1000);
/// How long a new leader keeps the clients that take it for a replica. In an orderly restart, the old leader ends
/// meanwhile.
const PROMOTION_DELAY: Millis = Millis(100);
/// How long it keeps them after the last sign of life of a member that is gone. StackExchange.Redis reacts to the loss
/// of its master by subscribing at a follower. If it reconnects here before it has that confirmation, it subscribes
/// here too, and receives every message twice from then on. Redis Sentinel keeps the two apart by needing this long,
/// even if it suspects a failure as soon as this node does. The last sign of life can be two heartbeats before the end.
const LOSS_DELAY: Millis = Millis(800);
/// How long a former leader keeps its clients, which it still serves. Those that poll the role or listen to a Sentinel
/// leave by themselves meanwhile, with a shorter pause than after a close.
const DEMOTION_DELAY: Millis = Millis(3000);
/// The commands with which an operator moves the leadership or watches it move.
const OPERATOR_COMMANDS: [&str; 4] = ["failover", "members", "status", "statusjson"];

/// Whether a client wanted to know the role that it was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interest {
    /// The client has sent HELLO, which most clients do only to choose the protocol.
    Unknown,
    /// The client has sent INFO or ROLE.
    Asked,
}

/// The port that a client has connected to, unless that is the cluster port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Only the leader is a master here. The Unix socket counts as this port.
    Main,
    /// Every node that serves is a master here.
    Shared,
}

impl Port {
    pub fn of(client: &Client, ports: &Directory) -> Self {
        let is_shared = ports.shared_port == Some(client.client_info.addresses.to.port());
        if is_shared { Self::Shared } else { Self::Main }
    }
}

/// What the clients of the main and the shared port were told, and which of them are being closed. The limit on
/// connections bounds each collection.
#[derive(Clone, Debug, Default)]
pub struct Roles {
    /// The last established leader.
    pub leader: Option<NodeId>,
    /// The clients of the main port, by the role that they were last told.
    told_master: BTreeMap<LinkId, Interest>,
    told_replica: ToldReplica,
    /// The clients of the shared port that were told that this node does not serve.
    told_at_shared_port: ToldReplica,
    demoted: Option<Demotion>,
    /// The clients that are to be closed between two requests, and by when at the latest.
    outdated: BTreeMap<LinkId, Instant>,
    /// Whether `outdated` has new clients, for which no wind-down has been considered yet.
    has_new_outdated: bool,
    /// Set while the outdated clients get no more jobs, and are not closed yet.
    wind_down: Option<WindDown>,
    /// Set from the moment at which the outdated clients may be shut, until all of them are.
    quiet_wait: Option<QuietWait>,
    /// The clients that accept no more requests, and wait for their last replies.
    shut: BTreeSet<LinkId>,
}

/// Left out of the state's hash, because no client of the exhaustive search asks for a role.
impl std::hash::Hash for Roles {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}

/// The state of a former leader that has not closed its clients yet.
#[derive(Clone, Copy, Debug)]
struct Demotion {
    until: Instant,
    /// The ID of the last client that a Sentinel may have sent here as to the master.
    last_client: Option<u64>,
}

/// The wait for a pause in the requests of the outdated clients.
#[derive(Clone, Copy, Debug)]
struct QuietWait {
    ends_at: Instant,
    /// When the clients are checked again. `None` once the wait has ended.
    check_at: Option<Instant>,
}

/// The clients of one port that take this node for a replica.
#[derive(Clone, Debug, Default)]
struct ToldReplica {
    clients: BTreeMap<LinkId, Interest>,
    /// When that is outdated.
    until: Option<Instant>,
}

impl ToldReplica {
    fn remove(&mut self, link: LinkId) -> Option<Interest> {
        let told = self.clients.remove(&link);
        self.until.take_if(|_| self.clients.is_empty());
        told
    }

    /// Returns the clients to close, once this node has been a master for `delay`, which is `None` while it is none.
    fn take_outdated(
        &mut self,
        now: Instant,
        delay: Option<Millis>,
        table: &Connections,
    ) -> Vec<LinkId> {
        let delay = delay.filter(|_| !self.clients.is_empty());
        self.until = delay.map(|delay| self.until.unwrap_or(now + delay));
        let is_due = self.until.take_if(|until| *until <= now).is_some();
        if is_due { take_believers(&mut self.clients, table) } else { Vec::new() }
    }
}

impl Roles {
    pub fn on_told(&mut self, link: LinkId, (is_master, interest): (bool, Interest), port: Port) {
        let interest = self.take_told(link).map_or(interest, |before| before.max(interest));
        let told = match (port, is_master) {
            (Port::Main, true) => &mut self.told_master,
            (Port::Main, false) => &mut self.told_replica.clients,
            // A node that stops serving refuses requests, which the client notices.
            (Port::Shared, true) => return,
            (Port::Shared, false) => &mut self.told_at_shared_port.clients,
        };
        told.insert(link, interest);
    }

    fn take_told(&mut self, link: LinkId) -> Option<Interest> {
        let told = self.told_master.remove(&link).or_else(|| self.told_replica.remove(link));
        told.or_else(|| self.told_at_shared_port.remove(link))
    }

    /// Whether a turn has nothing to do: `leader`, whom Raft names, is known here, and no client believes otherwise.
    #[inline]
    pub fn is_idle(&self, leader: Option<NodeId>, me: NodeId) -> bool {
        let mistaken =
            if leader == Some(me) { &self.told_replica.clients } else { &self.told_master };
        leader == self.leader
            && mistaken.is_empty()
            && self.told_at_shared_port.clients.is_empty()
            && self.told_replica.until.is_none()
            && self.demoted.is_none()
            && !self.is_closing()
    }

    #[inline]
    pub fn is_closing(&self) -> bool {
        !self.outdated.is_empty()
            || !self.shut.is_empty()
            || self.wind_down.is_some()
            || self.quiet_wait.is_some()
    }

    /// Reports the established leader. `sentinel` has this node's ports if one of them is a sentinel port, so that
    /// clients may have come here without asking for the role.
    pub fn on_leader(
        &mut self,
        now: Instant,
        (leader, me): (Option<NodeId>, NodeId),
        sentinel: Option<&Directory>,
        table: &Connections,
    ) {
        let delay = (leader == Some(me)).then_some(PROMOTION_DELAY);
        let links = self.told_replica.take_outdated(now, delay, table);
        self.outdate(now, links);
        let Some(leader) = leader else {
            // This node may lead again.
            return self.demoted.iter_mut().for_each(|it| it.until = now + DEMOTION_DELAY);
        };
        let has_led = self.leader.replace(leader) == Some(me);
        let has_believers = !self.told_master.is_empty();
        if leader == me {
            self.demoted = None;
        } else if (has_led && sentinel.is_some())
            || (has_believers && (has_led || self.demoted.is_none()))
        {
            let ids = table.iter().map(|(_, client)| client.connection.id());
            let last_client = ids.max().filter(|_| has_led && sentinel.is_some());
            self.demoted = Some(Demotion { until: now + DEMOTION_DELAY, last_client });
        } else if let Some(Demotion { last_client, .. }) =
            self.demoted.take_if(|it| it.until <= now)
        {
            let mut links = take_believers(&mut self.told_master, table);
            let is_sent = |client: &Client| {
                Some(client.connection.id()) <= last_client
                    && sentinel.is_some_and(|ports| may_come_from_sentinel(client, ports))
            };
            links.extend(table.iter().filter(|(_, client)| is_sent(client)).map(|(link, _)| link));
            self.outdate(now, links);
        }
    }

    /// Reports when each member that is out of reach was last alive.
    pub fn on_lost(&mut self, alive_at: impl Iterator<Item = Instant>) {
        if let Some(until) = &mut self.told_replica.until {
            *until = alive_at.map(|at| at + LOSS_DELAY).fold(*until, Instant::max);
        }
    }

    /// Reports whether this node serves, which makes it a master on the shared port.
    pub fn on_serving(&mut self, now: Instant, serves: bool, table: &Connections) {
        let links = self.told_at_shared_port.take_outdated(now, serves.then_some(RECHECK), table);
        self.outdate(now, links);
    }

    fn outdate(&mut self, now: Instant, links: Vec<LinkId>) {
        for link in links.into_iter().filter(|_| !planted(Mutant::KeepsClientsOfOldRole)) {
            self.outdated.entry(link).or_insert(now + COMPLETION_MAX);
            self.has_new_outdated = true;
        }
    }

    /// Winds the outdated clients down, and then shuts those that are between two requests. Returns how their blocking
    /// commands must end.
    pub fn shut_outdated(
        &mut self,
        now: Now,
        table: &mut Connections,
        strong: &Engine,
        is_monitor: impl Fn(LinkId) -> bool,
    ) -> Vec<(LinkId, Unblock)> {
        // Tools, replicas and monitors keep their connections.
        self.outdated.retain(|&link, _| {
            let Some(Client { connection, jobs, .. }) = table.get(link) else { return false };
            let copies = connection.is_replica() || strong.sessions.is_exporting(link);
            let is_exempt = connection.is_tool() || copies || is_monitor(link);
            (jobs.is_winding_down() || !is_exempt) && !connection.is_closing()
        });

        // If any of the others is a worker, they first get a moment to record the jobs that they have taken.
        if std::mem::take(&mut self.has_new_outdated) {
            let links = Vec::from_iter(self.outdated.keys().copied());
            let begun = WindDown::begin(now.mono, RECORDING_MAX, &links, table, strong);
            if let Some((wind_down, pops)) = begun {
                self.wind_down = Some(wind_down);
                return pops.into_iter().map(|link| (link, Unblock::Withdrawn)).collect();
            }
        }
        self.wind_down.take_if(|wind_down| wind_down.poll_ended(now.mono, table));
        if self.wind_down.is_some() {
            return Vec::new();
        }

        // Shut each client when it has completed what it has begun, or has had enough time for that.
        let (mut endings, before) = (Vec::new(), self.shut.len());
        let ends_at = self.quiet_wait.map_or(now.mono + QUIET_WAIT_MAX, |wait| wait.ends_at);
        let awaits_quiet = now.mono < ends_at;
        self.outdated.retain(|&link, until| {
            let Some(Client { connection, jobs, client_info, .. }) = table.get(link) else {
                return false;
            };
            let may_send_more = awaits_quiet && now.mono < client_info.heard + QUIET;
            let is_in_progress = may_send_more || !is_between_requests(connection);
            if !jobs.is_held && is_in_progress && now.mono < *until {
                return true;
            }
            // A client would take any later reply for that of its blocking command.
            let is_last = connection.replies.places() == 1;
            // FT.DROPINDEX blocks between its slices, and ends by itself.
            if connection.last().is_none_or(|last| !last.name.starts_with("ft.")) {
                endings.push((link, if is_last { Unblock::Withdrawn } else { Unblock::Left }));
            }
            table.write(link, |client| client.connection.shut());
            if table.get(link).is_some_and(|client| !client.connection.is_finished()) {
                // This applies the timeout for a client that does not read its replies.
                table.run(now, link, |_| ());
            }
            self.shut.insert(link);
            false
        });
        let check_at = awaits_quiet.then(|| now.mono + QUIET);
        self.quiet_wait = (!self.outdated.is_empty()).then_some(QuietWait { ends_at, check_at });
        if let clients @ 1.. = self.shut.len() - before {
            tracing::info!(clients, "clients closed: this node's role has changed");
        }
        endings
    }

    pub fn is_shut(&self, link: LinkId) -> bool {
        self.shut.contains(&link)
    }

    /// Returns the shut clients that have all their replies.
    pub fn take_finished(&mut self, table: &Connections) -> Vec<LinkId> {
        let is_finished =
            |link: &LinkId| table.get(*link).is_some_and(|client| client.connection.is_finished());
        self.shut.extract_if(.., is_finished).collect()
    }

    #[inline]
    pub fn note_timers(&self, due: &mut Earliest) {
        due.rare(self.told_replica.until);
        due.rare(self.told_at_shared_port.until);
        due.rare(self.demoted.map(|demotion| demotion.until));
        match self.wind_down {
            Some(wind_down) => due.maybe(Some(wind_down.next_timer())),
            None => {
                due.rare(self.outdated.values().min().copied());
                due.rare(self.quiet_wait.and_then(|wait| wait.check_at));
            }
        }
    }

    pub fn forget(&mut self, link: LinkId) {
        self.take_told(link);
        self.outdated.remove(&link);
        self.shut.remove(&link);
    }
}

/// Empties `told`, and returns the clients that may act on the role. StackExchange.Redis takes it from HELLO, and so
/// must any client whose user may not run INFO.
fn take_believers(told: &mut BTreeMap<LinkId, Interest>, table: &Connections) -> Vec<LinkId> {
    let reads_hello = |Client { connection, .. }: &Client| {
        connection.library()[0].starts_with(b"SE.Redis") || !connection.may_run("info")
    };
    let believes = |(link, interest): &(LinkId, Interest)| {
        *interest == Interest::Asked || table.get(*link).is_some_and(reads_hello)
    };
    std::mem::take(told).into_iter().filter(believes).map(|(link, _)| link).collect()
}

/// Whether a Sentinel may have sent the client here, and the client would be better off at the leader.
fn may_come_from_sentinel(client: &Client, ports: &Directory) -> bool {
    let Client { connection, fresh, client_info, .. } = client;
    let is_at_main_port = !connection.speaks_cluster()
        && !connection.serves_only_pages()
        && Port::of(client, ports) == Port::Main
        && !client_info.addresses.is_unix;
    let is_operator = connection.last().is_some_and(|last| OPERATOR_COMMANDS.contains(&last.name));
    // A link that has sent nothing may be a member's.
    is_at_main_port && !fresh && !is_operator && connection.db() == Db::STRONG
}

/// Whether every request that has begun to arrive has started, and no transaction is under way.
fn is_between_requests(connection: &Connection) -> bool {
    connection.unparsed() == 0
        && !connection.multi.is_open()
        && connection.strong.watched.is_empty()
        && connection.finishing.is_none()
}
