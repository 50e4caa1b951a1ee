//! Draws the sessions of a case, and opens the ports that they use.

use super::queues::{is_wide, moment_ms};
use crate::{
    case::{Case, FaultKind, Feature, Features, Port, Production, Roles, Session, Task},
    chance::Chance,
};

/// The commands that write, in one paragraph per data type. The first line of a paragraph creates its main key.
const COMMANDS: &str = include_str!("commands.txt");
/// Minimum outbox size for requests to a strong database.
pub(super) const OUTBOX_MIN: usize = 4 << 10;
/// Of the cases with a client that chooses by role, this many have true roles.
const TRUE_ROLES_PERCENT: u64 = 80;

pub(super) fn add(case: &mut Case, features: Features) {
    let chance = &mut Chance::new(case.seed, "sessions", 0);
    let mut data_ports = vec![Port::Main];
    if features.has(Feature::ClusterPort) {
        data_ports.push(Port::Cluster);
    }
    case.config.has_cluster_ports = features.has(Feature::ClusterPort);
    case.config.has_sentinel_ports = features.has(Feature::SentinelPort);
    let are_true = Chance::new(case.seed, "true roles", 0).percent(TRUE_ROLES_PERCENT);
    let roles = if are_true { Roles::True } else { Roles::AllMasters };
    case.roles = features.has(Feature::Roles).then_some(roles);
    // With shards, a run is longer and has more nodes to visit.
    let rounds = chance.between(2, 5)
        * if case.shards.is_some() && case.following.is_none() { 4 } else { 1 };
    let types = Vec::from_iter(COMMANDS.split("\n\n"));
    let types = [chance.pick(&types), chance.pick(&types)];
    let commands_max = if is_wide(&case.config) { 10 } else { 2 };
    let nodes = if case.following.is_some() { case.cluster_size() } else { case.config.nodes };
    for _ in 0..rounds {
        let mut tasks = Vec::new();
        if features.has_any(&[Feature::Backups, Feature::ClusterPort, Feature::ReadOnly]) {
            tasks.push((chance.pick(&data_ports), Task::Increment));
        }
        if features.has(Feature::ReadOnly) {
            tasks.push((chance.pick(&data_ports), Task::ReadOnly));
        }
        if features.has(Feature::Backups) && case.shards.is_some() {
            tasks.push((Port::Main, Task::Snapshot));
        }
        if features.has(Feature::SentinelPort) {
            tasks.push((Port::Sentinel, Task::FindMaster));
        }
        if features.has(Feature::StrongDatabases) {
            tasks.push((Port::Main, Task::SwitchDatabases));
        }
        if features.has(Feature::AllCommands) {
            let lines = chance.pick(&types);
            tasks.push((Port::Main, Task::Commands(pipeline(chance, lines, commands_max))));
        }
        let mut at_ms = moment_ms(chance, &case.config, &case.faults);
        if features.has(Feature::Users) {
            case.sessions.push(revocation(chance, nodes, at_ms));
        }
        for (port, task) in tasks {
            let node = chance.below(nodes as u64) as usize;
            case.sessions.push(Session { at_ms, node, port, task });
            at_ms += chance.below(6 * case.config.slowest_ms() + 1);
        }
    }
    if features.has_any(&[Feature::AllCommands, Feature::Queues]) {
        add_producers(case, rounds, nodes);
    }
    case.sessions.sort_by_key(|session| session.at_ms);
    if !case.sessions.is_empty() {
        let limits = &mut case.config.limits;
        limits.outbox_size_max = limits.outbox_size_max.max(OUTBOX_MIN);
    }
    let mut ports = data_ports;
    if features.has(Feature::SentinelPort) {
        ports.push(Port::Sentinel);
    }
    for fault in &mut case.faults {
        if let FaultKind::Failover { port, .. } = &mut fault.kind {
            *port = chance.pick(&ports);
        }
    }
}

/// Sends five heartbeats per `silence`, as in production, if a case has Sentinel ports and allows no errors. Rarer
/// heartbeats delay a change of leader, and make a node without a leader disconnect its clients sooner.
pub(super) fn limit_heartbeat(case: &mut Case) {
    if case.config.has_sentinel_ports && case.keeps_serving() {
        let timing = &mut case.config.timing;
        timing.heartbeat.0 = timing.heartbeat.0.min(timing.silence.0 / 5);
    }
}

/// Sends the clients to the shared ports if a case has Sentinel ports and allows no errors. A former leader would close
/// them at its main port, and those of the workload don't send their requests again.
pub(super) fn limit_roles(case: &mut Case) {
    let allows_no_errors = case.keeps_serving()
        || case.served_from_ms().is_some()
        || case.only_changes_members()
        || (case.shards.is_some() && case.following.is_none());
    if case.config.has_sentinel_ports && allows_no_errors {
        case.roles = case.roles.and(Some(Roles::AllMasters));
    }
}

fn add_producers(case: &mut Case, count: u64, nodes: usize) {
    let chance = &mut Chance::new(case.seed, "producers", 0);
    for _ in 0..count {
        let production = Production {
            stream: chance.below(3),
            jobs: chance.between(1, 4),
            is_hashed: chance.percent(30),
            ignores_replies: chance.percent(30),
        };
        let (at_ms, node) =
            (moment_ms(chance, &case.config, &case.faults), chance.below(nodes as u64));
        let task = Task::Produce(production);
        case.sessions.push(Session { at_ms, node: node as usize, port: Port::Main, task });
    }
}

/// Draws a session that revokes a user at about `at_ms`, which may be during a fault that began after its creation.
fn revocation(chance: &mut Chance, nodes: usize, at_ms: u64) -> Session {
    let [node, used_at] = [(); 2].map(|()| chance.below(nodes as u64) as usize);
    let (deletes, writes, wait_ms) =
        (chance.percent(50), chance.percent(50), chance.below(at_ms.min(1000) + 1));
    let task = Task::Revoke { deletes, wait_ms, used_at, writes };
    Session { at_ms: at_ms - wait_ms, node, port: Port::Main, task }
}

/// Draws the first of `lines` and up to `count_max` others. A line may have several commands, separated by semicolons.
pub(super) fn pipeline(chance: &mut Chance, lines: &str, count_max: u64) -> Vec<String> {
    let lines = Vec::from_iter(lines.lines());
    let mut drawn = vec![lines[0]];
    drawn.extend((0..chance.between(1, count_max)).map(|_| chance.pick(&lines)));
    let commands = drawn.into_iter().flat_map(|line| line.split("; "));
    commands.map(|command| fill(chance, command)).collect()
}

/// Replaces `@` by the hash tag of all keys, `#` by a digit, and `%` by an element, which may be so long that its
/// collection gets the encoding for large ones.
fn fill(chance: &mut Chance, command: &str) -> String {
    let mut filled = String::new();
    for letter in command.chars() {
        match letter {
            '@' => filled += "{all}",
            '#' => filled += &chance.between(1, 4).to_string(),
            '%' => filled += &chance.pick(&["a", "b", "c"]).repeat(chance.pick(&[1, 1, 1, 1, 70])),
            _ => filled.push(letter),
        }
    }
    filled
}
