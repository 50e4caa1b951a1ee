//! `quorate backup --before`: the strong databases as they were at an earlier time
//! (`docs/reference/history.md#listing-and-backing-up`).

use std::{fmt::Write as _, io};

use base::shards::{ShardId, SlotSet};
use log::Entry;
use node::backup::{Point, Stamp};
use serde_json::{Value as Json, json};
use tool::{
    Failure,
    files::OutputFile,
    output::{now_ms, warn},
};

use super::{
    recovery::{Before, Miss, MissKind, Recovery, recover},
    replayed::write_replayed,
    shard_part::ShardPart,
    shares::{self, Share},
    sources::{Group, Source, with_advice},
};
use crate::points;

const POSITION_OF_SHARDS: &str = "each shard has its own log, so one position does not name a moment; give a time, \
    or with --from a position for each shard, like 0:812,1:790";
const SEVERAL_CLUSTERS: &str =
    "the folder has the histories of several clusters; name the subfolder of one node";

/// A recovered state that is ready to be written.
pub(super) struct Past<'a> {
    before: &'a Before,
    content: Content<'a>,
    /// A copy of the history that was used.
    pub(super) source: &'a Source,
}

enum Content<'a> {
    /// A cluster without shards, or the only shard that was asked for.
    One(Box<Recovery<'a>>),
    /// The shards that had slots, in the order of their ids.
    Shards(Vec<(Share, SlotSet)>),
}

impl<'a> Past<'a> {
    pub(super) fn recover(
        groups: &'a [Group],
        before: &'a Before,
        output: &'a OutputFile,
    ) -> Result<Self, Failure> {
        let one = |recovery: Recovery<'a>| Self {
            before,
            source: recovery.source,
            content: Content::One(Box::new(recovery)),
        };
        check_positions(groups, before)?;
        if let [group] = groups {
            let recovery = recover(group, before, &output.folder)?;
            let recovery = recovery.map_err(|misses| refusal(before, "", &misses))?;
            // A part is enough only for whoever has named the directory of one of several shards.
            if let Some(state) = recovery.recovered.strong.sharded()
                && let Err(missing) = shares::divide(&[state], recovery.slots)
                && (group.is_first || !recovery.is_still_sharded())
            {
                return Err(refusal(before, &describe_missing(missing, recovery.slots), &[]));
            }
            return Ok(one(recovery));
        }
        let (mut shares, mut misses, mut used) = (Vec::new(), Vec::new(), None);
        for group in groups {
            let (mut recovery, mut is_cut_short) = (None, false);
            match recover(group, before, &output.folder)? {
                Ok(found) => recovery = Some(found),
                Err(missed) => {
                    // The files of an idle shard end early, and only a running shard can prove that this is all.
                    if group.shard.is_none() && have_ended(&missed) {
                        let end = recover(group, &Before::End, &output.folder)?.ok();
                        recovery = end.filter(|end| before.is_after(end.recovered.last));
                        is_cut_short = true;
                    }
                    misses.extend(missed);
                }
            }
            let Some(recovery) = recovery else { continue };
            if let Some(state) = recovery.recovered.strong.sharded().cloned() {
                used = used.or(Some(recovery.source));
                let Recovery { source, replayer, recovered, .. } = recovery;
                let mut share =
                    Share::new(&source.name(), replayer, &recovered.strong, state, output)?;
                share.is_cut_short = is_cut_short;
                shares.push(share);
            } else if group.is_first && !is_cut_short {
                // The first shard had all slots then.
                return Ok(one(recovery));
            }
        }
        let source = used.filter(|_| shares.iter().any(|share| !share.is_cut_short));
        let source = source.ok_or_else(|| refusal(before, "", &misses))?;
        Ok(Self { before, content: Content::Shards(divide(shares, before, &misses)?), source })
    }

    /// Returns the part of the cluster that the backup covers, if that is one of several shards.
    pub(super) fn part(&self) -> Option<ShardPart<'_>> {
        match &self.content {
            Content::One(recovery) => recovery.recovered.strong.sharded().map(ShardPart),
            Content::Shards(_) => None,
        }
    }

    /// Returns the last entry that is included, of each shard.
    fn lasts(&self) -> Vec<(Option<ShardId>, Stamp)> {
        match &self.content {
            Content::One(recovery) => {
                vec![(self.part().map(|part| part.0.me), recovery.recovered.last)]
            }
            Content::Shards(shares) => {
                shares.iter().map(|(share, _)| (Some(share.state.me), share.last)).collect()
            }
        }
    }

    /// Returns the time that the state is of, in Unix milliseconds, if it is known.
    pub(super) fn time_ms(&self) -> Option<u64> {
        match self.before {
            Before::Point(Point::Time(time_ms)) => Some(*time_ms),
            _ => self.lasts().iter().filter_map(|(_, last)| last.time_ms).max(),
        }
    }

    /// Whether the backup is known to have all of the strong databases as they were at the point.
    pub(super) fn is_complete(&self) -> bool {
        *self.before != Before::End
            && match &self.content {
                Content::One(_) => self.part().is_none(),
                Content::Shards(shares) => shares.iter().all(|(share, _)| !share.is_cut_short),
            }
    }

    pub(super) fn json(&self) -> Json {
        let entry = |(shard, last): (Option<ShardId>, Stamp)| {
            let (shard, time) = (shard.map(|shard| shard.0), last.time_ms.map(points::time));
            json!({ "shard": shard, "position": last.index, "time": time, "unix_ms": last.time_ms })
        };
        self.lasts().into_iter().map(entry).collect()
    }

    /// Describes what the backup has and what it lacks.
    pub(super) fn describe(&self) -> String {
        let mut text = format!("the keys {}", self.before);
        if *self.before == Before::End {
            text += "; later writes are missing";
        }
        let has_weaker_keys = match &self.content {
            Content::One(recovery) => {
                let last = describe_last(recovery.recovered.last);
                let _ = write!(text, "\n{}: {last}", recovery.source.name());
                text.extend(
                    self.part().map(|part| format!("\nonly a part of the cluster: {part}")),
                );
                recovery.recovered.strong.has_weaker_keys()
            }
            Content::Shards(shares) => {
                for (Share { state, last, is_cut_short, .. }, slots) in shares {
                    let (shard, slots, last) = (state.me, slots.len(), describe_last(*last));
                    let _ = write!(text, "\nshard {shard}, {slots} slots: {last}");
                    if *is_cut_short {
                        text += "; its history ends there, so any later writes to it are missing";
                    }
                }
                shares.iter().any(|(share, _)| share.has_weaker_keys)
            }
        };
        if has_weaker_keys {
            text +=
                "\nthe weaker databases are not in the file: only strong databases have a history";
        }
        text
    }

    pub(super) fn write(
        self,
        output: &OutputFile,
        push: impl FnMut(Entry<'_>) -> io::Result<()>,
    ) -> Result<(), Failure> {
        match self.content {
            Content::One(recovery) => {
                let Recovery { replayer, recovered, slots, source } = *recovery;
                write_replayed(
                    &source.name(),
                    replayer,
                    (&recovered.strong, slots, false),
                    output,
                    push,
                )
            }
            Content::Shards(shares) => {
                shares::combine(&shares, push).map_err(|e| output.failure(&e))
            }
        }
    }
}

