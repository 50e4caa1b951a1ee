//! Tests idempotent producers and XNACK against Redis, and separately what depends on the clock.

use base::rng::Rng;
use quorate_data::rdb::{self, Receiver, Value};

use super::{
    Forms, check, of,
    streams::{flat, level_fields, level_idle_times, run},
};
use crate::{
    host::{Ask, Host, Words},
    server::{Reply, Server},
    store::strong::StrongDb,
    wall_ms, words,
};

/// All entries have IDs in the year 2255, so `*` means the same on both sides, and no idempotent ID expires.
const PRODUCING: &str = "XADD <k> 9000000000000-* f v;XADD <k> NOMKSTREAM <idmp> * <fields>;\
    XADD <k> NOMKSTREAM <idmp> * <fields>;XADD <k> NOMKSTREAM <idmp> * <fields>;XADD <k> NOMKSTREAM <idmp> * <fields>;\
    XADD <k> NOMKSTREAM <idmp> * <fields>;XADD <k> NOMKSTREAM <idmp> <trim> * <fields>;\
    XADD <k> NOMKSTREAM <idmp> [idmp] <end> f v;XIDMPRECORD <k> <producer> <message> <id>;XDEL <k> <id>;\
    XINFO STREAM <k>;XCFGSET <k> <setting>;XCFGSET <k> [setting]";
/// Only released entries are idle long enough for CLAIM.
const RELEASING: &str = "XADD <k> 9000000000000-* f v;XADD <k> 9000000000000-* f v;XGROUP CREATE <k> g 0;\
    XREADGROUP GROUP g <consumer> COUNT 3 STREAMS <k> >;XREADGROUP GROUP g <consumer> COUNT 2 STREAMS <k> 0;\
    XNACK <k> g <mode> <ids> [release];XNACK <k> g <mode> [release] <ids>;XNACK <k> g <mode> <ids> FORCE;\
    XNACK <k> other FAIL <ids>;XREADGROUP GROUP g <consumer> CLAIM 1000000000 COUNT 2 STREAMS <k> >;\
    XCLAIM <k> g <consumer> 9000000000000 <id> <id>;XAUTOCLAIM <k> g <consumer> 1000000000 0 COUNT 1;\
    XACK <k> g <id>;XPENDING <k> g;XPENDING <k> g IDLE 9000000000000 - + 9 [consumer];XINFO GROUPS <k>;\
    XINFO CONSUMERS <k> g;XGROUP DELCONSUMER <k> g <consumer>;XGROUP SETID <k> g <id>;XACKDEL <k> g DELREF <ids>";
const WHOLE: &str = "XINFO STREAM <k> FULL COUNT 0;XPENDING <k> g - + 999";

fn word(name: &str, rng: &mut Rng) -> String {
    match name {
        "consumer" => of("ann|bob|", rng),
        "end" => of("*|*|9000000000000-*|5|x", rng),
        "fields" => of("f <v>|f <v> g <v>|g <v> f <v>|f 1 f 1", rng),
        "id" if rng.below(30) == 0 => of("x|1-|+|7", rng),
        "id" => {
            let limit = if rng.below(2) == 0 { 12 } else { 60 };
            format!("9000000000000-{}", rng.below(limit))
        }
        "idmp" => {
            of("IDMP <producer> <message>|idmp <producer> <message>|IDMPAUTO <producer>", rng)
        }
        "ids" => of("IDS 1 <id>|ids 3 <id> <id> <id>|IDS 2 <id> <id>|IDS <n> <id>", rng),
        "message" if rng.below(40) == 0 => String::new(),
        "message" => format!("order-{}", rng.below(12)),
        "mode" => of("SILENT|silent|FAIL|FAIL|FAIL|FATAL|other", rng),
        "n" => of("0|1|2|5|-1|x|2147483648", rng),
        "producer" => of("shop|shop|shop|shop|shop|shop|till|till|till|a\u{0}|", rng),
        "release" => of("FORCE|force|RETRYCOUNT <n>|retrycount 3|other", rng),
        "setting" if rng.below(8) > 0 => "IDMP-MAXSIZE 5".into(),
        "setting" => of(
            "idmp-maxsize <n>|IDMP-MAXSIZE 10001|IDMP-DURATION <n>|IDMP-DURATION 86401|other 1",
            rng,
        ),
        "trim" => of("MAXLEN 0|MAXLEN 20|MINID <id>|DELREF MAXLEN 30", rng),
        "v" => "value".repeat(rng.below(4).pow(4) as usize),
        _ => unreachable!("{name}"),
    }
}

