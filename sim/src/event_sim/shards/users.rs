//! `Warden` is a client that creates users and loads scripts at one node, and uses them at others. It has one
//! connection at a time.
//!
//! Each user is created once and deleted once, and each script is loaded once. A node must show a change as soon as it
//! can be expected to have it: at once if no fault was in effect, and otherwise after a while without faults.

use super::{
    clients::Doors,
    connection::Line,
    net::Net,
    setup::{Case, MS},
};
use crate::{
    chance::Chance,
    oracle::{Failure, Kind},
};
use base::shards::{Layout, Phase};
use data::command::{op::Answer, script};
use node::Node;

const ORACLE: &str = "commons";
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

/// What the client does on one connection. A variant's field is an index into `Warden::items`.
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
struct Visit {
    line: Line,
    task: Task,
    start: u64,
    commands: usize,
    answers: Vec<Answer<'static>>,
    /// The node's count in `Warden::losses` when the connection was opened.
    losses: u64,
}

#[derive(Debug)]
pub(super) struct Warden<'a> {
    case: &'a Case,
    chance: Chance,
    items: Vec<Item>,
    visit: Option<Visit>,
    /// The item that was just changed.
    fresh: Option<usize>,
    /// For each node that is a member of a shard: the shard's id, whether there are several shards, and since when both
    /// have been so.
    standing: Vec<Option<(u16, bool, u64)>>,
    /// Whether a SCRIPT FLUSH may have run. It may reach a node after a script that was loaded later.
    has_loose_flush: bool,
    /// For each node, the number of faults that may have lost its changes: disks lost anywhere, plus its own power
    /// failures.
    losses: Vec<u64>,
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

impl<'a> Warden<'a> {
    pub(super) fn new(case: &'a Case) -> Self {
        Self {
            case,
            chance: Chance::new(case.seed, "shard warden", 0),
            items: Vec::new(),
            visit: None,
            fresh: None,
            standing: vec![None; case.setup.nodes * case.setup.clusters],
            has_loose_flush: false,
            losses: vec![0; case.setup.nodes * case.setup.clusters],
            turn: if case.has_scripts { 0 } else { u64::MAX },
            checked: 0,
        }
    }

    pub(super) const fn next_turn(&self) -> u64 {
        if self.visit.is_some() { u64::MAX } else { self.turn }
    }

    /// Processes the replies, and starts the next task if it is due.
    pub(super) fn run(&mut self, net: &mut Net, doors: Doors<'_>) -> Result<(), Failure> {
        self.receive(net, doors)?;
        if self.visit.is_some() || self.turn > net.now() {
            return Ok(());
        }
        let nodes = self.members();
        if nodes.is_empty() {
            self.turn = net.now() + SPREAD;
        } else {
            let (node, task) = (self.chance.pick(&nodes), self.task());
            self.ask(net, node, task);
        }
        Ok(())
    }

    /// The nodes of the shards that are not removed.
    pub(super) fn members(&self) -> Vec<usize> {
        (0..self.standing.len()).filter(|node| self.standing[*node].is_some()).collect()
    }

    fn task(&mut self) -> Task {
        let any = self.chance.below(self.items.len().max(1) as u64) as usize;
        let is_user = self.items.get(any).is_some_and(|item| item.sort == Sort::User);
        match (self.fresh.take(), self.chance.below(20)) {
            (Some(fresh), 0..10) => Task::Use(fresh),
            (Some(_), _) => Task::List,
            (None, 0..8) if self.items.len() < ITEMS_MAX => {
                let sort = self.chance.pick(&[Sort::Script, Sort::User]);
                let (exists, changed) = (None, (0, 0));
                self.items.push(Item { sort, exists, changed, is_confirmed: false, node: 0 });
                Task::Add(self.items.len() - 1)
            }
            (None, 8..14) if is_user && self.items[any].exists == Some(true) => {
                Task::DeleteUser(any)
            }
            (None, 14) if self.case.flushes > 0 => Task::FlushScripts,
            (None, 15..18) if any < self.items.len() => Task::Use(any),
            (None, _) => Task::List,
        }
    }

