//! `UserClient` is a client that creates users and loads scripts at one node, and uses them at others. It has one
//! connection at a time.
//!
//! Each user is created once and deleted once, and each script is loaded once. A node must show a change as soon as it
//! can be expected to have it: at once if no fault was in effect, and otherwise after a while without faults.

use super::{
    clients::Context,
    connection::Connection,
    setup::{MS, Setup},
};
use crate::{
    chance::Chance,
    event_sim::World,
    oracle::{Failure, Kind},
};
use base::{
    record::NodeId,
    shards::{Phase, ShardState},
};
use data::command::{op::Answer, script};
use node::Node;
use raft::Term;

const ORACLE: &str = "users";
/// Maximum number of users and scripts in one run.
const ITEMS_MAX: usize = 60;
/// Without a fault, a change reaches all nodes within this time. A node that has joined reaches the first shard within
/// the same time.
const SPREAD: u64 = 300 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sort {
    Script,
    User,
}

#[derive(Clone, Copy, Debug)]
struct Item {
    sort: Sort,
    /// Whether the user or script exists. `None` if a change to it may have been lost, or may still take effect.
    exists: Option<bool>,
    /// When the item's last change was sent, and when it was answered.
    changed: (u64, u64),
    /// Whether the last change succeeded while there were several shards and no fault was in effect.
    is_confirmed: bool,
    /// The node that received the last change.
    node: usize,
}

/// What the client does on one connection. A variant's field is an index into `UserClient::items`.
#[derive(Clone, Copy, Debug)]
enum Task {
    Add(usize),
    DeleteUser(usize),
    FlushScripts,
    /// Asks which users and scripts exist.
    List,
    Use(usize),
}

#[derive(Debug)]
struct Session {
    connection: Connection,
    task: Task,
    start: u64,
    commands: usize,
    answers: Vec<Answer<'static>>,
    /// The number of data losses when the connection was opened.
    losses: u64,
    /// The member that was asked. Another one may have taken its place by the time that the reply is read.
    member: Option<NodeId>,
}

#[derive(Debug)]
pub(super) struct UserClient<'a> {
    setup: &'a Setup,
    chance: Chance,
    items: Vec<Item>,
    session: Option<Session>,
    /// The item that was just changed.
    fresh: Option<usize>,
    /// For each node that is a member of a shard: the shard's id, whether there are several shards, and since when both
    /// have been so.
    status: Vec<Option<(u16, bool, u64)>>,
    /// Whether a SCRIPT FLUSH may have run. It may reach a node after a script that was loaded later.
    has_loose_flush: bool,
    /// The highest term in the first shard, and when the client first saw it.
    term: (Term, u64),
    /// Number of data losses that the client has accounted for.
    losses: u64,
    /// When the client starts its next task.
    turn: u64,
    /// Number of successful checks that a node has or lacks an item.
    pub(super) checked: u64,
}

fn text(number: usize) -> String {
    format!("return({number})")
}

fn hash(number: usize) -> String {
    script::hex(&script::hash(text(number).as_bytes()))
}

impl<'a> UserClient<'a> {
    pub(super) fn new(setup: &'a Setup) -> Self {
        Self {
            setup,
            chance: Chance::new(setup.seed, "shard users", 0),
            items: Vec::new(),
            session: None,
            fresh: None,
            status: vec![None; setup.shards.size * setup.clusters],
            has_loose_flush: false,
            term: (Term(0), 0),
            losses: 0,
            turn: if setup.shards.has_scripts { 0 } else { u64::MAX },
            checked: 0,
        }
    }

    pub(super) const fn next_turn(&self) -> u64 {
        if self.session.is_some() { u64::MAX } else { self.turn }
    }

    /// Processes the replies, and starts the next task if it is due.
    pub(super) fn run(
        &mut self,
        world: &mut World<'_>,
        context: Context<'_>,
    ) -> Result<(), Failure> {
        self.receive(world, context)?;
        if self.session.is_some() || self.turn > world.now_us() {
            return Ok(());
        }
        let nodes = self.members();
        if nodes.is_empty() {
            self.turn = world.now_us() + SPREAD;
        } else {
            let (node, task) = (self.chance.pick(&nodes), self.task());
            self.ask(world, node, task);
        }
        Ok(())
    }

