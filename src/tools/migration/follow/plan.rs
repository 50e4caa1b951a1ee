//! Decides whether the streams continue from the target's positions, or everything is copied anew.

use client::{ConnectOptions, Target};

use super::{
    halt::Halt,
    link::{Answer, Link},
    position::{Position, is_same_shard},
    report::Report,
    source::Primary,
    status::{self, ShardStatus},
};

/// A link for each primary with the position at which it continues, or else why everything must be copied anew.
pub(super) type Resumed = Result<Vec<(Link, Position)>, Refusal>;

/// Tries to continue the streams of these primaries from the positions of the target's `shards`.
pub(super) fn resume(
    primaries: &[Primary],
    options: &ConnectOptions,
    shards: &[ShardStatus],
    report: &Report,
) -> Result<Resumed, Halt> {
    let stored = match stored_positions(primaries, shards) {
        Ok(stored) => stored,
        Err(why) => return Ok(Err(Refusal::new(why))),
    };
    let links = request_streams(primaries, options, &stored)?;
    for (primary, (_, at)) in primaries.iter().zip(links.iter().flatten()) {
        report.say("resumed", format_args!("{} at offset {}", primary.address, at.offset));
    }
    Ok(links)
}

/// Fails if the target has a copy of a log, and the source's logs do not continue it. Returns whether it has one.
pub(super) fn check_history(
    primaries: &[Primary],
    options: &ConnectOptions,
    shards: &[ShardStatus],
) -> Result<bool, Halt> {
    let stored = Vec::from_iter(status::positions(shards).filter(|at| at.stamp.is_some()));
    let is_known = |primary: &Primary| stored.iter().any(|at| is_of(at, primary));
    let other = |primary: &Primary| {
        Halt::needs_consent(&format!("{} is not the cluster that was copied", primary.address))
    };
    if !stored.is_empty() && !primaries.iter().any(is_known) {
        return Err(other(&primaries[0]));
    }
    for primary in primaries {
        let id = primary.log_id.as_deref().unwrap_or_default();
        match stored.iter().filter(|at| is_same_shard(&at.id, id)).max_by_key(|at| at.offset) {
            Some(latest) if latest.id == id => check_position(primary, options, latest)?,
            Some(_) => return Err(other(primary)),
            None => {}
        }
    }
    Ok(!stored.is_empty())
}

/// Fails if the log of `primary` has lost the entry at this position.
pub(crate) fn check_position(
    primary: &Primary,
    options: &ConnectOptions,
    at: &Position,
) -> Result<(), Halt> {
    Link::request(primary, options, Some(at))?.answer().map(drop)
}

/// Whether a position is one in the log of `primary`, or both belong to streams that count bytes.
fn is_of(position: &Position, primary: &Primary) -> bool {
    position.stamp.map(|_| &position.id) == primary.log_id.as_ref()
}

/// Returns the position of each primary's stream on each shard, or why the streams can't continue from them.
fn stored_positions(
    primaries: &[Primary],
    shards: &[ShardStatus],
) -> Result<Vec<Vec<Position>>, &'static str> {
    // A new copy empties a shard before it forgets the old streams, so their positions can outlast their keys.
    let mut texts = shards.iter().flat_map(|shard| shard.positions.values());
    if texts.any(|text| Position::parse(text).is_none()) {
        return Err("the last copy was interrupted");
    }
    let of_primary = |primary: &Primary| {
        let name = primary.stream();
        shards
            .iter()
            .map(|shard| {
                Position::parse(shard.positions.get(&name)?).filter(|at| is_of(at, primary))
            })
            .collect()
    };
    let positions: Option<_> = primaries.iter().map(of_primary).collect();
    positions.ok_or("the source has moved slots")
}

