//! Decides whether the streams continue from the target's positions, or everything is copied anew.

use client::ConnectOptions;

use super::{
    halt::Halt,
    link::{Answer, Link},
    position::Position,
    source::Primary,
    status::ShardStatus,
};

/// Returns the position of each primary's stream on each shard, or why the streams can't continue from them.
pub(super) fn stored_positions(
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
        shards.iter().map(|shard| Position::parse(shard.positions.get(&name)?)).collect()
    };
    let positions: Option<_> = primaries.iter().map(of_primary).collect();
    positions.ok_or("the source has moved slots")
}

/// Asks every primary to continue, from the position of the shard that is furthest behind. Returns each link and the
/// position at which it continues, or else why everything must be copied anew.
pub(super) fn resume(
    primaries: &[Primary],
    options: &ConnectOptions,
    stored: &[Vec<Position>],
) -> Result<Result<Vec<(Link, Position)>, Refusal>, Halt> {
    let earliest =
        Vec::from_iter(stored.iter().filter_map(|all| all.iter().min_by_key(|at| at.offset)));
    let request = |(primary, from): (&Primary, &&Position)| {
        Link::request(&primary.address, options, Some(from))
    };
    let links: Vec<Link> =
        primaries.iter().zip(&earliest).map(request).collect::<Result<_, _>>()?;
    let (mut continued, mut refusal) = (Vec::new(), Refusal::default());
    for (at, mut link) in links.into_iter().enumerate() {
        let (from, address) = (earliest[at], &primaries[at].address);
        match link.answer()? {
            Answer::Continue(id) if can_continue(&stored[at], from, &id) => {
                continued.push((link, Position { id, ..from.clone() }));
            }
            Answer::Continue(_) => {
                refusal.why =
                    format!("{address} has failed over, and may lack writes that some shards have");
            }
            Answer::Snapshot(id, offset) => {
                refusal.why = format!(
                    "{address} can't continue after offset {}: its backlog (repl-backlog-size) no longer reaches \
                     back that far, or it has restarted or lost writes",
                    from.offset
                );
                refusal.snapshots.push((at, link, id, offset));
            }
        }
    }
    Ok(if continued.len() == primaries.len() { Ok(continued) } else { Err(refusal) })
}

/// Why the streams can't continue.
#[derive(Default)]
pub(super) struct Refusal {
    pub(super) why: String,
    /// The links that have begun a snapshot, each with the index of its primary, its replication id and its offset.
    snapshots: Vec<(usize, Link, String, u64)>,
}

impl Refusal {
    pub(super) fn new(why: &str) -> Self {
        Self { why: why.to_owned(), snapshots: Vec::new() }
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
        let request = |at: usize| Ok((at, Link::request(&primaries[at].address, options, None)?));
        for (at, mut link) in missing.map(request).collect::<Result<Vec<_>, Halt>>()? {
            let Answer::Snapshot(id, offset) = link.answer()? else {
                return Err(Halt::failed(format!("{} sends no snapshot", primaries[at].address)));
            };
            all.push((at, link, id, offset));
        }
        all.sort_by_key(|(at, ..)| *at);
        Ok(all
            .into_iter()
            .map(|(_, link, id, offset)| (link, Position::new(id, offset, settings)))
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
