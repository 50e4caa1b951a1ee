//! Combines the recovered states of several shards into one snapshot that has each slot exactly once.
//!
//! Which shard provides a slot is known only when all are recovered. So each state waits in a temporary file, and only
//! one is in memory at a time.

use std::{
    fs::File,
    io::{self, Seek as _},
};

use base::{
    record::{Record, Version},
    shards::{ShardState, SlotSet},
    slot::Slot,
};
use log::{
    Entry,
    backup::{Reader, Writer},
};
use node::backup::{BackupReader, BackupWriter, Piece, Replay, Stamp};
use tool::{Failure, files::OutputFile};

use super::{directory::Item, replay::Replayer, replayed::write_replayed, shards::version_above};

/// The recovered state of one shard.
pub(super) struct Share {
    /// A backup of this shard alone.
    file: File,
    version: Version,
    all_are_strong: bool,
    pub(super) has_weaker_keys: bool,
    pub(super) state: ShardState,
    /// The last entry that is included.
    pub(super) last: Stamp,
    /// Whether the shard's history ends before the time that was asked for.
    pub(super) is_cut_short: bool,
}

impl Share {
    pub(super) fn new(
        shown: &str,
        replayer: Replayer<'_>,
        strong: &Replay,
        state: ShardState,
        output: &OutputFile,
    ) -> Result<Self, Failure> {
        let failed = |e| Failure::disk("write temporary files in", output.folder.display(), &e);
        let file = tempfile::tempfile_in(&output.folder).map_err(failed)?;
        let (mut writer, slots) =
            (Writer::new(file, 0).map_err(failed)?, state.holding.owners.slots());
        write_replayed(shown, replayer, (strong, slots, false), output, |entry| {
            writer.push(entry)
        })?;
        Ok(Self {
            file: writer.finish().map_err(failed)?.0,
            version: strong.version(slots).unwrap_or(Version::NONE),
            all_are_strong: strong.all_are_strong(),
            has_weaker_keys: strong.has_weaker_keys(),
            state,
            last: strong.stamp(),
            is_cut_short: false,
        })
    }

    /// Calls `visit` with each change of the snapshot, and with the other entries.
    fn each_item(&self, mut visit: impl FnMut(Item<'_>) -> io::Result<()>) -> io::Result<()> {
        (&self.file).rewind()?;
        let (mut blocks, mut parts) = (Reader::new(&self.file)?, BackupReader::default());
        while let Some(block) = blocks.next_block()? {
            for entry in block {
                let Entry::Strong(part) = entry else {
                    visit(Item::Entry(entry))?;
                    continue;
                };
                if let Piece::Keys(keys) = parts.take(part).map_err(io::Error::other)? {
                    keys.changes().map(Item::Change).try_for_each(&mut visit)?;
                }
            }
        }
        Ok(())
    }
}

/// Returns the slots that each of the shards provides, or else the number of slots that none can provide.
///
/// A slot comes from the shard that owns it in the highest epoch that any of them knows. If that shard has released the
/// slot, its keys are the latest only if the next owner is known not to have them yet.
pub(super) fn divide(states: &[&ShardState], slots: u32) -> Result<Vec<SlotSet>, u32> {
    let (mut shares, mut missing) = (vec![SlotSet::default(); states.len()], 0);
    let index_of = |shard| states.iter().position(|state| state.me == shard);
    for slot in 0..slots {
        let known = states.iter().map(|state| state.holding.owners.of(slot));
        let provider = known.max_by_key(|owner| owner.epoch).and_then(|owner| {
            let at = index_of(owner.shard)?;
            let holding = &states[at].holding;
            let release = holding.released.as_ref().filter(|_| holding.has_released(slot));
            let is_latest = release.is_none_or(|release| index_of(release.to.shard).is_some());
            (holding.owners.of(slot) == owner && is_latest).then_some(at)
        });
        match provider {
            Some(at) => shares[at].push(slot..slot + 1),
            None => missing += 1,
        }
    }
    if missing == 0 { Ok(shares) } else { Err(missing) }
}

/// Writes one snapshot with these slots of each share. Every shard has all libraries, so the first provides them.
pub(super) fn combine(
    shares: &[(Share, SlotSet)],
    mut push: impl FnMut(Entry<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let highest = shares.iter().map(|(share, _)| share.version).fold(Version::NONE, Version::max);
    let mut writer = BackupWriter::begin(version_above(highest), |part| push(Entry::Strong(part)))?;
    for (at, (share, slots)) in shares.iter().enumerate() {
        let all = share.state.holding.owners.slots();
        let is_taken = |(_, key): (_, &[u8])| slots.contains(Slot::of(key, all).0);
        share.each_item(|item| match item {
            Item::Change(change) if change.key().map_or(at == 0, is_taken) => {
                writer.push(change, |part| push(Entry::Strong(part)))
            }
            // At the levels, one shard's tombstones and flushes must not delete the keys of another.
            Item::Entry(entry @ Entry::Record(Record { value: Some(_), .. })) => push(entry),
            Item::Change(_) | Item::Entry(_) => Ok(()),
        })?;
    }
    let mut write = |part: &[u8]| push(Entry::Strong(part));
    writer.finish(&mut write)?;
    if are_all_strong(shares) { write(&BackupWriter::all_are_strong()) } else { Ok(()) }
}

/// Whether the numbers 1 and 2 were open.
pub(super) fn are_all_strong(shares: &[(Share, SlotSet)]) -> bool {
    shares.iter().any(|(share, _)| share.all_are_strong)
}

#[cfg(test)]
mod tests {
    use base::shards::{Owner, Release, ShardId, TargetAssignment};

    use super::*;

    const SLOTS: u32 = 8;
    const NEXT: Owner = Owner { shard: ShardId(1), epoch: 1 };

    /// Returns the state of a shard before and after the slots 5 to 7 have moved to shard 1.
    fn states_of(shard: ShardId) -> [ShardState; 2] {
        let before = ShardState::new(shard, 0, TargetAssignment::first(1, SLOTS));
        let mut after = before.clone();
        after.holding.owners.set(&(5..8), NEXT);
        [before, after]
    }

    #[test]
    fn a_moving_slot_comes_from_exactly_one_shard_or_is_missing() {
        let ([serving, gone], [waiting, owning]) =
            (states_of(ShardId::FIRST), states_of(NEXT.shard));
        let mut released = serving.clone();
        released.holding.released = Some(Release { slots: 5..8, to: NEXT });
        let counts = |states: &[&ShardState]| {
            divide(states, SLOTS).map(|shares| Vec::from_iter(shares.iter().map(SlotSet::len)))
        };
        for first in [&serving, &released] {
            assert_eq!(counts(&[first, &waiting]), Ok(vec![8, 0]));
        }
        for first in [&serving, &released, &gone] {
            assert_eq!(counts(&[first, &owning]), Ok(vec![5, 3]));
        }
        assert_eq!(counts(&[&serving]), Ok(vec![8]));
        assert_eq!(counts(&[&released]), Err(3), "shard 1 may have later writes");
        assert_eq!(counts(&[&gone]), Err(3));
        assert_eq!(counts(&[&gone, &waiting]), Err(3), "their clocks differ");
        assert_eq!(counts(&[&owning]), Err(5));
    }
}