/// Asks every primary to continue, from the position of the shard that is furthest behind.
fn request_streams(
    primaries: &[Primary],
    options: &ConnectOptions,
    stored: &[Vec<Position>],
) -> Result<Resumed, Halt> {
    let earliest =
        Vec::from_iter(stored.iter().filter_map(|all| all.iter().min_by_key(|at| at.offset)));
    let request =
        |(primary, from): (&Primary, &&Position)| Link::request(primary, options, Some(from));
    let links: Vec<Link> =
        primaries.iter().zip(&earliest).map(request).collect::<Result<_, _>>()?;
    let (mut continued, mut refusal) = (Vec::new(), Refusal::default());
    for (at, mut link) in links.into_iter().enumerate() {
        let (from, address) = (earliest[at], &primaries[at].address);
        match link.answer()? {
            Answer::Continue(id) if can_continue(&stored[at], from, &id) => {
                let ahead = stored[at].iter().filter(|it| it.stamp.is_some() && *it != from);
                if let Some(latest) = ahead.max_by_key(|it| it.offset) {
                    check_position(&primaries[at], options, latest)?;
                }
                continued.push((link, Position { id, ..from.clone() }));
            }
            Answer::Continue(_) => {
                refusal.why =
                    format!("{address} has failed over, and may lack writes that some shards have");
            }
            Answer::NoLog(why) => {
                refusal.why =
                    format!("{address} can't continue after entry {}: {why}", from.offset);
                refusal.lacking.push(address.clone());
            }
            Answer::Snapshot(position) => {
                refusal.why = format!(
                    "{address} can't continue after offset {}: its backlog (repl-backlog-size) no longer reaches \
                     back that far, or it has restarted or lost writes",
                    from.offset
                );
                refusal.snapshots.push((at, link, position));
            }
        }
    }
    Ok(if continued.len() == primaries.len() { Ok(continued) } else { Err(refusal) })
}

/// Why the streams can't continue.
#[derive(Default)]
pub(super) struct Refusal {
    pub(super) why: String,
    /// The members of a quorate source that lack the next entries.
    pub(super) lacking: Vec<Target>,
    /// The links that have begun a snapshot, each with the index of its primary and its position.
    snapshots: Vec<(usize, Link, Position)>,
}

impl Refusal {
    pub(super) fn new(why: &str) -> Self {
        Self { why: why.to_owned(), ..Self::default() }
    }

    /// Asks the primaries that have not begun a snapshot for one. Returns each link and the position of its snapshot.
    pub(super) fn request_snapshots(
        self,
        primaries: &[Primary],
        options: &ConnectOptions,
        settings: u32,
    ) -> Result<Vec<(Link, Position)>, Halt> {
        let mut all = self.snapshots;
        let missing = (0..primaries.len()).filter(|at| all.iter().all(|(begun, ..)| begun != at));
        let request = |at: usize| Ok((at, Link::request(&primaries[at], options, None)?));
        for (at, mut link) in missing.map(request).collect::<Result<Vec<_>, Halt>>()? {
            let Answer::Snapshot(position) = link.answer()? else {
                return Err(Halt::failed(format!("{} sends no snapshot", primaries[at].address)));
            };
            all.push((at, link, position));
        }
        all.sort_by_key(|(at, ..)| *at);
        Ok(all
            .into_iter()
            .map(|(_, link, position)| (link, Position { settings, ..position }))
            .collect())
    }
}

/// Whether all shards can go on with a stream that continues after `from` under the replication id `id`. The source has
/// vouched only for the history up to `from`. A shard that is further ahead under another id may have writes that a
/// failover has lost.
fn can_continue(shards: &[Position], from: &Position, id: &str) -> bool {
    shards.iter().all(|shard| shard == from || shard.id == id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_that_is_ahead_must_share_the_history_of_the_source() {
        let at = |id: &str, offset| Position::new(id.to_owned(), offset, 0);
        for (other, id, expected) in [
            (at("old", 5), "new", true),
            (at("old", 9), "old", true),
            (at("new", 9), "new", true),
            (at("old", 9), "new", false),
        ] {
            assert_eq!(can_continue(&[at("old", 5), other], &at("old", 5), id), expected, "{id}");
        }
    }
}
