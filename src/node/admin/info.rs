//! The INFO command.

use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{
    keyspace::{Numbered, numbered},
    leader::{leader, slots_led, slots_vacant},
    shards::{cross_slot_requests, shard_figures},
    status::Part,
};
use crate::{
    Node, capacity,
    conn::Role,
    monitoring::{lag::Behind, lines::line},
    numbering,
};
use base::time::Now;
use base::{proto::Args, record::Db};
use data::command::about::REDIS_VERSION;
use data::messages::Topic;
use leaderless::hlc_ms;

/// When INFO is asked, and on which port.
#[derive(Clone, Copy)]
pub(crate) struct Asker<'a> {
    pub(crate) now: Now,
    /// The role that this node shows on that port.
    pub(crate) role: &'a Role,
    pub(crate) speaks_cluster: bool,
}

/// Writes the lines of one section.
type Section = fn(&Node, Asker<'_>, &mut String);

/// Returns the requested sections as `name:value` lines, or the default sections if none is named.
pub(crate) fn render(node: &Node, asker: Asker<'_>, sections: Args<'_>) -> String {
    let usual: [(&str, Section); 12] = [
        ("Server", server),
        ("Clients", clients),
        ("Memory", memory),
        ("Persistence", persistence),
        ("Stats", stats),
        ("Load", load),
        ("Replication", replication),
        ("CPU", |node, _, text| node.monitoring.stats.load.write_processor(text)),
        ("Cluster", cluster),
        ("Strong", strong),
        ("Errorstats", |node, _, text| node.monitoring.observer.write_errors(text)),
        ("Keyspace", keyspace),
    ];
    let others: [(&str, Section); 1] =
        [("Commandstats", |node, _, text| node.monitoring.observer.write_calls(text))];
    let asked =
        |word: &str| sections.iter().any(|section| section.eq_ignore_ascii_case(word.as_bytes()));
    let all = asked("all") || asked("everything");
    let default = all || asked("default") || sections.is_empty();
    let mut text = String::new();
    let usual = usual.into_iter().map(|section| (section, default));
    for ((name, write), wanted) in usual.chain(others.into_iter().map(|section| (section, all))) {
        if wanted || asked(name) {
            if !text.is_empty() {
                text.push_str("\r\n");
            }
            line(&mut text, format_args!("# {name}"));
            write(node, asker, &mut text);
        }
    }
    text
}

fn server(node: &Node, Asker { now, speaks_cluster, .. }: Asker<'_>, text: &mut String) {
    let members = &node.members;
    let replica = &node.replica;
    let stats = &node.monitoring.stats;
    let clock = &node.replica.wall_clock;
    let uptime = now.mono.since(stats.started).0 / 1000;
    let (cluster, incarnation) = (members.cluster_id(), replica.incarnation());
    let me = members.name(members.me());
    line(text, format_args!("redis_version:{REDIS_VERSION}"));
    line(text, format_args!("quorate_version:{}", env!("CARGO_PKG_VERSION")));
    let mode = if speaks_cluster { "cluster" } else { "standalone" };
    line(text, format_args!("redis_mode:{mode}"));
    line(text, format_args!("arch_bits:{}", usize::BITS));
    stats.load.write_process(text);
    // Each incarnation gets a new `run_id`.
    let identity = [cluster, me.len() as u64, incarnation, stats.started_ms];
    let identity = identity.map(u64::to_le_bytes).concat();
    let run_id =
        (xxh3_128_with_seed(&identity, 1), xxh3_128_with_seed(me.as_bytes(), incarnation) as u32);
    line(text, format_args!("run_id:{:032x}{:08x}", run_id.0, run_id.1));
    line(text, format_args!("tcp_port:{}", host_and_port(me).1));
    line(text, format_args!("server_time_usec:{}", clock.shown_ms(now.mono) * 1000));
    line(text, format_args!("uptime_in_seconds:{uptime}"));
    line(text, format_args!("uptime_in_days:{}", uptime / (24 * 60 * 60)));
    line(text, format_args!("node:{me}"));
    line(text, format_args!("cluster_id:{cluster:016x}"));
    if let Some(identity) = node.cluster.identity() {
        line(text, format_args!("cluster_identity:{identity}"));
    }
    line(text, format_args!("trusts_network:{}", u8::from(node.setup.access.trusts_network)));
    line(text, format_args!("incarnation:{incarnation}"));
    // Zero while a majority agrees with our clock.
    line(text, format_args!("clock_ahead_ms:{}", clock.ahead_ms()));
    line(text, format_args!("clock_wrong:{}", u8::from(clock.is_wrong())));
}

fn host_and_port(name: &str) -> (&str, &str) {
    let (host, port) = name.rsplit_once(':').unwrap_or((name, "0"));
    (host.trim_start_matches('[').trim_end_matches(']'), port)
}

fn clients(node: &Node, _: Asker<'_>, text: &mut String) {
    line(text, format_args!("connected_clients:{}", node.clients.census(&node.strong).open));
    line(text, format_args!("blocked_clients:{}", node.clients.census(&node.strong).blocked));
    line(text, format_args!("pubsub_clients:{}", node.clients.listeners.subscribers.len()));
    line(text, format_args!("tracking_clients:{}", node.clients.listeners.trackers.len()));
    line(text, format_args!("maxclients:{}", node.monitoring.observer.settings.clients_max));
    let (all, until_deleted) = node.strong.blocking_keys();
    line(text, format_args!("total_blocking_keys:{all}"));
    line(text, format_args!("total_blocking_keys_on_nokey:{until_deleted}"));
}

fn memory(node: &Node, _: Asker<'_>, text: &mut String) {
    let (store, settings) = (&node.replica.store, &node.monitoring.observer.settings);
    node.monitoring.stats.load.write_memory(settings.memory_max, text);
    let bytes: u64 = Db::ALL.into_iter().map(|db| store.bytes(db)).sum();
    // Keys, values and versions, without the overhead of tables and buffers.
    line(text, format_args!("used_memory_dataset:{bytes}"));
    line(text, format_args!("number_of_cached_scripts:{}", node.clients.accounts.scripts.len()));
    line(text, format_args!("maxmemory_policy:{}", settings.policy));
    let counted = capacity::counted(store);
    line(text, format_args!("mem_counted_for_evict:{counted}"));
    line(text, format_args!("mem_replication_backlog:{}", node.strong.entries_size()));
    line(text, format_args!("mem_undo:{}", store.strong.overhead()));
    if let Some(resident) = node.monitoring.stats.load.resident() {
        line(text, format_args!("mem_not_counted_for_evict:{}", resident.saturating_sub(counted)));
    }
}

fn cluster(_: &Node, Asker { speaks_cluster, .. }: Asker<'_>, text: &mut String) {
    line(text, format_args!("cluster_enabled:{}", u8::from(speaks_cluster)));
}

fn persistence(node: &Node, _: Asker<'_>, text: &mut String) {
    let (checkpoint, group_commit) = (&node.checkpoint, &node.replica.group_commit);
    let saving = u8::from(!checkpoint.is_idle());
    let percent = checkpoint.percent(node.replica.store.slots());
    let space = node.capacity.disk.space;
    let [saves, writes] = [checkpoint.has_no_room, node.capacity.disk.is_full(&node.replica.store)]
        .map(|no| if no { "err" } else { "ok" });
    // In Redis' fields the log is the append-only file, and a checkpoint is the snapshot.
    line(text, format_args!("loading:0"));
    line(text, format_args!("rdb_changes_since_last_save:{}", node.strong.unsaved()));
    line(text, format_args!("rdb_bgsave_in_progress:{saving}"));
    line(text, format_args!("rdb_last_save_time:{}", checkpoint.completed_at_ms() / 1000));
    line(text, format_args!("rdb_last_bgsave_status:{saves}"));
    line(text, format_args!("rdb_saves:{}", checkpoint.completed()));
    line(text, format_args!("aof_enabled:1"));
    line(text, format_args!("aof_rewrite_in_progress:{saving}"));
    line(text, format_args!("aof_last_bgrewrite_status:{saves}"));
    line(text, format_args!("aof_last_write_status:{writes}"));
    line(text, format_args!("log_bytes:{}", checkpoint.log_size(group_commit.logged())));
    line(text, format_args!("log_gathered_bytes:{}", group_commit.gathered()));
    line(text, format_args!("log_written_bytes:{}", group_commit.logged()));
    line(text, format_args!("checkpoint_percent:{percent}"));
    line(text, format_args!("checkpoint_bytes:{}", checkpoint.last_size()));
    if let Some((free, total)) = space.bytes {
        line(text, format_args!("disk_free_bytes:{free}"));
        line(text, format_args!("disk_total_bytes:{total}"));
    }
}

fn stats(node: &Node, _: Asker<'_>, text: &mut String) {
    let stats = &node.monitoring.stats;
    let observer = &node.monitoring.observer;
    let strong = &node.strong;
    let removal = &node.gc.sweeper;
    let expired = strong.expired() + removal.removed().expired;
    line(text, format_args!("total_connections_received:{}", stats.connections));
    line(text, format_args!("total_commands_processed:{}", observer.calls()));
    stats.traffic.write(text);
    line(text, format_args!("rejected_connections:{}", stats.turned_away));
    line(text, format_args!("stalled_connections:{}", stats.stalled));
    line(
        text,
        format_args!("client_output_buffer_limit_disconnections:{}", stats.over_output_limit),
    );
    line(text, format_args!("evicted_clients:{}", stats.evicted_clients));
    line(text, format_args!("expired_keys:{}", expired.saturating_sub(stats.expired_before)));
    for (reason, count) in observer.acl_log.counts() {
        line(text, format_args!("acl_access_denied_{reason}:{count}"));
    }
    line(text, format_args!("evicted_keys:{}", node.capacity.eviction.evicted));
    let names = ["pubsub_channels", "pubsub_patterns", "pubsubshard_channels"];
    for (name, topic) in names.into_iter().zip(Topic::ALL) {
        line(text, format_args!("{name}:{}", strong.subscriptions().own().of(topic).len()));
    }
    let (keys, items, prefixes) = node.clients.listeners.trackers.counts();
    line(text, format_args!("tracking_total_keys:{keys}"));
    line(text, format_args!("tracking_total_items:{items}"));
    line(text, format_args!("tracking_total_prefixes:{prefixes}"));
    // There is no fork.
    line(text, format_args!("latest_fork_usec:0"));
    line(text, format_args!("stamps_refused_ahead:{}", stats.ahead));
    line(text, format_args!("total_error_replies:{}", observer.errors()));
}

fn load(node: &Node, Asker { now, .. }: Asker<'_>, text: &mut String) {
    node.monitoring.stats.load.write(now.mono, text);
}

fn replication(node: &Node, asker: Asker<'_>, text: &mut String) {
    let Asker { role, speaks_cluster, .. } = asker;
    if let Role::Replica { host, port, is_linked } = role {
        let link = if *is_linked { "up" } else { "down" };
        line(text, format_args!("role:slave"));
        line(text, format_args!("master_host:{host}"));
        line(text, format_args!("master_port:{port}"));
        line(text, format_args!("master_link_status:{link}"));
    } else {
        line(text, format_args!("role:master"));
    }
    if speaks_cluster && *role != Role::Master {
        line(text, format_args!("connected_slaves:0"));
    } else {
        replicas(node, asker, text);
    }
    line(text, format_args!("members:{}", node.members.len()));
    line(text, format_args!("peers_went_behind:{}", node.monitoring.stats.behind));
    removal(node, asker, text);
    for peer in node.peers.iter() {
        let name = node.members.name(peer.id);
        let link = if peer.links.dialed().is_some() { "up" } else { "down" };
        let Behind { bytes: lag, entries, is_far, .. } =
            Behind::of(peer.stream(&node.replica), &node.strong);
        let (behind, copied) = (u8::from(is_far), peer.stream(&node.replica).repair().copied());
        let entries = entries.map(|count| format!(",lag_entries={count}")).unwrap_or_default();
        line(
            text,
            format_args!(
                "peer{}:name={name},link={link},unacknowledged_bytes={lag},behind={behind},copied={copied}{entries}",
                peer.id.0
            ),
        );
    }
}

/// Writes the connected members in the format in which a Redis master lists its replicas. A member's offset is this
/// node's log offset minus the bytes that the member has not acknowledged.
fn replicas(node: &Node, Asker { now, .. }: Asker<'_>, text: &mut String) {
    let connected =
        || node.peers.iter().filter(|peer| peer.links.dialed().is_some() && peer.links.is_live());
    let logged = node.replica.group_commit.logged();
    let offset = if node.members.len() > 1 { logged } else { 0 };
    line(text, format_args!("connected_slaves:{}", connected().count()));
    for (index, peer) in connected().enumerate() {
        let (host, port) = host_and_port(node.members.name(peer.id));
        let behind = Behind::of(peer.stream(&node.replica), &node.strong);
        let state = if behind.is_far { "send_bulk" } else { "online" };
        let has = offset.saturating_sub(behind.bytes);
        let lag = now.mono.since(peer.links.alive_at()).0 / 1000;
        line(
            text,
            format_args!("slave{index}:ip={host},port={port},state={state},offset={has},lag={lag}"),
        );
    }
    line(text, format_args!("master_repl_offset:{offset}"));
}

/// Writes the fields that show whether tombstones of databases 1 and 2 can be removed. The GC watermark does not rise
/// while there are no writes. If it stays older than the oldest tombstone, the member in `tombstone_floor_held_by`
/// holds it back.
fn removal(node: &Node, Asker { now, .. }: Asker<'_>, text: &mut String) {
    let members = &node.members;
    let replica = &node.replica;
    let removal = &node.gc.sweeper;
    let (reach, removed) = (removal.reach(), removal.removed());
    let watermarks = &replica.watermarks();
    let state = match (watermarks.is_sound(), watermarks.is_whole()) {
        (_, true) => "promising",
        (true, false) => "waiting_for_members",
        (false, false) => "without_floor",
    };
    line(text, format_args!("tombstone_floor_state:{state}"));
    if reach > 0 {
        let age_ms = now.wall_ms.saturating_sub(hlc_ms(reach));
        line(text, format_args!("tombstone_floor_age_ms:{age_ms}"));
    }
    let oldest = Db::ALL.into_iter().filter(|db| *db != Db::STRONG);
    let oldest = oldest.map(|db| replica.store.oldest_dead(db)).min();
    if let Some(oldest) = oldest.filter(|oldest| *oldest < u64::MAX) {
        let age_ms = now.wall_ms.saturating_sub(hlc_ms(oldest));
        line(text, format_args!("tombstone_oldest_age_ms:{age_ms}"));
    }
    if let Some(slowest) = watermarks.slowest() {
        line(text, format_args!("tombstone_floor_held_by:{}", members.name(slowest)));
    }
    let horizon = &replica.horizon();
    line(text, format_args!("tombstone_horizon:{}", horizon.hlc()));
    line(text, format_args!("tombstone_horizon_behind:{}", u8::from(horizon.is_behind())));
    line(text, format_args!("unmerged_writes_saved:{}", node.gc.unmerged_count()));
    for db in Db::ALL {
        let (name, count) = (db.name(), replica.store.tombstones(db));
        line(text, format_args!("tombstones_{name}:{count}"));
    }
    line(text, format_args!("tombstones_removed:{}", removed.tombstones));
    line(text, format_args!("expired_removed:{}", removed.expired));
}

fn strong(node: &Node, _: Asker<'_>, text: &mut String) {
    let members = &node.members;
    let peers = &node.peers;
    let cluster = &node.cluster;
    let replica = &node.replica;
    let part = Part::own(&node.cluster);
    let (voters, _, needed) = peers.tally(cluster.votes());
    let (operations, size) = node.under_way();
    line(text, format_args!("state:{}", part.name().replace(' ', "_")));
    line(text, format_args!("cold_starts:{}", node.monitoring.stats.cold_starts));
    if let Some(obstacle) = cluster.obstacle() {
        line(text, format_args!("obstacle:{obstacle}"));
    }
    line(text, format_args!("majority_reached:{}", u8::from(voters >= needed)));
    line(text, format_args!("members_epoch:{}", members.configuration().epoch));
    line(
        text,
        format_args!("members_changing:{}", u8::from(members.configuration().is_changing())),
    );
    line(text, format_args!("voters:{voters}"));
    line(text, format_args!("voters_needed:{needed}"));
    log(node, text);
    line(text, format_args!("slots:{}", replica.store.slots()));
    line(text, format_args!("slots_led:{}", slots_led(node, members.me())));
    line(text, format_args!("slots_vacant:{}", slots_vacant(node)));
    for id in members.ids() {
        line(text, format_args!("slots_led_by_{id}:{}", slots_led(node, id)));
    }
    for (name, _, value) in shard_figures(node) {
        line(text, format_args!("{name}:{value}"));
    }
    line(text, format_args!("cross_slot_requests:{}", cross_slot_requests(node)));
    line(text, format_args!("highest_ballot:{}", node.strong.ballot()));
    line(text, format_args!("operations:{operations}"));
    line(text, format_args!("operations_bytes:{size}"));
    line(text, format_args!("operations_parked:{}", node.strong.waiting_for_leader()));
}

/// Writes the fields about the Raft log: the leader, the term and this node's progress.
fn log(node: &Node, text: &mut String) {
    let strong = &node.strong;
    let members = &node.members;
    let replica = &node.replica;
    let which = numbering::name(strong.all_are_strong());
    line(text, format_args!("strong_databases:{which}"));
    if let Some(shard_state) = replica.store.strong.sharded() {
        line(text, format_args!("shard_id:{}", shard_state.me));
    }
    // If all databases are strong, these two levels have no database number, so the Keyspace section omits them.
    for db in [Db::QUORUM, Db::EVENTUAL].into_iter().filter(|_| strong.all_are_strong()) {
        line(text, format_args!("keys_{}:{}", db.name(), replica.store.live(db)));
    }
    line(text, format_args!("leader:{}", leader(node).map_or("", |id| members.name(id))));
    line(text, format_args!("term:{}", strong.raft().term().0));
    line(text, format_args!("commit_index:{}", strong.raft().leader_commit().0));
    line(text, format_args!("applied_index:{}", strong.applied().index.0));
}

fn keyspace(node: &Node, Asker { now, .. }: Asker<'_>, text: &mut String) {
    for db in numbered(&node.replica.store, node.strong.all_are_strong()) {
        let Numbered { number, keys, expiring, average_end, .. } = db;
        let left = average_end.saturating_sub(now.wall_ms);
        line(text, format_args!("db{number}:keys={keys},expires={expiring},avg_ttl={left}"));
    }
}
