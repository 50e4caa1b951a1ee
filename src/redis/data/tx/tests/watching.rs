//! Tests WATCH and EXEC, and how transactions and scripts handle databases and users.

use std::sync::Arc;

use super::{
    eval,
    host::{Ask, Host},
    multi, one, words,
};
use crate::{acl::User, tx::Watched};

fn takes_effect(host: &mut Host, watched: Watched) -> bool {
    let ran = host.lead(&Ask::Multi(vec![watched], vec![words("SET done 1")]));
    let is_done = host.tell("GETDEL done") == "$1 1";
    assert_eq!(ran.text(), if is_done { "*1 +OK" } else { "*-1" });
    is_done
}

/// Whether a transaction takes effect if it watches `key` while the requests `between` run. Only the keys `a` and
/// `brief` exist at first.
fn survives(slots: u32, key: &str, between: &str) -> bool {
    let mut host = Host::new(slots, 1);
    host.lead(&multi(&["SET a 1", "SET brief 1 PX 5"]));
    let watched = host.watch(key.as_bytes());
    between.split(';').for_each(|line| drop(host.tell(line)));
    host.wall_ms += 5;
    takes_effect(&mut host, watched)
}

#[test]
fn a_change_of_a_watched_key_stops_the_transaction() {
    let of_a = [
        "SET a 1",
        "DEL a",
        "EXPIRE a 9",
        "APPEND a 1",
        "MOVE a 3",
        "FLUSHDB",
        "FLUSHALL",
        "SWAPDB 0 3",
    ];
    let of_absent = [
        "SET z 1",
        "SET z 1;DEL z",
        "SET z 1;FLUSHDB",
        "SET z 1;SWAPDB 0 3",
        "RENAME a z",
        "SET z 1 PX 1",
    ];
    let cases =
        of_a.map(|lines| ("a", lines)).into_iter().chain(of_absent.map(|lines| ("z", lines)));
    for (key, between) in cases.chain([("brief", "GET a")]) {
        for slots in [1, 1024] {
            assert!(!survives(slots, key, between));
        }
    }
}

#[test]
fn other_changes_do_not() {
    let unchanged = [
        "GET a",
        "SETNX a 2",
        "PERSIST a",
        "SETBIT a 0 0",
        "RENAME a a",
        "COPY a a DB 3",
        "SWAPDB 3 4",
    ];
    for between in unchanged.into_iter().chain(["SET b 1;DEL b", "DEL z"]) {
        assert!(survives(1, "a", between) && survives(1, "z", between), "{between}");
    }
    assert!(survives(1, "z", "FLUSHDB"));
}

#[test]
fn setting_a_field_to_its_value_stops_the_transaction_but_adding_a_member_again_does_not() {
    for (line, expected) in [("HSET k f v", false), ("SADD k m", true)] {
        let mut host = Host::new(1, 1);
        host.tell(line);
        let watched = host.watch(b"k");
        assert_eq!(host.tell(line), ":0");
        assert_eq!(takes_effect(&mut host, watched), expected, "{line}");
    }
}

/// Whether a transaction takes effect if it watches a stream while the requests `between`, separated by `;`, run.
fn survives_in_stream(between: &str) -> bool {
    let mut host = Host::new(1, 1);
    for line in ["XADD s 1 f v", "XADD s 2 f v", "XGROUP CREATE s g 0", "XCLAIM s g c 0 1 FORCE"] {
        host.tell(line);
    }
    let watched = host.watch(b"s");
    for line in between.split(';') {
        let ran = host.lead(&if line.starts_with("redis.") { eval(line) } else { one(line) });
        assert!(!ran.changes.is_empty() || line.ends_with("error()"), "{line}");
    }
    takes_effect(&mut host, watched)
}

#[test]
fn commands_on_the_groups_of_a_stream_stop_no_transaction() {
    let quiet = "XREADGROUP GROUP g d STREAMS s >;XCLAIM s g e 0 1;XAUTOCLAIM s g f 0 0;XACK s g 1;\
        XGROUP SETID s g 1;XGROUP CREATECONSUMER s g x;XGROUP DELCONSUMER s g c;XGROUP CREATE s h 0;\
        XSETID s 9;XGROUP DESTROY s g";
    assert!(survives_in_stream(quiet));
    for write in
        ["XADD s 3 f v", "XDEL s 2", "XTRIM s MAXLEN 1", "EXPIRE s 9", "RENAME s t;RENAME t s"]
    {
        assert!(!survives_in_stream(&format!("XACK s g 1;{write}")), "{write}");
        assert!(!survives_in_stream(&format!("XACK s g 1;{write};XSETID s 9")), "{write}");
    }
    // XADD gets the version that the undone XACK had.
    assert!(!survives_in_stream("redis.call('XACK', 's', 'g', 1) error();XADD s 3 f v"));
}

#[test]
fn changes_that_were_undone_stop_no_transaction() {
    let mut host = Host::new(1, 1);
    host.tell("SET a 1");
    let (a, z) = (host.watch(b"a"), host.watch(b"z"));
    host.lead(&eval(
        "for n = 1, 99 do redis.call('SET', 'z', n) redis.call('DEL', 'a', 'z') end error()",
    ));
    assert!(takes_effect(&mut host, a) && takes_effect(&mut host, z));
    // The flush has a lower version than the writes of the script had.
    host.tell("FLUSHDB");
    let z = host.watch(b"z");
    assert!(takes_effect(&mut host, z));
}

#[test]
fn select_lasts_to_the_end_of_its_script_or_transaction() {
    let mut host = Host::new(4, 1);
    let Ask::One(script) = eval("redis.call('SELECT', 4) redis.call('SET', 'k', 4)") else {
        panic!()
    };
    let commands = vec![words("SELECT 3"), script, words("SET k 3")];
    assert_eq!(host.lead(&Ask::Multi(Vec::new(), commands)).text(), "*3 +OK $-1 +OK");
    let ran = host.lead(&multi(&["GET k", "SELECT 3", "GET k", "SELECT 4", "GET k"]));
    assert_eq!(ran.text(), "*5 $-1 +OK $1 3 +OK $1 4");
}

#[test]
fn other_levels_and_forbidden_keys_are_out_of_reach() {
    let mut host = Host::new(4, 1);
    host.tell("MSET mine 1 theirs 2");
    host.context.all_are_strong = false;
    for ask in
        [one("MOVE mine 1"), one("SWAPDB 0 2"), one("COPY mine x DB 1"), multi(&["SELECT 2"])]
    {
        assert!(host.lead(&ask).text().contains("1 and 2 are closed"), "{ask:?}");
    }
    for ask in [one("MOVE mine 1001"), one("SWAPDB 0 1002"), multi(&["SELECT eventual"])] {
        assert!(host.lead(&ask).text().contains("can't be part of an atomic"), "{ask:?}");
    }
    host.context.user = Some(Arc::new(User::with_rules(b"ann", b"on ~m* +@all db=0").unwrap()));
    assert!(host.tell("MOVE mine 3").starts_with("-NOPERM"));
    assert_eq!([host.tell("KEYS *"), host.tell("RANDOMKEY")], ["*1 $4 mine", "$4 mine"]);
    for call in ["'GET', 'theirs'", "'SELECT', 3", "'SWAPDB', 0, 3", "'FLUSHDB'"] {
        let ran = host.lead(&eval(&format!("redis.call('DEL', 'mine') redis.call({call})")));
        assert!(ran.text().contains("No permissions") && ran.changes.is_empty(), "{}", ran.text());
    }
}