fn level(command: &Words, reply: &mut Reply) {
    match &command[0][..] {
        b"XINFO" => level_fields(reply),
        // A released entry has the idle time -1.
        b"XPENDING" if command.len() > 3 => {
            let owned = reply.items.iter_mut().filter(|it| it.items[2].number() >= Some(0));
            owned.for_each(|pending| drop(pending.items.remove(2)));
        }
        b"XREADGROUP" => level_idle_times(reply),
        _ => {}
    }
}

fn host_at(wall_ms: u64) -> Host {
    Host { wall_ms, ..Host::new(4, 1) }
}

/// Returns `pids-tracked`, `iids-tracked`, `iids-added` and `iids-duplicates` of the stream `a`.
fn counters(host: &mut Host) -> String {
    let info = run(host, "XINFO STREAM a");
    let fields = info.split(' ').skip_while(|word| *word != "pids-tracked");
    Vec::from_iter(fields.skip(1).step_by(2).take(4)).join(" ")
}

fn stored_size(host: &Host) -> u64 {
    host.tables.keys.totals().resident_bytes
}

fn dump(host: &mut Host) -> Vec<u8> {
    Reply::read(&mut &host.lead(&Ask::One(words("DUMP a"))).reply[..]).body().to_vec()
}

fn restore(payload: &[u8]) -> Words {
    [words("RESTORE a 0"), vec![payload.to_vec()], words("REPLACE")].concat()
}

#[test]
fn an_idempotent_id_counts_until_its_entry_is_as_old_as_the_duration() {
    let (host, add) = (&mut host_at(1000), "XADD a IDMP shop 7 * f v");
    assert_eq!(run(host, add), "1000-0");
    host.wall_ms = 100_999;
    assert_eq!(run(host, &format!("XADD a IDMP shop 8 * f v;XDEL a 1000;{add}")), "1000-0");
    assert_eq!(counters(host), "1 2 2 1");
    host.wall_ms = 101_000;
    assert_eq!(counters(host), "1 1 2 1");
    assert_eq!([run(host, add), run(host, add)], ["101000-0", "101000-0"]);
    assert_eq!(counters(host), "1 2 3 2");
}

#[test]
fn a_producer_takes_bounded_memory_and_a_small_log_entry() {
    let (host, mut logged, mut sizes) = (&mut host_at(1000), 0, Vec::new());
    for number in 10_000..12_000 {
        let add = format!("XADD a IDMP shop {number} MAXLEN 1 * f v");
        logged += host.lead(&Ask::One(words(&add))).changes.len();
        sizes.push(stored_size(host));
    }
    assert_eq!(counters(host), "1 100 2000 0");
    let of_window = sizes[99] - sizes[0];
    assert!(of_window > 100 * 5, "the IDs count against the memory limit");
    assert!(sizes.iter().all(|size| *size < sizes[0] + 3 * of_window), "{sizes:?}");
    assert!(logged < 2000 * 140, "{logged}");
    assert_eq!(run(host, "XADD a IDMP shop 11900 * f v"), "1000-1900");
    assert_eq!(run(host, "XADD a IDMP shop 11899 * f v"), "1000-2000");
}

#[test]
fn the_leader_removes_expired_producers_in_steps_that_a_follower_repeats() {
    let (host, follower) = (&mut host_at(1000), &mut host_at(0));
    let mut lead = |host: &mut Host, line: &str| {
        let changes = host.lead(&Ask::One(words(line))).changes;
        assert!(follower.tables.apply_all(&changes, |_, _| {}));
        assert_eq!(follower.tables.skipped, 0);
    };
    (0..5000).for_each(|number| lead(host, &format!("XADD a IDMP {number} x MAXLEN 0 * f v")));
    host.wall_ms = 50_000;
    lead(host, "XADD a IDMP 17 y * f v");

    // Returns the number of steps until the sweep finds the stream no more.
    let mut sweep = |host: &mut Host, wall_ms: u64| {
        let is_due = |step: &u64| {
            let mut due = Vec::new();
            host.wall_ms = wall_ms + step;
            host.tables.find_expired(host.wall_ms, usize::MAX, &mut due);
            lead(host, "EXISTS a");
            !due.is_empty()
        };
        (0..100).take_while(is_due).count()
    };
    assert_eq!([sweep(host, 100_000), sweep(host, 101_000)], [0, 3]);
    assert!(stored_size(host) < 300 && counters(host) == "1 1 5001 0");
    assert_eq!(sweep(host, 150_000), 1);
    assert_eq!(counters(host), "0 0 5001 0");
    let keys = &host.tables.keys;
    assert_eq!(keys.header_of(StrongDb::FIRST, b"a").map(|header| header.deadline()), Some(None));
    assert_eq!(follower.tables.digest(), host.tables.digest());
}

