//! The operator of a standby, who changes the roles, and repeats each command until it succeeds.

use std::{collections::VecDeque, mem};

use super::{
    administrator::Administrator,
    copies::{self, Copies},
    feeders::Feeders,
    machine::{Machine, feeder_host},
    programs,
    roles::Roles,
    visitor::Visitor,
    writers::{Writer, hurry_some},
};
use crate::{
    case::{Following, Side, Standby, Tool},
    event_sim::{
        World,
        shards::{
            connection::Connection,
            setup::{MS, Setup},
        },
    },
    oracle::{Failure, Kind},
};

pub(super) struct Operator<'a> {
    setup: &'a Setup,
    following: &'a Following,
    pub(super) feeders: Feeders<'a>,
    pub(super) roles: Roles,
    administrator: Administrator,
    visitor: Visitor,
    pub(super) changes_users: bool,
    promote: Machine<'a>,
    demote: Machine<'a>,
    /// What is left to do, and from when on.
    pub(super) tasks: VecDeque<Task>,
    pub(super) begins_at: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// Waits until the promoted target has fenced the source.
    AwaitFence,
    /// Waits until this side has acknowledged a step of each writer.
    AwaitWrites(Side),
    /// Cuts the source off from the standby and the operator, once the standby has a copy.
    CutOff,
    Demote,
    Force,
    Promote(Side),
}

impl<'a> Operator<'a> {
    pub(super) fn new(
        world: &World<'_>,
        setup: &'a Setup,
        following: &'a Following,
        standby: Standby,
    ) -> Self {
        use Task::{AwaitFence, AwaitWrites, CutOff, Demote, Force, Promote};
        let mut tasks = if standby.loses_source {
            VecDeque::from([CutOff, Force, AwaitWrites(Side::Target), AwaitFence, Demote])
        } else {
            VecDeque::from([Promote(Side::Target), AwaitWrites(Side::Target)])
        };
        if standby.switches_back {
            tasks.extend([Promote(Side::Source), AwaitWrites(Side::Source)]);
        }
        Self {
            setup,
            following,
            feeders: Feeders::new(following),
            roles: Roles::default(),
            administrator: Administrator::new(setup.seed),
            visitor: Visitor::default(),
            changes_users: standby.changes_users,
            promote: Machine::new(world, following, Tool::CutOver),
            demote: Machine::new(world, following, Tool::Demote),
            tasks,
            begins_at: following.cut_overs_ms.first().map_or(u64::MAX, |at_ms| at_ms * MS),
        }
    }

    pub(super) fn next_turn(&self, world: &World<'_>) -> u64 {
        self.feeders.next_turn(world).min(self.promote.next_turn()).min(self.demote.next_turn())
    }

