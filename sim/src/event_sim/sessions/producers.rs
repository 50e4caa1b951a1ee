//! Sessions that add jobs to a stream with IDMP, and the oracle `exactly once`.
//!
//! A producer repeats a request at the next node after every error, closed connection or timeout. Yet no job may be in
//! the stream twice, and an acknowledged one must be there under the ID that its producer was told. The session then
//! acts as a worker: it takes a job, releases it with XNACK, and must get it again from another node.

use std::collections::{BTreeMap, BTreeSet};

use data::command::op::Answer;

use super::step::{Next, View};
use crate::{
    case::Production,
    oracle::{Failure, Kind},
};

const SELECT: &str = "SELECT 10";
/// A session gives up when it has repeated this many requests.
const REPETITIONS_MAX: usize = 12;
/// A session also gives up this long after its first repetition, because a cluster may never get its majority back.
const REPEATING_MAX_US: u64 = 30_000_000;
/// No clock of a run moves this far, so no idempotent ID expires.
const DURATION_S: u64 = 86_400;
/// Only a released entry has been idle this long, because its delivery time is 0.
const IDLE_MS: u64 = 1_000_000_000_000;

#[derive(Debug, Default)]
pub(super) struct Producers {
    /// Number of sessions that have begun.
    count: usize,
    /// The jobs that were acknowledged, by stream and name, with the IDs of their entries.
    acknowledged: BTreeMap<(String, String), String>,
}

/// The state of one session.
pub(super) struct Producing {
    production: Production,
    name: String,
    stream: String,
    node: usize,
    step: Step,
    repetitions: usize,
    first_repeated_us: Option<u64>,
}

/// The request whose reply a session waits for.
enum Step {
    /// Creates the session's group, and sets the duration.
    Prepare,
    /// Adds the job with this number. `is_answered` is whether that has succeeded before.
    Add {
        job: u64,
        is_answered: bool,
    },
    /// Reads the stream, which must have these jobs.
    Read(Vec<(String, String)>),
    Take,
    Release(String),
    Claim(String),
}

impl Producers {
    pub(super) fn begin(
        &mut self,
        node: usize,
        production: Production,
    ) -> (Producing, Vec<String>) {
        self.count += 1;
        let (name, stream) = (format!("p{}", self.count), format!("produced{}", production.stream));
        let session = Producing {
            production,
            name,
            stream,
            node,
            step: Step::Prepare,
            repetitions: 0,
            first_repeated_us: None,
        };
        let commands = session.commands();
        (session, commands)
    }

    /// Handles the replies to a session's last commands, which are none if its connection has failed. If `may_lose` is
    /// set, a flush or a disaster may have removed anything.
    pub(super) fn on_answers(
        &mut self,
        session: &mut Producing,
        answers: &[Answer<'_>],
        (view, may_lose): (&View, bool),
    ) -> Result<Next, Failure> {
        let next = match (&session.step, answers) {
            (Step::Prepare, [Answer::Ok, _, Answer::Ok]) => {
                Step::Add { job: 0, is_answered: false }
            }
            (&Step::Add { job, is_answered }, [Answer::Ok, Answer::Bulk(id)]) => {
                let (name, id) = (session.job_name(job), text(id));
                let old =
                    self.acknowledged.insert((session.stream.clone(), name.clone()), id.clone());
                if let Some(old) = old.filter(|old| *old != id && !may_lose) {
                    return Err(wrong(&format!("{name} was added as {old}, and again as {id}")));
                }
                self.after_adding(session, job, is_answered)
            }
            (Step::Read(expected), [Answer::Ok, Answer::List(entries)]) => {
                if !may_lose {
                    check_entries(entries, expected)?;
                }
                Step::Take
            }
            (Step::Take, [Answer::Ok, reply]) => match delivered(reply) {
                Some(id) => Step::Release(id),
                None => return Ok(Next::Close),
            },
            (Step::Release(id), [Answer::Ok, Answer::Integer(1)]) => Step::Claim(id.clone()),
            (Step::Release(id), [Answer::Ok, Answer::Integer(_)]) if !may_lose => {
                return Err(wrong(&format!("{id} was delivered, and is not pending")));
            }
            (Step::Claim(id), [Answer::Ok, reply @ (Answer::List(_) | Answer::Nil)])
                if delivered(reply).as_ref() != Some(id) && !may_lose =>
            {
                return Err(wrong(&format!("{id} was released, and CLAIM has returned {reply:?}")));
            }
            // A claim can't be repeated, because it may have taken effect.
            (Step::Take | Step::Release(_) | Step::Claim(_), _) => return Ok(Next::Close),
            (Step::Prepare | Step::Add { .. } | Step::Read(_), _) => {
                session.repetitions += 1;
                let first_us = *session.first_repeated_us.get_or_insert(view.now_us);
                if view.now_us > first_us + REPEATING_MAX_US {
                    return Ok(Next::Close);
                }
                return Ok(session.send_to_next_node(view));
            }
        };
        session.step = next;
        Ok(session.send_to_next_node(view))
    }

    /// Returns the step that follows the acknowledgement of a job.
    fn after_adding(&self, session: &Producing, job: u64, is_answered: bool) -> Step {
        if session.production.ignores_replies && !is_answered {
            return Step::Add { job, is_answered: true };
        } else if job + 1 < session.production.jobs {
            return Step::Add { job: job + 1, is_answered: false };
        }
        let own = self.acknowledged.iter().filter(|((stream, _), _)| *stream == session.stream);
        Step::Read(own.map(|((_, name), id)| (name.clone(), id.clone())).collect())
    }
}

impl Producing {
    fn job_name(&self, job: u64) -> String {
        format!("{}-{job}", self.name)
    }

