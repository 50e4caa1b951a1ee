//! Tests the tables against a simple model: changes, their encoding, undo, snapshots and WATCH.

use std::collections::{BTreeMap, BTreeSet};

use super::{Change, Copied, StrongDb, Tables, Watch};
use base::{
    record::{Db, Record, Version},
    rng::Rng,
};

type Place = (StrongDb, Vec<u8>);
type Held = (Vec<u8>, Option<u64>, Version);
type Model = BTreeMap<Place, Held>;

fn entry(db: StrongDb, record: Record<'_>) -> (Place, Held) {
    (
        (db, record.key.to_vec()),
        (record.value.expect("a value").to_vec(), record.expires_at_ms, record.version),
    )
}

fn contents(tables: &Tables) -> Model {
    tables.check();
    tables.keys.records().map(|(db, record)| entry(db, record)).collect()
}

fn any_db(rng: &mut Rng) -> StrongDb {
    StrongDb::new([0, 0, 3, 15][rng.below(4) as usize]).expect("a database")
}

fn any_key(rng: &mut Rng) -> Vec<u8> {
    format!("key{}", rng.below(60)).into_bytes()
}

/// Copies or moves a random string of the model to another key, and returns the encoded changes.
fn any_copy(rng: &mut Rng, model: &mut Model, last: Version) -> Option<Vec<u8>> {
    let (source, held) = model.iter().nth(rng.below(model.len() as u64 + 1) as usize)?;
    let (source, held) = (source.clone(), held.clone());
    let (db, key) = Some((any_db(rng), any_key(rng))).filter(|place| *place != source)?;
    let [version, next] = [1, 2].map(|step| Version::from_bits(last.to_bits() + step));
    let copied = [Copied::MovedString, Copied::String][rng.below(2) as usize];
    let (copy, mut encoded) =
        (Change::Copy { db, version, key: &key, from: (source.0, &source.1, copied) }, Vec::new());
    copy.encode(&mut encoded);
    assert_eq!(Change::all(&encoded).collect::<Vec<_>>(), [Some(copy)]);
    if copied == Copied::MovedString {
        Change::Delete { db: source.0, version: next, key: &source.1 }.encode(&mut encoded);
        model.remove(&source);
    }
    model.insert((db, key), (held.0, held.1, version));
    Some(encoded)
}

/// Makes a random change to the model, and returns it encoded.
fn any_change(rng: &mut Rng, model: &mut Model, last: Version) -> Vec<u8> {
    let copy = if rng.below(6) == 0 { any_copy(rng, model, last) } else { None };
    copy.unwrap_or_else(|| any_single_change(rng, model, last))
}

fn any_single_change(rng: &mut Rng, model: &mut Model, last: Version) -> Vec<u8> {
    let (db, key, version) =
        (any_db(rng), &any_key(rng)[..], Version::from_bits(last.to_bits() + 1));
    let bytes =
        &vec![rng.bits() as u8; [0, 3, 3, 40, 3000, 3008, 20_000][rng.below(7) as usize]][..];
    let (at_ms, place) = ((rng.below(3) == 0).then(|| 1 + rng.below(100)), (db, key.to_vec()));
    let change = match (rng.below(100), model.get_mut(&place)) {
        (0, _) => {
            model.retain(|(of, _), _| *of != db);
            Change::Flush { db, version }
        }
        (1, _) => {
            let other = any_db(rng);
            let swapped = |of| {
                if of == db {
                    other
                } else if of == other {
                    db
                } else {
                    of
                }
            };
            *model = std::mem::take(model)
                .into_iter()
                .map(|((of, key), current)| ((swapped(of), key), current))
                .collect();
            Change::Swap { db, version, other }
        }
        (2..30, Some(_)) => {
            model.remove(&place);
            Change::Delete { db, version, key }
        }
        (30..40, Some(current)) => {
            (current.1, current.2) = (at_ms, version);
            Change::Expire { db, version, key, at_ms }
        }
        (40..50, _) => {
            let (current, offset) = (model.entry(place).or_default(), rng.below(50) as usize);
            current.0.resize(current.0.len().max(offset + bytes.len()), 0);
            current.0[offset..][..bytes.len()].copy_from_slice(bytes);
            current.2 = version;
            Change::Splice { db, version, key, offset: offset as u32, bytes }
        }
        _ => {
            model.insert(place, (bytes.to_vec(), at_ms, version));
            Change::Put {
                db,
                record: Record {
                    db: Db::STRONG,
                    key,
                    version,
                    expires_at_ms: at_ms,
                    value: Some(bytes),
                    is_collection: false,
                },
            }
        }
    };
    let mut encoded = Vec::new();
    change.encode(&mut encoded);
    assert_eq!(Change::all(&encoded).collect::<Vec<_>>(), [Some(change)]);
    assert_eq!(Change::all(&encoded[..encoded.len() - 1]).collect::<Vec<_>>(), [None]);
    encoded
}

fn change_some(rng: &mut Rng, count: u64, tables: &mut Tables, model: &mut Model) {
    for _ in 0..count {
        let change = any_change(rng, model, tables.version());
        assert!(tables.apply_all(&change, |_, _| unreachable!("no note")));
    }
}

