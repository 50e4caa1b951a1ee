//! Clients that connect to any node. They send the most requests while slots move and leaders change.

use super::{
    capacity::Capacity,
    connection::Connection,
    history::{History, Span},
    model::Action,
    observer::Observer,
    redirects::{self, Maps, Moved, REDIRECTS_MAX},
    requests::{Outcome, Request, Source},
    setup::{MS, Setup},
};
use crate::{
    case::Severity,
    chance::Chance,
    event_sim::World,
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
pub(super) struct Context<'a> {
    pub(super) open: &'a [usize],
    pub(super) excused_until: &'a [u64],
    /// The time since which no fault has had an effect.
    pub(super) stable_from: u64,
    /// How often a node may have lost data so far.
    pub(super) losses: u64,
    pub(super) capacity: &'a Capacity,
    pub(super) observer: &'a Observer,
}

impl Context<'_> {
    /// Checks that `node` was allowed to fail a request that started at `start` with this error.
    pub(super) fn excuse(&self, node: usize, start: u64, error: &str) -> Result<(), Failure> {
        let lacks_room =
            error.contains("OOM") || error.contains("MISCONF") || error.starts_with("EXECABORT");
        if start <= self.excused_until[node] || (lacks_room && self.capacity.excuses(start)) {
            return Ok(());
        }
        let detail = format!("the request of {start} us at n{node} has failed: {error}");
        Err(Failure::new(Kind::Liveness, "errors", &detail))
    }
}

#[derive(Debug)]
pub(super) struct Clients<'a> {
    setup: &'a Setup,
    source: Source<'a>,
    chance: Chance,
    /// For each client, when it sends again, unless its connection has pending requests.
    turns: Vec<u64>,
    sessions: Vec<Session>,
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

/// A connection and its pending requests.
#[derive(Debug)]
struct Session {
    number: usize,
    /// The client that sends further requests on this connection, if any.
    owner: Option<usize>,
    db: u8,
    /// Whether the connection is to a cluster port.
    is_direct: bool,
    connection: Connection,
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
struct Redirected {
    moved: Moved,
    from: usize,
    db: u8,
    owner: Option<usize>,
    open: Open,
}

impl<'a> Clients<'a> {
    pub(super) fn new(setup: &'a Setup) -> Self {
        Self {
            setup,
            source: Source::new(setup),
            chance: Chance::new(setup.seed, "shard clients", 0),
            turns: vec![0; setup.shards.workers + setup.shards.waiters],
            sessions: Vec::new(),
            connected: 0,
            busy: (0, None),
            sent: 0,
            maps: Maps::new(),
            redirected: 0,
            history: History::new(setup),
            answered: 0,
            failed: 0,
        }
    }

    /// Makes the clients send more often for a while, after a fault or a step of a move. `tag` is a tag in the affected
    /// slot, if there is one.
    pub(super) fn speed_up(&mut self, now: u64, tag: Option<usize>) {
        self.busy = (now + BUSY_HOPS * self.setup.hop, tag.or(self.busy.1));
        for turn in &mut self.turns {
            *turn = (*turn).min(now + self.chance.below(BUSY_HOPS * self.setup.hop));
        }
    }

    pub(super) fn next_turn(&self) -> u64 {
        self.turns.iter().copied().min().unwrap_or(u64::MAX)
    }

