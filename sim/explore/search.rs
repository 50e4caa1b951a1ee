//! Visits all reachable worlds breadth-first, so that the path to a failure is a shortest one.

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
    /// Number of distinct worlds.
    pub states: usize,
    pub steps: usize,
    /// Number of steps to the furthest world.
    pub depth: usize,
    /// Number of worlds in which every operation was sent and answered.
    pub told: usize,
    /// Number of `told` worlds in which the cluster has recovered from all faults that the setup allows.
    pub recovered: usize,
    /// Number of `told` worlds in which a membership change is complete.
    pub changed: usize,
    /// Whether every reachable world was searched.
    pub complete: bool,
    /// The violation that was found, with a shortest path to it.
    pub violation: Option<Violation>,
}

/// A failed check, and the steps that lead to it.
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

/// An identity hasher, for values that are already hashes.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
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

/// Searches a setup. Stops at the first violation, or once `states_max` worlds are found.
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
    let first = match catch_panic(|| begin(setup)) {
        Ok(first) => first,
        Err(reason) => {
            found.violation = Some(Violation { reason, steps: Vec::new() });
            return found;
        }
    };
    let mut seen: HashSet<u64, BuildHasherDefault<IdentityHasher>> = HashSet::default();
    seen.insert(first.fingerprint());
    // For each state: its predecessor, and the choice that led from there.
    let mut paths: Vec<(usize, Choice)> = vec![(0, Choice::Tick(0))];
    let mut open: VecDeque<(usize, usize, World)> = VecDeque::new();
    open.push_back((0, 0, first));
    while let Some((at, depth, world)) = open.pop_front() {
        for choice in world.choices() {
            found.steps += 1;
            let mut next = world.clone();
            let outcome = catch_panic(|| {
                next.apply(choice)?;
                next.check(&world)
            });
            if let Err(reason) = outcome {
                let mut path = vec![choice];
                let mut state = at;
                while state != 0 {
                    path.push(paths[state].1);
                    state = paths[state].0;
                }
                path.reverse();
                found.violation = Some(Violation { reason, steps: describe_path(setup, &path) });
                return found;
            }
            if !next.is_within_terms() || !seen.insert(next.fingerprint()) {
                continue;
            }
            found.depth = found.depth.max(depth + 1);
            found.told += usize::from(next.all_are_answered());
            found.recovered += usize::from(next.all_are_answered() && next.has_recovered());
            found.changed += usize::from(next.all_are_answered() && next.has_changed_members());
            paths.push((at, choice));
            open.push_back((paths.len() - 1, depth + 1, next));
            found.states += 1;
            if found.states >= states_max {
                return found;
            }
        }
    }
    found.complete = true;
    found
}

/// Calls `run` and turns a panic into an error. A node panics when it finds an invariant broken.
fn catch_panic<T>(run: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(format!("a node panicked: {}", text.unwrap_or_default()))
    })
}

/// Describes each step of `path`. Builds the initial world again, because keeping it would have kept all later hosts in
/// memory.
fn describe_path(setup: &Setup, path: &[Choice]) -> Vec<String> {
    let mut world = begin(setup).expect("it began before");
    let mut steps = Vec::new();
    for choice in path {
        steps.push(world.describe(*choice));
        if catch_panic(|| world.apply(*choice)).is_err() {
            break;
        }
    }
    steps
}

/// Builds the initial world: the cluster has bootstrapped, and the setup's `before` operations are complete.
fn begin(setup: &Setup) -> Result<World, String> {
    // Partitions take effect only when the search starts.
    let free = Setup { stalled: &[], slow_links: &[], reconnects: true, ..*setup };
    let mut world = World::new(free)?;
    run_until_idle(&mut world)?;
    elect(&mut world)?;
    for (index, (role, _)) in setup.before.iter().enumerate() {
        let at = world.at(*role);
        world.ask(at, index)?;
        run_until_idle(&mut world)?;
    }
    if setup.joint {
        run_to_joint(&mut world)?;
    }
    world.setup = Rc::new(*setup);
    Ok(world)
}

/// Advances time until there is a leader, and all initial members are voting and have applied its whole log.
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
        run_until_idle(world)?;
    }
    Err("the cluster does not form".to_owned())
}

/// Requests the membership change, and advances time until the configuration is joint.
fn run_to_joint(world: &mut World) -> Result<(), String> {
    world.ask_change()?;
    run_until_idle(world)?;
    (world.setup.founders()..world.setup.nodes).try_for_each(|at| world.start(at))?;
    for _ in 0..100 {
        run_until_idle(world)?;
        if world.configurations.values().any(|map| map.stage == Stage::Joint) {
            return Ok(());
        }
        world.fire(world.at(Role::Leader))?;
    }
    Err("the map does not become joint".to_owned())
}

/// Applies all connects, deliveries and disk completions: the events that need no timer and are not faults.
fn run_until_idle(world: &mut World) -> Result<(), String> {
    for _ in 0..10_000 {
        let calm = |choice: &Choice| {
            matches!(choice, Choice::Connect(..) | Choice::Deliver(..) | Choice::Durable(_))
        };
        let Some(choice) = world.choices().into_iter().find(calm) else { return Ok(()) };
        world.apply(choice)?;
    }
    Err("the cluster does not come to rest".to_owned())
}
