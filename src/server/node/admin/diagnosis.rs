//! Finds what is wrong with a node, and says what to do about it.

use super::{horizon, indexes, member_memory, old_numbers, shards::shard_problems, spill};
use crate::{Node, storage::lineage};
use base::{
    members::Quorums,
    probe::{Mutant, planted},
    record::Db,
    shares,
    size::size,
    time::{Millis, Now},
};
use capacity::{
    self,
    disk::checkpoint_estimate,
    loading::{Overflow, SNAPSHOT_PAUSE},
    memory::of_strong,
    stall::STALL,
};
use clients::refusal::Refusal;
use cluster::{Advice, Remedy, Who};
use data::command::eviction::Scope;
use driver::Busy;
use monitoring::{
    expiry::expiry_warning,
    problems::{Kind, Problem},
};
use peers::{Peer, Service};

/// What the status of a node says about that node.
#[derive(Debug)]
pub struct OwnStatus {
    /// Whether `/readyz` answers with 200.
    pub is_ready: bool,
    /// The name and the advice of each problem.
    pub problems: Vec<(&'static str, Advice)>,
}

#[must_use]
pub fn own_status(node: &Node, now: Now) -> OwnStatus {
    let problems = problems(node, now);
    OwnStatus {
        is_ready: unready(node, &problems).is_none(),
        problems: problems.into_iter().map(|it| (it.kind.name(), it.advice)).collect(),
    }
}

/// Returns the current problems of this node. Their texts name no client, so anybody may see them.
pub(crate) fn problems(node: &Node, now: Now) -> Vec<Problem> {
    problems_for(node, now, true)
}

/// Returns the current problems of this node, with the addresses of clients unless `hides_clients` is true.
pub(crate) fn problems_for(node: &Node, now: Now, hides_clients: bool) -> Vec<Problem> {
    if planted(Mutant::HidesProblems) {
        return Vec::new();
    }
    let fenced = node.cluster.fence_advice().map(|advice| (Kind::Displaced, advice.clone()));
    let stuck = fenced.or_else(|| obstacle_problem(node));
    // A node that is too small has no links, and the advice for what follows from that would mislead.
    let is_apart = node.capacity.budget.members.is_too_small();
    let stuck = divergence(node).or_else(|| stuck.filter(|_| !is_apart));
    let clock = node.wall_clock.is_wrong().then(|| {
        let weaker = for_weaker_keys(node, " and refuses writes to the weaker databases");
        let advice = Advice::new(node.wall_clock.error().to_string())
            .note("; until it is set right, this node avoids leading");
        (Kind::ClockWrong, advice.note(weaker).advise(Remedy::by_hand("set the clock")))
    });
    let disaster = node.monitoring.stats.has_lossy_start.then(|| {
        let text = "disaster recovery start since this node started: the last acknowledged writes may be lost";
        (Kind::DisasterStart, Advice::by_hand(text, "check the data"))
    });
    let behind = catch_up_problem(node).filter(|_| !is_apart).map(|it| (Kind::CatchingUp, it));
    let leader =
        leader_problem(node, now).filter(|_| stuck.is_none()).map(|it| (Kind::NoLeader, it));
    let all = [
        stuck.or_else(|| member_problem(node)),
        leader,
        busy_problem(node, now, hides_clients),
        clock,
        disaster,
        behind,
        indexes::building_problem(node),
        digest_problem(node),
        peer_divergence(node),
        damage_problem(node, now),
        node.clients.accounts.file_problem.clone().map(|text| {
            (Kind::FileRefused, Advice::by_hand(text, "correct the file, which is then read again"))
        }),
    ];
    let all = all.into_iter().flatten().chain(shard_problems(node, now));
    all.chain(shortages(node, now)).map(|(kind, advice)| Problem { kind, advice }).collect()
}

/// Returns why clients should use another node, or `None` if this node is ready.
pub(super) fn unready(node: &Node, problems: &[Problem]) -> Option<String> {
    if !node.members.own().stays() {
        return Some("leaving: this node is being removed from the cluster".to_owned());
    }
    // A shortage of disk or memory, or an outage of another shard, affects all nodes alike, so they must keep
    // serving what they can.
    let keeps_away = |problem: &&Problem| match problem.kind {
        Kind::DiskFull => node.capacity.disk.is_cut_off && node.members.len() > 1,
        Kind::CatchingUp => true,
        // Only the quorum database is refused, and possibly at all nodes.
        Kind::CatchUpBlocked => false,
        Kind::IndexBuilding => node.trails_in_indexes(),
        Kind::ShardBehind => node.strong.shard.is_forgotten,
        // A fenced cluster serves reads, and its successor and the operator must reach it.
        Kind::Fenced | Kind::ShardDown => false,
        kind => kind.is_critical() && kind != Kind::MemoryFull,
    };
    let problem = problems.iter().find(keeps_away);
    problem.map(|problem| format!("{}: {}", problem.kind.name(), problem.advice))
}

/// Returns the problems to log: resource shortages, a missing or busy leader, diverged logs and problems of shards. The
/// other problems are logged where they are found.
pub(crate) fn problems_to_log(
    node: &Node,
    now: Now,
) -> impl Iterator<Item = (Kind, Advice)> + use<> {
    let leader = leader_problem(node, now).filter(|_| node.strong.log().is_founded());
    shortages(node, now)
        .chain(leader.map(|it| (Kind::NoLeader, it)))
        .chain(busy_problem(node, now, false))
        .chain(divergence(node))
        .chain(peer_divergence(node))
        .chain(shard_problems(node, now))
}

fn shortages(node: &Node, now: Now) -> impl Iterator<Item = (Kind, Advice)> + use<> {
    let ([disk_full, disk_low], [full, low]) = (disk_problems(node), memory_problems(node, now));
    let archive = archive_problem(node);
    [disk_full, disk_low, archive, full, low, old_numbers::problem(node)]
        .into_iter()
        .chain(node.standby_problems(now))
        .chain([acl_file_problem(node, now)])
        .chain(stall_problems(node))
        .chain([member_memory::own_problem(node), member_memory::peer_problem(node)])
        .chain(spill::problems(node))
        .chain([horizon::blocked_problem(node)])
        .chain(certificate_problems(node, now))
        .chain([foreign_archive_problem(node), indexes::failed_problem(node)])
        .chain([zone_problem(node), lease_problem(node)])
        .chain([eviction_problem(node), uncopied_problem(node)])
        .flatten()
}

/// Returns `text`, which is about the weaker databases, only if they have keys here.
pub(super) fn for_weaker_keys(node: &Node, text: &'static str) -> &'static str {
    if node.has_keys_of_weaker_levels() { text } else { "" }
}

/// Describes the problem if a standby or a Redis replica follows the cluster, and so lacks the weaker databases.
fn uncopied_problem(node: &Node) -> Option<(Kind, Advice)> {
    if !node.has_keys_of_weaker_levels() {
        return None;
    }
    let is_registered =
        node.strong.log().has_standby() && !node.tables.metadata.following().is_on();
    let who = if is_registered || node.strong.feeds.subscriptions.has_standby() {
        "the standby lacks"
    } else if node.clients.replicas.has_redis_replica() {
        "the Redis replicas of this node lack"
    } else {
        return None;
    };
    let advice = Advice::by_hand(
        format!("{who} the keys of the weaker databases, quorum and eventual"),
        "save them with quorate backup, or move them to a strong database",
    );
    Some((Kind::KeysNotCopied, advice.note("; see docs/develop/weaker-databases.md#copies")))
}

fn zone_problem(node: &Node) -> Option<(Kind, Advice)> {
    let configuration = node.members.configuration();
    let (zone, count) = node.directory.placements.vital_zone(configuration)?;
    let text = format!(
        "{count} of {} voters are in the zone {zone}, so no majority is left without it",
        configuration.voters().count()
    );
    Some((Kind::ZoneHasMajority, Advice::by_hand(text, "spread them over three zones")))
}

fn eviction_problem(node: &Node) -> Option<(Kind, Advice)> {
    let advice = capacity::eviction::futility(node.databases(), node.settings())?;
    // A node that is still fetching its keys may get some that it can evict.
    node.votes().then_some((Kind::EvictsNothing, advice))
}

fn lease_problem(node: &Node) -> Option<(Kind, Advice)> {
    /// A new leader or a restart of a member interrupts the lease for far less than this.
    const TOLERATED: Millis = Millis(5000);
    let text = "this node can't keep its lease, so its reads ask the leader";
    let steps = "give all nodes a follower-lease of at least five times the round trip plus the time of a disk sync, \
                 and look for slow reads with SLOWLOG GET";
    let has_lapsed =
        node.raft().follower_lease_unsteady_for() >= TOLERATED && node.strong.log().is_serving();
    has_lapsed.then(|| (Kind::LeaseLapses, Advice::by_hand(text, steps)))
}

fn damage_problem(node: &Node, now: Now) -> Option<(Kind, Advice)> {
    Some((Kind::DataDamaged, node.damage.problem(now.mono, node.cluster.is_waiting())?))
}

fn divergence(node: &Node) -> Option<(Kind, Advice)> {
    node.raft().has_diverged().then(|| (Kind::Stuck, describe_divergence("this node")))
}

fn peer_divergence(node: &Node) -> Option<(Kind, Advice)> {
    let names = names_of(node, |peer| peer.health.has_diverged());
    (!names.is_empty()).then(|| (Kind::MemberDiverged, describe_divergence(&names)))
}

/// `holders` are the members with the writes that the leader has lost.
fn describe_divergence(holders: &str) -> Advice {
    let steps = "Stop all members, choose the directory to continue from, move the others aside and keep them, then \
                 start all members, the chosen one with --cold-start";
    Advice::new(format!(
        "the logs have diverged: a leader lacks writes that are committed at {holders}, as after a member has voted \
         with an older copy of its directory. Both sides may have acknowledged writes"
    ))
    .then(". ", Remedy::by_hand(steps))
    .note("; see docs/operate/failures.md#diverged-logs")
}

fn acl_file_problem(node: &Node, now: Now) -> Option<(Kind, Advice)> {
    let accounts = &node.clients.accounts;
    let advice = accounts.acl_files.problem(now.mono).filter(|_| accounts.catalog().is_none())?;
    Some((Kind::AclFileDiffers, advice))
}

/// An archive is filed under the identity of its cluster. Without one, nothing is uploaded to S3, and a restore ignores
/// the copies in a directory.
fn archive_problem(node: &Node) -> Option<(Kind, Advice)> {
    let archive = node.monitoring.stats.load.measured?.archive?;
    if node.cluster.identity().is_some() || !node.votes() || !node.strong.log().is_founded() {
        return archive.problem();
    }
    let text = "there is no usable archive, because this cluster has no identity until all its members have been \
                connected";
    let advice = Advice::by_hand(text, "start and upgrade the missing ones")
        .then(", or remove each that is lost for good: ", Remedy::RemoveDead(unreached(node)));
    Some((Kind::ArchiveBehind, advice))
}

fn foreign_archive_problem(node: &Node) -> Option<(Kind, Advice)> {
    let archived = node.monitoring.stats.load.measured?.archived_cluster?;
    // A node that is catching up may not have the record or the shard state yet.
    let own = node.cluster.identity().filter(|_| node.votes() && node.strong.log().is_founded())?;
    Some((Kind::ArchiveForeign, lineage::problem(own, archived, node.databases())?))
}

/// Returns the problems for a stalled disk at this node and at its peers. A write that waits for space on a full
/// disk is reported as a different problem.
fn stall_problems(node: &Node) -> [Option<(Kind, Advice)>; 2] {
    let is_stalled = node.capacity.stalls.is_stalled() && !node.capacity.disk.is_stalled();
    let own = is_stalled.then(|| {
        let text = format!(
            "a write to the disk has taken more than {} s, so this node does not store writes in time",
            STALL.0 / 1000
        );
        (Kind::DiskStalled, Advice::by_hand(text, "check the disk, and stop no other node meanwhile"))
    });
    let names = names_of(node, |peer| peer.health.is_stalled());
    let others = (!names.is_empty()).then(|| {
        let steps = "check the disk there, and stop no other node meanwhile";
        (Kind::MemberStalled, Advice::by_hand(format!("the disk of {names} has stalled"), steps))
    });
    [own, others]
}

/// Returns the names of the selected peers, separated by commas.
fn names_of(node: &Node, is_selected: impl Fn(&Peer) -> bool) -> String {
    select(node, is_selected).to_string()
}

fn select(node: &Node, is_selected: impl Fn(&Peer) -> bool) -> Who {
    Who::of(&node.members, node.peers.iter().filter(|peer| is_selected(peer)).map(|peer| peer.id))
}

fn unreached(node: &Node) -> Who {
    select(node, |peer| !peer.links.is_live())
}

fn digest_problem(node: &Node) -> Option<(Kind, Advice)> {
    let (differed, checked) =
        (node.strong.log().digests.differed, node.strong.log().digests.checked);
    (differed > 0).then(|| {
        let text = format!(
            "keys of this node differ from the leader's, in {differed} of {checked} comparisons since its start"
        );
        let steps = "keep a copy of each directory, and replace that of the node which differs from the others";
        (Kind::KeysDiffer, Advice::by_hand(text, steps))
    })
}

fn obstacle_problem(node: &Node) -> Option<(Kind, Advice)> {
    let advice = node.cluster.obstacle()?;
    let waits = advice.remedies().is_empty();
    Some((Kind::Stuck, if waits { advise_to_start(node, advice) } else { advice }))
}

/// Completes the advice of a node that can't serve without other members.
fn advise_to_start(node: &Node, advice: Advice) -> Advice {
    let down = unreached(node);
    if down.is_empty() {
        return advice.advise(Remedy::Wait);
    }
    let stopped = stopped(node);
    if stopped.is_empty() {
        return advice.advise(Remedy::by_hand(format!("give {down} more memory")));
    }
    offer_rescue(node, advice.advise(Remedy::Start(stopped)).or(Remedy::CheckNetwork))
}

/// Returns the members out of reach, except those that keep away because they are too small.
fn stopped(node: &Node) -> Who {
    let members = &node.capacity.budget.members;
    select(node, |peer| !peer.links.is_live() && members.limits_if_too_small(peer.id).is_none())
}

/// Adds the rescue to an advice, if members are down and this node would accept the command.
fn offer_rescue(node: &Node, advice: Advice) -> Advice {
    let (dead, (reached, _, needed)) =
        (unreached(node).ids, node.peers.tally(node.cluster.votes()));
    let is_needed =
        reached < needed || node.strong.replicator.elections.are_stuck(node.strong.log());
    if dead.is_empty()
        || !is_needed
        || !node.cluster.is_bootstrapped()
        || planted(Mutant::HidesRescue)
    {
        return advice;
    }
    advice.then(
        ". If what is down is gone for good, give up the writes that only it has: ",
        Remedy::Rescue { dead },
    )
}

fn member_problem(node: &Node) -> Option<(Kind, Advice)> {
    let members = &node.capacity.budget.members;
    let has_quorum = node.peers.have_quorum() || planted(Mutant::HidesMissingMajority);
    if node.capacity.disk.is_cut_off || members.is_too_small() {
        None
    } else if node.peers.service == Service::Relayed && unreached(node).is_empty() {
        let text = "this node is joining the cluster, and passes requests to the others";
        Some((Kind::NoMajority, Advice::new(text).advise(Remedy::Wait)))
    } else if !node.cluster.votes() || !has_quorum {
        let why = Refusal::of(&node.cluster, "this node does not vote");
        let weaker = for_weaker_keys(node, ", except in the eventual database");
        let advice = Advice::new(format!("{why}; requests are refused here{weaker}"));
        Some((Kind::NoMajority, advise_to_start(node, advice)))
    } else {
        let down = stopped(node);
        (!down.is_empty()).then(|| (Kind::MemberDown, describe_down(node, down)))
    }
}

/// Describes members that are down, while a majority is left.
fn describe_down(node: &Node, down: Who) -> Advice {
    let mut advice = Advice::new(format!("can't reach {down}"))
        .advise(Remedy::Start(down.called("what is down")))
        .or(Remedy::CheckNetwork);
    for peer in node.peers.iter().filter(|peer| !peer.links.is_live() && peer.is_outdated) {
        let name = node.members.name(peer.id);
        let finding = format!("; {name} ran an earlier release when last heard: ");
        advice = advice.then(&finding, Remedy::by_hand("upgrade it"));
    }
    let (reached, _, needed) = node.peers.tally(node.cluster.votes());
    let voters = node.peers.quorums.voters();
    let misses_voter =
        node.peers.iter().any(|peer| voters.contains(peer.id) && !peer.links.is_live());
    if misses_voter && reached == needed {
        advice = advice.note("; if one more node stops or restarts, there is an outage");
    }
    advice.then(". Remove members that are gone for good: ", Remedy::RemoveDead(down))
}

fn disk_problems(node: &Node) -> [Option<(Kind, Advice)>; 2] {
    let disk = &node.capacity.disk;
    let is_full = disk.is_full(node.databases());
    let is_low = disk.is_low(node.databases()) || node.checkpoint.has_no_room;
    let low = disk.space.bytes.filter(|_| is_low).map(|(free, total)| {
        let [free, total, needed] = [free, total, checkpoint_estimate(node.databases())].map(size);
        let left = format!("{free} of {total} are left, and a checkpoint needs {needed}");
        (
            Kind::DiskLow,
            Advice::new(format!("the disk is filling up: {left}")).advise(Remedy::FreeDisk),
        )
    });
    let full = is_full.then(|| {
        let is_apart = disk.is_cut_off && node.members.len() > 1;
        let apart = if is_apart { " and has disconnected from its peers" } else { "" };
        let advice = Advice::new(format!("the disk is full, so this node refuses writes{apart}"))
            .advise(Remedy::FreeDisk)
            .then(" or ", Remedy::by_hand("delete keys"));
        (Kind::DiskFull, advice.note(", and it goes on by itself"))
    });
    [full, low]
}

fn memory_problems(node: &Node, now: Now) -> [Option<(Kind, Advice)>; 2] {
    let (databases, settings) = (node.databases(), &node.setup.settings);
    let (counted, limit) = (capacity::counted(databases), settings.data_limit());
    let name = member_memory::name_of_data_limit(node);
    let is_near = |used: u64, limit: u64| limit > 0 && used > shares::DATA_NEARLY_FULL.of(limit);
    if let Some(growth_max) = node.capacity.growth_max(&of_strong(databases, settings))
        && is_near(counted, growth_max)
    {
        return [Some(neighbour_problem(node, counted, growth_max)), None];
    }
    let full = node.capacity.is_out_of_memory(databases, &of_strong(databases, settings)).then(|| {
        if counted > databases.resident_bytes().0 {
            let text = "tombstones fill max-memory, so writes are refused; they wait for members that are down";
            let advice = Advice::new(text).then(": ", Remedy::Start(unreached(node).called("these")));
            return (Kind::MemoryFull, advice.or(Remedy::by_hand("raise the limit")));
        }
        if let Some(advice) = spill::shortage(node) {
            return (Kind::MemoryFull, advice);
        }
        let text = format!("the data exceed {name}, so writes are refused");
        let advice = cautious_members(node, &text).unwrap_or_else(|| {
            let policy = settings.policy;
            let spill = spill::step(node);
            let steps = format!("{spill}, raise the limit, delete keys, or change eviction-policy ({policy})");
            Advice::by_hand(text, steps)
        });
        (Kind::MemoryFull, advice)
    });
    let measured = node.monitoring.stats.load.measured.unwrap_or_default();
    let low = match measured.resident_bytes.zip(measured.allowed_bytes) {
        Some((resident, allowed)) if resident > allowed - allowed / 16 => Some(Advice::by_hand(
            format!("the process uses {} of the {} that it may", size(resident), size(allowed)),
            "add memory, or lower max-memory",
        )),
        _ if is_near(counted, limit) && settings.policy_in_force().order.is_none() => {
            let text = format!("the data take {}, and {name} is {}", size(counted), size(limit));
            cautious_members(node, &text).or_else(|| {
                Some(Advice::by_hand(
                    text,
                    format!("{}, raise the limit, or delete keys", spill::step(node)),
                ))
            })
        }
        _ => None,
    };
    if node.capacity.budget.members.is_too_small() {
        return [None, None];
    }
    let waits = node.capacity.waits.problem(now.mono);
    [full, waits.or(low).map(|advice| (Kind::MemoryLow, advice))]
}

/// Adds to a `finding` which members keep this node from evicting what its own policy allows, if there are any.
fn cautious_members(node: &Node, finding: &str) -> Option<Advice> {
    let settings = node.settings();
    if settings.scope_of_peers >= settings.policy.scope() {
        return None;
    }
    let (mut reasons, mut steps) = (Vec::new(), "give all members the same eviction-policy");
    for (member, scope) in node.capacity.policies.of_peers(&node.members) {
        let reason = match scope {
            Some(scope) if scope > settings.scope_of_peers => continue,
            Some(Scope::NoKeys) => "does not allow eviction",
            Some(Scope::Volatile | Scope::AllKeys) => "evicts only keys with an expiry",
            None => "has not reported its policy",
        };
        if !node.peers.in_reach().contains(member) {
            steps =
                "start or remove the members that are down, and give all the same eviction-policy";
        }
        reasons.push(format!("{} {reason}", node.members.name(member)));
    }
    let (policy, reasons) = (settings.policy, reasons.join(", and "));
    let own = node.members.name(node.members.me());
    let text = format!("{finding}; {own} has the policy {policy}, but {reasons}");
    Some(Advice::by_hand(text, steps))
}

/// Describes data that have reached what other programs leave for them, or will soon.
fn neighbour_problem(node: &Node, counted: u64, growth_max: u64) -> (Kind, Advice) {
    let budget = &node.capacity.budget;
    let cause = match budget.neighbours.tightest_peer() {
        Some(peer) => {
            format!("memory in the container or on the machine of {}", node.members.name(peer))
        }
        None => format!(
            "{} of the {} of this node's container or machine",
            size(budget.taken()),
            size(budget.limit())
        ),
    };
    let (kind, effect) = if counted > growth_max {
        (Kind::MemoryFull, "are refused")
    } else {
        (Kind::MemoryLow, "will soon be refused")
    };
    let text = format!(
        "other programs use {cause}, which leaves {} for the data; the data take {}, so writes {effect}, and no key \
         is evicted",
        size(growth_max),
        size(counted)
    );
    let steps = format!(
        "stop those programs, {}, add memory or delete keys, or give a cache a lower max-memory",
        spill::step(node)
    );
    (kind, Advice::by_hand(text, steps))
}

fn certificate_problems(node: &Node, now: Now) -> [Option<(Kind, Advice)>; 2] {
    let ends = node.monitoring.stats.load.measured.unwrap_or_default().certificate_ends;
    let when = |end_s: Option<u64>| expiry_warning(end_s?, now.wall_ms / 1000);
    let own = when(ends.own_s).map(|when| {
        let steps = "replace the files of tls-cert and tls-key";
        (
            Kind::CertificateExpires,
            Advice::by_hand(format!("the certificate of this node {when}"), steps),
        )
    });
    let authority = when(ends.authority_s).map(|when| {
        let steps = "renew it, also at the clients, or remove it if it is not used";
        (
            Kind::AuthorityExpires,
            Advice::by_hand(format!("an authority in the file of tls-ca {when}"), steps),
        )
    });
    [own, authority]
}

/// Describes the problem if this node has no usable leader. Requests wait for an election, so an election that ends
/// before their deadline is not a problem. A node that has never had a leader is not ready from its start, unless it is
/// alone and has no keys of an earlier release to import. A missing majority is reported as a different problem.
fn leader_problem(node: &Node, now: Now) -> Option<Advice> {
    let (leader, is_founded) = (node.raft().leader(), node.strong.log().is_founded());
    let cannot_commit =
        leader.and_then(|id| node.peers.get(id)).is_some_and(|peer| peer.health.cannot_commit());
    let starts_at_once = node.members.len() == 1 && !node.databases().holds(Db::STRONG);
    let is_late = node.monitoring.is_leader_overdue(now.mono, &node.setup.timing)
        || (node.monitoring.stats.leaderless_since.is_some() && !is_founded && !starts_at_once)
        || cannot_commit;
    let down = unreached(node);
    let is_stopped_by_change = down.is_empty() && lacks_quorum_of_change(node);
    // A pair has no majority while one of its members recovers. That ends by itself (L11), unless a change has begun.
    let is_changing = node.raft().configuration().epoch > node.configuration().epoch;
    let is_problem = (is_late && node.peers.have_quorum()) || (is_changing && is_stopped_by_change);
    if !is_problem || !node.cluster.votes() {
        return None;
    }
    let weaker = for_weaker_keys(node, ", except in the weaker databases");
    let because = |why: &str| Advice::new(format!("requests are refused here{weaker}: {why}"));
    let needs_all = node.raft().promise().data_loss.awaits_election() && !down.is_empty();
    Some(match leader {
        None if needs_all => {
            let advice = because("the first election after their recovery needs all members");
            offer_rescue(node, advice.advise(Remedy::Start(down)))
        }
        None if is_stopped_by_change => {
            let lost = select(node, |peer| !peer.votes_in_reach());
            because(&format!(
                "a change of members has begun, and too few of the new members vote, because {lost} may have lost \
                 writes"
            ))
            .then(
                ". If their directories are the right ones, give up the writes that no disk has: ",
                Remedy::Rescue { dead: Vec::new() },
            )
        }
        None => {
            let advice = because("this node hears no leader").advise(Remedy::CheckNetwork);
            offer_rescue(node, advice.note(" between the members"))
        }
        Some(_) if !is_founded => because(
            "the leader begins the log, with the keys of an earlier release if there are any",
        )
        .advise(Remedy::Wait),
        Some(id) if id == node.members.me() || cannot_commit => {
            let name = if cannot_commit { node.members.name(id) } else { "this node" };
            because(&format!("{name} is elected, but no majority stores its entries"))
                .advise(Remedy::by_hand("check disks and network"))
        }
        Some(id) => {
            because(&format!("this node can't reach the leader {id}")).advise(Remedy::CheckNetwork)
        }
    })
}

/// Whether elections fail because the voting members are no quorum of a configuration that is only in the log.
fn lacks_quorum_of_change(node: &Node) -> bool {
    node.strong.replicator.elections.are_stuck(node.strong.log())
        && !Quorums::of(node.raft().configuration()).is_met(node.peers.voting())
}

/// Describes the problem if the leader has been in one turn for long. This node stays ready, so that an operator can
/// reach it.
fn busy_problem(node: &Node, now: Now, hides_clients: bool) -> Option<(Kind, Advice)> {
    const SECONDS_MIN: u64 = 3;
    let leader = node.raft().leader()?;
    let turn = node.peers.get(leader)?.busy(now.mono)?;
    let seconds =
        Some(now.mono.since(turn.since).0 / 1000).filter(|seconds| *seconds >= SECONDS_MIN)?;
    let mut text =
        format!("the leader {} has been busy for {seconds} s", node.members.name(leader));
    if let Some(command) = turn.frame.task.and_then(|task| task.command) {
        text += &format!(" with {}", command.to_uppercase().replace('|', " "));
    }
    if let Some(client) = client_of_busy(node, &turn.frame).filter(|_| !hides_clients) {
        text += &format!(" from {client}");
    }
    let (first, second) = match turn.frame.task {
        Some(task) if task.script.is_some() => {
            (Remedy::by_hand("send SCRIPT KILL to this node"), "force a failover")
        }
        Some(_) => (Remedy::Wait, "force a failover"),
        None => (Remedy::Wait, "kill its process"),
    };
    let advice = Advice::new(text).note(", and requests wait for it").advise(first);
    Some((Kind::LeaderBusy, advice.or(Remedy::by_hand(second))))
}

/// Describes the client whose request a busy leader runs. Only the client's own node knows its address.
fn client_of_busy(node: &Node, frame: &Busy) -> Option<String> {
    let Some(request) = frame.request else { return Some(frame.task?.client?.to_string()) };
    if let Some(link) = node.strong.sessions.client_of(request, node.strong.log()) {
        return Some(node.clients.table.get(link)?.client_info.addr().to_string());
    }
    let member = request.follower().and_then(|id| node.configuration().get(id));
    Some(format!("a client of {}", member.map_or("another shard", |member| &member.name)))
}

/// Describes the refusal of a snapshot, and what to do.
pub(crate) fn describe_refused_snapshot(overflow: Overflow) -> Advice {
    let text = format!(
        "the leader's snapshot does not fit in memory: {overflow}. This node has kept its files, and tries again \
         every {} s",
        SNAPSHOT_PAUSE.0 / 1000
    );
    let steps = "give it as much memory as the other members have (max-process-memory, or its container) and \
                 their max-spill, or delete keys";
    Advice::by_hand(text, steps)
}

/// Describes the problem if this node is still catching up. A missing majority is reported as a different problem.
fn catch_up_problem(node: &Node) -> Option<Advice> {
    let admission = &node.clients.accounts.admission;
    if !admission.serves() && !admission.awaits_dials() {
        let text =
            "this node fetches the users from the other members, and serves no client before";
        return Some(Advice::new(text).advise(Remedy::Wait));
    }
    if let Some(overflow) = node.capacity.loads.refused_snapshot() {
        return Some(describe_refused_snapshot(overflow));
    }
    (node.monitoring.observer.is_catching_up && node.cluster.votes() && node.peers.have_quorum())
        .then(|| {
            let weaker = for_weaker_keys(node, ", as may reads of the eventual database");
            Advice::new(format!(
                "this node fetches what was written while it was away; reads after READONLY \
                 may miss keys here{weaker}"
            ))
            .advise(Remedy::Wait)
        })
}
