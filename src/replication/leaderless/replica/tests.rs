//! Tests the versions, log replay and GC watermark of one replica.

use super::*;
use base::record::hlc_ms;

fn replica(me: u16) -> Replica {
    let names = ["localhost:9000".to_owned(), "localhost:9001".to_owned()];
    let (own, other) = (usize::from(me), usize::from(1 - me));
    let members = Members::form(&names[own], &names[other..=other]).expect("valid");
    let timing = Timing { skew_max: Millis(1000), ..Timing::DEFAULT };
    Replica::new(Store::new(4, 1, 2), &members, 9, Limits::DEFAULT, timing, at(0))
}

fn new_log() -> GroupCommit {
    GroupCommit::new(Limits::DEFAULT.batch_keys_bits)
}

fn at(wall_ms: u64) -> Now {
    Now { mono: Instant::ZERO, wall_ms }
}

#[test]
fn versions_rise_when_the_wall_clock_goes_back() {
    let log = &mut new_log();
    let mut a = replica(0);
    let first =
        Record::decode(a.set(at(100), log, Db::EVENTUAL, b"k", b"1", None)).expect("own").version;
    let second =
        Record::decode(a.set(at(50), log, Db::EVENTUAL, b"k", b"2", None)).expect("own").version;
    assert!(second > first);
    assert_eq!(a.store.get(Db::EVENTUAL, b"k").and_then(|r| r.value), Some(&b"2"[..]));
}

#[test]
fn a_write_after_a_seen_write_wins_whatever_the_clocks_say() {
    let log = &mut new_log();
    let (mut ahead, mut back) = (replica(0), replica(1));
    let bytes = ahead.set(at(1000), log, Db::EVENTUAL, b"k", b"old", None).to_vec();
    back.merge(at(10), log, NodeId(0), &bytes).expect("within the bound");
    let bytes = back.set(at(10), log, Db::EVENTUAL, b"k", b"new", None).to_vec();
    ahead.merge(at(1000), log, NodeId(1), &bytes).expect("within the bound");
    assert_eq!(ahead.store.get(Db::EVENTUAL, b"k").and_then(|r| r.value), Some(&b"new"[..]));
}

fn assigned(bytes: &[u8]) -> u64 {
    hlc_ms(Record::decode(bytes).expect("own").version.hlc())
}

#[test]
fn a_version_ahead_of_all_clocks_is_taken_and_later_ones_are_above_it() {
    let log = &mut new_log();
    let (mut ahead, mut sane) = (replica(0), replica(1));
    let bytes = ahead.set(at(500_000), log, Db::EVENTUAL, b"k", b"old", None).to_vec();
    assert_eq!(sane.merge(at(1000), log, NodeId(0), &bytes), Ok(()));
    let bytes = sane.set(at(1000), log, Db::EVENTUAL, b"k", b"new", None).to_vec();
    assert_eq!(ahead.merge(at(1000), log, NodeId(1), &bytes), Ok(()));
    assert_eq!(ahead.store.get(Db::EVENTUAL, b"k").and_then(|r| r.value), Some(&b"new"[..]));
    // The versions of two nodes that don't communicate still rise with time, and the clocks catch up.
    let later = |s: u64| Now { mono: Instant::from_micros(s * 1_000_000), wall_ms: 1000 * s };
    let first = assigned(ahead.set(later(101), log, Db::EVENTUAL, b"a", b"1", None));
    let second = assigned(sane.set(later(103), log, Db::EVENTUAL, b"a", b"2", None));
    assert!(second > first && second < 500_000 + 52_000, "{first} {second}");
    assert_eq!(assigned(sane.set(later(1003), log, Db::EVENTUAL, b"a", b"3", None)), 1_003_000);
}

#[test]
fn a_version_that_no_clock_can_have_is_refused_without_a_trace() {
    let log = &mut new_log();
    let mut a = replica(1);
    let version = Version::at(u64::MAX, NodeId(0), 1);
    let value = Some(&b"v"[..]);
    let record = Record {
        db: Db::EVENTUAL,
        key: b"k",
        version,
        expires_at_ms: None,
        value,
        is_collection: false,
    };
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    assert_eq!(a.merge(at(1000), log, NodeId(0), &bytes), Err(Refused::Ahead));
    assert_eq!(a.merge_flush(at(1000), log, Db::QUORUM, version), Err(Refused::Ahead));
    assert_eq!((a.clock(), a.store.get(Db::EVENTUAL, b"k")), (0, None));
}