#[test]
fn changes_do_what_the_model_does_and_undo_takes_them_back() {
    for seed in 0..40 {
        let (rng, mut tables, mut model) =
            (&mut Rng::new(seed), Tables::new(4, seed), Model::new());
        tables.old_values.keeps_undo = true;
        let mut saved = Vec::new();
        for _ in 0..40 {
            saved.push((tables.savepoint(), model.clone()));
            change_some(rng, 15, &mut tables, &mut model);
            let at = rng.below(saved.len() as u64) as usize;
            match rng.below(4) {
                0 => {
                    tables.undo_to(saved[at].0);
                    assert_eq!(tables.savepoint(), saved[at].0);
                    model = saved.split_off(at).remove(0).1;
                }
                1 => tables.forget_undo(saved.drain(..=at).next_back().expect("one").0),
                _ => {}
            }
            assert_eq!(contents(&tables), model, "seed {seed}");
        }
        tables.forget_undo(tables.savepoint());
        tables.check();
    }
}

/// Whether each of several snapshots has each key of the tables at its start once, although changes were applied and
/// rolled back while it was read.
fn snapshots_are_exact() -> bool {
    (0..60).all(|seed| {
        let (rng, mut tables, mut model) =
            (&mut Rng::new(seed), Tables::new(4, seed), Model::new());
        change_some(rng, 200, &mut tables, &mut model);
        tables.old_values.keeps_undo = true;
        let (snapshot, expected, mut shown) = (tables.begin_snapshot(), model.clone(), Vec::new());
        while !tables.read_snapshot(snapshot, 200, |change| {
            if let Change::Put { db, record } = change {
                shown.push(entry(db, record));
            }
        }) {
            let before = (tables.savepoint(), model.clone());
            change_some(rng, 6, &mut tables, &mut model);
            if rng.below(3) == 0 {
                tables.undo_to(before.0);
                model = before.1;
            }
            tables.forget_undo(tables.savepoint());
        }
        tables.end_snapshot(snapshot);
        assert_eq!(contents(&tables), model);
        shown.sort();
        shown.into_iter().eq(expected)
    })
}

#[test]
fn a_snapshot_is_the_tables_at_one_moment() {
    assert!(snapshots_are_exact());
}

#[test]
fn watch_sees_every_change_of_its_key_and_no_other() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..2000 {
        let (rng, mut tables, mut model) =
            (&mut Rng::new(seed), Tables::new(2, seed), Model::new());
        change_some(rng, 40, &mut tables, &mut model);
        let place = (any_db(rng), any_key(rng));
        let watch = Watch { since: tables.version(), existed: model.contains_key(&place) };
        let (mut is_changed, mut is_rearranged) = (false, false);
        for _ in 0..60 {
            let (before, change) =
                (model.get(&place).cloned(), any_change(rng, &mut model, tables.version()));
            is_changed |= before.as_ref() != model.get(&place);
            is_rearranged |= Change::all(&change)
                .any(|change| change.is_some_and(|change| change.key().is_none()));
            tables.apply_all(&change, |_, _| {});
        }
        let told = tables.keys.has_changed(place.0, tables.keys.key(&place.1), watch);
        // A false positive is allowed after a flush or swap, which may have removed a key that was created in between.
        assert!(told == is_changed || (told && is_rearranged), "seed {seed}");
        outcomes.insert((watch.existed, model.contains_key(&place), told));
    }
    assert_eq!(outcomes.len(), 6, "{outcomes:?}");
}

#[test]
fn the_sweep_finds_exactly_what_is_over() {
    for seed in 0..40 {
        let (rng, mut tables, mut model) =
            (&mut Rng::new(seed), Tables::new(4, seed), Model::new());
        change_some(rng, 400, &mut tables, &mut model);
        for wall_ms in [0, 30, 60, 100] {
            let mut found = Vec::new();
            while !tables.find_expired(wall_ms, 7, &mut found) {}
            found.sort();
            let over =
                model.extract_if(.., |_, current| current.1.is_some_and(|end| end <= wall_ms));
            assert_eq!(found, over.map(|(place, _)| place).collect::<Vec<_>>(), "seed {seed}");
            for (db, key) in &found {
                tables.apply_at(Change::Delete { db: *db, version: tables.version(), key }, None);
            }
        }
    }
}

fn put_expiring(tables: &mut Tables, key: &[u8], expires_at_ms: Option<u64>) {
    let version = Version::from_bits(tables.version().to_bits() + 1);
    let (db, value) = (Db::STRONG, Some(&b"v"[..]));
    let record = Record { db, key, version, expires_at_ms, value, is_collection: false };
    tables.put(StrongDb::FIRST, tables.keys.key(key), &record);
}

fn delete(tables: &mut Tables, key: &[u8]) {
    let version = Version::from_bits(tables.version().to_bits() + 1);
    tables.apply_at(Change::Delete { db: StrongDb::FIRST, version, key }, None);
}

