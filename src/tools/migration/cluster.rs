//! Finds the primaries of a Redis Cluster, and checks whether scanning all of them finds every key.
//!
//! The scans find every key if each slot stays at one primary. What a node reports about the others may be out of date,
//! so each primary is asked for its own slots, before and after the import. Each message returned here continues a
//! sentence that begins with the name of the source.

use base::slot::SLOTS;
use client::{ConnectOptions, Target, Value, elements, text_field};
use tool::Failure;

use crate::scan::Server;

/// Number of fields before the slots in a line of CLUSTER NODES.
pub(crate) const FIELDS_BEFORE_SLOTS: usize = 8;
/// The states of the migrations that Valkey still lists after their end.
const ENDED_STATES: [&str; 3] = ["cancelled", "failed", "success"];

pub(crate) struct Cluster {
    pub(crate) primaries: Vec<Target>,
    /// The slots that each primary reported before the import.
    owned: Vec<OwnedSlots>,
}

/// What a node reports about its own slots.
#[derive(Debug, Default, PartialEq, Eq)]
struct OwnedSlots {
    /// The first and the last slot of each range.
    ranges: Vec<(u32, u32)>,
    is_moving: bool,
}

impl Cluster {
    /// Finds the primaries of the cluster that `server` belongs to. Returns `None` if the user may not run CLUSTER
    /// SLOTS or CLUSTER NODES.
    pub(crate) fn find(
        source: &Target,
        server: &mut Server,
        options: &ConnectOptions,
    ) -> Result<Option<Self>, Failure> {
        let (Some(slots), Some(_)) = (server.cluster("SLOTS")?, server.cluster("NODES")?) else {
            return Ok(None);
        };
        let mut cluster = Self { primaries: Vec::new(), owned: Vec::new() };
        for (host, port) in primaries(&slots).ok_or_else(|| server.unexpected(&slots))? {
            let host = if host.is_empty() { &source.host } else { host };
            let primary = Target::parse_with(host, Some(port))?;
            if !cluster.primaries.contains(&primary) {
                cluster.primaries.push(primary);
            }
        }
        cluster.owned = cluster.fetch_slots(options)?;
        Ok(Some(cluster))
    }

    /// Returns the slots of the primary with this index.
    pub(crate) fn slots_of(&self, primary: usize) -> impl Iterator<Item = u32> {
        self.owned[primary].ranges.iter().flat_map(|(first, last)| *first..=*last)
    }

    /// Returns the first and the last slot of each range, for each of the primaries.
    pub(crate) fn slots(&self) -> impl Iterator<Item = &[(u32, u32)]> {
        self.owned.iter().map(|own_slots| own_slots.ranges.as_slice())
    }

    /// Returns why the import may miss keys, as far as that is known before it starts.
    pub(crate) fn why_unstable(&self) -> Option<String> {
        let why = self.why_unsettled()?;
        Some(format!("{why}, so keys may be missed; wait until `redis-cli --cluster check` passes"))
    }

    /// Like `why_unstable`, without the advice.
    pub(crate) fn why_unsettled(&self) -> Option<String> {
        why_unstable(&self.owned)
    }

    /// Returns why the finished import may have missed keys, if the slots of a primary have changed since it started.
    pub(crate) fn why_incomplete(
        &self,
        options: &ConnectOptions,
    ) -> Result<Option<String>, Failure> {
        let why = "is a Redis Cluster that moved slots or changed a primary during the import, so keys may be \
                   missing; import it again";
        Ok((self.fetch_slots(options)? != self.owned).then(|| why.to_owned()))
    }

    fn fetch_slots(&self, options: &ConnectOptions) -> Result<Vec<OwnedSlots>, Failure> {
        let fetch = |primary| {
            let mut server = Server::connect(primary, options)?;
            let nodes = server.cluster("NODES")?.unwrap_or(Value::Null);
            let own_slots =
                nodes.text().and_then(|text| OwnedSlots::read(str::from_utf8(text).ok()?));
            let mut own_slots = own_slots.ok_or_else(|| server.unexpected(&nodes))?;
            own_slots.is_moving |= is_migrating_atomically(&mut server)?;
            Ok(own_slots)
        };
        self.primaries.iter().map(fetch).collect()
    }
}

