//! Tests that the work of a command follows from its result, and not from the size of the data around it.

use std::collections::BTreeMap;

use super::{
    eval,
    host::{Host, LEADER, store},
    words,
};
use crate::{
    command::Spec,
    store::strong::StrongDb,
    tx::{Listing, Options, Replies, Requests, Tx},
};
use base::{meter::Meter, proto::Stored, slot::SLOTS};

const LEN: usize = 5000;

fn request(host: &Host, line: &str) -> Requests {
    let (mut requests, mut stored) = (Requests::new(host.context.clone()), Stored::default());
    store(&words(line), &mut stored);
    requests.push(Spec::of(stored.get(0)).expect("a command"), stored.get(0));
    requests
}

/// Asserts the reply to a request, and that it is charged for at most `work_max` keys or elements.
#[track_caller]
fn assert_cheap(host: &mut Host, line: &str, expected: &str, work_max: usize) {
    let (requests, changes, mut replies) =
        (request(host, line), &mut Vec::new(), Replies::default());
    let options = Options::new(LEADER, host.wall_ms);
    let tx = &mut Tx::new(&mut host.tables, changes, &mut host.rng, options);
    requests.run(0, tx, &mut host.lua, &mut replies, |_, _, _| true);
    let reply = String::from_utf8_lossy(replies.bytes(0, 1)).trim_end().replace("\r\n", " ");
    assert_eq!(reply, expected, "{line}");
    assert!(tx.outcome.work.keys <= work_max, "{line}: {}", tx.outcome.work.keys);
}

/// Runs a Lua statement for each `n` from 1 to `count`, in which `c` calls a command.
fn repeat(host: &mut Host, count: usize, statement: &str) {
    let script = format!("local c = redis.call for n = 1, {count} do {statement} end return 1");
    assert_eq!(host.lead(&eval(&script)).text(), ":1");
}

/// Asserts that RANDOMKEY returns `count` different keys, each about equally often.
#[track_caller]
fn assert_fair(host: &mut Host, count: usize) {
    let mut times = BTreeMap::<_, usize>::new();
    (0..200 * count).for_each(|_| *times.entry(host.tell("RANDOMKEY")).or_default() += 1);
    assert!(times.len() == count && times.values().all(|n| (125..275).contains(n)), "{times:?}");
}

#[test]
fn sort_without_sorting_reads_only_its_window() {
    let host = &mut Host::new(4, 1);
    repeat(host, LEN, "c('ZADD', 'z', n, n) c('RPUSH', 'l', n)");
    for key in ["z", "l"] {
        assert_cheap(host, &format!("SORT {key} BY nosort LIMIT 4000 2"), "*2 $4 4001 $4 4002", 10);
        assert_cheap(host, &format!("SORT {key} BY no DESC LIMIT 1 2"), "*2 $4 4999 $4 4998", 10);
    }
}

#[test]
fn a_large_set_in_which_members_are_only_looked_up_is_not_charged() {
    let host = &mut Host::new(4, 1);
    repeat(host, LEN, "c('ZADD', 'z', n, n) c('SADD', 's', n)");
    assert_eq!(host.tell("SADD few 7 x"), ":2");
    for (line, expected) in [
        ("SINTER s few", "*1 $1 7"),
        ("SDIFF few s", "*1 $1 x"),
        ("SINTERSTORE out s few", ":1"),
        ("SINTERCARD 2 s s LIMIT 3", ":3"),
        ("ZINTER 2 z few", "*1 $1 7"),
        ("ZDIFF 2 few z", "*1 $1 x"),
        ("ZINTERCARD 2 z s LIMIT 3", ":3"),
    ] {
        assert_cheap(host, line, expected, 20);
    }
}

#[test]
fn the_summary_of_xpending_reads_only_consumers_with_pending_entries() {
    let host = &mut Host::new(4, 1);
    assert_eq!(host.tell("XGROUP CREATE s g 0 MKSTREAM"), "+OK");
    assert_eq!(host.tell("XGROUP CREATE s h 0"), "+OK");
    repeat(host, LEN, "c('XADD', 's', n, 'f', 'v') c('XGROUP', 'CREATECONSUMER', 's', 'g', n)");
    for (group, consumer, count) in [("g", 9, 1), ("g", 10, 500), ("g", 4000, 8), ("h", 1, 2)] {
        host.tell(&format!("XREADGROUP GROUP {group} {consumer} COUNT {count} STREAMS s >"));
    }
    let owners = "*3 *2 $2 10 $3 500 *2 $4 4000 $1 8 *2 $1 9 $1 1";
    assert_cheap(host, "XPENDING s g", &format!("*4 :509 $3 1-0 $5 509-0 {owners}"), 10);
    assert_cheap(host, "XPENDING s h", "*4 :2 $3 1-0 $3 2-0 *1 *2 $1 1 $1 2", 10);
}

