//! Replays a data directory for a backup, and decides what becomes of damage in it.
//!
//! The history stands in for a damaged checkpoint, which loses nothing. Any other damage is refused, unless the user
//! accepts the loss: the backup then has everything that is intact, and is no state that the keys ever had together.

use std::{cell::Cell, path::Path};

use base::record::Version;
use data::store::strong::Standing;
use tool::{Failure, files::OutputFile, output::warn};

use super::{
    directory::{DirectoryScan, Item, Reader, read_directory},
    replay::{MEMORY_MAX, Replayer},
};

const ACCEPT_LOSS: &str = "--accept-loss saves what is intact, which is not a consistent state";

/// Returns the keys of a directory, and what the reading has found. Temporary files go beside `output`.
pub(super) fn replay_directory<'a>(
    dir: &Path,
    output: &'a OutputFile,
    accepts_loss: bool,
) -> Result<(Replayer<'a>, DirectoryScan), Failure> {
    let shown = dir.display();
    let (replayer, current) = replay(output, |_, visit| read_directory(dir, visit))?;
    let may_have_more = current.is_repaired || current.strong.is_stuck();
    let (replayer, read) = if current.faults() > 0 || (accepts_loss && may_have_more) {
        drop(replayer);
        replay_damaged(dir, &current, output, accepts_loss)?
    } else {
        (replayer, current)
    };
    if read.strong.following().standing() == Standing::Copying {
        return Err(Failure::Refused(format!("{shown} has no complete copy of its source yet")));
    } else if read.strong.has_gap() && !read.is_alone() && !accepts_loss {
        return Err(Failure::Refused(format!(
            "{shown} has lost a part of its keys in a repair; wait until its node has them from its peers, or use \
             --from HOST:PORT. {ACCEPT_LOSS}"
        )));
    } else if read.strong.is_stuck() && !read.strong.has_gap() {
        warn(format_args!("the backup ends at a gap in the log of {shown}. {ACCEPT_LOSS}"));
    }
    Ok((replayer, read))
}

/// Reads a directory again, after `current` has found damage or the traces of a repair.
fn replay_damaged<'a>(
    path: &Path,
    current: &DirectoryScan,
    output: &'a OutputFile,
    accepts_loss: bool,
) -> Result<(Replayer<'a>, DirectoryScan), Failure> {
    let (shown, findings) = (path.display(), &current.verified.findings);
    let of_history = Reader { path, damaged: Some(current) };
    let (replayer, history) = replay(output, |_, visit| of_history.read(visit))?;
    let reader = if history.is_some() { of_history } else { Reader { path, damaged: None } };
    if let Some(finding) = findings.first().filter(|_| history.is_some()) {
        warn(format_args!("{shown}: {finding}; reading the history in place of the checkpoint"));
    }
    let is_enough = |it: &DirectoryScan| it.faults() == 0 && !(accepts_loss && it.is_repaired);
    if let Some(history) = history.filter(is_enough) {
        return Ok((replayer, history));
    }
    drop(replayer);
    let refusal =
        format!("{shown} is damaged, and a backup would hide that; run `quorate verify {shown}`");
    if findings.iter().any(|finding| !finding.fault.is_damage()) {
        return Err(Failure::Refused(refusal));
    } else if !accepts_loss {
        return Err(Failure::Refused(format!("{refusal}. {ACCEPT_LOSS}")));
    }
    match replay(output, |gap, visit| reader.read_accepting_loss(gap, visit))? {
        (replayer, Some(read)) => Ok((replayer, read)),
        (_, None) => {
            Err(Failure::Refused(format!("{shown} has changed while it was read; try again")))
        }
    }
}

/// Applies the items that `read` passes on. It may set the version after which changes are missing.
fn replay<T>(
    output: &OutputFile,
    read: impl FnOnce(&Cell<Option<Version>>, &mut dyn FnMut(Item<'_>)) -> Result<T, Failure>,
) -> Result<(Replayer<'_>, T), Failure> {
    let (mut replayer, mut taken) = (Replayer::new(&output.folder, MEMORY_MAX), Ok(()));
    let gap = Cell::new(None);
    let read = read(&gap, &mut |item| match item {
        _ if taken.is_err() => {}
        Item::Change(change) => {
            gap.get().into_iter().for_each(|version| replayer.on_gap(version));
            taken = replayer.change(change);
        }
        Item::Entry(entry) => taken = replayer.take(entry),
    })?;
    taken.map_err(|e| Failure::disk("write temporary files in", output.folder.display(), &e))?;
    Ok((replayer, read))
}