impl OwnedSlots {
    /// Parses the node's own line in the reply to CLUSTER NODES. A slot that is being migrated is in brackets.
    fn read(nodes: &str) -> Option<Self> {
        let is_own =
            |line: &&str| line.split(' ').nth(2).is_some_and(|flags| flags.contains("myself"));
        let mut own_slots = Self::default();
        for slots in nodes.lines().find(is_own)?.split_whitespace().skip(FIELDS_BEFORE_SLOTS) {
            if slots.starts_with('[') {
                own_slots.is_moving = true;
            } else {
                let (first, last) = slots.split_once('-').unwrap_or((slots, slots));
                let range = first.parse().ok().zip(last.parse().ok());
                own_slots
                    .ranges
                    .push(range.filter(|(first, last)| first <= last && *last < SLOTS)?);
            }
        }
        Some(own_slots)
    }
}

/// Whether a node's reply to CLUSTER NODES shows that it has exactly these slots, and migrates none key by key.
pub(crate) fn keeps_slots(nodes: &Value, ranges: &[(u32, u32)]) -> bool {
    OwnedSlots::read(&nodes.lossy_text()).is_some_and(|own| !own.is_moving && own.ranges == ranges)
}

/// Whether a primary takes part in an atomic slot migration of Redis 8.4 or Valkey 9. CLUSTER NODES omits those.
fn is_migrating_atomically(server: &mut Server) -> Result<bool, Failure> {
    if server.state()?.is_valkey() {
        let migrations = server.cluster("GETSLOTMIGRATIONS")?.unwrap_or(Value::Null);
        let has_ended = |migration| ENDED_STATES.contains(&text_field(migration, "state").as_str());
        return Ok(!elements(&migrations).iter().all(has_ended));
    }
    let info = server.cluster("INFO")?.unwrap_or(Value::Null);
    Ok(info.info_field("cluster_slot_migration_active_tasks").is_some_and(|count| count != "0"))
}

fn why_unstable(owned: &[OwnedSlots]) -> Option<String> {
    let mut owners = vec![0_usize; SLOTS as usize];
    for (first, last) in owned.iter().flat_map(|own_slots| &own_slots.ranges) {
        (*first..=*last).for_each(|slot| owners[slot as usize] += 1);
    }
    let state = match owners.iter().filter(|count| **count != 1).count() {
        0 if owned.iter().any(|own_slots| own_slots.is_moving) => "is moving slots".to_owned(),
        0 => return None,
        odd => format!("has no primary, or several, for {odd} of its slots"),
    };
    Some(format!("is a Redis Cluster that {state}"))
}

/// Returns the host and port of the primary of each range in a reply to CLUSTER SLOTS. An empty host means the host of
/// the node that replied.
fn primaries(slots: &Value) -> Option<Vec<(&str, u16)>> {
    fn primary(range: &Value) -> Option<(&str, u16)> {
        let Value::Array(range) = range else { return None };
        let Value::Array(node) = range.get(2)? else { return None };
        let [host, Value::Integer(port), ..] = node.as_slice() else { return None };
        str::from_utf8(host.text().unwrap_or_default()).ok().zip(u16::try_from(*port).ok())
    }
    let Value::Array(ranges) = slots else { return None };
    ranges.iter().map(primary).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own_slots(slots: &str) -> Option<OwnedSlots> {
        OwnedSlots::read(&format!(
            "a 10.0.0.1:1@2 master - 0 0 1 connected 7\nb :3@4 myself,master - 0 0 2 connected {slots}\n"
        ))
    }

    #[test]
    fn each_slot_must_rest_at_one_primary() {
        for (slots, why) in [
            (["0-99 101", "100 102-16383"], None),
            (["0-99", "101-16383"], Some("for 1 of its slots")),
            (["0-101", "100-16383"], Some("for 2 of its slots")),
            (["0-99 [99->-a]", "100-16383"], Some("is moving slots")),
        ] {
            let report = why_unstable(&slots.map(|slots| own_slots(slots).unwrap()));
            assert_eq!(report.is_some(), why.is_some(), "{slots:?}");
            assert!(report.unwrap_or_default().contains(why.unwrap_or_default()), "{slots:?}");
        }
        assert_eq!(["16384", "5-4", "x"].map(own_slots), [None, None, None]);
    }
}
