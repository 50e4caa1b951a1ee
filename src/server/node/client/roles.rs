//! Closes the clients whose view of this node's role is outdated (`docs/internals/requests.md#changes-of-role`).
//!
//! Some clients choose their node by its role, and ask again only after a minute or when a connection ends.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    LinkId,
    connections::{Connection, Connections, state::Client},
};
use base::{
    probe::{Mutant, planted},
    proto::TOOL_NAME,
    record::{Db, NodeId},
    time::{Earliest, Instant, Millis, Now},
};
use strong::{Engine, Unblock};

/// How long a client may take to complete the request, pipeline or transaction that it has begun.
const COMPLETION_MAX: Millis = Millis(1000);
/// How long a node that serves again waits for clients to ask for its role, if all nodes are masters. A monitor that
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Interest {
    /// The client has sent HELLO, which most clients do only to choose the protocol.
    Unknown,
    /// The client has sent INFO or ROLE.
    Asked,
}

/// What the clients of the main port were told, and which of them are being closed. The limit on connections bounds
/// each collection.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Roles {
    /// The last established leader, if followers are replicas.
    pub(crate) leader: Option<NodeId>,
    /// The clients by the role that they were last told.
    told_master: BTreeMap<LinkId, Interest>,
    told_replica: BTreeMap<LinkId, Interest>,
    /// When `told_replica` is outdated.
    recheck_until: Option<Instant>,
    demoted: Option<Demotion>,
    /// The clients that are to be closed between two requests, and by when at the latest.
    outdated: BTreeMap<LinkId, Instant>,
    /// The clients that accept no more requests, and wait for their last replies.
    shut: BTreeSet<LinkId>,
}

/// The state of a former leader that has not closed its clients yet.
#[derive(Clone, Copy, Debug, Hash)]
struct Demotion {
    until: Instant,
    /// The ID of the last client that a Sentinel may have sent here as to the master.
    last_client: Option<u64>,
}

impl Roles {
    pub(crate) fn on_told(
        &mut self,
        link: LinkId,
        (is_master, interest): (bool, Interest),
        has_true_roles: bool,
    ) {
        let interest = self.take_told(link).map_or(interest, |before| before.max(interest));
        if !is_master {
            self.told_replica.insert(link, interest);
        } else if has_true_roles {
            self.told_master.insert(link, interest);
        }
    }

    fn take_told(&mut self, link: LinkId) -> Option<Interest> {
        let told = self.told_master.remove(&link).or_else(|| self.told_replica.remove(&link));
        self.recheck_until.take_if(|_| self.told_replica.is_empty());
        told
    }

    /// Whether there is nothing to do as long as all nodes are masters.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.told_replica.is_empty() && self.outdated.is_empty() && self.shut.is_empty()
    }

    /// Reports the established leader, if followers are replicas. `has_sentinel` is whether clients may have come here
    /// without asking for the role.
    pub(crate) fn on_leader(
        &mut self,
        now: Instant,
        (leader, me): (Option<NodeId>, NodeId),
        has_sentinel: bool,
        table: &Connections,
    ) {
        self.recheck(now, (leader == Some(me)).then_some(PROMOTION_DELAY), table);
        let Some(leader) = leader else {
            // This node may lead again.
            return self.demoted.iter_mut().for_each(|it| it.until = now + DEMOTION_DELAY);
        };
        let has_led = self.leader.replace(leader) == Some(me);
        if leader == me {
            self.demoted = None;
        } else if has_led || (self.demoted.is_none() && !self.told_master.is_empty()) {
            let ids = table.iter().map(|(_, client)| client.connection.id());
            let last_client = ids.max().filter(|_| has_led && has_sentinel);
            self.demoted = Some(Demotion { until: now + DEMOTION_DELAY, last_client });
        } else if let Some(Demotion { last_client, .. }) =
            self.demoted.take_if(|it| it.until <= now)
        {
            let mut links = take_believers(&mut self.told_master, table);
            let is_sent = |client: &Client| {
                Some(client.connection.id()) <= last_client && may_come_from_sentinel(client)
            };
            links.extend(table.iter().filter(|(_, client)| is_sent(client)).map(|(link, _)| link));
            self.outdate(now, links);
        }
    }

    /// Reports when each member that is out of reach was last alive, if followers are replicas.
    pub(crate) fn on_lost(&mut self, alive_at: impl Iterator<Item = Instant>) {
        if let Some(until) = &mut self.recheck_until {
            *until = alive_at.map(|at| at + LOSS_DELAY).fold(*until, Instant::max);
        }
    }

    /// Reports whether this node serves, if all nodes are masters.
    pub(crate) fn on_serving(&mut self, now: Instant, serves: bool, table: &Connections) {
        self.recheck(now, serves.then_some(RECHECK), table);
    }

    /// Outdates `told_replica` once this node has been a master for `delay`, which is `None` while it is no master.
    fn recheck(&mut self, now: Instant, delay: Option<Millis>, table: &Connections) {
        let delay = delay.filter(|_| !self.told_replica.is_empty());
        self.recheck_until = delay.map(|delay| self.recheck_until.unwrap_or(now + delay));
        if self.recheck_until.take_if(|until| *until <= now).is_some() {
            let links = take_believers(&mut self.told_replica, table);
            self.outdate(now, links);
        }
    }

    fn outdate(&mut self, now: Instant, links: Vec<LinkId>) {
        for link in links.into_iter().filter(|_| !planted(Mutant::KeepsClientsOfOldRole)) {
            self.outdated.entry(link).or_insert(now + COMPLETION_MAX);
        }
    }

    /// Shuts the outdated clients that are between two requests. Returns how their blocking commands must end.
    pub(crate) fn shut_outdated(
        &mut self,
        now: Now,
        table: &mut Connections,
        strong: &Engine,
        is_monitor: impl Fn(LinkId) -> bool,
    ) -> Vec<(LinkId, Unblock)> {
        let (mut endings, before) = (Vec::new(), self.shut.len());
        self.outdated.retain(|&link, until| {
            let Some(Client { connection, .. }) = table.get(link) else { return false };
            let is_tool = *connection.library()[0] == *TOOL_NAME.as_bytes();
            let copies = connection.is_replica() || strong.sessions.is_exporting(link);
            if is_tool || copies || is_monitor(link) || connection.is_closing() {
                return false;
            } else if !is_between_requests(connection) && now.mono < *until {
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
        if let clients @ 1.. = self.shut.len() - before {
            tracing::info!(clients, "clients closed: this node's role has changed");
        }
        endings
    }

    pub(crate) fn is_shut(&self, link: LinkId) -> bool {
        self.shut.contains(&link)
    }

    /// Returns the shut clients that have all their replies.
    pub(crate) fn take_finished(&mut self, table: &Connections) -> Vec<LinkId> {
        let is_finished =
            |link: &LinkId| table.get(*link).is_some_and(|client| client.connection.is_finished());
        self.shut.extract_if(.., is_finished).collect()
    }

    pub(super) fn note_timers(&self, due: &mut Earliest) {
        due.maybe(self.recheck_until);
        due.maybe(self.demoted.map(|demotion| demotion.until));
        due.maybe(self.outdated.values().min().copied());
    }

    pub(super) fn forget(&mut self, link: LinkId) {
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
fn may_come_from_sentinel(Client { connection, fresh, client_info, .. }: &Client) -> bool {
    let is_at_main_port = !connection.speaks_cluster()
        && !connection.serves_only_pages()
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
