//! Clients that connect to any node. They send the most requests while slots move and leaders change.

use super::{
    capacity::Quota,
    connection::Line,
    history::{History, Span},
    model::Action,
    net::Net,
    observer::Watch,
    redirects::{self, Maps, Moved, REDIRECTS_MAX},
    requests::{Ending, Request, Source},
    setup::{Case, MS, Mood},
};
use crate::{
    chance::Chance,
    oracle::{Failure, Kind},
};
use data::command::op::Answer;
use std::collections::VecDeque;

/// Maximum number of requests in one run.
const REQUESTS_MAX: u64 = 1200;
/// Maximum number of connections with pending requests. With more, histories are too hard to check.
const BUSY_MAX: usize = 7;
/// Number of hops after a fault or a step of a move during which clients hardly pause.
const BUSY_HOPS: u64 = 10;

/// The state of the run that clients need: the nodes that they may connect to (`open`), until when each node may fail
/// their requests (`excused_until`), and other inputs of their oracles.
#[derive(Clone, Copy, Debug)]
pub(super) struct Doors<'a> {
    pub(super) open: &'a [usize],
    pub(super) excused_until: &'a [u64],
    /// The time since which no fault has had an effect.
    pub(super) calm_from: u64,
    /// Number of disks lost so far.
    pub(super) losses: u64,
    /// For each node, the number of power failures, in which it lost what was not synced.
    pub(super) power_losses: &'a [u64],
    pub(super) quota: &'a Quota<'a>,
    pub(super) watch: &'a Watch,
}

impl Doors<'_> {
    /// Checks that `node` was allowed to fail a request that started at `start` with this error.
    pub(super) fn excuse(&self, node: usize, start: u64, error: &str) -> Result<(), Failure> {
        let lacks_room = error.contains("OOM") || error.starts_with("EXECABORT");
        if start <= self.excused_until[node] || (lacks_room && self.quota.excuses(start)) {
            return Ok(());
        }
        let detail = format!("the request of {start} us at n{node} has failed: {error}");
        Err(Failure::new(Kind::Liveness, "errors", &detail))
    }
}

#[derive(Debug)]
pub(super) struct Clients<'a> {
    case: &'a Case,
    source: Source<'a>,
    chance: Chance,
    /// For each client, when it sends again, unless its connection has pending requests.
    turns: Vec<u64>,
    connections: Vec<Connection>,
    connected: usize,
    /// Until when clients hardly pause, and the tag that they favor meanwhile.
    busy: (u64, Option<usize>),
    sent: u64,
    maps: Maps,
    pub(super) redirected: u64,
    pub(super) history: History,
    pub(super) answered: u64,
    pub(super) failed: u64,
}

#[derive(Debug)]
struct Connection {
    number: usize,
    /// The client that sends further requests on this connection, if any.
    owner: Option<usize>,
    db: u8,
    /// Whether the connection is to a cluster port.
    is_direct: bool,
    line: Line,
    open: VecDeque<Open>,
}

#[derive(Debug)]
struct Open {
    request: Request,
    start: u64,
    commands: usize,
    answers: Vec<Answer<'static>>,
    /// Number of redirects of the request so far: in total, and by nodes that no fault excuses.
    redirects: (u32, u32),
}

/// A request that a node has answered with `MOVED`, with the node, database and owner of its connection.
#[derive(Debug)]
struct SentOn {
    moved: Moved,
    from: usize,
    db: u8,
    owner: Option<usize>,
    open: Open,
}

impl<'a> Clients<'a> {
    pub(super) fn new(case: &'a Case) -> Self {
        Self {
            case,
            source: Source::new(case),
            chance: Chance::new(case.seed, "shard clients", 0),
            turns: vec![0; case.workers + case.waiters],
            connections: Vec::new(),
            connected: 0,
            busy: (0, None),
            sent: 0,
            maps: Maps::new(),
            redirected: 0,
            history: History::new(case),
            answered: 0,
            failed: 0,
        }
    }

    /// Makes the clients send more often for a while, after a fault or a step of a move. `tag` is a tag in the affected
    /// slot, if there is one.
    pub(super) fn stir(&mut self, now: u64, tag: Option<usize>) {
        self.busy = (now + BUSY_HOPS * self.case.pace.hop, tag.or(self.busy.1));
        for turn in &mut self.turns {
            *turn = (*turn).min(now + self.chance.below(BUSY_HOPS * self.case.pace.hop));
        }
    }