#[test]
fn empty_slots_and_deleted_keys_cost_nothing() {
    let host = &mut Host::new(SLOTS, 1);
    for (line, expected) in [("KEYS *", "*0"), ("SCAN 0", "*2 $1 0 *0"), ("RANDOMKEY", "$-1")] {
        assert_cheap(host, line, expected, 3);
    }
    repeat(host, LEN, "c('SET', '{a}' .. n, 1)");
    repeat(host, LEN - 1, "c('DEL', '{a}' .. n + 1)");
    host.tables.check();
    let (_, layout) = host.tables.keys.slot(StrongDb::FIRST, host.tables.keys.key(b"a").slot.0);
    assert!((4..=64).contains(&(layout as u32)), "{} buckets", layout as u32);
    assert_cheap(host, "KEYS *", "*1 $4 {a}1", 3);
    assert_cheap(host, "SCAN 0", "*2 $1 0 *1 $4 {a}1", 3);
    assert_cheap(host, "RANDOMKEY", "$4 {a}1", 3);
}

#[test]
fn scan_misses_no_key_while_its_table_shrinks() {
    let host = &mut Host::new(4, 1);
    repeat(host, LEN, "c('SET', '{a}' .. n, 1)");
    let (mut cursor, mut kept) = ("0".to_owned(), Vec::new());
    for _ in 0..LEN {
        let reply = host.tell(&format!("SCAN {cursor} COUNT 50"));
        for key in reply.split(' ').filter(|word| word.starts_with('{')) {
            if key.ends_with("00") {
                kept.push(key.to_owned());
            } else {
                assert_eq!(host.tell(&format!("DEL {key}")), ":1");
            }
        }
        reply.split(' ').nth(2).expect("a cursor").clone_into(&mut cursor);
        if cursor == "0" {
            break;
        }
    }
    kept.sort();
    kept.dedup();
    assert_eq!((&*cursor, kept.len(), &*host.tell("DBSIZE")), ("0", 50, ":50"));
}

#[test]
fn randomkey_is_fair_however_the_keys_are_spread_over_the_slots() {
    let host = &mut Host::new(SLOTS, 1);
    repeat(host, 30, "c('SET', '{a}' .. n, 1)");
    repeat(host, 10, "c('SET', n, 1)");
    assert_fair(host, 40);
}

#[test]
fn randomkey_is_fair_among_the_few_keys_that_have_not_expired() {
    let host = &mut Host::new(SLOTS, 1);
    repeat(host, 300, "c('SET', n, 1, 'PX', 1) c('SET', '{a}' .. n % 4, 1) c('SET', 'alone', 1)");
    host.wall_ms += 2;
    assert_fair(host, 5);
    assert_eq!(host.tell("DEL {a}0 {a}1 {a}2 {a}3 alone"), ":5");
    assert_eq!(host.tell("RANDOMKEY"), "$-1");
}

#[test]
fn keys_in_slices_does_not_pay_for_values_or_other_databases() {
    let host = &mut Host::new(SLOTS, 1);
    for db in [0, 15] {
        host.context.db = StrongDb::new(db).expect("a strong database");
        repeat(host, 2 * LEN, "c('SET', n, 1)");
    }
    host.context.db = StrongDb::new(3).expect("a strong database");
    repeat(host, 100, "c('SETRANGE', 'k' .. n, 50000, 'x')");
    let (requests, mut replies) = (request(host, "KEYS *7"), Replies::default());
    let mut listing = Listing::begin(&mut host.tables, host.context.db, host.wall_ms);
    repeat(host, 100, "if n < 50 then c('DEL', 'k' .. n) end");
    let limits = (&Meter::unlimited(), usize::MAX);
    assert!(listing.step(&mut host.tables, (&requests, 0), &mut replies, limits));
    assert!(replies.bytes(0, 1).starts_with(b"*10\r\n"));
}
