//! The statistics of one node at one moment, from its INFO and STATUS. Anything that the node does not report is
//! `None`.

use crate::cli::{
    admin::shards,
    client::{Connection, Value},
};
use data::store::strong::StrongDb;
use std::{collections::BTreeMap, io, time::Instant};

/// The consistency levels.
pub(super) const LEVELS: [&str; 3] = ["strong", "quorum", "eventual"];
/// Minimum number of seconds between two samples for a rate to be computed.
const SECONDS_MIN: f64 = 0.04;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sample {
    pub(super) at: Instant,
    fields: BTreeMap<String, String>,
    status: Status,
    /// The names of the nodes of all shards, if there are several.
    pub(super) nodes_of_shards: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Status {
    name: Option<String>,
    own: Option<String>,
    stuck: Option<String>,
    warnings: Vec<String>,
    moves: Option<String>,
    shard_problems: Vec<String>,
    members: Vec<Member>,
}

/// One member, as a node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: String,
    /// The member's state, such as "up, voting", "suspect, voting" or "unreachable".
    pub(super) state: String,
    /// Number of bytes that the member has not acknowledged; `None` for the reporting node itself.
    pub(super) lag_bytes: Option<u64>,
    /// Number of log entries that the member lacks, if the reporting node is the leader.
    pub(super) entries: Option<u64>,
    /// Whether the member lacks more than those bytes, and is catching up through a repair pass or a snapshot.
    pub(super) behind: bool,
}

impl Member {
    /// Whether the reporting node gets no answer from the member.
    pub(super) fn is_suspect(&self) -> bool {
        self.state.starts_with("suspect") || self.state.starts_with("unreachable")
    }
}

impl Sample {
    pub(crate) fn take(connection: &mut Connection) -> io::Result<Self> {
        let info = text(&connection.call_checked(&["INFO"])?)?;
        let status = text(&connection.call_checked(&["STATUS"])?)?;
        Ok(Self::read(Instant::now(), &info, &status))
    }

    /// Like `take`, but also lists the nodes of all shards, unless the user may not ask for them.
    pub(super) fn take_with_shards(connection: &mut Connection) -> io::Result<Self> {
        let mut sample = Self::take(connection)?;
        if sample.shard().is_some() {
            let list = connection.call(&["SHARDS", "JSON"])?;
            let list: serde_json::Value =
                serde_json::from_slice(list.text().unwrap_or_default()).unwrap_or_default();
            sample.nodes_of_shards = shards::nodes(&list).map(str::to_owned).collect();
        }
        Ok(sample)
    }

    fn read(at: Instant, info: &str, status: &str) -> Self {
        let fields = info.lines().filter_map(|line| line.split_once(':'));
        let fields = fields.map(|(name, value)| (name.to_owned(), value.trim().to_owned()));
        Self {
            at,
            fields: fields.collect(),
            status: read_status(status),
            nodes_of_shards: Vec::new(),
        }
    }

    /// Returns a numeric field of INFO.
    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.fields.get(name)?.parse().ok()
    }

    /// Returns the number named `part` in a field of INFO like `count=3,p50=17`.
    pub(crate) fn part(&self, name: &str, part: &str) -> Option<u64> {
        let parts = self.fields.get(name)?.split(',');
        let value = parts.filter_map(|field| field.split_once('=')).find(|(key, _)| *key == part);
        value?.1.parse().ok()
    }

    /// Returns how much a counter of INFO has risen per second since an earlier sample, or `None` if the node was
    /// restarted meanwhile.
    pub(super) fn rate(&self, earlier: &Self, name: &str) -> Option<f64> {
        let increase = self.increase(earlier, name)?;
        let seconds = (self.at - earlier.at).as_secs_f64();
        (seconds >= SECONDS_MIN).then(|| increase as f64 / seconds)
    }

    pub(super) fn increase(&self, earlier: &Self, name: &str) -> Option<u64> {
        let incarnation = |sample: &Self| sample.fields.get("incarnation").cloned();
        if incarnation(self) != incarnation(earlier) {
            return None;
        }
        self.number(name)?.checked_sub(earlier.number(name)?)
    }

    /// The number of keys in all databases.
    pub(super) fn keys(&self) -> u64 {
        let numbered = (0..StrongDb::COUNT).filter_map(|db| self.part(&format!("db{db}"), "keys"));
        let named = LEVELS.iter().filter_map(|level| self.number(&format!("keys_{level}")));
        numbered.chain(named).sum()
    }

    /// The name of the leader that the node knows.
    pub(super) fn leader(&self) -> Option<&str> {
        self.fields.get("leader").map(String::as_str).filter(|name| !name.is_empty())
    }

    /// Whether this node is the leader.
    pub(super) fn is_leader(&self) -> bool {
        self.leader().is_some() && self.leader() == self.name()
    }

    /// The node's warnings: that it has no leader, or that its strong databases differ from those of its peers.
    pub(super) fn warnings(&self) -> &[String] {
        &self.status.warnings
    }

    /// The id of the node's shard, or `None` if the cluster has only one.
    pub(super) fn shard(&self) -> Option<u64> {
        self.number("shard_id")
    }

    /// The progress of slot moves, if there are any.
    pub(super) fn moves(&self) -> Option<&str> {
        self.status.moves.as_deref()
    }

    /// The problems that the node reports about other shards or slot moves.
    pub(super) fn shard_problems(&self) -> &[String] {
        &self.status.shard_problems
    }

    /// The node's name in the cluster.
    pub(super) fn name(&self) -> Option<&str> {
        self.status.name.as_deref()
    }

    /// The state of the node: "voting", for example.
    pub(crate) fn state(&self) -> Option<&str> {
        self.status.own.as_deref()
    }

    /// What keeps the node from voting, if anything.
    pub(super) fn stuck(&self) -> Option<&str> {
        self.status.stuck.as_deref()
    }

    /// All members, as this node sees them.
    pub(crate) fn members(&self) -> &[Member] {
        &self.status.members
    }
}