    /// Lets each client whose turn has come send requests.
    pub(super) fn send(&mut self, world: &mut World<'_>, context: Context<'_>) {
        for client in 0..self.turns.len() {
            if self.turns[client] > world.now_us() {
                continue;
            }
            let is_busy = world.now_us() < self.busy.0;
            let pause = if is_busy { BUSY_HOPS * self.setup.hop } else { 600 * MS };
            self.turns[client] = world.now_us() + 1 + self.chance.below(pause);
            let own = self.session_of(client);
            let waiting = own.filter(|at| !self.sessions[*at].open.is_empty());
            if let Some(at) = waiting
                && self.chance.percent(if is_busy { 2 } else { 25 })
            {
                self.give_up(world, at);
            }
            // Sending becomes less likely as the run approaches `REQUESTS_MAX`.
            if waiting.is_some()
                || context.open.is_empty()
                || self.chance.below(REQUESTS_MAX) < self.sent
            {
                continue;
            }
            let busy = self.sessions.iter().filter(|one| !one.open.is_empty()).count();
            if busy >= BUSY_MAX {
                continue;
            }
            let requests = self.draw(client);
            let at = self.session_for(world, context, client, &requests[0]);
            if self.sessions[at].connection.is_closed(world) {
                continue;
            }
            requests.into_iter().for_each(|request| self.send_on(world, at, request));
            let Session { owner, connection, .. } = &mut self.sessions[at];
            match self.chance.below(100) {
                0..5 => {
                    *owner = None;
                    connection.leave(world);
                }
                5..8 => {
                    let for_ms = self.chance.pick(&[5, 50, self.setup.shards.unread_ms]);
                    connection.stop_reading(world, world.now_us() + for_ms * MS);
                }
                _ => {}
            }
        }
    }

    fn session_of(&self, client: usize) -> Option<usize> {
        self.sessions.iter().position(|one| one.owner == Some(client))
    }

    fn draw(&mut self, client: usize) -> Vec<Request> {
        let hot = self.busy.1;
        if client >= self.setup.shards.workers {
            return vec![self.source.wait(hot)];
        }
        let draw = if self.setup.is_direct(client) { Source::of_one_slot } else { Source::any };
        (0..self.chance.between(1, self.setup.shards.depth))
            .map(|_| draw(&mut self.source, hot))
            .collect()
    }

    /// Returns the index of the connection for a pipeline that starts with `first`. A client in cluster mode usually
    /// connects to the node that its slot map names for that request. Other clients keep their own connection.
    fn session_for(
        &mut self,
        world: &mut World<'_>,
        context: Context<'_>,
        client: usize,
        first: &Request,
    ) -> usize {
        let own = self.session_of(client);
        let known = self.maps.get(&(client, self.setup.slot_of(first.parts[0].0))).copied();
        let known = known.filter(|node| context.open.contains(node) && self.chance.percent(80));
        match own {
            Some(at) if known.is_none_or(|node| node == self.sessions[at].connection.node) => {
                return at;
            }
            Some(at) => self.sessions[at].owner = None,
            None => {}
        }
        let (any, db) =
            (self.chance.pick(context.open), self.chance.pick(&self.setup.shards.databases));
        let at = self.connect(world, known.unwrap_or(any), db, self.setup.is_direct(client));
        self.sessions[at].owner = Some(client);
        at
    }

    /// Makes a client give up waiting on connection `at`. It connects anew for its next request.
    fn give_up(&mut self, world: &mut World<'_>, at: usize) {
        let Session { owner, connection, open, .. } = &mut self.sessions[at];
        let is_blocked =
            open.iter().any(|open| matches!(open.request.parts[0].1, Action::BlockingPop(_, 0)));
        *owner = None;
        if self.setup.shards.severity == Severity::Severe && self.chance.percent(20) {
            connection.reset(world);
        } else if is_blocked {
            connection.leave(world);
        }
    }

    /// Sends requests on a new connection.
    pub(super) fn ask(
        &mut self,
        world: &mut World<'_>,
        node: usize,
        db: u8,
        requests: Vec<Request>,
    ) {
        let at = self.connect(world, node, db, false);
        requests.into_iter().for_each(|request| self.send_on(world, at, request));
    }