    pub(super) fn next_turn(&self) -> u64 {
        self.turns.iter().copied().min().unwrap_or(u64::MAX)
    }

    /// Lets each client whose turn has come send requests.
    pub(super) fn send(&mut self, net: &mut Net, doors: Doors<'_>) {
        for client in 0..self.turns.len() {
            if self.turns[client] > net.now() {
                continue;
            }
            let is_busy = net.now() < self.busy.0;
            let pause = if is_busy { BUSY_HOPS * self.case.pace.hop } else { 600 * MS };
            self.turns[client] = net.now() + 1 + self.chance.below(pause);
            let own = self.connections.iter().position(|one| one.owner == Some(client));
            let is_waiting = own.is_some_and(|at| !self.connections[at].open.is_empty());
            if is_waiting && self.chance.percent(if is_busy { 2 } else { 25 }) {
                own.into_iter().for_each(|at| self.give_up(net, at));
            }
            // Sending becomes less likely as the run approaches `REQUESTS_MAX`.
            if is_waiting || doors.open.is_empty() || self.chance.below(REQUESTS_MAX) < self.sent {
                continue;
            }
            let busy = self.connections.iter().filter(|one| !one.open.is_empty()).count();
            if busy >= BUSY_MAX {
                continue;
            }
            let requests = self.draw(client);
            let at = self.connection_for(net, doors, (client, own), &requests[0]);
            if self.connections[at].line.is_closed(net) {
                continue;
            }
            requests.into_iter().for_each(|request| self.send_on(net, at, request));
            let Connection { owner, line, .. } = &mut self.connections[at];
            match self.chance.below(100) {
                0..5 => {
                    *owner = None;
                    line.leave(net);
                }
                5..8 => line.stop_reading(net, net.now() + self.chance.pick(&[5, 50, 2000]) * MS),
                _ => {}
            }
        }
    }

    fn draw(&mut self, client: usize) -> Vec<Request> {
        let hot = self.busy.1;
        if client >= self.case.workers {
            return vec![self.source.wait(hot)];
        }
        let draw = if self.case.is_direct(client) { Source::of_one_slot } else { Source::any };
        (0..self.chance.between(1, self.case.depth)).map(|_| draw(&mut self.source, hot)).collect()
    }

    /// Returns the index of the connection for a pipeline that starts with `first`. A client in cluster mode usually
    /// connects to the node that its slot map names for that request. Other clients keep their `own` connection.
    fn connection_for(
        &mut self,
        net: &mut Net,
        doors: Doors<'_>,
        (client, own): (usize, Option<usize>),
        first: &Request,
    ) -> usize {
        let known = self.maps.get(&(client, self.case.slot_of(first.parts[0].0))).copied();
        let known = known.filter(|node| doors.open.contains(node) && self.chance.percent(80));
        match own {
            Some(at) if known.is_none_or(|node| node == self.connections[at].line.node) => {
                return at;
            }
            Some(at) => self.connections[at].owner = None,
            None => {}
        }
        let (any, db) = (self.chance.pick(doors.open), self.chance.pick(&self.case.databases));
        self.connect(net, (known.unwrap_or(any), db), (Some(client), self.case.is_direct(client)))
    }

    /// Makes a client give up waiting on connection `at`. It connects anew for its next request.
    fn give_up(&mut self, net: &mut Net, at: usize) {
        let Connection { owner, line, open, .. } = &mut self.connections[at];
        let is_blocked =
            open.iter().any(|open| matches!(open.request.parts[0].1, Action::BlockingPop(_, 0)));
        *owner = None;
        // No reset at a frozen node, which would never learn of it.
        if self.case.mood == Mood::Rough
            && net.cluster.node(line.node).is_some()
            && self.chance.percent(20)
        {
            line.reset(net);
        } else if is_blocked {
            line.leave(net);
        }
    }

    /// Sends requests on a new connection. `to` is the node and the database.
    pub(super) fn ask(&mut self, net: &mut Net, to: (usize, u8), requests: Vec<Request>) {
        let at = self.connect(net, to, (None, false));
        requests.into_iter().for_each(|request| self.send_on(net, at, request));
    }