fn text(value: &Value) -> io::Result<String> {
    let bytes = value.text().ok_or_else(|| io::Error::other("the answer is not text"))?;
    Ok(String::from_utf8_lossy(bytes).into_owned())
}

fn read_status(text: &str) -> Status {
    let mut status = Status::default();
    for line in text.lines() {
        let Some((word, rest)) = line.split_once(' ') else { continue };
        let rest = rest.trim();
        match word {
            "node" => {
                if let Some((who, state)) = rest.split_once(", ") {
                    status.name = who.split_whitespace().nth(1).map(str::to_owned);
                    status.own = Some(state.to_owned());
                }
            }
            "stuck" => status.stuck = Some(rest.to_owned()),
            "outage" | "databases" => status.warnings.push(rest.to_owned()),
            "moves" => status.moves = Some(rest.to_owned()),
            "shards" => status.shard_problems.push(rest.to_owned()),
            "member" => status.members.extend(read_member(rest)),
            _ => {}
        }
    }
    status
}

/// Parses a line like `n1 localhost:9001: up, voting, 2 entries and 90 bytes behind`.
fn read_member(line: &str) -> Option<Member> {
    let (who, what) = line.split_once(": ")?;
    let name = who.split_whitespace().nth(1)?.to_owned();
    // Releases before Raft say how many slots each member leads.
    let is_state =
        |part: &&str| !part.starts_with("leads") && !part.contains(|c: char| c.is_ascii_digit());
    let state = what.split(", ").take_while(is_state).collect::<Vec<_>>().join(", ");
    let count = |unit| what.split_once(unit)?.0.rsplit(' ').next()?.parse().ok();
    let (lag_bytes, entries) = (count(" bytes behind"), count(" entries"));
    Some(Member { name, state, lag_bytes, entries, behind: what.contains(" catch") })
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use super::*;

    pub(crate) const STATUS: &str = "\
node       n0 localhost:9000, voting
majority   reached: 2 of 3 nodes vote, 2 needed
stuck      something is in the way
leader     n0 localhost:9000, term 3
requests  0 in progress with 0 bytes, 0 waiting for a leader
member     n0 localhost:9000: this node, voting, leads
member     n1 localhost:9001: suspect, voting, 4 entries and 512 bytes behind, catching up
member     n2 localhost:9002: up, recovering, leads 0 slots, 0 bytes behind
";

    pub(crate) fn sample(at: Instant, operations: u64, incarnation: u64) -> Sample {
        let info = format!(
            "# Server\r\nincarnation:{incarnation}\r\n\r\n# Load\r\nrequests_strong:{operations}\r\n\
             requests_quorum:0\r\nrequests_eventual:5\r\n\
             latency_us_strong:count=9,p50=400,p99=2500,p999=9000,max=9100\r\nlog_syncs:{operations}\r\n\
             log_sync_us:{}\r\nused_memory_rss:52428800\r\nslots_led:16384\r\nleader:localhost:9000\r\nterm:3\r\n\
             db0:keys=7,expires=0,avg_ttl=0\r\ndb15:keys=2,expires=0,avg_ttl=0\r\nkeys_quorum:1\r\n",
            operations * 1500
        );
        Sample::read(at, &info, STATUS)
    }

    #[test]
    fn unknown_figures_are_none() {
        let now = Instant::now();
        let (first, second) = (sample(now, 100, 1), sample(now + Duration::from_secs(2), 500, 1));
        assert_eq!(second.rate(&first, "requests_strong"), Some(200.0));
        assert_eq!(second.increase(&first, "log_sync_us"), Some(600_000));
        assert_eq!(second.part("latency_us_strong", "p99"), Some(2500));
        assert_eq!(second.keys(), 10);
        for name in ["requests_none", "role"] {
            assert_eq!(second.rate(&first, name), None);
        }
        assert_eq!(second.part("latency_us_quorum", "p99"), None);
        let restarted = sample(now + Duration::from_secs(4), 900, 2);
        assert_eq!(restarted.rate(&second, "requests_strong"), None, "it counts from zero again");
    }

    #[test]
    fn members_are_read_from_status() {
        let sample = sample(Instant::now(), 1, 1);
        assert_eq!(sample.name(), Some("localhost:9000"));
        assert_eq!(
            (sample.state(), sample.stuck()),
            (Some("voting"), Some("something is in the way"))
        );
        let seen: Vec<_> =
            sample.members().iter().map(|m| (m.name.as_str(), m.is_suspect())).collect();
        let expected =
            [("localhost:9000", false), ("localhost:9001", true), ("localhost:9002", false)];
        assert_eq!(seen, expected);
        let lag_bytes: Vec<_> = sample.members().iter().map(|m| (m.lag_bytes, m.behind)).collect();
        assert_eq!(lag_bytes, [(None, false), (Some(512), true), (Some(0), false)]);
        let reported: Vec<_> =
            sample.members().iter().map(|m| (m.state.as_str(), m.entries)).collect();
        assert_eq!(
            reported,
            [("this node, voting", None), ("suspect, voting", Some(4)), ("up, recovering", None)]
        );
    }
}