    /// Pushes an element for each client that is blocked without a timeout.
    pub(super) fn feed(&mut self, world: &mut World<'_>, node: usize) {
        let awaited = |one: &Session| match one.open.front()?.request.parts[0] {
            (tag, Action::BlockingPop(list, 0)) => Some((one.db, tag, list)),
            _ => None,
        };
        for (db, tag, list) in Vec::from_iter(self.sessions.iter().filter_map(awaited)) {
            let push = self.source.push(tag, list);
            self.ask(world, node, db, vec![push]);
        }
    }

    /// Returns requests that read all keys.
    pub(super) fn readings(&self) -> Vec<Request> {
        self.source.used().map(Request::reading).collect()
    }

    /// Records all pending requests as in doubt. They remain if a run has failed, and may have had an effect.
    pub(super) fn abandon(&mut self, now: u64) {
        for one in std::mem::take(&mut self.sessions) {
            let lose = |open: &Open| {
                self.history.add(one.span(open, now), &open.request, &Outcome::InDoubt)
            };
            one.open.iter().for_each(lose);
        }
    }

    /// Describes a request that has no reply yet, if there is one.
    pub(super) fn unanswered(&self) -> Option<String> {
        let (one, open) = self.sessions.iter().find_map(|one| Some((one, one.open.front()?)))?;
        let (number, node, Open { request, start, .. }) = (one.number, one.connection.node, open);
        Some(format!("c{number} on n{node} has no reply to {request:?} of {start} us"))
    }

    fn connect(&mut self, world: &mut World<'_>, node: usize, db: u8, is_direct: bool) -> usize {
        let connection = if is_direct {
            Connection::open_direct(world, node, db)
        } else {
            Connection::open(world, node, db)
        };
        let (number, open) = (self.connected, VecDeque::new());
        self.connected += 1;
        self.sessions.push(Session { number, owner: None, db, is_direct, connection, open });
        self.sessions.len() - 1
    }

    fn send_on(&mut self, world: &mut World<'_>, at: usize, request: Request) {
        let Session { number, db, connection, open, .. } = &mut self.sessions[at];
        world.log(format_args!("c{number} on n{} in {db} sends {request:?}", connection.node));
        let commands = request.commands(self.setup);
        commands.iter().for_each(|command| connection.send(world, command));
        let (start, commands) = (world.now_us() + 1, commands.len());
        if request.is_flush() && *db == 0 {
            world.sessions.search_model().on_flush_sent(*number, start);
        }
        open.push_back(Open { request, start, commands, answers: Vec::new(), redirects: (0, 0) });
        self.sent += 1;
    }

    /// Processes the replies that have arrived.
    pub(super) fn receive(
        &mut self,
        world: &mut World<'_>,
        context: Context<'_>,
    ) -> Result<(), Failure> {
        let (mut sessions, mut redirected) = (std::mem::take(&mut self.sessions), Vec::new());
        let mut each = sessions.iter_mut();
        let taken = each.try_for_each(|one| self.receive_on(world, context, one, &mut redirected));
        // Keep connections with pending requests: after a failure the history needs those.
        sessions.retain(|one| !one.connection.is_closed(world) || !one.open.is_empty());
        self.sessions = sessions;
        taken?;
        redirected.into_iter().try_for_each(|one| self.follow(world, context, one))
    }

    fn receive_on(
        &mut self,
        world: &mut World<'_>,
        context: Context<'_>,
        one: &mut Session,
        redirected: &mut Vec<Redirected>,
    ) -> Result<(), Failure> {
        for answer in one.connection.poll(world) {
            let Some(open) = one.open.front_mut() else {
                let detail = format!("unasked: {answer:?}");
                return Err(Failure::new(Kind::Safety, "replies", &detail));
            };
            open.answers.push(answer);
            if let Some(open) = one.open.pop_front_if(|open| open.answers.len() == open.commands) {
                match open.moved().filter(|_| one.is_direct) {
                    Some(moved) => {
                        let (from, db, owner) = (one.connection.node, one.db, one.owner);
                        redirected.push(Redirected { moved, from, db, owner, open });
                    }
                    None => self.on_answered(world, context, one, &open)?,
                }
            }
        }
        while let Some(open) = one.open.pop_front_if(|_| one.connection.is_closed(world)) {
            world.log(format_args!("c{} is closed", one.number));
            self.failed += 1;
            self.record(one.span(&open, world.now_us()), &open.request, &Outcome::InDoubt);
            context.excuse(one.connection.node, open.start, "its connection is closed")?;
        }
        if one.owner.is_none() && one.open.is_empty() {
            one.connection.leave(world);
        }
        Ok(())
    }

