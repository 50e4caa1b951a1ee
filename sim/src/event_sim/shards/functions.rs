//! `FunctionClient` is a client that replaces and deletes one library at any node, and calls its function at others
//! (S12). It has one request at a time, and tries each change at once.
//!
//! The changes are numbered, and the function returns the number of the change that has loaded it. A call must show the
//! last acknowledged change, or one that has ended in doubt.

use std::collections::BTreeSet;

use super::{
    clients::Context,
    connection::Connection,
    observer::Observer,
    setup::{MS, Setup},
};
use crate::{
    chance::Chance,
    event_sim::World,
    oracle::{Failure, Kind},
};
use data::command::op::Answer;

const ORACLE: &str = "functions";
/// The errors of a request that has certainly changed nothing, or may have.
const FAILURES: [&str; 5] = ["INDOUBT", "LOADING", "MISCONF", "NOREPLICAS", "OOM"];

/// The number of the change that has loaded the library, or `None` if there is no library.
type Content = Option<i64>;

#[derive(Clone, Copy, Debug)]
enum Task {
    Call,
    Change(Content),
}

#[derive(Debug)]
struct Session {
    connection: Connection,
    task: Task,
    start: u64,
}

#[derive(Debug)]
pub(super) struct FunctionClient<'a> {
    setup: &'a Setup,
    chance: Chance,
    session: Option<Session>,
    /// Number of changes that were sent.
    changes: i64,
    acknowledged: Content,
    /// The changes that have ended in doubt. Each had a connection of its own, so it may take effect after a later one.
    in_doubt: BTreeSet<Content>,
    /// Number of calls to make before the next pause.
    calls_left: u64,
    /// When the client starts its next task.
    turn: u64,
    /// Number of calls whose result was checked.
    pub(super) checked: u64,
}

impl<'a> FunctionClient<'a> {
    pub(super) fn new(setup: &'a Setup) -> Self {
        Self {
            setup,
            chance: Chance::new(setup.seed, "shard functions", 0),
            session: None,
            changes: 0,
            acknowledged: None,
            in_doubt: BTreeSet::new(),
            calls_left: 0,
            turn: 0,
            checked: 0,
        }
    }

    pub(super) const fn next_turn(&self) -> u64 {
        if self.session.is_none() && self.setup.shards.has_functions { self.turn } else { u64::MAX }
    }

    pub(super) fn speed_up(&mut self, now: u64) {
        self.turn = self.turn.min(now);
    }

    /// Processes the reply, and starts the next task if it is due.
    pub(super) fn run(
        &mut self,
        world: &mut World<'_>,
        context: Context<'_>,
    ) -> Result<(), Failure> {
        self.receive(world, context)?;
        if self.next_turn() <= world.now_us() {
            let (node, (task, command)) = (self.chance.pick(context.open), self.draw());
            world.log(format_args!("the client for functions on n{node} sends {task:?}"));
            let connection = Connection::open(world, node, 0);
            connection.send(world, &command);
            self.session = Some(Session { connection, task, start: world.now_us() });
        }
        Ok(())
    }

    fn draw(&mut self) -> (Task, String) {
        if self.calls_left > 0 || self.chance.percent(30) {
            self.calls_left = self.calls_left.saturating_sub(1);
            let key = self.chance.pick(&self.setup.tags.iter().collect::<Vec<_>>());
            let keys = if self.chance.percent(30) { "0".to_owned() } else { format!("1 {key}") };
            let command = self.chance.pick(&["FCALL", "FCALL_RO"]);
            return (Task::Call, format!("{command} number {keys}"));
        }
        self.changes += 1;
        self.calls_left = self.chance.between(1, 3);
        if self.chance.percent(15) {
            return (Task::Change(None), "FUNCTION FLUSH".to_owned());
        }
        // A space would end the argument, so the code has tabs.
        let code = format!(
            "#!lua\tname=sim\nredis.register_function{{function_name='number',flags={{'no-writes'}},\
             callback=function()return({})end}}",
            self.changes
        );
        (Task::Change(Some(self.changes)), format!("FUNCTION LOAD REPLACE {code}"))
    }

    /// Checks the reply to the current task, if that has ended.
    pub(super) fn receive(
        &mut self,
        world: &mut World<'_>,
        context: Context<'_>,
    ) -> Result<(), Failure> {
        let mut answer = None;
        let ended = self.session.take_if(|session| {
            answer = session.connection.poll(world).pop();
            answer.is_some() || session.connection.is_closed(world)
        });
        let Some(Session { mut connection, task, start }) = ended else { return Ok(()) };
        connection.leave(world);
        world.log(format_args!("the client for functions gets {answer:?}"));
        let pause = if self.calls_left > 0 { 0 } else { self.chance.below(200 * MS) };
        self.turn = world.now_us() + pause;
        let node = connection.node;
        let failure = match &answer {
            Some(Answer::Error(error)) if FAILURES.iter().any(|code| error.starts_with(code)) => {
                context.excuse(node, start, error)?;
                Some(&**error)
            }
            _ => None,
        };
        let is_in_doubt = answer.is_none() || failure.is_some_and(|it| it.starts_with("INDOUBT"));
        let shown = match (task, &answer) {
            (Task::Change(content), _) if is_in_doubt => {
                self.in_doubt.insert(content);
                return Ok(());
            }
            _ if is_in_doubt || failure.is_some() => return Ok(()),
            (Task::Change(content), Some(Answer::Bulk(_) | Answer::Ok)) => {
                self.acknowledged = content;
                return Ok(());
            }
            (Task::Call, Some(Answer::Integer(number))) => Some(Some(*number)),
            (Task::Call, Some(Answer::Error(error))) if error == "ERR Function not found" => {
                Some(None)
            }
            _ => None,
        };
        if shown.is_some_and(|content| self.is_possible(content)) {
            self.checked += 1;
            return Ok(());
        }
        let detail = format!(
            "{task:?} of {start} us at n{node} is answered {answer:?}; acknowledged is {:?}, in doubt {:?}",
            self.acknowledged, self.in_doubt
        );
        Err(Failure::new(Kind::Safety, ORACLE, &detail))
    }

    fn is_possible(&self, content: Content) -> bool {
        content == self.acknowledged || self.in_doubt.contains(&content)
    }

    /// Returns a member of a shard whose libraries differ from those of the first node, if there is one.
    pub(super) fn unequal(&self, world: &World<'_>, observer: &Observer) -> Option<String> {
        let assignment = observer.assignment()?;
        let is_listed = |node: &usize| {
            let shard = observer.shards[node / self.setup.shards.size];
            shard.is_some_and(|shard| assignment.get(shard).is_some())
        };
        let libraries = |node| Some(world.node(node)?.tables().metadata.libraries().encode());
        let mut members = (0..world.hosts.len()).filter(is_listed);
        let other = members.find(|node| libraries(*node) != libraries(0))?;
        Some(format!("n{other} has other libraries than n0"))
    }
}