    fn ask(&mut self, net: &mut Net, node: usize, task: Task) {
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
        let line = Line::open(net, node, 0);
        net.tell(format_args!("the warden on n{node} sends {:.40}", commands[0]));
        commands.iter().for_each(|command| line.send(net, command));
        let (start, commands, losses) = (net.now(), commands.len(), self.losses[node]);
        self.visit = Some(Visit { line, task, start, commands, answers: Vec::new(), losses });
    }

    fn receive(&mut self, net: &mut Net, doors: Doors<'_>) -> Result<(), Failure> {
        let Some(visit) = self.poll(net, doors) else { return Ok(()) };
        let pause = if self.fresh.is_some() { 0 } else { self.chance.below(100 * MS) };
        self.turn = net.now() + pause;
        let wrong = |why: String| Failure::new(Kind::Safety, ORACLE, &why);
        for (number, exists) in self.shown(&visit).map_err(wrong)? {
            if self.is_due(&self.items[number], &visit, doors) {
                self.compare(&visit, number, exists).map_err(wrong)?;
            }
        }
        Ok(())
    }

    /// Checks at the end of a run that `node` has all changes. Returns why that is not established yet, or `None` once
    /// it is.
    pub(super) fn audit(&mut self, net: &mut Net, doors: Doors<'_>, node: usize) -> Option<String> {
        let is_meant = |it: &Visit| it.line.node == node && matches!(it.task, Task::List);
        let mut why = format!("n{node} lists no users");
        if let Some(visit) = self.poll(net, doors).filter(is_meant)
            && let Ok(shown) = self.shown(&visit)
            && shown.len() == self.items.len()
        {
            let mut shown = shown.into_iter();
            why = shown.try_for_each(|(at, exists)| self.compare(&visit, at, exists)).err()?;
        }
        if self.visit.is_none() {
            self.ask(net, node, Task::List);
        }
        Some(why)
    }

    /// Returns the current task with its replies if it has finished, and records the change that it made.
    fn poll(&mut self, net: &mut Net, doors: Doors<'_>) -> Option<Visit> {
        self.case.has_scripts.then_some(())?;
        self.follow(net, doors);
        let mut visit = self.visit.take_if(|visit| {
            visit.answers.extend(visit.line.poll(net));
            visit.answers.len() >= visit.commands || visit.line.is_closed(net)
        })?;
        visit.line.leave(net);
        net.tell(format_args!("the warden gets {:?}", visit.answers));
        self.note_change(net, &visit, doors);
        Some(visit)
    }

    /// Updates which nodes are members of shards, and marks the items that a lost disk or a power failure may have
    /// lost.
    fn follow(&mut self, net: &Net, doors: Doors<'_>) {
        for (number, known) in self.standing.iter_mut().enumerate() {
            let is_listed = |own: &&Layout| {
                let listed = doors.watch.plan().and_then(|plan| plan.get(own.me));
                listed.is_some_and(|shard| shard.phase != Phase::Joining)
            };
            let present = net.cluster.node(number).filter(|it| it.votes()).and_then(|node| {
                match node.layout() {
                    None => (number < self.case.setup.nodes).then_some((0, false)),
                    own => own.filter(is_listed).map(|own| (own.me.0, own.plan.has_several())),
                }
            });
            if present != known.map(|(shard, has_several, _)| (shard, has_several)) {
                *known = present.map(|(shard, has_several)| (shard, has_several, net.now()));
            }
        }
        let losses = |node: usize| doors.losses + doors.power_losses[node];
        for item in self.items.iter_mut().filter(|it| !it.is_confirmed) {
            let is_gone = doors.watch.shards[item.node / self.case.setup.nodes].is_none();
            if self.losses[item.node] != losses(item.node) || (item.sort == Sort::Script && is_gone)
            {
                item.exists = None;
            }
        }
        self.losses.iter_mut().enumerate().for_each(|(node, known)| *known = losses(node));
    }