    /// Pushes an element for each client that is blocked without a timeout.
    pub(super) fn feed(&mut self, net: &mut Net, node: usize) {
        let awaited = |one: &Connection| match one.open.front()?.request.parts[0] {
            (tag, Action::BlockingPop(list, 0)) => Some((one.db, tag, list)),
            _ => None,
        };
        for (db, tag, list) in Vec::from_iter(self.connections.iter().filter_map(awaited)) {
            let push = self.source.push(tag, list);
            self.ask(net, (node, db), vec![push]);
        }
    }

    /// Returns requests that read all keys.
    pub(super) fn readings(&self) -> Vec<Request> {
        self.source.used().map(Request::reading).collect()
    }

    /// Records all pending requests as in doubt. They remain if a run has failed, and may have had an effect.
    pub(super) fn abandon(&mut self, now: u64) {
        for one in std::mem::take(&mut self.connections) {
            let lose = |open: &Open| {
                self.history.add(one.span(open, now), &open.request, &Ending::InDoubt)
            };
            one.open.iter().for_each(lose);
        }
    }

    /// Describes a request that has no reply yet, if there is one.
    pub(super) fn unanswered(&self) -> Option<String> {
        let (one, open) = self.connections.iter().find_map(|one| Some((one, one.open.front()?)))?;
        let (number, node, Open { request, start, .. }) = (one.number, one.line.node, open);
        Some(format!("c{number} on n{node} has no reply to {request:?} of {start} us"))
    }

    fn connect(
        &mut self,
        net: &mut Net,
        (node, db): (usize, u8),
        (owner, is_direct): (Option<usize>, bool),
    ) -> usize {
        let line =
            if is_direct { Line::open_direct(net, node, db) } else { Line::open(net, node, db) };
        let (number, open) = (self.connected, VecDeque::new());
        self.connected += 1;
        self.connections.push(Connection { number, owner, db, is_direct, line, open });
        self.connections.len() - 1
    }

    fn send_on(&mut self, net: &mut Net, at: usize, request: Request) {
        let Connection { number, db, line, open, .. } = &mut self.connections[at];
        net.tell(format_args!("c{number} on n{} in {db} sends {request:?}", line.node));
        let commands = request.commands(self.case);
        commands.iter().for_each(|command| line.send(net, command));
        let (start, commands) = (net.now() + 1, commands.len());
        open.push_back(Open { request, start, commands, answers: Vec::new(), redirects: (0, 0) });
        self.sent += 1;
    }

    /// Processes the replies that have arrived.
    pub(super) fn receive(&mut self, net: &mut Net, doors: Doors<'_>) -> Result<(), Failure> {
        let (mut connections, mut sent_on) = (std::mem::take(&mut self.connections), Vec::new());
        let mut each = connections.iter_mut();
        let taken = each.try_for_each(|one| self.receive_on(net, doors, one, &mut sent_on));
        // Keep connections with pending requests: after a failure the history needs those.
        connections.retain(|one| !one.line.is_closed(net) || !one.open.is_empty());
        self.connections = connections;
        taken?;
        sent_on.into_iter().try_for_each(|one| self.follow(net, doors, one))
    }

    fn receive_on(
        &mut self,
        net: &mut Net,
        doors: Doors<'_>,
        one: &mut Connection,
        sent_on: &mut Vec<SentOn>,
    ) -> Result<(), Failure> {
        for answer in one.line.poll(net) {
            let Some(open) = one.open.front_mut() else {
                let detail = format!("unasked: {answer:?}");
                return Err(Failure::new(Kind::Safety, "replies", &detail));
            };
            open.answers.push(answer);
            if let Some(open) = one.open.pop_front_if(|open| open.answers.len() == open.commands) {
                match open.moved().filter(|_| one.is_direct) {
                    Some(moved) => {
                        let (from, db, owner) = (one.line.node, one.db, one.owner);
                        sent_on.push(SentOn { moved, from, db, owner, open });
                    }
                    None => self.on_answered(net, doors, one, &open)?,
                }
            }
        }
        while let Some(open) = one.open.pop_front_if(|_| one.line.is_closed(net)) {
            net.tell(format_args!("c{} is closed", one.number));
            self.failed += 1;
            self.record(one.span(&open, net.now()), &open.request, &Ending::InDoubt);
            doors.excuse(one.line.node, open.start, "its connection is closed")?;
        }
        if one.owner.is_none() && one.open.is_empty() && !one.line.has_left {
            one.line.leave(net);
        }
        Ok(())
    }

