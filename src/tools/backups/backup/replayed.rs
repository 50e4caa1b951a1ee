//! Writes a replayed data directory, or a replayed history, as the entries of a backup.

use std::io;

use log::Entry;
use node::backup::{BackupWriter, Keys, MalformedPart, Replay};
use tool::{Failure, Progress, files::OutputFile, output::count};

use super::{
    replay::{Replayer, StrongFormat},
    shard_part::ShardPart,
};

/// Passes the keys of `replayer` to `push`. `strong` is the replay that has fed it, `slots` the number of slots of the
/// cluster, and `has_lost` whether a repair has dropped data. `shown` names the node or directory for errors.
pub(super) fn write_replayed(
    shown: &str,
    replayer: Replayer<'_>,
    (strong, slots, has_lost): (&Replay, u32, bool),
    output: &OutputFile,
    mut push: impl FnMut(Entry<'_>) -> io::Result<()>,
) -> Result<(), Failure> {
    let (mut progress, mut written) = (Progress::new("writing"), 0);
    let old_table = StrongFormat::OldTable { next_slot: strong.next_old_slot(), slots };
    let format = strong.version(slots).map_or(old_table, StrongFormat::Snapshot);
    let is_own =
        |db, key: &[u8]| strong.sharded().is_none_or(|state| ShardPart(state).has(db, key));
    let finished = replayer.finish(format, &is_own, &mut |entry, share| {
        progress.show((share * 1e6) as u64, 1_000_000, || format!("{} records", count(written)));
        written += match entry {
            Entry::Strong(part) => Keys::of(part).iter().count() as u64,
            _ => 1,
        };
        push(entry)
    });
    let mismatches = finished.map_err(|error| output.failure(&error))?;
    // After a repair the node itself skips changes that don't fit their key, and the report says that data was lost.
    if mismatches > 0 && !has_lost {
        return Err(Failure::Refused(format!(
            "{shown} is damaged, and a backup would hide that: {}; use another node, or --from HOST:PORT",
            MalformedPart::MISFIT
        )));
    }
    if strong.all_are_strong() {
        push(Entry::Strong(&BackupWriter::all_are_strong())).map_err(|e| output.failure(&e))?;
    }
    Ok(())
}
