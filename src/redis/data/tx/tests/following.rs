//! Tests FOLLOW, and what other requests may do while the tables follow a source.

use super::{
    contents, eval,
    host::{Ask, Host, LEADER},
    multi, one, words,
};
use crate::{
    store::strong::{Following, STREAMS_MAX, Tables},
    tx::{Mode, Stop},
};

const READONLY: &str = "READONLY this cluster follows redis://old and takes no other writes";

fn resp(words: &[Vec<u8>]) -> Vec<u8> {
    let bulk = |word: &Vec<u8>| [format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat();
    [format!("*{}\r\n", words.len()).into_bytes(), words.iter().flat_map(bulk).collect()].concat()
}

fn payload(lines: &[&str]) -> Vec<u8> {
    lines.iter().flat_map(|line| resp(&words(line))).collect()
}

/// Returns FOLLOW APPLY for the stream `s`.
fn apply(expected: &str, new: &str, parts: &[&[u8]]) -> Ask {
    let head = words(&format!("FOLLOW APPLY 0 s {expected} {new}"));
    Ask::One(head.into_iter().chain(parts.iter().map(|part| part.to_vec())).collect())
}

fn following() -> Host {
    let mut host = Host::new(4, 1);
    assert_eq!(host.tell("FOLLOW START redis://old"), "+OK");
    host
}

impl Host {
    /// Applies commands without changing the position.
    fn repeat(&mut self, lines: &[&str]) -> String {
        self.lead(&apply("", "", &[&payload(lines)])).text()
    }
}

#[test]
fn a_batch_runs_only_at_its_position() {
    let mut host = Host::new(4, 1);
    let count = payload(&["PING", "MULTI", "INCR n", "SELECT 3", "INCR n", "EXEC"]);
    assert!(host.lead(&apply("", "1", &[&count])).text().starts_with("-NOTFOLLOWING"));
    host.tell("FOLLOW START redis://old");
    assert_eq!(host.lead(&apply("", "1", &[&count])).text(), "+OK");
    let again = host.lead(&apply("", "1", &[&count]));
    assert_eq!((&*again.text(), again.changes.len()), ("-POSITION stream 's' is at '1'", 0));
    assert_eq!(host.lead(&apply("1", "2", &[&count[..9], &count[9..]])).text(), "+OK");
    assert_eq!(host.lead(&multi(&["GET n", "SELECT 3", "GET n"])).text(), "*3 $1 2 +OK $1 2");
    assert_eq!(host.tell("FOLLOW START redis://old"), "+OK");
    assert!(host.tell("FOLLOW START other").contains("already follows redis://old"));
    assert_eq!(host.tell("FOLLOW STATUS"), "*1 *4 :0 $11 redis://old *2 :0 :3 *2 $1 s $1 2");
    assert_eq!(host.tell("FOLLOW STOP"), "+OK");
    assert_eq!(host.tell("FOLLOW STATUS"), "*1 *4 :0 $-1 *2 :0 :3 *0");
    assert_eq!(host.tell("INCR n"), ":3");
}

#[test]
fn a_batch_that_fails_changes_nothing() {
    let mut host = following();
    host.repeat(&["SET k v"]);
    let (before, good) = (contents(&host.tables), payload(&["SET k new", "FLUSHALL", "SET k v"]));
    for (bad, error) in [
        (payload(&["LPUSH k a"]), "command 4 of the batch (LPUSH) failed: WRONGTYPE"),
        (payload(&["topk.add k"]), "command 4 of the batch (TOPK.ADD) failed: ERR unknown"),
        (payload(&["FUNCTION DELETE none"]), "(FUNCTION) failed: ERR Library not found"),
        (payload(&["EVAL error('no') 0"]), "(EVAL) failed: ERR"),
        (payload(&["FOLLOW STOP"]), "can't be part of a batch"),
        (payload(&["SHUTDOWN"]), "can't be part of a batch"),
        (payload(&["EXEC"]), "EXEC without MULTI"),
        (payload(&["MULTI", "DEL k"]), "ends between MULTI and EXEC"),
        (payload(&["DEL k"])[..12].to_vec(), "expected a complete array"),
        (b"DEL k\r\n".to_vec(), "expected a complete array"),
        (b"*1\r\n:1\r\n".to_vec(), "Protocol error"),
    ] {
        let ran = host.lead(&apply("", "1", &[&good, &bad]));
        assert!(ran.text().starts_with("-ERR") && ran.text().contains(error), "{}", ran.text());
        assert_eq!((contents(&host.tables), ran.changes.len()), (before.clone(), 0));
    }
    host.limits.changes_size_max = 50;
    assert!(host.lead(&apply("", "1", &[&good])).text().contains("can write at most 50 bytes"));
    assert_eq!(contents(&host.tables), before);
    assert_eq!(host.tables.metadata.following().positions().len(), 0);
}

#[test]
fn a_full_node_refuses_only_the_batches_that_add_data() {
    let mut host = following();
    host.repeat(&["SET k v"]);
    host.context.shortage = Some("OOM full".into());
    assert_eq!(host.repeat(&["DEL k", "SET other v"]), "-OOM full");
    assert_eq!(host.tell("GET k"), "$1 v");
    assert_eq!(host.repeat(&["DEL k"]), "+OK");
}

#[test]
fn times_that_have_passed_are_stored_and_only_hide_their_keys() {
    let mut host = following();
    let past = [
        "SET a 1 PXAT 5",
        "SET b 1",
        "PEXPIREAT b 5",
        "HSET h f 1 g 1",
        "HPEXPIREAT h 5 FIELDS 1 f",
        "HSETEX all PXAT 5 FIELDS 1 f 1",
        "SET relative 1 PX 700",
    ];
    assert_eq!(host.repeat(&past), "+OK");
    let reads = multi(&["MGET a b", "HKEYS h", "EXISTS all", "PTTL relative"]);
    for mode in [LEADER, Mode::Follower, Mode::Copy] {
        let ran = host.run(mode, &reads);
        assert_eq!(ran.text(), "*4 *2 $-1 $-1 *1 $1 g :0 :700");
        assert_eq!((ran.stop, ran.changes.len()), (Stop::Done, 0));
    }
    let renewed = ["INCR a", "PERSIST a", "HINCRBY all f 1", "HPERSIST all FIELDS 1 f"];
    assert_eq!(host.repeat(&renewed), "+OK");
    assert_eq!(host.lead(&multi(&["GET a", "HGET all f"])).text(), "*2 $1 2 $1 2");
    host.tell("FOLLOW STOP");
    assert_eq!(host.lead(&one("GET b")).expired, 1);
}

#[test]
fn other_writers_are_refused() {
    let mut host = following();
    host.repeat(&["SET k v"]);
    let writers = ["SET k w", "DEL none", "BLPOP list 0", "FLUSHALL", "FUNCTION FLUSH"].map(one);
    let nested = [multi(&["GET k", "DEL k"]), eval("return redis.call('del', 'k')")];
    for ask in writers.iter().chain(&nested) {
        let ran = host.lead(ask);
        assert!(ran.text().contains(READONLY) && ran.changes.is_empty(), "{}", ran.text());
    }
    assert_eq!(host.lead(&eval("return redis.call('get', 'k')")).text(), "$1 v");
    assert!(host.tell("SHARDS ADD localhost:1").contains("while the cluster follows"));
    // These tables may be out of date, so the leader decides.
    assert_eq!(host.run(Mode::Keyless, &nested[1]).stop, Stop::NeedsLeader);
    assert_eq!(host.repeat(&["EVAL redis.call('del','k') 0"]), "+OK");
    assert_eq!(host.tell("GET k"), "$-1");
}

#[test]
fn the_state_is_replicated_undone_and_part_of_snapshots() {
    let (mut leader, mut follower) = (Host::new(4, 1), Tables::new(4, 2));
    let mut earlier = Vec::new();
    for ask in
        [one("FOLLOW START a"), apply("", "1", &[]), apply("1", "2", &[]), one("FOLLOW STOP")]
    {
        earlier.push((leader.tables.savepoint(), leader.tables.metadata.following().clone()));
        assert!(follower.apply_all(&leader.lead(&ask).changes, |_, _| {}));
        let (mut copy, snapshot) = (Tables::new(4, 3), leader.tables.begin_snapshot());
        copy.reset(leader.tables.version());
        while !leader.tables.read_snapshot(snapshot, 1000, |change| copy.apply_at(change, None)) {}
        leader.tables.end_snapshot(snapshot);
        assert_ne!(leader.tables.metadata.following(), &earlier[earlier.len() - 1].1);
        assert_eq!([follower.digest(), copy.digest()], [leader.tables.digest(); 2]);
    }
    assert_eq!(leader.tables.metadata.following(), &Following::default());
    for (savepoint, state) in earlier.into_iter().rev() {
        leader.tables.undo_to(savepoint);
        assert_eq!(leader.tables.metadata.following(), &state);
    }
}

#[test]
fn arguments_are_limited() {
    let mut host = Host::new(4, 1);
    for source in ["", "redis://:secret@old", "two\nlines", &"s".repeat(513)] {
        assert!(host.tell(&format!("FOLLOW START {source}")).starts_with("-ERR a source"));
    }
    let mut host = following();
    for rest in ["4 s  1", "0   1", "0 s  \u{e9}", &format!("0 s  {}", "1".repeat(257))] {
        assert!(host.tell(&format!("FOLLOW APPLY {rest}")).starts_with("-ERR"), "{rest}");
    }
    for stream in 0..STREAMS_MAX {
        assert_eq!(host.tell(&format!("FOLLOW APPLY 0 {stream}  1")), "+OK");
    }
    assert!(host.tell("FOLLOW APPLY 0 more  1").starts_with("-ERR at most 4096 streams"));
    assert_eq!(host.tell("FOLLOW APPLY 0 7 1 2"), "+OK");
}