    /// The nodes of the shards that are not removed.
    pub(super) fn members(&self) -> Vec<usize> {
        (0..self.status.len()).filter(|node| self.status[*node].is_some()).collect()
    }

    fn task(&mut self) -> Task {
        let any = self.chance.below(self.items.len().max(1) as u64) as usize;
        let is_user = self.items.get(any).is_some_and(|item| item.sort == Sort::User);
        match (self.fresh.take(), self.chance.below(20)) {
            (Some(fresh), 0..10) => Task::Use(fresh),
            (Some(_), _) => Task::List,
            (None, 0..8) if self.items.len() < ITEMS_MAX => {
                let sort = match self.setup.changes_acl_file {
                    true => Sort::Script,
                    false => self.chance.pick(&[Sort::Script, Sort::User]),
                };
                let (exists, changed) = (None, (0, 0));
                self.items.push(Item { sort, exists, changed, is_confirmed: false, node: 0 });
                Task::Add(self.items.len() - 1)
            }
            (None, 8..14) if is_user && self.items[any].exists == Some(true) => {
                Task::DeleteUser(any)
            }
            (None, 14) if self.setup.shards.flushes > 0 => Task::FlushScripts,
            (None, 15..18) if any < self.items.len() => Task::Use(any),
            (None, _) => Task::List,
        }
    }

    fn ask(&mut self, world: &mut World<'_>, node: usize, task: Task) {
        let is_script = |number: usize| self.items[number].sort == Sort::Script;
        let commands = match task {
            Task::Add(n) if is_script(n) => vec![format!("SCRIPT LOAD {}", text(n))],
            Task::Add(n) => vec![format!("ACL SETUSER u{n} on >p{n} ~u{n}:* +@all")],
            Task::DeleteUser(n) => vec![format!("ACL DELUSER u{n}")],
            Task::FlushScripts => vec!["SCRIPT FLUSH".to_owned()],
            Task::List => {
                let hashes = Vec::from_iter((0..=self.items.len()).map(hash));
                vec!["ACL USERS".to_owned(), format!("SCRIPT EXISTS {}", hashes.join(" "))]
            }
            Task::Use(n) if is_script(n) => vec![format!("EVALSHA {} 1 u{n}", hash(n))],
            Task::Use(n) => {
                vec![format!("AUTH u{n} p{n}"), format!("GET u{n}:a"), "GET other".to_owned()]
            }
        };
        let connection = Connection::open(world, node, 0);
        world.log(format_args!("the client for users on n{node} sends {:.40}", commands[0]));
        commands.iter().for_each(|command| connection.send(world, command));
        let (start, commands, losses) = (world.now_us(), commands.len(), self.losses);
        let (answers, member) = (Vec::new(), world.node(node).map(|node| node.members().me()));
        self.session = Some(Session { connection, task, start, commands, answers, losses, member });
    }

    fn receive(&mut self, world: &mut World<'_>, context: Context<'_>) -> Result<(), Failure> {
        let Some(session) = self.poll(world, context) else { return Ok(()) };
        let pause = if self.fresh.is_some() { 0 } else { self.chance.below(100 * MS) };
        self.turn = world.now_us() + pause;
        let wrong = |why: String| Failure::new(Kind::Safety, ORACLE, &why);
        for (number, exists) in self.shown(&session).map_err(wrong)? {
            if self.is_due(&self.items[number], &session, context) {
                self.compare(&session, number, exists).map_err(wrong)?;
            }
        }
        Ok(())
    }

    /// Checks at the end of a run that `node` has all changes. Returns why that is not established yet, or `None` once
    /// it is.
    pub(super) fn audit(
        &mut self,
        world: &mut World<'_>,
        context: Context<'_>,
        node: usize,
    ) -> Option<String> {
        let is_meant = |it: &Session| it.connection.node == node && matches!(it.task, Task::List);
        let mut why = format!("n{node} lists no users");
        if let Some(session) = self.poll(world, context).filter(is_meant)
            && let Ok(shown) = self.shown(&session)
            && shown.len() == self.items.len()
        {
            let mut shown = shown.into_iter();
            why = shown.try_for_each(|(at, exists)| self.compare(&session, at, exists)).err()?;
        }
        if self.session.is_none() {
            self.ask(world, node, Task::List);
        }
        Some(why)
    }