#[test]
fn a_snapshot_has_each_key_once_while_its_table_is_rebuilt() {
    let (mut tables, mut shown, mut added) = (Tables::new(1, 1), Vec::new(), 20_000_u32);
    (0..added).for_each(|n| put_expiring(&mut tables, &n.to_be_bytes(), None));
    let (snapshot, layout) = (tables.begin_snapshot(), tables.keys.slot(StrongDb::FIRST, 0).1);
    while !tables.list_snapshot(snapshot, 1000, |_, header| shown.push(header.key().to_vec())) {
        for _ in 0..20 {
            put_expiring(&mut tables, &added.to_be_bytes(), None);
            added += 1;
        }
        delete(&mut tables, &(added * 7 % 20_000).to_be_bytes());
    }
    assert_ne!(tables.keys.slot(StrongDb::FIRST, 0).1, layout);
    shown.sort();
    assert!(shown.into_iter().eq((0..20_000_u32).map(u32::to_be_bytes)));
}

#[test]
fn a_snapshot_lacks_a_key_that_arrives_later_with_an_old_version() {
    let (mut tables, db, mut shown) = (Tables::new(1, 1), StrongDb::FIRST, Vec::new());
    put_expiring(&mut tables, b"returns", None);
    let (before, snapshot) = (tables.clone(), tables.begin_snapshot());
    let record = before.keys.get(db, b"returns").expect("a record");
    delete(&mut tables, b"returns");
    for key in [&b"returns"[..], b"arrives", b"arrives"] {
        tables.apply_at(Change::Put { db, record: Record { key, ..record } }, None);
    }
    while !tables.list_snapshot(snapshot, 1000, |_, header| shown.push(header.key().to_vec())) {}
    assert_eq!(shown, [b"returns"]);
}

#[test]
fn the_work_to_find_an_expired_key_does_not_grow_with_the_database() {
    for len in [1000_u32, 50_000] {
        let (mut tables, mut found) = (Tables::new(1, 1), Vec::new());
        (0..len).for_each(|n| put_expiring(&mut tables, &n.to_le_bytes(), Some(1_000_000)));
        for wall_ms in 1..20 {
            let key = format!("brief{wall_ms}").into_bytes();
            put_expiring(&mut tables, &key, Some(wall_ms));
            assert!(tables.find_expired(wall_ms, 8, &mut found), "{len} keys");
            assert_eq!(std::mem::take(&mut found), [(StrongDb::FIRST, key.clone())]);
            delete(&mut tables, &key);
        }
    }
}

#[test]
fn the_sweep_misses_no_key_while_tables_grow_empty_and_are_rolled_back() {
    for seed in 0..20 {
        let (rng, mut tables) = (&mut Rng::new(seed), Tables::new(2, seed));
        tables.old_values.keeps_undo = true;
        for wall_ms in 0..120 {
            let before = tables.savepoint();
            for _ in 0..rng.below(150) {
                let key = (rng.below(500) as u16).to_le_bytes();
                match rng.below(5) {
                    0 => delete(&mut tables, &key),
                    1 => put_expiring(&mut tables, &key, None),
                    _ => put_expiring(&mut tables, &key, Some(wall_ms + rng.below(30))),
                }
            }
            if rng.below(8) == 0 {
                (0..500_u16).for_each(|key| delete(&mut tables, &key.to_le_bytes()));
            }
            if rng.below(4) == 0 {
                tables.undo_to(before);
            }
            // A paused sweep may already be past the new keys, so the next sweep must finish too.
            let mut passes = 0;
            while passes < 2 {
                let mut found = Vec::new();
                passes += u32::from(tables.find_expired(wall_ms, 2, &mut found));
                found.iter().for_each(|(_, key)| delete(&mut tables, key));
            }
            let is_visible = |(_, record): (_, Record<'_>)| record.visible(wall_ms).is_some();
            assert!(tables.keys.records().all(is_visible), "seed {seed} at {wall_ms}");
            let mut found = Vec::new();
            tables.find_expired(wall_ms + 1, 1, &mut found);
            found.iter().for_each(|(_, key)| delete(&mut tables, key));
        }
    }
}

#[test]
fn the_sweep_finds_a_key_whose_deletion_was_rolled_back() {
    let (mut tables, keys) = (Tables::new(1, 1), (0..3000_u16).map(u16::to_le_bytes));
    keys.clone().for_each(|key| put_expiring(&mut tables, &key, Some(u64::MAX - 1)));
    // The gaps make a restored key land before its old bucket, so it has to be moved back there.
    keys.clone().step_by(2).for_each(|key| delete(&mut tables, &key));
    tables.old_values.keeps_undo = true;
    for key in keys.skip(1).step_by(2) {
        put_expiring(&mut tables, &key, Some(1));
        let (before, mut found) = (tables.savepoint(), Vec::new());
        delete(&mut tables, &key);
        while !tables.find_expired(1, 1000, &mut found) {}
        tables.undo_to(before);
        while !tables.find_expired(1, 1000, &mut found) {}
        assert_eq!(found, [(StrongDb::FIRST, key.to_vec())]);
        put_expiring(&mut tables, &key, None);
    }
}
