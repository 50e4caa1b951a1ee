//! `/metrics`, in the text format of Prometheus.

use std::fmt::Display;

use crate::{
    admin::{histogram::Histogram, keyspace::numbered, lag::Behind, problems::Kind, view::View},
    capacity,
    peers::Peer,
};
use base::record::Db;

/// Error counters that are exported even at 0, because an alert notices the first error only if the counter existed
/// before.
const ALERTING_ERRORS: [&str; 4] = ["INDOUBT", "MISCONF", "NOREPLICAS", "OOM"];

type Labels<'a> = &'a [(&'a str, &'a str)];

/// The text so far, and the metric that is being written.
#[derive(Default)]
struct Metrics {
    text: String,
    name: &'static str,
}

impl Metrics {
    /// Starts a metric. Its type follows from its name, by the conventions of Prometheus.
    fn begin(&mut self, name: &'static str, help: &str) -> &mut Self {
        let kind = match name {
            _ if name.ends_with("_total") => "counter",
            _ if name.ends_with("_duration_seconds") => "histogram",
            _ => "gauge",
        };
        self.name = name;
        self.text += &format!("# HELP quorate_{name} {help}\n# TYPE quorate_{name} {kind}\n");
        self
    }

    fn sample(&mut self, suffix: &str, labels: Labels<'_>, value: impl Display) {
        let label = |(name, text): &(&str, &str)| {
            format!(
                "{name}=\"{}\"",
                text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
            )
        };
        let labels = labels.iter().map(label).collect::<Vec<_>>().join(",");
        let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
        self.text += &format!("quorate_{}{suffix}{labels} {value}\n", self.name);
    }

    fn is(&mut self, value: impl Display) {
        self.sample("", &[], value);
    }

    /// Writes a sample if the value is known.
    fn maybe(&mut self, value: Option<impl Display>) {
        value.into_iter().for_each(|value| self.is(value));
    }

    fn by<'a>(&mut self, label: &str, all: impl IntoIterator<Item = (&'a str, impl Display)>) {
        all.into_iter().for_each(|(text, value)| self.sample("", &[(label, text)], value));
    }

    fn histogram(&mut self, labels: Labels<'_>, histogram: &Histogram) {
        let bounds = histogram.bounds().map(|(micros, count)| (seconds(micros).to_string(), count));
        for (bound, count) in bounds.chain([("+Inf".to_owned(), histogram.count())]) {
            self.sample("_bucket", &[labels, &[("le", &bound)]].concat(), count);
        }
        self.sample("_sum", labels, seconds(histogram.sum_us));
        self.sample("_count", labels, histogram.count());
    }
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}