/// Refuses positions that don't fit the shards.
fn check_positions(groups: &[Group], before: &Before) -> Result<(), Failure> {
    let is_unknown = |shard: &&ShardId| groups.iter().all(|group| group.shard != Some(**shard));
    match before {
        Before::Point(Point::Position(_)) if groups.len() > 1 => {
            Err(Failure::refused(POSITION_OF_SHARDS))
        }
        Before::Positions(_) if groups.iter().any(|group| group.shard.is_none()) => Err(
            Failure::refused("a position for each shard needs --from and a cluster with shards"),
        ),
        Before::Positions(all) => match all.keys().find(is_unknown) {
            Some(shard) => Err(Failure::Refused(format!("the cluster has no shard {shard}"))),
            None => Ok(()),
        },
        Before::Point(_) | Before::End => Ok(()),
    }
}

/// Whether the point is after the end of a shard's history, and no damage can be the cause of that.
fn have_ended(misses: &[Miss]) -> bool {
    misses.iter().any(|miss| miss.kind == MissKind::Ended)
        && misses.iter().all(|miss| matches!(miss.kind, MissKind::Ended | MissKind::Outside))
}

/// Pairs the shares with the slots that they provide. `misses` are the reasons why other shards have no share.
fn divide(
    mut shares: Vec<Share>,
    before: &Before,
    misses: &[Miss],
) -> Result<Vec<(Share, SlotSet)>, Failure> {
    shares.sort_by_key(|share| share.state.me);
    let states = Vec::from_iter(shares.iter().map(|share| &share.state));
    let are_of_one = states.windows(2).all(|pair| {
        pair[0].me != pair[1].me && pair[0].assignment.cluster == pair[1].assignment.cluster
    });
    let first = states.first().filter(|_| are_of_one);
    let all = first.ok_or_else(|| Failure::refused(SEVERAL_CLUSTERS))?.holding.owners.slots();
    let slots = shares::divide(&states, all)
        .map_err(|missing| refusal(before, &describe_missing(missing, all), misses))?;
    let damaged = misses.iter().filter(|miss| miss.kind == MissKind::Damaged);
    damaged.for_each(|miss| warn(format_args!("{}", miss.text)));
    Ok(shares.into_iter().zip(slots).filter(|(_, slots)| !slots.is_empty()).collect())
}

fn describe_missing(missing: u32, all: u32) -> String {
    format!(
        ": no shard provides {missing} of the {all} slots. The history of their owner is missing; that of a removed \
         shard is only in the archive and in its old directories. Or they were moving at that moment, and a slightly \
         different time will work"
    )
}

fn describe_last(last: Stamp) -> String {
    let time = last.time_ms.map(|time_ms| format!(", written at {}", points::time(time_ms)));
    format!("up to position {}{}", last.index, time.unwrap_or_default())
}

fn refusal(before: &Before, why: &str, misses: &[Miss]) -> Failure {
    let is_future = matches!(before, Before::Point(Point::Time(time_ms)) if *time_ms > now_ms());
    let future = if is_future { ", which is in the future" } else { "" };
    let mut text = format!("no backup was written: can't recover the state {before}{future}{why}");
    text.extend(misses.iter().map(|miss| format!("\n  {}", miss.text)));
    if have_ended(misses) {
        text += "\nTo save all that the history has, use --before end";
    }
    if !misses.is_empty() && misses.iter().all(|miss| miss.kind == MissKind::Unreadable) {
        Failure::Remote(with_advice(text))
    } else {
        Failure::Refused(with_advice(text))
    }
}
