//! Recognizes a source that has lost its data, of which the target may have the only copy.

use base::slot::{SLOTS, Slot};
use client::{BUSY_TIMEOUT, LeaderClient, Nodes, Remote, Value, elements};
use tool::{Failure, output::keys};

use super::{
    copy::Loaded,
    halt::advice_for_standby,
    selection::Selection,
    source::Primary,
    status::{self, ShardStatus},
};

/// A primary that lacks fewer keys than this is copied anew without consent, unless the source has none at all.
const MISSING_KEYS_MIN: u64 = 10;

/// What a primary has before it is copied.
pub(crate) struct SourceSize<'a> {
    pub(super) primary: &'a Primary,
    /// The approximate number of keys to copy. `None` if the user may not run INFO.
    pub(super) keys: Option<u64>,
    /// The replication ids of the histories that it continues.
    pub(super) ids: Vec<String>,
    /// The databases that have keys.
    pub(crate) databases: Vec<u64>,
}

impl SourceSize<'_> {
    /// Takes the figures of the snapshot, because the primary may have restarted just before it.
    pub(super) fn on_loaded(&mut self, loaded: &Loaded) {
        self.keys = Some(loaded.keys);
        if !self.ids.contains(&loaded.position.id) {
            self.ids = vec![loaded.position.id.clone()];
        }
    }

    /// Whether the primary lacks more than half of the `copied` keys that the target has of it.
    fn lacks_most_of(&self, copied: u64) -> bool {
        let missing = copied.saturating_sub(self.keys.unwrap_or(0));
        missing >= MISSING_KEYS_MIN && missing > copied / 2
    }
}

pub(super) fn total_keys(sizes: &[SourceSize<'_>]) -> u64 {
    sizes.iter().filter_map(|size| size.keys).fold(0, u64::saturating_add)
}

/// Returns the current replication ID of each primary.
pub(crate) fn ids(sizes: &[SourceSize<'_>]) -> Vec<String> {
    sizes.iter().filter_map(|size| size.ids.first().cloned()).collect()
}

/// Whether a primary continues a history that the shards have copied.
pub(crate) fn is_continued(sizes: &[SourceSize<'_>], shards: &[ShardStatus]) -> bool {
    status::positions(shards).any(|at| sizes.iter().any(|size| size.ids.contains(&at.id)))
}

/// Fails if the source has no keys, or a primary with a new history lacks most of its own.
pub(crate) fn check(
    sizes: &[SourceSize<'_>],
    shards: &[ShardStatus],
    selection: &Selection,
    target: &mut LeaderClient<'_>,
) -> Result<(), Failure> {
    // A standby without positions has been told to copy this source, and one with them has checked its history.
    let has_logs = sizes.iter().all(|size| size.primary.log_id.is_some());
    if shards[0].standby_source().is_some() && (has_logs || shards[0].positions.is_empty()) {
        return Ok(());
    }
    let (mut here, there) = (0, total_keys(sizes));
    for db in selection.databases.values() {
        here += target.count_keys(*db)?;
    }
    let known = Vec::from_iter(status::positions(shards).map(|position| position.id));
    let restarted = || {
        sizes.iter().filter(|size| {
            !size.ids.iter().chain(&size.primary.log_id).any(|id| known.contains(id))
        })
    };
    // Counting by slot reads every key, so two estimates come first: an even share, and all that the source lacks.
    let share =
        |size: &SourceSize<'_>| here * u64::from(size.primary.slot_count()) / u64::from(SLOTS);
    let with_missing = |size: &SourceSize<'_>| size.keys.unwrap_or(0) + here.saturating_sub(there);
    let is_emptied = there == 0 && here > 0;
    if !is_emptied
        && !restarted().any(|size| size.lacks_most_of(share(size).max(with_missing(size))))
    {
        return Ok(());
    }
    let counts = count_by_slot(target.nodes, selection);
    let copied = |size: &SourceSize<'_>| match &counts {
        Some(counts) => size
            .primary
            .slots
            .iter()
            .flat_map(|(first, last)| &counts[*first as usize..=*last as usize])
            .sum(),
        None => with_missing(size),
    };
    let shown = if is_emptied && sizes.iter().any(|size| copied(size) > 0) {
        "no keys".to_owned()
    } else if let Some(size) = restarted().find(|size| size.lacks_most_of(copied(size))) {
        format!(
            "only {} of {} at {}",
            keys(size.keys.unwrap_or(0)),
            copied(size),
            size.primary.address
        )
    } else {
        return Ok(());
    };
    let copy = if shards.iter().all(ShardStatus::has_complete_copy) {
        ""
    } else {
        " in an incomplete copy"
    };
    let advice = match shards[0].standby_source() {
        Some(_) => format!("So {}", advice_for_standby()),
        None => format!(
            "To keep it and take writes, run `quorate promote --detach {}`",
            target.nodes.addresses
        ),
    };
    Err(Failure::Refused(format!(
        "{} has {}{copy}. The source shows {shown}, so it may have lost its data, and a new copy would delete \
         that here too. {advice}",
        target.nodes.addresses,
        keys(here)
    )))
}

/// Returns the number of the target's keys in each slot, without those that have expired. `None` if SCAN fails.
fn count_by_slot(nodes: &Nodes, selection: &Selection) -> Option<Vec<u64>> {
    let mut remote = Remote::connect_any(&nodes.addresses, &nodes.options, BUSY_TIMEOUT).ok()?;
    let mut counts = vec![0; SLOTS as usize];
    for db in selection.databases.values() {
        remote.call(&["SELECT", &db.to_string()]).ok()?;
        let mut cursor = "0".to_owned();
        loop {
            let reply = remote.call(&["SCAN", &cursor, "COUNT", "10000"]).ok()?;
            let [next, names] = elements(&reply) else { return None };
            for name in elements(names).iter().filter_map(Value::text) {
                counts[Slot::of(name, SLOTS).index()] += 1;
            }
            cursor = next.lossy_text().into_owned();
            if cursor == "0" {
                break;
            }
        }
    }
    Some(counts)
}