impl View<'_> {
    pub(super) fn metrics(&self, displacement: Option<&str>) -> String {
        let problems = self.problems(displacement);
        let mut out = Metrics::default();
        let labels = [
            ("version", env!("CARGO_PKG_VERSION")),
            ("node", self.members.name(self.members.me())),
        ];
        out.begin("info", "The release and the name of this node.").sample("", &labels, 1);
        out.begin("start_time_seconds", "When this node started.").is(self.stats.started_ms / 1000);
        out.begin("ready", "Whether /readyz says so.")
            .is(u8::from(self.unready(&problems).is_none()));
        let has =
            |name| (name, u8::from(problems.iter().any(|problem| problem.kind.name() == name)));
        out.begin("problem", "Whether this node has the problem.")
            .by("problem", Kind::NAMES.map(has));
        self.request_metrics(&mut out);
        self.cluster_metrics(&mut out);
        self.peer_metrics(&mut out);
        self.storage_metrics(&mut out);
        out.text
    }

    fn request_metrics(&self, out: &mut Metrics) {
        let (stats, traffic) = (self.stats, &self.stats.traffic);
        out.begin("commands_total", "Commands of clients. Rejected ones were not begun.");
        for (command, outcome, count) in self.observer.outcomes() {
            out.sample("", &[("command", command), ("outcome", outcome)], count);
        }
        let mut errors = std::collections::BTreeMap::from(ALERTING_ERRORS.map(|code| (code, 0)));
        errors.extend(&self.observer.errors);
        out.begin("errors_total", "Error replies by their first word.").by("code", errors);
        out.begin(
            "request_duration_seconds",
            "How long requests for keys waited for peers and disks.",
        );
        for db in Db::ALL {
            out.histogram(&[("level", db.name())], stats.load.histogram(db));
        }
        out.begin("requests_in_progress", "Requests that wait for a majority.")
            .is(self.in_progress.0);
        out.begin("lookups_total", "Reads of keys.")
            .by("outcome", [("hit", traffic.hits), ("miss", traffic.misses)]);
        out.begin("client_bytes_total", "Traffic of clients.")
            .by("direction", [("in", traffic.received), ("out", traffic.sent)]);
        out.begin("connections", "Open connections of clients.").is(self.clients.open);
        out.begin("connections_limit", "max-clients.").is(self.observer.settings.clients_max);
        out.begin("connections_accepted_total", "Connections so far.").is(stats.connections);
        out.begin("connections_refused_total", "Connections that were refused.")
            .is(stats.turned_away);
        out.begin("access_denied_total", "Failed logins and denied requests.")
            .by("reason", self.observer.acl_log.counts());
    }

    fn cluster_metrics(&self, out: &mut Metrics) {
        out.begin("members", "Nodes of the cluster.").is(self.members.len());
        out.begin("voters", "Voting nodes in reach.").is(self.peers.tally(self.cluster.votes()).0);
        let (raft, applied) = (self.strong.raft(), self.strong.applied());
        let elections = self.strong.elections();
        let leads = |id| (self.members.name(id), u8::from(raft.leader() == Some(id)));
        out.begin("leader", "Whether this node knows the member to lead.")
            .by("member", self.members.ids().map(leads));
        out.begin("term", "The term of Raft.").is(raft.term().0);
        out.begin("commit_index", "The last entry that this node knows to be committed.")
            .is(raft.leader_commit().0);
        out.begin("applied_index", "The last committed entry that it has applied.")
            .is(applied.index.0);
        out.begin("slots_led", "The slots of its shard if this node leads, else 0.")
            .is(self.slots_led(self.members.me()));
        out.begin("slots_without_leader", "The same if it knows no leader.")
            .is(self.slots_vacant());
        out.begin("elections_total", "Elections that it has begun.").is(elections);
        out.begin("shard_id", "The number of this node's shard.")
            .is(self.strong.committed_layout().map_or(0, |layout| layout.me.0));
        self.shard_figures()
            .into_iter()
            .for_each(|(name, help, value)| out.begin(name, help).is(value));
        out.begin("cross_slot_requests_total", "Requests that a second shard would refuse.")
            .is(self.cross_slot_requests());
    }

    fn peer_metrics(&self, out: &mut Metrics) {
        let peers = || self.peers.iter().map(|peer| (self.members.name(peer.id), peer));
        let each = |of: fn(&Peer, Behind) -> u64| {
            peers().map(move |(name, peer)| (name, of(peer, Behind::of(peer, self.strong))))
        };
        out.begin("peer_up", "Whether the peer is connected.")
            .by("peer", each(|peer, _| peer.links.is_live().into()));
        out.begin(
            "peer_catching_up",
            "Whether it may lack more than its lag in records and bytes.",
        )
        .by("peer", each(|peer, behind| behind.is_catching_up(peer).into()));
        let entries = |(name, peer)| Some((name, Behind::of(peer, self.strong).entries?));
        out.begin("peer_lag_entries", "Entries of the log that it lacks. Only the leader tells.")
            .by("peer", peers().filter_map(entries));
        out.begin("peer_lag_records", "Records and entries that it has not acknowledged.").by(
            "peer",
            each(|peer, behind| peer.stream.outbox.frames() as u64 + behind.entries.unwrap_or(0)),
        );
        out.begin("peer_lag_bytes", "Bytes that it has not acknowledged.")
            .by("peer", each(|_, behind| behind.bytes));
        let ages = peers().zip(&self.stats.lags);
        let ages = ages.map(|((name, peer), lag)| {
            (name, lag.age(self.now.mono, peer, self.strong).0 as f64 / 1e3)
        });
        out.begin("peer_lag_seconds", "For how long it has been lacking something.")
            .by("peer", ages);
        let offset = |(name, peer): (_, &Peer)| {
            Some((name, self.peers.clock.offset_ms(peer.id)? as f64 / 1e3))
        };
        out.begin("peer_clock_offset_seconds", "By how much its clock is ahead of this node's.")
            .by("peer", peers().filter_map(offset));
    }

    fn storage_metrics(&self, out: &mut Metrics) {
        let (store, checkpoint) = (&self.replica.store, self.checkpoint);
        let (measured, limit) =
            (self.stats.load.measured.unwrap_or_default(), self.observer.settings.memory_max);
        let (logged, (free, total)) =
            (self.replica.group_commit.logged(), measured.space.bytes.unzip());
        out.begin("keys", "Keys with a value.")
            .by("level", Db::ALL.map(|db| (db.name(), store.live(db))));
        out.begin("database_keys", "The same by the number of their database.");
        for db in numbered(store, self.strong.all_are_strong()) {
            out.sample("", &[("db", &db.number.to_string()), ("level", db.level.name())], db.keys);
        }
        out.begin("tombstones", "Deleted keys that are remembered.")
            .by("level", Db::ALL.map(|db| (db.name(), store.tombstones(db))));
        out.begin("evicted_keys_total", "Keys that this node has evicted.")
            .is(self.capacity.eviction.evicted);
        out.begin("memory_bytes", "Memory of the process.").by("purpose", self.memory_by_purpose());
        out.begin("memory_counted_bytes", "What counts against max-memory.")
            .is(capacity::counted(store));
        out.begin("memory_limit_bytes", "max-memory.").maybe((limit > 0).then_some(limit));
        out.begin("log_sync_duration_seconds", "Syncs of the log.")
            .histogram(&[], &measured.log_syncs);
        out.begin("log_written_bytes_total", "Bytes written to the log.").is(logged);
        out.begin("log_size_bytes", "The log since the last checkpoint.")
            .is(checkpoint.log_size(logged));
        out.begin("checkpoint_size_bytes", "The last checkpoint.").is(checkpoint.last_size());
        out.begin("checkpoints_total", "Completed checkpoints.").is(checkpoint.completed());
        out.begin("disk_free_bytes", "Free space on the disk of the data directory.").maybe(free);
        out.begin("disk_size_bytes", "The size of that disk.").maybe(total);
        out.begin("cpu_seconds_total", "Processor time of the process.")
            .maybe(measured.processor_us.map(|(user, system)| seconds(user + system)));
        out.begin(
            "certificate_expiry_time_seconds",
            "When the first certificate of tls-cert and tls-ca expires.",
        )
        .maybe(measured.certificate_ends.first_s());
    }
}
