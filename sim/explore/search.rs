//! Visits all worlds that can be reached, nearest first, so that the way to a failure is a shortest
//! one.

use std::{
    collections::{HashSet, VecDeque},
    fmt,
    hash::{BuildHasherDefault, Hasher},
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
};

use super::{
    choice::Choice,
    setup::{Role, Setup},
    world::World,
};
use base::members::Stage;
use node::Node;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Different worlds.
    pub states: usize,
    pub steps: usize,
    /// Steps to the furthest world.
    pub depth: usize,
    /// Worlds in which every operation was sent and answered.
    pub told: usize,
    /// Those of them in which the cluster has got over all faults that the setup allows.
    pub recovered: usize,
    /// Those of them in which a change of the members is complete.
    pub changed: usize,
    /// Nothing is left to search.
    pub complete: bool,
    /// What is wrong, and a shortest way to it.
    pub violation: Option<Violation>,
}

/// A world that must not be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub reason: String,
    pub steps: Vec<String>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.reason)?;
        for (number, step) in self.steps.iter().enumerate() {
            writeln!(f, "  {:2}. {step}", number + 1)?;
        }
        Ok(())
    }
}

/// The values are hashes already.
#[derive(Default)]
struct Plain(u64);

impl Hasher for Plain {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("only numbers are kept");
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = number;
    }
}

/// Searches until `states_max` worlds are found.
pub fn explore(setup: &Setup, states_max: usize) -> Found {
    let mut found = Found {
        states: 1,
        steps: 0,
        depth: 0,
        told: 0,
        recovered: 0,
        changed: 0,
        complete: false,
        violation: None,
    };
    let first = match guarded(|| begin(setup)) {
        Ok(first) => first,
        Err(reason) => {
            found.violation = Some(Violation { reason, steps: Vec::new() });
            return found;
        }
    };
    let mut seen: HashSet<u64, BuildHasherDefault<Plain>> = HashSet::default();
    seen.insert(first.fingerprint());
    // By state: the one before it, and the choice that led from there.
    let mut ways: Vec<(usize, Choice)> = vec![(0, Choice::Tick(0))];
    let mut open: VecDeque<(usize, usize, World)> = VecDeque::new();
    open.push_back((0, 0, first));
    while let Some((at, depth, world)) = open.pop_front() {
        for choice in world.choices() {
            found.steps += 1;
            let mut next = world.clone();
            let outcome = guarded(|| {
                next.apply(choice)?;
                next.judge(&world)
            });
            if let Err(reason) = outcome {
                let mut way = vec![choice];
                let mut state = at;
                while state != 0 {
                    way.push(ways[state].1);
                    state = ways[state].0;
                }
                way.reverse();
                found.violation = Some(Violation { reason, steps: narrate(setup, &way) });
                return found;
            }
            if !next.is_within() || !seen.insert(next.fingerprint()) {
                continue;
            }
            found.depth = found.depth.max(depth + 1);
            found.told += usize::from(next.is_told());
            found.recovered += usize::from(next.is_told() && next.has_recovered());
            found.changed += usize::from(next.is_told() && next.has_changed_members());
            ways.push((at, choice));
            open.push_back((ways.len() - 1, depth + 1, next));
            found.states += 1;
            if found.states >= states_max {
                return found;
            }
        }
    }
    found.complete = true;
    found
}

/// Reports a panic as an error. A node panics when it finds an invariant broken.
fn guarded<T>(act: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(act)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(format!("a node panicked: {}", text.unwrap_or_default()))
    })
}

/// Begins anew, for the first world would have kept all later hosts in memory.
fn narrate(setup: &Setup, way: &[Choice]) -> Vec<String> {
    let mut world = begin(setup).expect("it began before");
    let mut steps = Vec::new();
    for choice in way {
        steps.push(world.describe(*choice));
        if guarded(|| world.apply(*choice)).is_err() {
            break;
        }
    }
    steps
}

/// The first world: the cluster has formed, and the first operations are completed.
fn begin(setup: &Setup) -> Result<World, String> {
    // Partitions begin with the search.
    let free = Setup { stalled: &[], slow_links: &[], reconnects: true, ..*setup };
    let mut world = World::new(free)?;
    run_to_rest(&mut world)?;
    elect(&mut world)?;
    for (index, (role, _)) in setup.before.iter().enumerate() {
        let at = world.at(*role);
        world.ask(at, index)?;
        run_to_rest(&mut world)?;
    }
    if setup.joint {
        run_to_joint(&mut world)?;
    }
    world.setup = Rc::new(*setup);
    Ok(world)
}

/// Lets time pass until a node leads, and all founders vote and have applied its whole log.
fn elect(world: &mut World) -> Result<(), String> {
    let founders = 0..world.setup.founders();
    for _ in 0..10 {
        let leads = |at: &usize| world.node(*at).is_some_and(|node| node.raft().leads().is_some());
        let leader = founders.clone().find(leads);
        let last = leader.and_then(|at| world.node(at)).map(|node| node.raft().last());
        let is_ready = |node: &Node| node.votes() && node.raft_applied() == last;
        if let Some(leader) = leader
            && founders.clone().all(|at| world.node(at).is_some_and(is_ready))
        {
            world.set_leader(leader);
            return Ok(());
        }
        let near = founders.clone().find(|at| world.host(*at).has_near_timer());
        let Some(next) = leader.or(near) else { break };
        world.fire(next)?;
        run_to_rest(world)?;
    }
    Err("the cluster does not form".to_owned())
}

/// Asks for the change of the members, and lets time pass until the map is joint.
fn run_to_joint(world: &mut World) -> Result<(), String> {
    world.ask_change()?;
    run_to_rest(world)?;
    (world.setup.founders()..world.setup.nodes).try_for_each(|at| world.start(at))?;
    for _ in 0..100 {
        run_to_rest(world)?;
        if world.maps.values().any(|map| map.stage == Stage::Joint) {
            return Ok(());
        }
        world.fire(world.at(Role::Leader))?;
    }
    Err("the map does not become joint".to_owned())
}

/// Lets everything happen that needs no time and is no fault.
fn run_to_rest(world: &mut World) -> Result<(), String> {
    for _ in 0..10_000 {
        let calm = |choice: &Choice| {
            matches!(choice, Choice::Connect(..) | Choice::Deliver(..) | Choice::Durable(_))
        };
        let Some(choice) = world.choices().into_iter().find(calm) else { return Ok(()) };
        world.apply(choice)?;
    }
    Err("the cluster does not come to rest".to_owned())
}
