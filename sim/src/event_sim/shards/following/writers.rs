//! The clients of the source. With a standby, they write to whichever side lets them.
//!
//! Each writer has its own hash tag. It changes the keys of that tag in numbered *steps*: transactions that also
//! increment a counter, which the writer watches. So each step runs once and in order, whatever was in doubt, and the
//! counter determines all keys of the tag.

use base::{
    proto::integer,
    record::Version,
    slot::{SLOTS, Slot},
};
use data::{
    command::op::Answer,
    store::strong::{StrongDb, Tables},
};

use crate::{
    case::{Following, Shards, Side},
    chance::Chance,
    event_sim::{
        World,
        shards::{
            connection::Connection,
            setup::{MS, Setup},
        },
    },
    node_config::EPOCH_MS,
};

/// The end of the name of the one key that expires during a run.
pub(super) const EXPIRING: &str = "brief";
/// An expiry time that no clock reaches.
const FAR_MS: u64 = 2 * EPOCH_MS;
/// After this time without a reply, a writer tries another node.
const TIMEOUT: u64 = 700 * MS;
/// For this many hops after the start of a cut-over, some writers take no pauses.
const HURRY_HOPS: u64 = 100;
/// The script and the library have no spaces, because those separate the arguments of a command.
const SCRIPT: &str = "return(redis.call('incr',KEYS[1]))";
const LIBRARY: &str = "#!lua\tname=steps\n\
    redis.register_function('step',function(keys)return(redis.call('incr',keys[1]))end)";