    pub(super) fn run(
        &mut self,
        world: &mut World<'_>,
        writers: &mut [Writer<'_>],
        copies: &mut Copies,
    ) -> Result<(), Failure> {
        // As after a real disaster, clients are kept at one side until the source is demoted.
        let may_roam = copies.has_been_complete(world.case) && !self.tasks.contains(&Task::Demote);
        writers.iter_mut().for_each(|writer| writer.may_roam = may_roam);
        if self.changes_users {
            self.administrator.run(world, may_roam);
        }
        self.feeders.run(world)?;
        copies.may_overwrite = self.feeders.has_seen_oom;
        self.promote.run(world)?;
        self.demote.run(world)?;
        if let Some(&task) = self.tasks.front().filter(|_| world.now_us() >= self.begins_at) {
            let is_done = match task {
                Task::AwaitFence => Roles::is_closed(world, Side::Source),
                Task::AwaitWrites(side) => writers.iter().all(|it| it.acknowledged_by == side),
                Task::CutOff => self.cut_off(world, copies),
                Task::Demote => self.demote(world),
                Task::Force => self.force(world, writers, copies)?,
                Task::Promote(side) => self.promote(world, writers, side, false),
            };
            if is_done {
                self.roles.may_both_be_open &= task != Task::AwaitFence;
                world.log(format_args!("{task:?} is done"));
                self.tasks.pop_front();
            }
        }
        self.visitor.run(world, &writers[0])?;
        self.roles.observe(world);
        self.roles.check(world, writers, &self.administrator)
    }

    /// Ends the faults of the commands and the feeders. The requests that were held back now arrive.
    pub(super) fn end_all_faults(&mut self, world: &mut World<'_>) {
        self.feeders.end_all_faults(world);
        self.promote.end_all_faults(world);
        self.demote.end_all_faults(world);
    }

    pub(super) fn last_words(&self) -> String {
        let is_demoting = self.tasks.front() == Some(&Task::Demote);
        let words = if is_demoting { &self.demote.last_words } else { &self.promote.last_words };
        format!("the last command {words}; the feeders say {:?}", self.feeders.last_words())
    }

    pub(super) fn counts(&self) -> [(&'static str, u64); 6] {
        [
            ("faults of feeders", self.feeders.injected),
            ("faults of promote and demote", self.promote.injected + self.demote.injected),
            ("runs with two feeders in a cluster", self.feeders.have_overlapped.into()),
            ("starts of demote", self.demote.starts),
            ("starts of feeders", self.feeders.starts),
            ("starts of promote", self.promote.starts),
        ]
    }

    fn promote(
        &mut self,
        world: &World<'_>,
        writers: &mut [Writer<'_>],
        side: Side,
        force: bool,
    ) -> bool {
        if mem::take(&mut self.promote.has_succeeded) {
            self.roles.promoted = Some(side);
            return true;
        }
        let flags: &[&str] = if force { &["--force"] } else { &[] };
        let program =
            || programs::promote(self.following, programs::addresses(world.case, side), flags);
        if self.promote.maybe_start(world, program) {
            self.roles.promoted = None;
            hurry_some(writers, world, self.setup);
        }
        false
    }

    fn cut_off(&mut self, world: &mut World<'_>, copies: &Copies) -> bool {
        let has_copy = copies.has_been_complete(world.case)
            && copies::stale_node(world, Side::Target).is_none();
        if has_copy {
            self.roles.may_both_be_open = true;
            self.links_to_source(world).into_iter().for_each(|(a, b)| world.net.block(a, b));
            // The demotion must remove this key.
            Connection::open(world, 0, 0).send(world, "SET lost 1");
        }
        has_copy
    }

    fn reconnect(&self, world: &mut World<'_>) {
        self.links_to_source(world).into_iter().for_each(|(a, b)| world.net.unblock(a, b));
    }

    fn links_to_source(&self, world: &World<'_>) -> Vec<(usize, usize)> {
        let feeders = world.case.nodes_of(Side::Target).map(|node| feeder_host(world, node));
        let mut links = Vec::new();
        for host in feeders.chain([self.promote.host]) {
            links.extend(world.case.nodes_of(Side::Source).flat_map(|id| [(host, id), (id, host)]));
        }
        links
    }

    /// Promotes the target alone, checks the age that the command has printed, and moves the clients.
    fn force(
        &mut self,
        world: &mut World<'_>,
        writers: &mut [Writer<'_>],
        copies: &mut Copies,
    ) -> Result<bool, Failure> {
        // Only the source can complete a copy that was being overwritten in place.
        if copies.may_overwrite && self.promote.last_words.contains("and stays closed") {
            self.promote.last_words.clear();
            self.reconnect(world);
            self.tasks.push_front(Task::CutOff);
            return Ok(false);
        }
        if !self.promote(world, writers, Side::Target, true) {
            return Ok(false);
        }
        let age_ms = self.promote.report["age_ms"].as_u64();
        copies.checked.extend(age_ms.map(|_| "runs with a forced promotion of known age"));
        // The age is the difference between two clocks, rounded down.
        let age = age_ms.map_or(u64::MAX, |ms| (ms + 2) * MS + self.setup.clocks_apart);
        let time = world.now_us().saturating_sub(age);
        for (number, writer) in writers.iter_mut().enumerate() {
            let (opened, step) = (copies.opened_with(number), writer.step_before(time).max(1));
            if opened < step {
                let tag = &writer.tag;
                let detail = format!("a copy of the age {age_ms:?} ms lacks step {step} of {tag}");
                return Err(Failure::new(Kind::Safety, "age", &detail));
            }
            writer.give_up_source(world, opened);
        }
        self.administrator.give_up_source(world, time);
        self.reconnect(world);
        Ok(true)
    }

    fn demote(&mut self, world: &mut World<'_>) -> bool {
        // The sessions use the source, and expect it to keep their writes.
        world.sessions.cancel_planned();
        if !self.demote.has_succeeded && world.sessions.are_done() {
            let [source, target] =
                [Side::Source, Side::Target].map(|side| programs::addresses(world.case, side));
            self.demote.maybe_start(world, || programs::demote(self.following, source, target));
        }
        self.demote.has_succeeded
    }
}
