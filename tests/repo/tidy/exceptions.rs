//! The known offences against the rules of structure, each with its size. A list may only get shorter, and its
//! numbers smaller.

use std::collections::BTreeMap;

/// Types whose methods are in more than three files, with the number of those files.
pub(super) const SCATTERED_TYPES: &[(&str, usize)] = &[
    ("sim/explore: World", 4),
    ("sim/harness: Cluster", 4),
    ("sim/src: Case", 9),
    ("sim/src: Config", 4),
    ("sim/src: Schedule", 5),
    ("sim/src: World", 25),
    ("src/redis/data: Requests", 4),
    ("src/redis/data: Tx", 6),
    ("src/server/node: Node", 15),
    ("src/server/node: Shards", 6),
    ("src/replication/raft: Raft", 5),
    ("src/redis/store: Store", 4),
];

/// Crates whose top-level modules import each other, with the number of modules in such cycles.
pub(super) const FOLDER_CYCLES: &[(&str, usize)] = &[("sim/src", 6), ("src/redis/data", 5)];

/// Top-level modules whose files import each other, with the number of files in such cycles. A cycle that spans
/// several is listed under its crate.
pub(super) const FILE_CYCLES: &[(&str, usize)] = &[
    ("sim/harness/cluster", 2),
    ("sim/src/case", 4),
    ("sim/src/dialect", 4),
    ("sim/src/event_sim", 14),
    ("sim/src/oracle", 6),
    ("sim/src/page", 3),
    ("src/redis/data/lua", 10),
    ("src/server/node/connections", 4),
];

/// Panics unless `allowed` lists exactly the `found` offences. `advice` says how to remove one.
#[track_caller]
pub(super) fn check(found: &BTreeMap<String, usize>, allowed: &[(&str, usize)], advice: &str) {
    let complaints = complaints(found, allowed);
    assert!(
        complaints.is_empty(),
        "\n{}\n{advice}\nAll offences: {found:?}",
        complaints.join("\n")
    );
}

fn complaints(found: &BTreeMap<String, usize>, allowed: &[(&str, usize)]) -> Vec<String> {
    let mut complaints = Vec::new();
    for (name, size) in found {
        let limit =
            allowed.iter().find(|(listed, _)| listed == name).map_or(0, |(_, limit)| *limit);
        if *size > limit {
            complaints.push(format!("{name}: {size}, but the exception is for {limit}"));
        }
    }
    for (name, limit) in allowed {
        let size = found.get(*name).copied().unwrap_or(0);
        if size < *limit {
            complaints.push(format!("{name}: only {size} now; correct the list in {}", file!()));
        }
    }
    complaints
}

#[test]
fn an_exception_covers_only_its_own_offence() {
    let found = BTreeMap::from([("a".to_owned(), 4)]);
    let counts = |allowed| complaints(&found, allowed).len();
    assert_eq!(counts(&[("a", 4)]), 0);
    assert_eq!(counts(&[]), 1, "new");
    assert_eq!(counts(&[("a", 3)]), 1, "grown");
    assert_eq!(counts(&[("a", 5)]), 1, "shrunk");
    assert_eq!(counts(&[("a", 4), ("b", 4)]), 1, "gone");
}