pub(super) struct Writer<'a> {
    shards: &'a Shards,
    following: &'a Following,
    chance: Chance,
    pub(super) tag: String,
    pub(super) db: StrongDb,
    pub(super) slot: u32,
    counter: String,
    /// Each acknowledged step, after the time at which its reply arrived.
    pub(super) acknowledged: Vec<(u64, u64)>,
    /// The side that has acknowledged the last of them.
    pub(super) acknowledged_by: Side,
    /// Whether the writer goes to the other side when it is refused, and now and then without a reason.
    pub(super) may_roam: bool,
    /// Whether the writer begins no further step.
    pub(super) has_stopped: bool,
    side: Side,
    /// Number of steps that a fence has refused.
    pub(super) refused: u64,
    /// When the writer begins its next step, or gives up the current one.
    pub(super) turn: u64,
    hurries_until: u64,
    connection: Option<Connection>,
    stage: Stage,
    /// The replies so far, and how many the stage has.
    answers: Vec<Answer<'static>>,
    awaited: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Idle,
    Reading,
    Writing(u64),
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        seed: u64,
        shards: &'a Shards,
        following: &'a Following,
        number: usize,
    ) -> Self {
        let mut chance = Chance::new(seed, "writer", number as u64);
        let tag = format!("{{w{number}.{}}}", chance.below(1000));
        Self {
            shards,
            following,
            chance,
            db: StrongDb::new(shards.databases[number % shards.databases.len()])
                .unwrap_or(StrongDb::FIRST),
            slot: Slot::of(tag.as_bytes(), SLOTS).0,
            counter: format!("{tag}count"),
            tag,
            acknowledged: Vec::new(),
            acknowledged_by: Side::Source,
            may_roam: false,
            has_stopped: false,
            side: Side::Source,
            refused: 0,
            turn: 0,
            hurries_until: 0,
            connection: None,
            stage: Stage::Idle,
            answers: Vec::new(),
            awaited: 0,
        }
    }

    /// Returns the value of the counter in `tables`, which is 0 if it is missing.
    pub(super) fn step_in(&self, tables: &Tables) -> u64 {
        let record = tables.keys.get(self.db, self.counter.as_bytes());
        record.and_then(|record| integer(record.value?)).unwrap_or(0) as u64
    }

    /// Returns the last step that was acknowledged before `time`.
    pub(super) fn step_before(&self, time: u64) -> u64 {
        self.acknowledged.iter().rfind(|(at, _)| *at < time).map_or(0, |(_, step)| *step)
    }

    pub(super) fn version_in(&self, tables: &Tables) -> Option<Version> {
        tables.keys.get(self.db, self.counter.as_bytes()).map(|record| record.version)
    }

    pub(super) fn has_repeated_step(&self) -> bool {
        matches!(self.acknowledged[..], [.., (_, earlier), (_, last)] if last <= earlier)
    }

    /// Moves to the target after a forced promotion, which has lost the steps after `kept`.
    pub(super) fn give_up_source(&mut self, world: &mut World<'_>, kept: u64) {
        self.acknowledged.retain(|(_, step)| *step <= kept);
        self.move_to(world, Side::Target);
        self.answers.clear();
        self.stage = Stage::Idle;
    }

    /// Makes the writer take no pauses before the time `until`.
    pub(super) fn hurry(&mut self, until: u64) {
        self.hurries_until = until;
        if self.stage == Stage::Idle {
            self.turn = 0;
        }
    }

    pub(super) fn run(&mut self, world: &mut World<'_>) {
        let now = world.now_us();
        if self.stage == Stage::Idle {
            if self.has_stopped {
                self.turn = u64::MAX;
            } else if now >= self.turn {
                self.read_counter(world);
            }
            return;
        }
        let Some(connection) = &mut self.connection else { return };
        self.answers.extend(connection.poll(world));
        if self.answers.len() < self.awaited && now < self.turn && !connection.is_closed(world) {
            return;
        }
        let answers = std::mem::take(&mut self.answers);
        let is_error = |answer: &Answer<'_>| matches!(answer, Answer::Error(_));
        let is_fine = answers.len() == self.awaited && !answers.iter().any(is_error);
        match (self.stage, answers.last().filter(|_| is_fine)) {
            (Stage::Reading, Some(Answer::Nil)) => return self.write(world, 1),
            (Stage::Reading, Some(Answer::Bulk(count))) => {
                return self.write(world, integer(count).unwrap_or(0) as u64 + 1);
            }
            (Stage::Writing(step), Some(Answer::List(_))) => {
                world.log(format_args!("step {step} of {} is acknowledged", self.tag));
                self.acknowledged.push((now, step));
                self.acknowledged_by = self.side;
                if self.may_roam && self.chance.percent(10) {
                    self.move_to(world, self.side.other());
                }
            }
            (_, _) => {
                let error = answers.iter().find(|answer| is_error(answer));
                world.log(format_args!("the writer of {} fails with {error:?}", self.tag));
                let is_refused =
                    matches!(error, Some(Answer::Error(text)) if text.contains("READONLY"));
                self.refused += u64::from(is_refused);
                let roams = self.may_roam && (is_refused || self.side != self.acknowledged_by);
                self.move_to(world, if roams { self.side.other() } else { self.side });
            }
        }
        let pause_ms = if now < self.hurries_until { 2 } else { self.following.pause_ms };
        (self.stage, self.turn) = (Stage::Idle, now + self.chance.between(0, pause_ms * MS));
    }

    fn move_to(&mut self, world: &mut World<'_>, side: Side) {
        if let Some(connection) = self.connection.take() {
            connection.reset(world);
        }
        self.side = side;
    }

    fn read_counter(&mut self, world: &mut World<'_>) {
        let mut commands = format!("WATCH {0};GET {0}", self.counter);
        if self.shards.has_functions && self.acknowledged.is_empty() {
            commands = format!("FUNCTION LOAD REPLACE {LIBRARY};{commands}");
        }
        self.send(world, Stage::Reading, &commands);
    }

    fn write(&mut self, world: &mut World<'_>, step: u64) {
        let commands = self.commands(world.case.seed, step).join(";").replace('@', &self.tag);
        self.send(world, Stage::Writing(step), &format!("MULTI;{commands};EXEC"));
    }

    fn send(&mut self, world: &mut World<'_>, stage: Stage, commands: &str) {
        let node = world.case.nodes_of(self.side).start
            + self.chance.below(self.shards.size as u64) as usize;
        let connection =
            self.connection.get_or_insert_with(|| Connection::open(world, node, self.db.number()));
        connection.send_all(world, commands);
        self.awaited = commands.split(';').count();
        (self.stage, self.turn) = (stage, world.now_us() + TIMEOUT);
    }

    /// Returns the commands of a step, in which `@` stands for the tag. They are the same at each attempt.
    fn commands(&self, seed: u64, step: u64) -> Vec<String> {
        let mut chance = Chance::new(seed, "writer step", u64::from(self.slot) << 32 | step);
        let (some, far_ms) = (chance.below(3), FAR_MS + step);
        let mut choices = vec![
            format!("SET @text{some} {step}"),
            format!("SET @text{some} {step} PXAT {far_ms}"),
            format!("DEL @text{some} @set"),
            format!("SET @{EXPIRING} {step} PX 200"),
            format!("RPUSH @list {step}{};LTRIM @list -2 -1", "x".repeat(self.shards.element_size)),
            format!("HINCRBY @hash f{some} 1"),
            format!("SADD @set m{some}"),
            format!("ZINCRBY @zset 1 m{some}"),
        ];
        let optional = [
            (
                self.shards.has_fields,
                format!("HSETEX @fields PXAT {far_ms} FIELDS 1 f{some} {step}"),
            ),
            (self.shards.has_functions, "FCALL step 1 @calls".to_owned()),
            (self.shards.has_pubsub, format!("SPUBLISH @news {step}")),
            (self.shards.has_scripts, format!("EVAL {SCRIPT} 1 @calls")),
        ];
        choices
            .extend(optional.into_iter().filter(|(is_on, _)| *is_on).map(|(_, command)| command));
        if step == 1 {
            choices.push(format!("SETRANGE @fixed {} x", self.following.value_size));
        } else {
            choices.retain(|_| chance.percent(25));
        }
        choices.push("INCR @count".to_owned());
        choices
    }
}

/// Makes writes meet the cut-over or the promotion that begins now.
pub(super) fn hurry_some(writers: &mut [Writer<'_>], world: &World<'_>, setup: &Setup) {
    let until = world.now_us() + HURRY_HOPS * setup.hop;
    writers.iter_mut().take(2).for_each(|writer| writer.hurry(until));
}
