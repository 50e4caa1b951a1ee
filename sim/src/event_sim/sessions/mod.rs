//! The connections of a case's sessions. [`tasks`] decides what they send, and judges the replies.
//!
//! A session polls its connection, and gives up if the connection ends or its replies take too long. Only a producer
//! then tries again.

use super::net::{Event, Net};
use crate::{
    case::{
        Case, Feature, Port, Session, Task,
        search::{Filter, Format, SearchOp, Shape},
    },
    oracle::{Failure, search::Model},
    trace::Trace,
};
use connection::Connection;
pub(super) use revocations::SESSION_USER_PREFIX;
use roles::RoleClient;
use step::Next;
pub(super) use step::{NodeView, View};
use tasks::Progress;
pub(super) use tasks::Tasks;

mod connection;
mod producers;
mod revocations;
mod roles;
mod searches;
mod step;
mod tasks;

pub(super) struct Sessions<'c> {
    case: &'c Case,
    all: Vec<State>,
    role_client: RoleClient<'c>,
    pub(super) tasks: Tasks<'c>,
}

enum State {
    Done,
    Open(Box<Progress>, Connection),
    Planned(Session),
    /// Stands for the client that chooses by role, which never ends.
    WatchingRoles,
}

impl<'c> Sessions<'c> {
    pub(super) fn new(case: &'c Case) -> Self {
        Self { case, all: Vec::new(), role_client: RoleClient::new(case), tasks: Tasks::new(case) }
    }

    pub(super) fn plan(&mut self, net: &mut Net, session: Session) {
        net.schedule(session.at_ms * 1000, Event::Session(self.all.len()));
        self.all.push(State::Planned(session));
    }

    /// Plans the sessions of the case.
    pub(super) fn plan_all(&mut self, net: &mut Net) {
        self.case.sessions.iter().for_each(|session| self.plan(net, session.clone()));
        if self.case.roles.is_some() {
            net.schedule(roles::POLL_US, Event::Session(self.all.len()));
            self.all.push(State::WatchingRoles);
        }
    }

    /// See [`RoleClient::mistake`].
    pub(super) fn mistaken_role(&self) -> Option<String> {
        self.role_client.mistake()
    }

    pub(super) const fn search_model(&mut self) -> &mut Model {
        &mut self.tasks.searches.model
    }

    /// Repeats one of the case's sessions that search, because slots are moving.
    pub(super) fn repeat_search(&mut self, net: &mut Net) {
        if let Some((node, task)) = self.tasks.searches.next_repetition() {
            self.plan_now(net, node, task);
        }
    }

    /// Lets each of `nodes` search all documents, at the end of a run. Must be called until it returns `None` instead
    /// of what is unfinished.
    pub(super) fn search_finally(&mut self, net: &mut Net, nodes: &[usize]) -> Option<String> {
        self.case.search_ops().next()?;
        if self.are_done() {
            let served = self.tasks.searches.served.get_or_insert_default();
            let left = Vec::from_iter(nodes.iter().copied().filter(|node| !served.contains(node)));
            if left.is_empty() {
                return None;
            }
            let queries = Format::ALL.map(|it| SearchOp::Query(it, Filter::All, Shape::Documents));
            for node in left {
                self.plan_now(net, node, Task::Search(vec![queries.to_vec()]));
            }
        }
        Some(format!(
            "of the nodes {nodes:?}, only {:?} answer searches",
            self.tasks.searches.served
        ))
    }

    fn plan_now(&mut self, net: &mut Net, node: usize, task: Task) {
        let at_ms = net.now_us.div_ceil(1000);
        self.plan(net, Session { at_ms, node, port: Port::Main, task });
    }

    /// Drops the sessions that have not begun.
    pub(super) fn cancel_planned(&mut self) {
        for state in self.all.iter_mut().filter(|state| matches!(state, State::Planned(_))) {
            *state = State::Done;
        }
    }

    pub(super) fn are_done(&self) -> bool {
        self.all.iter().all(|state| matches!(state, State::Done | State::WatchingRoles))
    }

    /// Begins the session `id`, or polls its connection.
    pub(super) fn wake(
        &mut self,
        id: usize,
        net: &mut Net,
        trace: &mut Trace,
        view: &View,
    ) -> Result<(), Failure> {
        self.all[id] = match std::mem::replace(&mut self.all[id], State::Done) {
            State::Done => State::Done,
            State::Open(progress, connection) => {
                self.poll(progress, connection, net, trace, view)?
            }
            State::Planned(session) => self.begin(session, net, trace, view),
            State::WatchingRoles => {
                self.role_client.poll(net, trace, view)?;
                self.tasks.used.add_if(Feature::Roles, self.role_client.has_agreed);
                net.schedule(net.now_us + roles::POLL_US, Event::Session(id));
                State::WatchingRoles
            }
        };
        if matches!(self.all[id], State::Open(..)) {
            self.schedule_poll(id, net);
        }
        Ok(())
    }

    /// Whether a poll of the session would find nothing, which saves building a [`View`].
    pub(super) fn is_waiting(&self, id: usize, net: &Net) -> bool {
        let State::Open(_, Connection { end, until_us, .. }) = &self.all[id] else { return false };
        net.ends[*end].inbox.is_empty() && !net.is_dead(*end) && net.now_us <= *until_us
    }

    pub(super) fn schedule_poll(&self, id: usize, net: &mut Net) {
        let interval_us = 1000 + self.case.config.slowest_ms() * 500;
        net.schedule(net.now_us + interval_us, Event::Session(id));
    }

    fn begin(&mut self, session: Session, net: &mut Net, trace: &mut Trace, view: &View) -> State {
        let count = view.nodes.len();
        let mut nodes = (0..count).map(|step| (session.node + step) % count);
        // With following, clients use only the first cluster, but the commands of faults go to any.
        let is_fault = self.case.following.is_some() && session.node >= self.case.cluster_size();
        let Some(node) = nodes.find(|node| is_fault || view.nodes[*node].listens) else {
            return State::Done;
        };
        if matches!(session.task, Task::Produce(_)) && !self.tasks.may_extend_streams(view) {
            return State::Done;
        }
        let mut connection = Connection::open(self.case, (node, session.port), net, view);
        let (progress, commands) = self.tasks.begin(Session { node, ..session }, view);
        connection.send(net, trace, &commands);
        State::Open(Box::new(progress), connection)
    }

    fn poll(
        &mut self,
        mut progress: Box<Progress>,
        mut connection: Connection,
        net: &mut Net,
        trace: &mut Trace,
        view: &View,
    ) -> Result<State, Failure> {
        let next = match connection.receive(net, trace) {
            Some(answers) => self.tasks.on_answers(&mut progress, &answers, view)?,
            None if net.is_dead(connection.end) || net.now_us > connection.until_us => {
                self.tasks.on_silence(&mut progress, view)?
            }
            None => return Ok(State::Open(progress, connection)),
        };
        match next {
            Next::Close => {
                net.close(connection.end);
                return Ok(State::Done);
            }
            Next::Send(commands) => connection.send(net, trace, &commands),
            Next::SendTo(node, commands) => {
                net.close(connection.end);
                connection = Connection::open(self.case, (node, Port::Main), net, view);
                connection.send(net, trace, &commands);
            }
        }
        Ok(State::Open(progress, connection))
    }
}