    /// Resends a request to the node that `MOVED` named. The request had no effect at the node that redirected it.
    fn follow(
        &mut self,
        net: &mut Net,
        doors: Doors<'_>,
        SentOn { moved, from, db, owner, open }: SentOn,
    ) -> Result<(), Failure> {
        let Open { request, start, redirects: (all, unexcused), .. } = open;
        net.tell(format_args!("n{from} says {moved:?} to {request:?}"));
        moved.check((from, self.case.slot_of(request.parts[0].0)), doors.watch)?;
        let redirects = (all + 1, unexcused + u32::from(start > doors.excused_until[from]));
        self.redirected += 1;
        if let Some(client) = owner.filter(|_| self.chance.percent(50)) {
            self.maps.insert((client, moved.slot), moved.node);
        }
        if redirects.1 >= REDIRECTS_MAX {
            return Err(redirects::circle(start, moved.slot));
        }
        // Follow only to nodes in `doors.open`: a cluster that was restarted with empty disks would treat the keys as
        // its own.
        let busy = self.connections.iter().filter(|one| !one.open.is_empty()).count();
        if redirects.0 < REDIRECTS_MAX && busy <= BUSY_MAX && doors.open.contains(&moved.node) {
            let at = self.connect(net, (moved.node, db), (None, true));
            self.send_on(net, at, request);
            self.connections[at].open[0].redirects = redirects;
        }
        Ok(())
    }

    fn record(&mut self, span: Span, request: &Request, ending: &Ending) {
        self.history.add(span, request, ending);
        let full = request.parts.iter().filter(|(tag, _)| self.history.is_full(span.db, *tag));
        full.for_each(|(tag, _)| self.source.retire(*tag));
    }

    fn on_answered(
        &mut self,
        net: &Net,
        doors: Doors<'_>,
        connection: &Connection,
        open @ Open { request, answers, .. }: &Open,
    ) -> Result<(), Failure> {
        let (span, number) = (connection.span(open, net.now()), connection.number);
        let ending = request.ending(answers).map_err(|why| {
            self.record(span, request, &Ending::InDoubt);
            Failure::new(Kind::Safety, "replies", &format!("{why}: {request:?} -> {answers:?}"))
        })?;
        self.record(span, request, &ending);
        if let (Ending::InDoubt | Ending::Refused, Some(Answer::Error(error))) =
            (&ending, answers.last())
        {
            net.tell(format_args!("c{number} gets {error}"));
            if error.starts_with("NOSCRIPT") {
                return Ok(());
            }
            self.failed += 1;
            return doors.excuse(connection.line.node, open.start, error);
        }
        net.tell(format_args!("c{number} gets {ending:?}"));
        self.answered += 1;
        let mut grown = request.growing().filter(|_| matches!(ending, Ending::Answered(_)));
        grown.try_for_each(|tag| doors.quota.on_added(open.start, self.case.slot_of(tag)))?;
        if let ((tag, Action::Version(key)), Answer::Bulk(text)) = (&request.parts[0], &answers[0])
        {
            self.history.add_version(
                span,
                (*tag, *key),
                String::from_utf8_lossy(text).into_owned(),
            );
        }
        Ok(())
    }
}

impl Open {
    /// Returns the redirect, if the request got one and had no effect. A transaction is discarded if one of its
    /// commands is redirected.
    fn moved(&self) -> Option<Moved> {
        let Some(Answer::Error(last)) = self.answers.last() else { return None };
        let has_no_effect = last.starts_with("MOVED") || last.starts_with("EXECABORT");
        self.answers.iter().rev().find_map(Moved::of).filter(|_| has_no_effect)
    }
}

impl Connection {
    const fn span(&self, open: &Open, end: u64) -> Span {
        // A request that is lost at once would otherwise end before its start.
        let end = if end < open.start { open.start } else { end };
        Span { connection: self.number, db: self.db, start: open.start, end }
    }
}