#[test]
fn what_has_expired_stays_so_after_a_restart() {
    let log = &mut new_log();
    let version = Version::at(50 << COUNTER_BITS, NodeId(1), 3);
    let value = Some(&b"v"[..]);
    let record = Record {
        db: Db::EVENTUAL,
        key: b"k",
        version,
        expires_at_ms: Some(100),
        value,
        is_collection: false,
    };
    let mut a = replica(0);
    a.recover(log, Entry::Record(record));
    let held = a.store.get(Db::EVENTUAL, b"k").expect("the log has it");
    assert_eq!((held.visible(99), held.visible(100)), (value, None));
    assert_eq!(a.delete(at(100), log, Db::EVENTUAL, b"k"), None, "nothing is there to delete");
}

#[test]
fn an_incarnation_assigns_versions_above_those_of_earlier_ones() {
    let log = &mut new_log();
    let mut a = replica(0);
    a.recover(log, Entry::Bound { hlc: 90 << COUNTER_BITS });
    a.recover(log, Entry::Flush { db: Db::QUORUM, version: Version::at(95 << 16, NodeId(1), 3) });
    a.begin_incarnation(10);
    let version =
        Record::decode(a.set(at(20), log, Db::EVENTUAL, b"k", b"1", None)).expect("own").version;
    assert!(version.hlc() > 95 << COUNTER_BITS, "{version}");
    assert!(log.holds_peers(), "the new bound is not durable");
}

/// If the entries were replayed in a different order, the deleted value would reappear.
#[test]
fn what_was_dropped_stays_away_after_a_restart() {
    let log = &mut new_log();
    let (db, key) = (Db::EVENTUAL, &b"k"[..]);
    let version = |hlc: u64| Version::at(hlc << COUNTER_BITS, NodeId(1), 3);
    let record = |hlc, value| {
        let version = version(hlc);
        Entry::Record(Record { db, key, version, expires_at_ms: None, value, is_collection: false })
    };
    let mut a = replica(0);
    a.recover(log, record(50, Some(b"v")));
    a.recover(log, record(60, None));
    a.recover(log, Entry::Drop { db, key, version: version(50) });
    assert_eq!(a.store.tombstones(db), 1, "not that one");
    a.recover(log, Entry::Drop { db, key, version: version(60) });
    assert_eq!(a.store.get(db, key), None);
    assert_eq!(a.clock(), 60 << COUNTER_BITS);
    a.store.check();
}

#[test]
fn a_deleted_key_below_the_watermark_is_taken_from_nobody() {
    let log = &mut new_log();
    let (db, key) = (Db::EVENTUAL, &b"k"[..]);
    let mut writer = replica(1);
    let old = writer.set(at(100), log, db, key, b"old", None).to_vec();
    let other = writer.set(at(100), log, db, b"other", b"v", None).to_vec();
    let deleted = writer.delete(at(200), log, db, key).expect("it is there").to_vec();
    let tombstone = Record::decode(&deleted).expect("own").version;
    let mut a = replica(0);
    let mut incarnations = Vec::new();
    (0..2).for_each(|_| wire::push_incarnation(&mut incarnations, 9));
    for bytes in [&old, &other, &deleted] {
        a.merge(at(200), log, NodeId(1), bytes).expect("within the bound");
    }
    a.recover(log, Entry::Watermark { hlc: tombstone.hlc(), incarnations: &incarnations });
    assert!(!a.is_dead(db, key, tombstone), "it is held");
    assert!(a.remove(log, db, key, tombstone));
    let version = Record::decode(&old).expect("own").version;
    assert!(a.is_dead(db, key, version) && !a.lacks(NodeId(1), db, key, version));
    assert_eq!(a.merge(at(200), log, NodeId(1), &old), Ok(()));
    assert_eq!(a.store.get(db, key), None);
    assert!(a.store.get(db, b"other").is_some(), "what is held and older stays");
    let again = writer.set(at(300), log, db, key, b"new", None).to_vec();
    assert_eq!(a.merge(at(300), log, NodeId(1), &again), Ok(()));
    assert!(a.store.get(db, key).is_some());
}

#[test]
fn deleting_what_is_not_there_writes_nothing() {
    let log = &mut new_log();
    let mut a = replica(0);
    assert_eq!(a.delete(at(1), log, Db::EVENTUAL, b"k"), None);
    a.set(at(1), log, Db::EVENTUAL, b"k", b"v", None);
    assert!(a.delete(at(1), log, Db::EVENTUAL, b"k").is_some());
    assert_eq!(a.delete(at(1), log, Db::EVENTUAL, b"k"), None);
    assert_eq!(a.store.tombstones(Db::EVENTUAL), 1);
}
