//! Tests which changes a request has seen (L3), and expired keys (L9).

use super::{
    assert_caught, contents,
    drawing::Drawing,
    eval,
    host::{Ask, Host},
    multi, one,
};
use crate::{
    store::strong::{Change, StrongDb},
    tx::{Mode, Stop},
};
use base::{probe::Mutant, record::Version, rng::Rng};

fn saw(host: &mut Host, line: &str) -> u128 {
    host.lead(&one(line)).saw.to_bits()
}

#[test]
fn a_read_sees_the_last_change_of_its_keys_and_no_other() {
    let host = &mut Host::new(1024, 1);
    let writes = ["SET a 1", "SET b 2", "SET gone 3", "DEL gone", "SET other 5"];
    assert_eq!(writes.map(|line| saw(host, line)), [1, 2, 3, 4, 5]);
    let reads = ["GET a", "MGET b a", "TTL b", "GET gone", "GET never", "SETNX a 9", "DEL gone"];
    assert_eq!(reads.map(|line| saw(host, line)), [1, 2, 2, 4, 0, 1, 4]);
    assert_eq!(["DBSIZE", "KEYS a", "SCAN 0", "RANDOMKEY"].map(|line| saw(host, line)), [5; 4]);
    assert_eq!(host.lead(&multi(&["GET b", "GET a", "PING"])).saw.to_bits(), 2);
    assert_eq!(host.lead(&eval("error(redis.call('GET', 'b'))")).saw.to_bits(), 2);
    assert_eq!(
        ["SWAPDB 0 3", "SWAPDB 0 3", "GET a", "GET never"].map(|line| saw(host, line)),
        [6, 7, 7, 7]
    );
}

#[test]
fn versions_begin_above_the_floor_of_the_leader() {
    let (mut host, floor) = (Host::new(4, 1), Version::from_bits(1 << 64));
    let mut set = || host.run(Mode::Leader { floor }, &one("SET a 1")).saw.to_bits();
    assert_eq!([set(), set()], [(1 << 64) + 1, (1 << 64) + 2]);
}

/// A request's reply is still correct if all changes newer than what it saw are lost.
#[test]
fn a_reply_depends_on_nothing_newer_than_what_its_request_saw() {
    let holds = |seed| {
        let mut drawing = Drawing { rng: Rng::new(seed), has_recent: true, is_brief: true };
        let (mut host, mut earlier) = (Host::new(64, seed), Vec::<Host>::new());
        (0..300).all(|_| {
            (host.wall_ms, host.context.db) = (host.wall_ms + 1, drawing.db());
            host.tables.forget_undo(host.tables.savepoint());
            earlier.push(host.clone());
            let (ask, _) = drawing.ask();
            let ran = host.lead(&ask);
            let Some(old) = earlier.iter().find(|old| old.tables.version() >= ran.saw) else {
                return true;
            };
            let mut old = Host { tables: old.tables.clone(), ..host.clone() };
            old.lead(&ask).reply == ran.reply
        })
    };
    assert_caught(Mutant::AbsenceUncommitted, || (0..6).all(holds));
}

/// Returns a host whose key `old` has just expired.
fn with_expired() -> Host {
    let mut host = Host::new(4, 1);
    host.tell("SET old 1 PX 10");
    host.tell("SET other 2");
    host.wall_ms += 9;
    assert_eq!(host.run(Mode::Follower, &one("GET old")).text(), "$1 1");
    host.wall_ms += 1;
    host
}

fn reads_of_old() -> [Ask; 5] {
    let script = eval("pcall(redis.pcall, 'GET', 'old') return 1");
    [
        one("GET old"),
        one("EXISTS other old"),
        one("WATCH old"),
        multi(&["GET other", "TTL old"]),
        script,
    ]
}

#[test]
fn a_follower_leaves_an_expired_key_to_the_leader() {
    let is_left = |ask: &Ask| {
        let ran = with_expired().run(Mode::Follower, ask);
        ran.stop == Stop::NeedsLeader && ran.reply.is_empty() && ran.changes.is_empty()
    };
    assert!(reads_of_old().iter().all(is_left));
}

#[test]
fn a_copy_hides_an_expired_key() {
    let mut host = with_expired();
    let before = contents(&host.tables);
    assert_eq!(host.run(Mode::Copy, &one("MGET old other")).text(), "*2 $-1 $1 2");
    assert_eq!(host.run(Mode::Copy, &one("KEYS *")).text(), "*1 $5 other");
    assert_eq!(contents(&host.tables), before);
}

#[test]
fn a_key_that_was_found_expired_is_absent_by_a_slower_clock_too() {
    let stays_absent = |ask: &Ask| {
        let mut host = with_expired();
        let ran = host.lead(ask);
        let delete = Change::Delete { db: StrongDb::FIRST, version: ran.saw, key: b"old" };
        host.wall_ms -= 5;
        host.tell("GET old") == "$-1"
            && ran.expired == 1
            && Change::all(&ran.changes)
                .eq([Some(Change::Note(&[crate::tx::Removal::Expired as u8])), Some(delete)])
    };
    assert!(reads_of_old().iter().all(stays_absent));
    // A script's error can reveal what it has seen, so the expiry must survive the script's undo.
    let fails = "redis.call('DEL', 'other') error(tostring(redis.call('GET', 'old')))";
    assert!(stays_absent(&eval(fails)));
    assert!(stays_absent(&eval(&format!(
        "redis.call('SWAPDB', 0, 3) redis.call('SELECT', 3) {fails}"
    ))));
}
