//! The sessions of [`Task::Search`]. They report each request and reply to the oracle's [`Model`].
//!
//! Like an application, a session that finds an index missing creates it, and repeats its query.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::Range,
};

use data::command::op::Answer;

use super::step::{Next, View};
use crate::{
    case::{Case, Task, search::SearchOp},
    dialect::search::{commands, reply},
    oracle::{
        Failure, Kind,
        search::{Context, Model, Moment, ORACLE, Reply},
    },
};

/// From this `Limits::index_slice` on, the few documents of a simulated index are deleted in one slice.
const WHOLE_DROP_SLICE: usize = 4096;

pub(in crate::event_sim) struct Searches<'c> {
    case: &'c Case,
    pub(in crate::event_sim) model: Model,
    /// Number of searches whose results were checked.
    pub(in crate::event_sim) checked: u64,
    /// At the end of a run, the nodes that have answered a whole pipeline since then.
    pub(super) served: Option<BTreeSet<usize>>,
    /// Number of sessions that were repeated.
    repeated: usize,
}

/// The state of one session.
pub(super) struct Searching {
    node: usize,
    unsent: VecDeque<Vec<SearchOp>>,
    sent_us: u64,
    open: Vec<Request>,
    has_created: bool,
}

struct Request {
    op: SearchOp,
    revision: u64,
    /// The positions of its commands in the pipeline.
    commands: Range<usize>,
}

impl<'c> Searches<'c> {
    /// Maximum number of sessions that a run repeats.
    const REPEATED_MAX: usize = 20;

    pub(super) fn new(case: &'c Case) -> Self {
        Self { case, model: Model::new(case.search_ops()), checked: 0, served: None, repeated: 0 }
    }

    /// Returns the node and the task of the next session to repeat, if the case has one.
    pub(super) fn next_repetition(&mut self) -> Option<(usize, Task)> {
        let own = self.case.sessions.iter().filter(|it| matches!(it.task, Task::Search(_)));
        let session = own.cycle().take(Self::REPEATED_MAX).nth(self.repeated)?;
        self.repeated += 1;
        Some((session.node + self.repeated, session.task.clone()))
    }

    pub(super) fn begin(
        &mut self,
        node: usize,
        pipelines: &[Vec<SearchOp>],
        view: &View,
    ) -> (Searching, Vec<String>) {
        let unsent = pipelines.iter().cloned().collect();
        let mut session =
            Searching { node, unsent, sent_us: 0, open: Vec::new(), has_created: false };
        let commands = self.send(&mut session, view);
        (session, commands)
    }

    pub(super) fn on_answers(
        &mut self,
        session: &mut Searching,
        answers: &[Answer<'_>],
        view: &View,
    ) -> Result<Next, Failure> {
        let Searching { node, sent_us, .. } = &*session;
        let pipeline = session.open.first().map_or(0, |request| request.revision);
        let context = Context {
            sent: Moment { at_us: *sent_us, pipeline },
            now_us: view.now_us,
            skew_us: self.case.skew_us(view.now_us),
            evicts: self.case.evicts(),
            has_lost: view.has_lost,
            drops_in_parts: self.case.shards.is_some()
                || self.case.config.limits.index_slice() < WHOLE_DROP_SLICE,
        };
        let (mut is_served, mut retry) = (true, None);
        for &Request { op, revision, ref commands } in &session.open {
            let answers = &answers[commands.clone()];
            let failure = |oracle, what: String| {
                let request = format!("{op:?} of {sent_us} us at n{node}, revision {revision},");
                Failure::new(Kind::Safety, oracle, &format!("{request} was answered {what}"))
            };
            let reply =
                reply(op, answers).ok_or_else(|| failure("replies", format!("{answers:?}")))?;
            self.model
                .on_reply(op, revision, &reply, context)
                .map_err(|why| failure(ORACLE, format!("{reply:?}, but {why}")))?;
            match (op, reply) {
                (_, Reply::Found(_)) => self.checked += 1,
                (_, Reply::InDoubt | Reply::Refused) => is_served = false,
                (SearchOp::Query(format, ..), Reply::NoIndex) => {
                    retry = Some(vec![SearchOp::Create(format), op]);
                }
                _ => {}
            }
        }
        if let Some(served) = &mut self.served {
            served.extend(is_served.then_some(*node));
        } else if let Some(retry) = retry.filter(|_| !session.has_created) {
            session.has_created = true;
            session.unsent.push_front(retry);
        }
        let count = view.nodes.len();
        let mut others = (1..=count).map(|step| (session.node + step) % count);
        match others.find(|node| view.nodes[*node].listens) {
            Some(node) if !session.unsent.is_empty() => {
                session.node = node;
                Ok(Next::SendTo(node, self.send(session, view)))
            }
            _ => Ok(Next::Close),
        }
    }

    /// Returns the commands of the session's next pipeline.
    fn send(&mut self, session: &mut Searching, view: &View) -> Vec<String> {
        let mut all = Vec::new();
        session.sent_us = view.now_us;
        session.open.clear();
        for op in session.unsent.pop_front().unwrap_or_default() {
            let revision = self.model.on_sent(op, view.now_us);
            let first = all.len();
            all.extend(commands(op, revision));
            session.open.push(Request { op, revision, commands: first..all.len() });
        }
        all
    }
}
