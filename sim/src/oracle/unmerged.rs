//! Finds the writes that may be missing at the end of a run in which tombstones were removed while a member was away.
//!
//! When that member returns, it drops the writes that it can't merge, and saves them for the operator.

use base::record::Db;

use super::DbKey;
use crate::{case::Op, history::Entry};

/// Returns the keys and values of the writes with an expiry. A node does not save them once they have expired.
pub(crate) fn expiring(history: &[Entry]) -> impl Iterator<Item = (DbKey, Vec<u8>)> {
    history.iter().filter_map(|entry| match &entry.op {
        Op::SetFor { key, value, .. } if entry.is_leaderless() => {
            Some(((entry.db, key.as_bytes().to_vec()), value.as_bytes().to_vec()))
        }
        _ => None,
    })
}

/// Parses SELECT and SET commands in RESP, and returns the database, key and value of each SET.
pub(crate) fn writes(mut commands: &[u8]) -> Vec<(DbKey, Vec<u8>)> {
    let (mut writes, mut db) = (Vec::new(), 0);
    while let Some(count) = take_size(&mut commands) {
        let words = (0..count).filter_map(|_| {
            let size = take_size(&mut commands)?;
            Some(commands.split_off(..size + 2)?[..size].to_vec())
        });
        match &words.collect::<Vec<_>>()[..] {
            [_, key, value, ..] => writes.push(((db, key.clone()), value.clone())),
            select => {
                let is_named = |level: &Db| level.name().as_bytes() == select[1];
                db = Db::ALL.into_iter().find(is_named).expect("the name of a level").number();
            }
        }
    }
    writes
}

/// Consumes a line such as `*3` or `$5`, and returns its number.
fn take_size(bytes: &mut &[u8]) -> Option<usize> {
    let end = bytes.iter().position(|byte| *byte == b'\r')?;
    str::from_utf8(&bytes.split_off(..end + 2)?[1..end]).ok()?.parse().ok()
}
