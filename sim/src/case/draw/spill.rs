//! Lets some nodes of any case spill, gives them values that are large enough, and makes reads of their pages fail.

use base::limits::Limits;

use super::{oversized::fit_small_process, queues::moment_ms, sessions::OUTBOX_MIN};
use crate::{
    case::{
        Case, Config, Fault, FaultKind, Port, Session, Severity, Spill, SpillEnding, SpillingNode,
        Task, When, backlog::Shape,
    },
    chance::Chance,
};

/// Number of elements in each collection that sessions build. That is three leaves.
const ELEMENTS: u64 = 50;
/// With longer turns, a node whose reads are slow would run too few requests to answer them in time.
const SHORT_TURN_US: u64 = 300;

/// With `is_sized`, the case gets no further requests or faults.
pub(super) fn add(case: &mut Case, is_sized: bool) {
    let chance = &mut Chance::new(case.seed, "spill", 0);
    let mut nodes = Vec::from_iter((0..case.config.nodes).map(|_| node(chance, &case.config)));
    // The first member leads most often.
    nodes[chance.pick(&[0, 0, case.config.nodes - 1])].get_or_insert_default();
    pad_values(case);
    if !is_sized && allows_errors(case) {
        add_bad_pages(chance, case, &nodes);
    }
    let has_room = !is_sized && is_roomy(&case.config);
    if has_room && allows_errors(case) && chance.percent(70) {
        add_collections(chance, case);
    }
    // The other endings check sizes and disks that these would change.
    let has_other_ending =
        case.oversized.is_some() || case.shards.as_ref().is_some_and(|it| it.older_disks.is_some());
    let may_forget = case.shards.is_none() && case.config.nodes >= 3;
    let ending = match chance.below(4) {
        _ if !has_room || has_other_ending => None,
        0 if may_forget => {
            fit_small_process(&mut case.config.limits);
            Some(SpillEnding::ForgottenSetting)
        }
        1 | 2 => Some(SpillEnding::Backlog),
        _ => None,
    };
    case.spill = Some(Spill { page_size: chance.pick(&[64, 512, 4096, 4096]), nodes, ending });
}

fn node(chance: &mut Chance, config: &Config) -> Option<SpillingNode> {
    let read_us = chance.pick(&[0, 100, 1000, 5000]);
    let node = SpillingNode {
        hot_max: chance.pick(&[0, 0, 0, 500, 8000]),
        read_us: if config.turn_us <= SHORT_TURN_US { read_us } else { 0 },
        file_size_max: chance.percent(25).then(|| chance.pick(&[0, 200, 2000, 20_000])),
    };
    chance.percent(75).then_some(node)
}

/// Pads the values of database 0 that are too short to spill.
fn pad_values(case: &mut Case) {
    let (steps, databases) = (&mut case.workload.steps, &case.workload.databases);
    let strong = steps.iter_mut().filter(|step| step.db.unwrap_or(databases[step.client]) == 0);
    let values = strong.flat_map(|step| &mut step.ops).flat_map(|op| op.values_mut());
    values.filter(|value| !value.contains('-')).for_each(|value| *value += "-paddedtospill");
}

/// Whether the faults may make any request fail, and end a process.
fn allows_errors(case: &Case) -> bool {
    let promises_service = match &case.shards {
        Some(shards) => shards.severity != Severity::Severe,
        None => case.served_from_ms().is_some() || case.has_only_a_lagging_disk(),
    };
    !promises_service && case.faults.iter().any(|fault| fault.kind.is_crash())
}

fn add_bad_pages(chance: &mut Chance, case: &mut Case, nodes: &[Option<SpillingNode>]) {
    for (node, _) in nodes.iter().enumerate().filter(|(_, node)| node.is_some()) {
        if chance.percent(50) {
            let when = When::At(moment_ms(chance, &case.config, &case.faults));
            let kind = FaultKind::BadPage { node, is_flipped: chance.percent(60) };
            case.faults.push(Fault { when, for_ms: chance.pick(&[100, 500, 2000]), kind });
        }
    }
    if case.shards.is_none() {
        case.faults.sort_by_key(|fault| fault.at_ms().unwrap_or(0));
    }
}

/// Whether many kilobytes cross the network and the log in few round trips and turns.
fn is_roomy(config: &Config) -> bool {
    let limits = &config.limits;
    config.window_bytes >= 8 << 10
        && config.slowest_ms() <= 110
        && config.chop.is_none_or(|chop| chop.read_max >= 200 && chop.write_max >= 500)
        && limits.outbox_size_max >= OUTBOX_MIN
        && limits.entry_piece >= 1000
        && limits.checkpoint_pace_min >= 1000
        && limits.requests_size_max == Limits::DEFAULT.requests_size_max
}

/// Adds sessions that build two collections early in the run, and edit them later.
fn add_collections(chance: &mut Chance, case: &mut Case) {
    let nodes = if case.following.is_some() { case.cluster_size() } else { case.config.nodes };
    let shapes = [chance.pick(&Shape::ALL), chance.pick(&Shape::ALL)];
    let mut pipelines = Vec::from(shapes.map(|it| (case.config.start_ms, it.fill(0..ELEMENTS))));
    for _ in 0..chance.between(3, 10) {
        let edits = (0..chance.between(1, 4)).map(|_| chance.pick(&shapes).edit(chance, ELEMENTS));
        let edits = edits.collect();
        pipelines.push((moment_ms(chance, &case.config, &case.faults), edits));
    }
    for (at_ms, commands) in pipelines {
        let (node, task) = (chance.below(nodes as u64) as usize, Task::Commands(commands));
        case.sessions.push(Session { at_ms, node, port: Port::Main, task });
    }
    case.sessions.sort_by_key(|session| session.at_ms);
}
