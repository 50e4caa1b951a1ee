//! The end of a run in which nodes spill: a client builds a backlog, and edits and reads it during further faults.
//!
//! A single node that spills nothing gets the same requests, and must give the same replies. The oracle `log` compares
//! the members' keys after each turn as always. The other checks bound what spilling may hold, read and leave behind.

use base::{
    probe::{claims::take_heard, take_reached},
    time::Millis,
};
use harness::cluster::{Cluster, Setup};
use log::{Entry, Home, Mode};
use node::{MemberLimits, Node, Replaying};

use super::{
    World, bad_pages,
    net::{Owner, Segment},
    runaway::encode,
    scratch::{ORACLE, Peaks},
};
use crate::{
    case::{
        SpillingNode,
        backlog::{ELEMENT_SIZE, Shape, TAG},
    },
    chance::Chance,
    dialect::{
        bursts::encode_requests,
        values::{Reply, several},
    },
    node_config::member_config,
    oracle::{Failure, Kind},
};

const SELECT: &str = "SELECT 9";
/// Number of elements of each shape, and of those that one pipeline adds.
const ELEMENTS: u64 = 120;
const ELEMENTS_AT_ONCE: u64 = 20;
/// The bytes of the elements of one shape. Of all seven, a node may keep as much as three in memory, for stubs,
/// branches and the ends of collections. A reader may hold one.
const SHAPE_SIZE: u64 = ELEMENTS * ELEMENT_SIZE as u64;
/// Number of rounds with a fault, and of the edits or reads in one.
const ROUNDS: u64 = 5;
const COMMANDS: usize = 6;
/// A turn starts no further request once its reads have taken this long (D7).
const TURN_US: u64 = 5000;
/// The smallest slice of a checkpoint that has several leaves.
const SLICE_SIZE_MIN: usize = 32 << 10;
/// The errors that the commands can earn. Any other means that the cluster has not served them.
const ERRORS: [&str; 5] = ["ERR The ID", "ERR index", "ERR no such key", "OOM", "WRONGTYPE"];
/// How often a step may take the time in which the cluster must settle.
const PATIENCE: u64 = 3;
/// The most steps for which a running dump may delay the check for leaked pages.
const DUMP_STEPS_MAX: u64 = 10_000;

/// Two lists of commands, of which a round runs one.
type Edits = [Vec<String>; 2];

struct Run<'w, 'c> {
    world: &'w mut World<'c>,
    chance: Chance,
    /// The nodes that take the client's requests.
    nodes: Vec<usize>,
    reference: Cluster,
    /// The latest reply that shows a request as not served.
    refusal: Option<Reply>,
}

/// Why the run does not go on.
enum Stop {
    Failed(Failure),
    /// A write that can't be repeated has no certain outcome, or the faults have left a cluster that takes none.
    InDoubt,
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

pub(super) fn run(world: &mut World<'_>) -> Result<(), Failure> {
    let mut reference = Cluster::new(Setup { nodes: 1, ..Setup::default() });
    reference.advance(Millis(100));
    let _ = (take_reached(), take_heard());
    let (chance, nodes) = (Chance::new(world.case.seed, "backlog", 0), writable_nodes(world));
    match (Run { world, chance, nodes, reference, refusal: None }).all_steps() {
        Err(Stop::Failed(failure)) => Err(failure),
        Ok(()) | Err(Stop::InDoubt) => Ok(()),
    }
}

/// Waits until no scratch file has a page that no key needs, and checks the stubs.
pub(super) fn check_pages(world: &mut World<'_>) -> Result<(), Failure> {
    let leak = |world: &World<'_>| {
        spilling_nodes(world).find_map(|(id, node, _)| {
            let used = node.tables().spilling.file()?.stats().used_bytes;
            let needed = node.tables().spilling.referenced_page_bytes(&node.tables().keys);
            (used > needed).then(|| format!("n{id} keeps {used} B of pages, and needs {needed} B"))
        })
    };
    // A dump keeps the pages of its snapshot, and writes only one slice per turn.
    let mut before = 0;
    for _ in 0..DUMP_STEPS_MAX {
        let slices =
            world.hosts.iter().flat_map(|host| &host.dumps).map(|it| it.slices).sum::<u64>();
        if std::mem::replace(&mut before, slices) == slices || leak(world).is_none() {
            break;
        }
        step(world)?;
    }
    wait_while(world, leak)?;
    spilling_nodes(world).for_each(|(_, node, _)| node.tables().check());
    Ok(())
}

