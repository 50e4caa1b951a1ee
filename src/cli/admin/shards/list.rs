//! Functions that interpret `list`, the reply to SHARDS JSON.

use std::time::Duration;

use client::replies::{Moves, Phase, Shard, ShardList};
use tool::output::{count, duration, size};

/// Returns why the remaining shards have no room for the keys of the shard that is to be removed, or `None` if they
/// have.
pub(super) fn lack_of_room(list: &ShardList, id: u16) -> Option<String> {
    if id == 0 || list.state_of(id) != Some(Phase::Active) {
        return None;
    }
    let bytes = |shard: &Shard| shard.bytes.unwrap_or_default();
    let (staying, leaving): (Vec<_>, Vec<_>) =
        list.shards.iter().partition(|shard| shard.state == Phase::Active && shard.id != id);
    let share = leaving.into_iter().map(bytes).sum::<u64>().checked_div(staying.len() as u64)?;
    staying.into_iter().find_map(|shard| {
        let (needed, max_memory) = (bytes(shard) + share, shard.max_memory?);
        let (other, [needed_text, limit]) = (shard.id, [needed, max_memory].map(size));
        (1..needed).contains(&max_memory).then(|| {
            format!(
                "without shard {id}, shard {other} would hold about {needed_text}, and its max-memory is {limit}; \
                 raise that or delete keys, or give --yes if it may evict keys"
            )
        })
    })
}

/// Returns the progress lines for `--wait`.
pub(super) fn progress(list: &ShardList) -> String {
    let first = match list.moves {
        None => "waiting for the shards to agree\n".to_owned(),
        Some(Moves { slots_left, seconds_left: None, .. }) => {
            format!("{} slots left\n", count(slots_left))
        }
        Some(Moves { slots_left, percent, seconds_left: Some(seconds) }) => {
            let (left, time) = (count(slots_left), duration(Duration::from_secs(seconds)));
            format!("{left} slots left, {percent} % done, about {time} to go\n")
        }
    };
    list.problems.iter().fold(first, |text, problem| text + "problem: " + problem + "\n")
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn each_shard_that_stays_needs_room_for_its_part_of_all_that_leave() {
        let list = |max_memory: u64, last| {
            let (bytes, max_memory) = (Some(100), Some(max_memory));
            let shard = |id, state| Shard { id, state, bytes, max_memory, ..Shard::default() };
            let shards = vec![shard(0, Phase::Active), shard(1, Phase::Active), shard(2, last)];
            ShardList { shards, ..ShardList::default() }
        };
        let fits = |max_memory, last, id| lack_of_room(&list(max_memory, last), id).is_none();
        assert_eq!(
            [0, 149, 150].map(|max_memory| fits(max_memory, Phase::Active, 1)),
            [true, false, true]
        );
        assert_eq!([299, 300].map(|max_memory| fits(max_memory, Phase::Leaving, 1)), [false, true]);
        assert!(fits(1, Phase::Leaving, 2), "a removal can be repeated");
    }
}