    /// Returns the current task with its replies if it has finished, and records the change that it made.
    fn poll(&mut self, world: &mut World<'_>, context: Context<'_>) -> Option<Session> {
        self.setup.shards.has_scripts.then_some(())?;
        self.follow(world, context);
        let mut session = self.session.take_if(|session| {
            session.answers.extend(session.connection.poll(world));
            session.answers.len() >= session.commands || session.connection.is_closed(world)
        })?;
        session.connection.leave(world);
        world.log(format_args!("the client for users gets {:?}", session.answers));
        self.note_change(world, &session, context);
        Some(session)
    }

    /// Updates which nodes are members of shards, and marks the items that a lost disk or a power failure may have
    /// lost.
    fn follow(&mut self, world: &World<'_>, context: Context<'_>) {
        for (number, known) in self.status.iter_mut().enumerate() {
            let is_listed = |own: &&ShardState| {
                let listed =
                    context.observer.assignment().and_then(|assignment| assignment.get(own.me));
                listed.is_some_and(|shard| shard.phase != Phase::Joining)
            };
            let present = world.node(number).filter(|it| it.votes()).and_then(|node| {
                match node.shard_state() {
                    None => (number < self.setup.shards.size).then_some((0, false)),
                    own => {
                        own.filter(is_listed).map(|own| (own.me.0, own.assignment.has_several()))
                    }
                }
            });
            if present != known.map(|(shard, has_several, _)| (shard, has_several)) {
                *known = present.map(|(shard, has_several)| (shard, has_several, world.now_us()));
            }
        }
        let first_shard = (0..self.setup.shards.size).filter_map(|id| world.node(id));
        let term = first_shard.map(|node| node.raft().term()).max();
        if let Some(term) = term.filter(|term| *term > self.term.0) {
            self.term = (term, world.now_us());
        }
        let has_lost = std::mem::replace(&mut self.losses, context.losses) != context.losses;
        for item in self.items.iter_mut().filter(|it| !it.is_confirmed) {
            let is_gone = context.observer.shards[item.node / self.setup.shards.size].is_none();
            if has_lost || (item.sort == Sort::Script && is_gone) {
                item.exists = None;
            }
        }
    }

    /// Returns whether, at `time`, the node had been a member of one of several shards for a while, and no fault has
    /// had an effect since.
    fn is_stable(&self, node: usize, time: u64, context: Context<'_>) -> bool {
        let is_settled =
            |(_, has_several, since): (u16, bool, u64)| has_several && since + SPREAD <= time;
        context.stable_from <= time && self.status[node].is_some_and(is_settled)
    }

    fn note_change(&mut self, world: &World<'_>, session: &Session, context: Context<'_>) {
        let (answer, changed) = (session.answers.first(), (session.start, world.now_us()));
        // A member that is leaving does not pass a script on to the others.
        let stays = |node: &Node| !node.is_removed() && node.members().own().stays();
        let node = session.connection.node;
        let is_kept = session.losses == self.losses && world.node(node).is_some_and(stays);
        let members = session.member.zip(world.node(node).map(|node| node.members().me()));
        let is_replaced = members.is_some_and(|(asked, current)| asked != current);
        let is_done = matches!(answer, Some(Answer::Bulk(_) | Answer::Integer(1) | Answer::Ok));
        let is_refused = matches!(answer, Some(Answer::Error(it)) if !it.starts_with("INDOUBT"));
        let nodes = (0..self.setup.shards.size).chain([node]);
        let is_confirmed =
            is_done && nodes.into_iter().all(|at| self.is_stable(at, changed.0, context));
        let change = |item: &mut Item, exists: bool, is_sure: bool| {
            let may_be_lost = is_replaced && item.sort == Sort::Script;
            let exists = (is_sure && is_kept && !may_be_lost).then_some(exists);
            *item = Item { exists, changed, is_confirmed, node, ..*item };
        };
        match session.task {
            Task::List | Task::Use(_) => {}
            Task::Add(number) => {
                let item = &mut self.items[number];
                // SCRIPT LOAD succeeds without the first shard's leader, which a priority changes without any fault.
                let is_in_transfer = item.sort == Sort::Script && changed.0 < self.term.1 + SPREAD;
                let is_confirmed = is_confirmed && !is_in_transfer;
                let is_loose = item.sort == Sort::Script && self.has_loose_flush && !is_confirmed;
                change(item, is_done, is_refused || (is_done && !is_loose));
                item.is_confirmed = is_confirmed;
                self.fresh = Some(number);
            }
            _ if is_refused => {}
            Task::DeleteUser(number) => {
                change(&mut self.items[number], false, is_done);
                self.fresh = Some(number);
            }
            Task::FlushScripts => {
                self.has_loose_flush = true;
                for item in self.items.iter_mut().filter(|item| item.sort == Sort::Script) {
                    change(item, false, is_confirmed && item.is_confirmed && item.exists.is_some());
                }
            }
        }
    }