#[test]
fn an_xadd_that_fails_leaves_no_producer() {
    let host = &mut host_at(1000);
    run(host, "XADD a 18446744073709551615-18446744073709551615 f v");
    let ran = host.lead(&Ask::One(words("XADD a IDMP shop 7 * f v")));
    assert!(flat(&ran.reply).contains("exhausted") && ran.changes.is_empty());
}

#[test]
fn released_entries_are_claimed_first_and_in_their_order() {
    let host = &mut host_at(1000);
    (1..=4).for_each(|ms| drop(run(host, &format!("XADD a {ms} f v"))));
    run(host, "XGROUP CREATE a g 0;XREADGROUP GROUP g ann STREAMS a >;XCLAIM a g ann 0 1 TIME 0");
    run(host, "XNACK a g FATAL IDS 1 4;XNACK a g SILENT IDS 1 2");
    let claimed = run(host, "XREADGROUP GROUP g bob CLAIM 500 STREAMS a >");
    assert_eq!(claimed, "a 4-0 f v 1000 9223372036854775807 2-0 f v 1000 0 1-0 f v 1000 2");
    assert_eq!(run(host, "XPENDING a g 4 4 1"), "4-0 bob 0 9223372036854775807");
}

#[test]
fn a_payload_has_what_its_receiver_can_load() {
    let host = &mut host_at(1000);
    run(host, "XADD a IDMP shop 7 * f v;XGROUP CREATE a g 0;XNACK a g FAIL IDS 1 1000 FORCE");
    let whole = rdb::load(&dump(host), u64::MAX).unwrap().unwrap();
    let found = ["Redis 8.8", "Redis 8.6", "Redis 8.4", "Valkey 9.1"].map(|name| {
        let payload = rdb::dump_for(Receiver::parse(name.as_bytes()).unwrap(), &whole);
        let Ok(Ok(Value::Stream(stream))) = rdb::load(&payload, u64::MAX) else { panic!("{name}") };
        let group = &stream.groups[0];
        (payload[0], stream.producers.all.len(), group.released.len(), group.consumers.len())
    });
    assert_eq!(found, [(27, 1, 1, 0), (26, 1, 0, 1), (21, 0, 0, 1), (21, 0, 0, 1)]);
}

#[test]
fn idempotent_ids_and_released_entries_travel_to_redis_and_back() {
    let Some(mut redis) = Server::start_recent("producers-travel") else { return };
    let adds = [
        "XADD a IDMP shop 7 * f v",
        "XADD a IDMPAUTO shop * f 1 other 2",
        "XADD a IDMPAUTO till * g 3",
    ];
    let host = &mut host_at(wall_ms());
    run(host, "XGROUP CREATE a g 0 MKSTREAM;XCFGSET a IDMP-DURATION 3600");
    let ids = adds.map(|add| run(host, add));
    run(host, &format!("XNACK a g FAIL FORCE IDS 2 {} {}", ids[2], ids[0]));
    assert!(redis.ask(&[restore(&dump(host))]).starts_with("+OK"));
    assert_eq!(adds.map(|add| flat(&redis.ask(&[words(add)]).bytes)), ids);

    let (payload, copy) = (redis.ask(&[words("DUMP a")]), &mut host_at(wall_ms()));
    assert_eq!(copy.lead(&Ask::One(restore(payload.body()))).reply, b"+OK\r\n");
    assert_eq!(adds.map(|add| run(copy, add)), ids);
    assert_eq!(counters(copy), "2 3 3 6");
    let first = run(copy, "XREADGROUP GROUP g bob CLAIM 9000 COUNT 1 STREAMS a >");
    assert!(first.starts_with(&format!("a {} g 3", ids[2])), "{first}");
}

mod slow {
    use super::*;

    #[test]
    fn producers_are_those_of_redis() {
        check(&Forms { name: "producing", commands: PRODUCING, word, level, whole: WHOLE });
    }

    #[test]
    fn entries_are_released_as_in_redis() {
        check(&Forms { name: "releasing", commands: RELEASING, word, level, whole: WHOLE });
    }
}