    fn send_to_next_node(&mut self, view: &View) -> Next {
        let count = view.nodes.len();
        let mut nodes = (1..=count).map(|step| (self.node + step) % count);
        match nodes.find(|node| view.nodes[*node].listens) {
            Some(node) if self.repetitions <= REPETITIONS_MAX => {
                self.node = node;
                Next::SendTo(node, self.commands())
            }
            Some(_) | None => Next::Close,
        }
    }

    /// Returns the commands of the present step. The session's group has the name of its producer.
    fn commands(&self) -> Vec<String> {
        let Self { name, stream, .. } = self;
        let read =
            |option: &str| format!("XREADGROUP GROUP {name} c {option}COUNT 1 STREAMS {stream} >");
        let mut commands = vec![SELECT.to_owned()];
        commands.push(match &self.step {
            Step::Prepare => format!("XGROUP CREATE {stream} {name} 0 MKSTREAM"),
            Step::Add { job, .. } if self.production.is_hashed => {
                format!("XADD {stream} IDMPAUTO {name} * job {}", self.job_name(*job))
            }
            Step::Add { job, .. } => {
                format!("XADD {stream} IDMP {name} {job} * job {}", self.job_name(*job))
            }
            Step::Read(_) => format!("XRANGE {stream} - +"),
            Step::Take => read(""),
            Step::Release(id) => format!("XNACK {stream} {name} FAIL IDS 1 {id}"),
            Step::Claim(_) => read(&format!("CLAIM {IDLE_MS} ")),
        });
        if let Step::Prepare = self.step {
            commands.push(format!("XCFGSET {stream} IDMP-DURATION {DURATION_S}"));
        }
        commands
    }
}

/// Checks that the entries of a stream have no job twice, and have the `expected` jobs under their IDs.
fn check_entries(entries: &[Answer<'_>], expected: &[(String, String)]) -> Result<(), Failure> {
    let (mut names, mut found) = (BTreeSet::new(), BTreeSet::new());
    for entry in entries {
        let (id, name) = id_and_job(entry).ok_or_else(|| wrong(&format!("{entry:?} is no job")))?;
        if !names.insert(name.clone()) {
            return Err(wrong(&format!("{name} is in its stream twice")));
        }
        found.insert((name, id));
    }
    match expected.iter().find(|job| !found.contains(job)) {
        Some((name, id)) => Err(wrong(&format!("{name} was added as {id}, and is not there"))),
        None => Ok(()),
    }
}

/// Returns the ID of the first entry in a reply to XREADGROUP.
fn delivered(reply: &Answer<'_>) -> Option<String> {
    let entries = items(items(reply)?.first()?)?.get(1)?;
    id_and_job(items(entries)?.first()?).map(|(id, _)| id)
}

fn id_and_job(entry: &Answer<'_>) -> Option<(String, String)> {
    let [Answer::Bulk(id), fields, ..] = items(entry)? else { return None };
    let [_, Answer::Bulk(job)] = items(fields)? else { return None };
    Some((text(id), text(job)))
}

fn items<'a>(answer: &'a Answer<'a>) -> Option<&'a [Answer<'a>]> {
    if let Answer::List(items) = answer { Some(items) } else { None }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn wrong(detail: &str) -> Failure {
    Failure::new(Kind::Safety, "exactly once", detail)
}