    /// Returns what the replies reveal, as (item index, whether the item exists).
    fn shown(
        &self,
        Session { task, answers, connection, .. }: &Session,
    ) -> Result<Vec<(usize, bool)>, String> {
        let begins = |answer: &Answer<'_>, code: &str| matches!(answer, Answer::Error(it) if it.starts_with(code));
        let has_failed = |answer: &Answer<'_>| {
            ["INDOUBT", "LOADING", "MISCONF", "NOREPLICAS", "OOM"]
                .iter()
                .any(|code| begins(answer, code))
        };
        Ok(match (*task, &answers[..]) {
            (Task::List, [Answer::List(users), Answer::List(scripts)]) => {
                let exists = |(number, item): (usize, &Item)| {
                    let name = Answer::Bulk(format!("u{number}").into_bytes().into());
                    let is_loaded = scripts.get(number) == Some(&Answer::Integer(1));
                    (
                        number,
                        if item.sort == Sort::User { users.contains(&name) } else { is_loaded },
                    )
                };
                self.items.iter().enumerate().map(exists).collect()
            }
            (Task::Use(number), [Answer::Integer(own)]) if *own == number as i64 => {
                vec![(number, true)]
            }
            // The node has admitted a user whose deletion it had not heard of, and the key's shard has refused it (U2).
            (Task::Use(number), [Answer::Ok, own, _])
                if begins(own, "NOPERM the user was deleted")
                    && self.items[number].exists != Some(true) =>
            {
                vec![(number, true)]
            }
            (Task::Use(number), [Answer::Ok, own, other]) => {
                // The rest of a pipeline that has got LOADING is refused before its permissions are checked.
                let is_denied = begins(other, "NOPERM")
                    || (begins(own, "LOADING") && begins(other, "LOADING an earlier request"));
                if !(*own == Answer::Nil || has_failed(own)) || !is_denied {
                    return Err(format!(
                        "u{number} has other rules at n{}: {answers:?}",
                        connection.node
                    ));
                }
                vec![(number, true)]
            }
            (Task::Use(number), [first, ..])
                if begins(first, "NOSCRIPT") || begins(first, "WRONGPASS") =>
            {
                vec![(number, false)]
            }
            (Task::Use(_), [first, ..]) if *first != Answer::Ok && !has_failed(first) => {
                return Err(format!("{task:?} at n{} is answered {answers:?}", connection.node));
            }
            _ => Vec::new(),
        })
    }

    /// Returns whether the node that answered `session` was required to have the item's last change.
    fn is_due(&self, item: &Item, session: &Session, context: Context<'_>) -> bool {
        let (node, (sent, answered)) = (session.connection.node, item.changed);
        let has_settled =
            |(.., since): (u16, bool, u64)| since.max(answered) + SPREAD <= session.start;
        (item.is_confirmed && self.is_stable(node, sent, context))
            || (context.stable_from <= session.start && self.status[node].is_some_and(has_settled))
    }

    fn compare(&mut self, session: &Session, number: usize, exists: bool) -> Result<(), String> {
        let item = &self.items[number];
        if item.exists == Some(!exists) {
            let (node, verb) = (session.connection.node, if exists { "has" } else { "lacks" });
            return Err(format!("at {} us n{node} {verb} item {number}: {item:?}", session.start));
        }
        self.checked += u64::from(item.exists.is_some());
        Ok(())
    }
}
