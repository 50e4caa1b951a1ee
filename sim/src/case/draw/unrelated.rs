//! Transactions, scripts and multi-key commands on keys that have no hash tag, and that single-key requests use too.
//!
//! These requests are first drawn for pairs of keys. In some seeds each of them gets ordinary keys instead, so that the
//! requests of database 0 overlap in varying ways and only a single order over all keys can explain them.

use crate::{
    case::{Op, Part, Workload},
    chance::Chance,
};

/// The percentage of seeds with such requests.
const PERCENT: u64 = 60;

pub(super) fn add(seed: u64, workload: &mut Workload) {
    let mut chance = Chance::new(seed, "unrelated", 0);
    if !chance.percent(PERCENT) {
        return;
    }
    let count = chance.pick(&[2, 3, 3, 5]);
    let strong = workload.steps.iter_mut().filter(|step| workload.databases[step.client] == 0);
    for op in strong.flat_map(|step| &mut step.ops) {
        let (first, apart) = (chance.below(count), chance.between(1, count - 1));
        let is_transaction = matches!(op, Op::Transact { .. });
        for (place, key) in keys_mut(op).into_iter().enumerate() {
            if !key.starts_with('{') {
                continue;
            }
            // Keys that hold numbers never get other values.
            let kind = if key.contains("sum") { "num" } else { "hot" };
            let number = match place {
                2.. if is_transaction => chance.below(count),
                _ if key.ends_with('a') => first,
                _ => (first + apart) % count,
            };
            *key = format!("{kind}{number}");
        }
    }
}

/// Returns the keys of `op` if it is a kind of request that is drawn for pairs of keys.
fn keys_mut(op: &mut Op) -> Vec<&mut String> {
    match op {
        Op::Both { keys, .. } | Op::GetBoth { keys } | Op::MSetNx { keys, .. } => {
            keys.iter_mut().collect()
        }
        Op::Copy { from, to } | Op::Rename { from, to } | Op::RenameNx { from, to } => {
            vec![from, to]
        }
        Op::Del { key } | Op::Discard { key, .. } | Op::Set { key, .. } => vec![key],
        Op::Transact { parts, .. } => parts.iter_mut().map(key_mut).collect(),
        _ => Vec::new(),
    }
}

const fn key_mut(part: &mut Part) -> &mut String {
    let (Part::Add { key, .. } | Part::Del { key } | Part::Get { key } | Part::Set { key, .. }) =
        part;
    key
}

#[cfg(test)]
mod tests {
    use crate::case::{Case, Op};

    #[test]
    fn each_kind_of_request_is_drawn_on_keys_without_a_hash_tag() {
        let kinds: [fn(&Op) -> bool; 11] = [
            |op| matches!(op, Op::Both { .. }),
            |op| matches!(op, Op::Copy { .. }),
            |op| matches!(op, Op::MDel { .. }),
            |op| matches!(op, Op::MGet { .. }),
            |op| matches!(op, Op::MSet { .. }),
            |op| matches!(op, Op::MSetNx { .. }),
            |op| matches!(op, Op::Rename { .. }),
            |op| matches!(op, Op::RenameNx { .. }),
            |op| matches!(op, Op::Transact { script: true, .. }),
            |op| matches!(op, Op::Transact { watched: true, .. }),
            |op| matches!(op, Op::Transact { watched: false, script: false, .. }),
        ];
        let mut cases = [0; 11];
        for Case { workload, .. } in (0..1000).map(Case::draw) {
            let strong = workload.steps.iter().filter(|step| workload.databases[step.client] == 0);
            let is_unrelated =
                |op: &&Op| op.keys().len() > 1 && op.keys().iter().all(|key| !key.contains('{'));
            let ops: Vec<&Op> = strong.flat_map(|step| &step.ops).filter(is_unrelated).collect();
            for (count, is_kind) in cases.iter_mut().zip(kinds) {
                *count += usize::from(ops.iter().copied().any(is_kind));
            }
        }
        assert!(cases.iter().all(|count| *count >= 10), "of 1000 cases: {cases:?}");
    }
}