/// Returns the running nodes of the shards, or those of the target once a source has handed over to it.
fn writable_nodes(world: &World<'_>) -> Vec<usize> {
    if world.case.shards.is_none() {
        return world.members().map(|(id, _)| id).collect();
    }
    let is_listed =
        |node: &Node| node.shard_state().is_some_and(|it| it.assignment.get(it.me).is_some());
    let is_writable = |id: &usize| match world.case.following {
        Some(_) => world.case.is_of_target(*id) && world.node(*id).is_some(),
        None => world.node(*id).is_some_and(is_listed),
    };
    world.open.iter().copied().filter(is_writable).collect()
}

fn spilling_nodes<'a>(
    world: &'a World<'_>,
) -> impl Iterator<Item = (usize, &'a Node, SpillingNode)> {
    let hosts = world.hosts.iter().enumerate().filter(|(_, host)| host.spill.file.is_some());
    hosts.filter_map(|(id, host)| Some((id, host.node.as_deref()?, host.spill.setup?)))
}

/// Lets time pass while there is a `problem`. Fails with it if that takes too long.
fn wait_while(
    world: &mut World<'_>,
    problem: impl Fn(&World<'_>) -> Option<String>,
) -> Result<(), Failure> {
    let until_us = deadline_us(world);
    while let Some(detail) = problem(world) {
        if world.net.now_us > until_us {
            return Err(Failure::new(Kind::Liveness, ORACLE, &detail));
        }
        step(world)?;
    }
    Ok(())
}

fn deadline_us(world: &World<'_>) -> u64 {
    world.net.now_us + PATIENCE * (world.case.settle_ms() + world.case.saving_ms()) * 1000
}

/// Lets a round trip pass.
fn step(world: &mut World<'_>) -> Result<(), Failure> {
    world.advance(2 * world.case.config.slowest_ms() + 5)?;
    world.false_claim.take().map_or(Ok(()), Err)?;
    world.check_hosts()
}

fn at_most(value: u64, most: u64, what: &str) -> Result<(), Failure> {
    if value <= most {
        return Ok(());
    }
    Err(Failure::new(Kind::Safety, ORACLE, &format!("{what}: {value}, and not at most {most}")))
}

impl Run<'_, '_> {
    fn all_steps(&mut self) -> Result<(), Stop> {
        if self.nodes.is_empty() {
            return Ok(());
        }
        // SWAPDB may have brought the keys of the sessions here.
        self.write(&["FLUSHDB".to_owned(), format!("SET {TAG}round 0")])?;
        let hot_maxes = self.hot_maxes();
        for first in (0..ELEMENTS).step_by(ELEMENTS_AT_ONCE as usize) {
            for shape in Shape::ALL {
                self.write(&shape.fill(first..first + ELEMENTS_AT_ONCE))?;
            }
        }
        self.wait_for_members()?;
        for (id, hot_max) in hot_maxes {
            let peak = self.world.hosts[id].spill.peaks.hot_bytes;
            at_most(peak, hot_max, &format!("hot bytes of n{id} after a turn"))?;
            at_most(
                self.hot_bytes_of_start(id),
                hot_max,
                &format!("hot bytes of a start of n{id}"),
            )?;
        }
        self.check_turns()?;
        self.check_readers()?;
        self.check_checkpoint()?;
        (1..=ROUNDS).try_for_each(|round| self.round(round))?;
        self.write(&["FLUSHDB".to_owned()])
    }

    /// Returns the nodes whose file can take the backlog, each with the most that it may have in memory with it.
    fn hot_maxes(&mut self) -> Vec<(usize, u64)> {
        self.world.hosts.iter_mut().for_each(|host| host.spill.peaks = Peaks::default());
        let roomy = spilling_nodes(self.world).filter(|(.., setup)| setup.file_size_max.is_none());
        let most = |(id, node, setup): (usize, &Node, SpillingNode)| {
            let before = node.tables().hot_memory().max(self.hot_bytes_of_start(id));
            (id, before + setup.hot_max + 3 * SHAPE_SIZE)
        };
        roomy.map(most).collect()
    }

    /// Replays a copy of a node's disk, and returns the most that was hot after any entry.
    fn hot_bytes_of_start(&self, id: usize) -> u64 {
        let (world, host) = (&*self.world, &self.world.hosts[id]);
        let Some(running) = world.node(id) else { return 0 };
        let (now, config) =
            (world.now(id), member_config(world.case, id, running.members().clone(), 0));
        let (home, mut node) = (Home::of(&config.members, config.slots), Node::new(config, now));
        host.spill.enable(&mut node);
        let mut most = 0;
        let replay = &mut |entry: Entry<'_>| {
            Replaying::new(&mut node, MemberLimits::default(), now.wall_ms).take(entry);
            most = most.max(node.tables().hot_memory());
        };
        // Other oracles decide whether the disk may be damaged.
        let disk = &mut host.drive.copy();
        let _ = memory_disk::open(disk, &home, now.wall_ms, &Mode::Normal, replay, &mut |_| {});
        let _ = (take_reached(), take_heard());
        most
    }

    /// Checks that a pipeline of reads, each of another page, is spread over several turns.
    fn check_turns(&mut self) -> Result<(), Stop> {
        let is_writing = |world: &World<'_>| {
            let writer = spilling_nodes(world).find(|(_, node, _)| node.writes_checkpoint());
            writer.map(|(id, ..)| format!("the checkpoint of n{id} does not end"))
        };
        wait_while(self.world, is_writing)?;
        self.world.hosts.iter_mut().for_each(|host| host.spill.peaks = Peaks::default());
        let keys =
            (0..ELEMENTS / 2).map(|n| Shape::Strings.key(n * ELEMENTS_AT_ONCE % (ELEMENTS - 1)));
        self.read(&Vec::from_iter(keys.map(|key| format!("GETRANGE {key} 0 3"))))?;
        for (id, _, setup) in spilling_nodes(self.world) {
            let waited_us = self.world.hosts[id].spill.peaks.reads * setup.read_us;
            let most_us = 2 * (TURN_US + 2 * setup.read_us);
            at_most(waited_us, most_us, &format!("microseconds that a turn of n{id} has waited"))?;
        }
        Ok(())
    }

    /// Doubles the list, and checks that a search through it does not keep what it has passed.
    fn check_readers(&mut self) -> Result<(), Stop> {
        for first in (ELEMENTS..2 * ELEMENTS).step_by(ELEMENTS_AT_ONCE as usize) {
            self.write(&Shape::List.fill(first..first + ELEMENTS_AT_ONCE))?;
        }
        let peak = |node: &Node| node.tables().keys.reader_peak() as u64;
        let before = spilling_nodes(self.world).map(|(_, node, _)| peak(node)).max().unwrap_or(0);
        let list = Shape::List.key(0);
        self.read(&[format!("LPOS {list} none")])?;
        self.write(&[format!("LREM {list} 0 none")])?;
        for (id, node, _) in spilling_nodes(self.world) {
            at_most(peak(node), before.max(SHAPE_SIZE), &format!("bytes in a reader of n{id}"))?;
        }
        Ok(())
    }

    /// Checks that a checkpoint reads each page at most twice on average.
    fn check_checkpoint(&mut self) -> Result<(), Failure> {
        // Each smaller slice would read its leaf again, because the simulated nodes cache no page of that size.
        if self.world.case.config.limits.checkpoint_slice < SLICE_SIZE_MIN {
            return Ok(());
        }
        let idle = spilling_nodes(self.world).filter(|(_, node, _)| !node.writes_checkpoint());
        let Some((id, node, _)) = idle.max_by_key(|(_, node, _)| node.tables().keys.cold_memory())
        else {
            return Ok(());
        };
        let used = node.tables().spilling.referenced_page_bytes(&node.tables().keys);
        let Some(file) = self.world.hosts[id].spill.file.clone() else { return Ok(()) };
        let before = file.read_bytes();
        self.begin_checkpoint(id);
        step(self.world)?;
        wait_while(self.world, |world| {
            let is_writing = world.node(id).is_some_and(Node::writes_checkpoint);
            is_writing.then(|| format!("the checkpoint of n{id} does not end"))
        })?;
        at_most(
            file.read_bytes() - before,
            2 * used,
            &format!("bytes that n{id} reads for a checkpoint"),
        )
    }

    fn begin_checkpoint(&mut self, id: usize) {
        let host = &mut self.world.hosts[id];
        if !host.is_still() {
            host.node.iter_mut().for_each(|node| node.suggest_checkpoint());
            self.world.turn(id);
        }
    }

    /// Edits the backlog during a fault, and then without one.
    fn round(&mut self, round: u64) -> Result<(), Stop> {
        let edits = [(); 2].map(|()| self.draw(Shape::edit));
        let any = self.chance.pick(&self.nodes);
        let victim = self.chance.pick(&[any, self.world.leader_of(any).unwrap_or(any)]);
        let others = Vec::from_iter(self.world.case.cluster_of(victim).filter(|id| *id != victim));
        let is_spared = others.len() >= 2;
        match self.chance.below(5) {
            _ if !self.world.is_intact(victim) => self.write(&edits[0])?,
            0 if is_spared => {
                self.world.end_incarnation(victim, true);
                self.write_once(round, &edits, None)?;
                others.iter().for_each(|id| self.begin_checkpoint(*id));
                self.world.start(victim);
            }
            1 if is_spared => {
                let both_ways = others.iter().flat_map(|id| [(victim, *id), (*id, victim)]);
                both_ways.clone().for_each(|(from, to)| self.world.net.block(from, to));
                // A leader runs the other edits, and must undo them.
                self.ask(victim, &script(round, &edits, 1), 0)?;
                let outcome = self.write_once(round, &edits, Some(victim));
                both_ways.for_each(|(from, to)| self.world.net.unblock(from, to));
                outcome?;
            }
            2 => {
                bad_pages::arm(self.world, victim, self.chance.percent(60), None);
                let outcome = self.write_once(round, &edits, None);
                bad_pages::end(self.world, victim, None);
                outcome?;
            }
            _ => {
                self.begin_checkpoint(victim);
                self.write_once(round, &edits, None)?;
                step(self.world)?;
                self.world.end_incarnation(victim, true);
                self.world.start(victim);
            }
        }
        self.wait_for_members()?;
        let reads = self.draw(Shape::read);
        self.read(&reads)?;
        let edits = self.draw(Shape::edit);
        self.write(&edits)
    }

    fn draw(&mut self, command: fn(Shape, &mut Chance, u64) -> String) -> Vec<String> {
        let chance = &mut self.chance;
        (0..COMMANDS).map(|_| command(chance.pick(&Shape::ALL), chance, ELEMENTS)).collect()
    }

    /// Waits until the client's nodes run, and have the keys of their leaders.
    fn wait_for_members(&mut self) -> Result<(), Failure> {
        let version = |world: &World<'_>, id| {
            let node = world.node(id).filter(|node| node.raft_applied().is_some())?;
            Some(node.tables().version())
        };
        wait_while(self.world, |world| {
            let newest = |id| version(world, world.leader_of(id)?);
            let lags = |id: &&usize| newest(**id).is_none() || version(world, **id) != newest(**id);
            self.nodes.iter().find(lags).map(|id| format!("n{id} does not catch up"))
        })
    }

    fn write(&mut self, commands: &[String]) -> Result<(), Stop> {
        let (node, bytes) = (self.chance.pick(&self.nodes), encode_requests(commands));
        let replies = self.ask(node, &bytes, commands.len())?.ok_or(Stop::InDoubt)?;
        self.compare(node, commands, &bytes, &replies)
    }

    fn read(&mut self, commands: &[String]) -> Result<(), Stop> {
        let bytes = encode_requests(commands);
        let (node, replies) = self.repeat(&bytes, commands.len(), None)?;
        self.compare(node, commands, &bytes, &replies)
    }

    /// Sends the [`script`] of the first edits until the round has had either of them.
    fn write_once(
        &mut self,
        round: u64,
        edits: &Edits,
        avoided: Option<usize>,
    ) -> Result<(), Stop> {
        let bytes = script(round, edits, 0);
        let (node, replies) = self.repeat(&bytes, 1, avoided)?;
        if let [Reply::Number(mark)] = replies[..] {
            self.expected(&script(round, edits, mark as usize % 2), 1);
            return Ok(());
        }
        self.compare(node, &edits[0], &bytes, &replies)
    }

    /// Sends requests to one node after another, until one has served all of them.
    fn repeat(
        &mut self,
        bytes: &[u8],
        count: usize,
        avoided: Option<usize>,
    ) -> Result<(usize, Vec<Reply>), Failure> {
        let until_us = deadline_us(self.world);
        while self.world.net.now_us <= until_us {
            let node = self.chance.pick(&self.nodes);
            if Some(node) != avoided
                && let Some(replies) = self.ask(node, bytes, count)?
            {
                return Ok((node, replies));
            }
            step(self.world)?;
        }
        let detail = format!("the requests for the backlog are not served: {:?}", self.refusal);
        Err(Failure::new(Kind::Liveness, ORACLE, &detail))
    }

    /// Returns the replies to `count` requests, or `None` if some were not served.
    fn ask(
        &mut self,
        id: usize,
        bytes: &[u8],
        count: usize,
    ) -> Result<Option<Vec<Reply>>, Failure> {
        let world = &mut *self.world;
        let Some((node, end, _)) = world.call_any(id, Owner::Nobody) else { return Ok(None) };
        let (mut received, mut replies) = (Vec::new(), None);
        if node == id {
            let select = encode_requests(&[SELECT.to_owned()]);
            world.net.transmit(end, Segment::Bytes([&select, bytes].concat()));
            let timeout_us = world.case.config.timeout_ms() * 1000;
            let mut until_us = world.net.now_us + timeout_us;
            while replies.is_none() && world.net.now_us <= until_us && !world.net.is_dead(end) {
                step(world)?;
                let more = world.net.read(end, usize::MAX);
                // With a small `output_pause`, every few replies take a round trip. The timeout is for one request.
                if !more.is_empty() {
                    until_us = world.net.now_us + timeout_us;
                }
                received.extend(more);
                replies = several(&received, 1 + count).map(|(replies, _)| replies);
            }
        }
        world.net.close(end);
        let is_served = |reply: &Reply| match reply {
            Reply::Error(error) => ERRORS.iter().any(|it| error.starts_with(it)),
            _ => true,
        };
        if let Some(refusal) = replies.iter().flatten().find(|reply| !is_served(reply)) {
            self.refusal = Some(refusal.clone());
            return Ok(None);
        }
        Ok(replies.map(|mut all| all.split_off(1)))
    }

    /// Runs requests at the node that spills nothing.
    fn expected(&mut self, bytes: &[u8], count: usize) -> Vec<Reply> {
        let client = self.reference.connect(0);
        let received = self.reference.ask(client, bytes);
        let _ = (take_reached(), take_heard());
        several(&received, count).expect("a single node answers at once").0
    }

    fn compare(
        &mut self,
        id: usize,
        commands: &[String],
        bytes: &[u8],
        replies: &[Reply],
    ) -> Result<(), Stop> {
        let expected = self.expected(bytes, replies.len());
        if replies == expected {
            return Ok(());
        }
        let commands = Vec::from_iter(commands.iter().map(|command| format!("{command:.50}")));
        let detail = format!("n{id} answers {commands:?} with {replies:?}, and not {expected:?}");
        Err(Failure::new(Kind::Safety, ORACLE, &detail).into())
    }
}

/// Returns a script that runs the edits number `choice`, and returns their replies. If the round has had its edits, the
/// script only returns a number, whose lowest bit tells which.
fn script(round: u64, edits: &Edits, choice: usize) -> Vec<u8> {
    let call = |edit: &String| format!("redis.pcall('{}'),", edit.replace(' ', "','"));
    let (calls, mark) = (String::from_iter(edits[choice].iter().map(call)), 2 * round);
    let source = format!(
        "local mark = redis.call('GET', KEYS[1]) + 0 if mark >= {mark} then return mark end \
         redis.call('SET', KEYS[1], {mark} + {choice}) return {{{calls}}}"
    );
    encode(&["EVAL", &source, "1", &format!("{TAG}round")])
}