    /// Resends a request to the node that `MOVED` named. The request had no effect at the node that redirected it.
    fn follow(
        &mut self,
        world: &mut World<'_>,
        context: Context<'_>,
        Redirected { moved, from, db, owner, open }: Redirected,
    ) -> Result<(), Failure> {
        let Open { request, start, redirects: (all, unexcused), .. } = open;
        world.log(format_args!("n{from} says {moved:?} to {request:?}"));
        moved.check(from, self.setup.slot_of(request.parts[0].0), context.observer)?;
        let redirects = (all + 1, unexcused + u32::from(start > context.excused_until[from]));
        self.redirected += 1;
        if let Some(client) = owner.filter(|_| self.chance.percent(50)) {
            self.maps.insert((client, moved.slot), moved.node);
        }
        if redirects.1 >= REDIRECTS_MAX {
            return Err(redirects::circle(start, moved.slot));
        }
        // Follow only to nodes in `context.open`: a cluster that was restarted with empty disks would treat the keys as
        // its own.
        let busy = self.sessions.iter().filter(|one| !one.open.is_empty()).count();
        if redirects.0 < REDIRECTS_MAX && busy <= BUSY_MAX && context.open.contains(&moved.node) {
            let at = self.connect(world, moved.node, db, true);
            self.send_on(world, at, request);
            self.sessions[at].open[0].redirects = redirects;
        }
        Ok(())
    }

    fn record(&mut self, span: Span, request: &Request, outcome: &Outcome) {
        self.history.add(span, request, outcome);
        let full = request.parts.iter().filter(|(tag, _)| self.history.is_full(span.db, *tag));
        full.for_each(|(tag, _)| self.source.retire(*tag));
    }

    fn on_answered(
        &mut self,
        world: &mut World<'_>,
        context: Context<'_>,
        session: &Session,
        open @ Open { request, answers, .. }: &Open,
    ) -> Result<(), Failure> {
        let (span, number) = (session.span(open, world.now_us()), session.number);
        let outcome = request.outcome(answers).map_err(|why| {
            self.record(span, request, &Outcome::InDoubt);
            Failure::new(Kind::Safety, "replies", &format!("{why}: {request:?} -> {answers:?}"))
        })?;
        self.record(span, request, &outcome);
        if let (Outcome::InDoubt | Outcome::Refused, Some(Answer::Error(error))) =
            (&outcome, answers.last())
        {
            world.log(format_args!("c{number} gets {error}"));
            if error.starts_with("NOSCRIPT") {
                return Ok(());
            }
            self.failed += 1;
            return context.excuse(session.connection.node, open.start, error);
        }
        world.log(format_args!("c{number} gets {outcome:?}"));
        self.answered += 1;
        if request.is_flush() && span.db == 0 {
            world.sessions.search_model().on_flushed(number, span.start, span.end);
        }
        let mut grown = request.growing().filter(|_| matches!(outcome, Outcome::Answered(_)));
        grown.try_for_each(|tag| context.capacity.on_added(open.start, self.setup.slot_of(tag)))?;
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

impl Session {
    const fn span(&self, open: &Open, end: u64) -> Span {
        // A request that is lost at once would otherwise end before its start.
        let end = if end < open.start { open.start } else { end };
        Span { connection: self.number, db: self.db, start: open.start, end }
    }
}