    /// Returns whether, at `time`, the node had been a member of one of several shards for a while, and no fault has
    /// had an effect since.
    fn is_calm(&self, node: usize, time: u64, doors: Doors<'_>) -> bool {
        let is_settled =
            |(_, has_several, since): (u16, bool, u64)| has_several && since + SPREAD <= time;
        doors.calm_from <= time && self.standing[node].is_some_and(is_settled)
    }

    fn note_change(&mut self, net: &Net, visit: &Visit, doors: Doors<'_>) {
        let (answer, changed) = (visit.answers.first(), (visit.start, net.now()));
        // A member that is leaving does not pass a script on to the others.
        let stays = |node: &Node| !node.is_removed() && node.members().own().stays();
        let node = visit.line.node;
        let is_kept =
            visit.losses == self.losses[node] && net.cluster.node(node).is_some_and(stays);
        let is_done = matches!(answer, Some(Answer::Bulk(_) | Answer::Integer(1) | Answer::Ok));
        let is_refused = matches!(answer, Some(Answer::Error(it)) if !it.starts_with("INDOUBT"));
        let nodes = (0..self.case.setup.nodes).chain([node]);
        let is_confirmed =
            is_done && nodes.into_iter().all(|at| self.is_calm(at, changed.0, doors));
        let change = |item: &mut Item, exists: bool, is_sure: bool| {
            let exists = (is_sure && is_kept).then_some(exists);
            *item = Item { exists, changed, is_confirmed, node, ..*item };
        };
        match visit.task {
            Task::List | Task::Use(_) => {}
            Task::Add(number) => {
                let item = &mut self.items[number];
                let is_loose = item.sort == Sort::Script && self.has_loose_flush && !is_confirmed;
                change(item, is_done, is_refused || (is_done && !is_loose));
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
        Visit { task, answers, line, .. }: &Visit,
    ) -> Result<Vec<(usize, bool)>, String> {
        let begins = |answer: &Answer<'_>, code: &str| matches!(answer, Answer::Error(it) if it.starts_with(code));
        let has_failed = |answer: &Answer<'_>| {
            ["INDOUBT", "LOADING", "NOREPLICAS", "OOM"].iter().any(|code| begins(answer, code))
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
            (Task::Use(number), [Answer::Ok, own, other]) => {
                if !(*own == Answer::Nil || has_failed(own)) || !begins(other, "NOPERM") {
                    return Err(format!(
                        "u{number} has other rules at n{}: {answers:?}",
                        line.node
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
                return Err(format!("{task:?} at n{} is answered {answers:?}", line.node));
            }
            _ => Vec::new(),
        })
    }

    /// Returns whether the node that answered `visit` was required to have the item's last change.
    fn is_due(&self, item: &Item, visit: &Visit, doors: Doors<'_>) -> bool {
        let (node, (sent, answered)) = (visit.line.node, item.changed);
        let has_settled =
            |(.., since): (u16, bool, u64)| since.max(answered) + SPREAD <= visit.start;
        (item.is_confirmed && self.is_calm(node, sent, doors))
            || (doors.calm_from <= visit.start && self.standing[node].is_some_and(has_settled))
    }

    fn compare(&mut self, visit: &Visit, number: usize, exists: bool) -> Result<(), String> {
        let item = &self.items[number];
        if item.exists == Some(!exists) {
            let (node, verb) = (visit.line.node, if exists { "has" } else { "lacks" });
            return Err(format!("at {} us n{node} {verb} item {number}: {item:?}", visit.start));
        }
        self.checked += u64::from(item.exists.is_some());
        Ok(())
    }
}
