//! Functions that interpret `list`, the reply to SHARDS JSON.

use std::time::Duration;

use serde_json::Value;

use crate::cli::output::{count, duration, size};

pub(super) fn shards(list: &Value) -> impl Iterator<Item = &Value> {
    list["shards"].as_array().into_iter().flatten()
}

/// Returns the addresses of the nodes of all shards, except joining ones.
pub(crate) fn nodes(list: &Value) -> impl Iterator<Item = &str> {
    let joined = shards(list).filter(|shard| shard["state"] != "joining");
    joined.filter_map(|shard| shard["members"].as_array()).flatten().filter_map(Value::as_str)
}

pub(super) fn has_one_shard(list: &Value) -> bool {
    shards(list).filter(|shard| shard["state"] != "joining").count() == 1
}

/// Returns whether the list is recent enough to know about the shard with this id.
pub(super) fn knows_shard(list: &Value, id: u16) -> bool {
    list["next_id"].as_u64() > Some(id.into())
}

pub(super) fn shard(list: &Value, id: u16) -> Option<&Value> {
    shards(list).find(|shard| shard["id"] == id)
}

pub(super) fn state_of(list: &Value, id: u16) -> Option<&str> {
    shard(list, id)?["state"].as_str()
}

/// Returns why the remaining shards have no room for the keys of the shard that is to be removed, or `None` if they
/// have.
pub(super) fn lack_of_room(list: &Value, id: u16) -> Option<String> {
    (id > 0 && state_of(list, id) == Some("active")).then_some(())?;
    let bytes = |shard: &Value| shard["bytes"].as_u64().unwrap_or_default();
    let (staying, leaving): (Vec<_>, Vec<_>) =
        shards(list).partition(|shard| shard["state"] == "active" && shard["id"] != id);
    let share = leaving.into_iter().map(bytes).sum::<u64>().checked_div(staying.len() as u64)?;
    staying.into_iter().find_map(|shard| {
        let (needed, max_memory) = (bytes(shard) + share, shard["max_memory"].as_u64()?);
        let (other, [needed_text, limit]) = (&shard["id"], [needed, max_memory].map(size));
        (1..needed).contains(&max_memory).then(|| {
            format!(
                "without shard {id}, shard {other} would hold about {needed_text}, and its max-memory is {limit}; \
                 raise that or delete keys, or give --yes if it may evict keys"
            )
        })
    })
}

/// Returns the progress lines for `--wait`.
pub(super) fn progress(list: &Value) -> String {
    let moves = &list["moves"];
    let first = match (moves["slots_left"].as_u64().map(count), moves["seconds_left"].as_u64()) {
        (None, _) => "waiting for the shards to agree\n".to_owned(),
        (Some(left), None) => format!("{left} slots left\n"),
        (Some(left), Some(seconds)) => {
            let (percent, time) = (&moves["percent"], duration(Duration::from_secs(seconds)));
            format!("{left} slots left, {percent} % done, about {time} to go\n")
        }
    };
    let problems = list["problems"].as_array().into_iter().flatten().filter_map(Value::as_str);
    problems.fold(first, |text, problem| text + "problem: " + problem + "\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_shard_that_stays_needs_room_for_its_part_of_all_that_leave() {
        let list = |max_memory: u64, last: &str| {
            let shard = |id, state| json!({ "id": id, "state": state, "bytes": 100, "max_memory": max_memory });
            json!({ "shards": [shard(0, "active"), shard(1, "active"), shard(2, last)] })
        };
        let fits = |max_memory, last, id| lack_of_room(&list(max_memory, last), id).is_none();
        assert_eq!(
            [0, 149, 150].map(|max_memory| fits(max_memory, "active", 1)),
            [true, false, true]
        );
        assert_eq!([299, 300].map(|max_memory| fits(max_memory, "leaving", 1)), [false, true]);
        assert!(fits(1, "leaving", 2), "a removal can be repeated");
    }
}
