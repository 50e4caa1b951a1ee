//! Tests that DUMP payloads go from Redis to quorate and back, in each encoding that Redis chooses for them.

use base::rng::Rng;
use quorate_data::rdb::{self, Dialect, Expiries, Receiver, Unfit, Value};

use super::of;
use crate::{
    host::{Ask, Host, Words},
    server::{Reply, Server},
    wall_ms, words,
};

/// Integers of each width that a listpack has, and strings that only look like integers.
const NUMBERS: &str = "0|12|127|128|-1|4095|-4096|4096|32767|-32769|8388607|-8388609|2147483648|\
    9223372036854775807|-9223372036854775808|9223372036854775808|007|-0|1.5";
/// Sizes around the points at which a listpack changes how it encodes a size.
const SIZES: &str = "0|1|63|64|125|126|4095|4096|16377|16378|16379|20000";
const SCORES: &str = "0|1|-7|1.5|1e300|-1e-300|inf|-inf|0.1|4503599627370497";
/// Prefixes of the XINFO fields that describe how a stream is stored.
const INTERNALS: [&str; 1] = ["radix-tree-"];

fn ours(host: &mut Host, command: &Words) -> Reply {
    host.wall_ms = wall_ms();
    Reply::read(&mut &host.lead(&Ask::One(command.clone())).reply[..])
}

fn body(reply: &Reply) -> Vec<u8> {
    assert!(reply.starts_with("$"), "{reply:?}");
    let start = reply.bytes.iter().position(|byte| *byte == b'\n').expect("a line") + 1;
    reply.bytes[start..reply.bytes.len() - 2].to_vec()
}

/// Splits `line` into words, and replaces `<p>` with the payload.
fn with_payload(line: &str, payload: &[u8]) -> Words {
    words(line)
        .into_iter()
        .map(|word| if word == b"<p>" { payload.to_vec() } else { word })
        .collect()
}

fn text(rng: &mut Rng, is_short: bool) -> String {
    match rng.below(8) {
        0..3 => of(NUMBERS, rng),
        3 if !is_short => "x".repeat(of(SIZES, rng).parse().expect("a size")),
        _ => format!("text{}", rng.below(2000)),
    }
}

/// Returns random commands that create the key `a`, and the command that shows its contents.
fn draw(kind: u64, rng: &mut Rng) -> (Vec<Words>, &'static str) {
    let (count, is_short) = ([1, 5, 100, 700][rng.below(4) as usize], rng.below(2) == 0);
    let (of_integers, mut all) = (rng.below(3) == 0, Vec::new());
    for number in 1..=count {
        let (one, other) = (text(rng, is_short), text(rng, is_short));
        let (start, rest) = match kind {
            0 => ("APPEND a".to_owned(), vec![one]),
            1 => ("RPUSH a".to_owned(), vec![one]),
            2 if of_integers => {
                (format!("SADD a {}", rng.bits() as i64 >> (64 - count.min(63))), vec![])
            }
            2 => ("SADD a".to_owned(), vec![one]),
            3 => ("HSET a".to_owned(), vec![one, other]),
            4 => (format!("ZADD a {}", of(SCORES, rng)), vec![one]),
            _ => (
                format!("XADD a {}-{} {}", number * 1000, rng.below(9), of("f|f|f|7|g 1 h", rng)),
                vec![one],
            ),
        };
        all.push(
            words(&start).into_iter().chain(rest.into_iter().map(String::into_bytes)).collect(),
        );
    }
    let of_streams = "XGROUP CREATE a first 0;XGROUP CREATE a second $;XGROUP CREATECONSUMER a first idle;\
        XREADGROUP GROUP first one COUNT 3 STREAMS a >;XREADGROUP GROUP first two COUNT 4 STREAMS a >;\
        XDEL a 2000-0 2000-1 2000-2 2000-3 2000-4 2000-5 2000-6;XTRIM a MAXLEN 650;XTRIM a MINID 1009";
    all.extend(of_streams.split(';').filter(|_| kind == 5 && rng.below(4) > 0).map(words));
    let shows = [
        "GET a",
        "LRANGE a 0 -1",
        "SMEMBERS a",
        "HGETALL a",
        "ZRANGE a 0 -1 WITHSCORES",
        "XINFO STREAM a FULL COUNT 0",
    ];
    (all, shows[kind as usize])
}

/// Normalizes the reply to `show`, removing what may differ between two servers that hold the same data.
fn level(show: &str, reply: Reply) -> Vec<Vec<Reply>> {
    let width = if show.starts_with(['H', 'X']) { 2 } else { 1 };
    let mut all = Vec::from_iter(reply.items.chunks(width).map(<[Reply]>::to_vec));
    if show.starts_with(['H', 'S']) {
        all.sort();
    } else if show.starts_with('X') {
        all.retain(|pair| {
            !INTERNALS.iter().any(|start| body(&pair[0]).starts_with(start.as_bytes()))
        });
    } else if show.starts_with('G') {
        all.push(vec![reply]);
    }
    all
}

fn release_of(redis: &mut Server) -> Receiver {
    let info = String::from_utf8(body(&redis.ask(&[words("INFO server")]))).expect("text");
    let version = info.lines().find_map(|line| line.strip_prefix("redis_version:"));
    Receiver::with_version(Dialect::Redis, version.expect("a version").as_bytes()).expect("numbers")
}

#[test]
fn an_unknown_receiver_gets_the_listpack_that_most_releases_read() {
    let Some(mut redis) = Server::start("padding") else { return };
    let host = &mut Host::new(4, 1);
    ours(host, &words(&format!("XADD a 1 f {} g v", "x".repeat(16378))));
    // The Redis on the path is 7.0, so the payload is written again for any Redis.
    let value = rdb::load(&body(&ours(host, &words("DUMP a"))), u64::MAX).expect("a payload");
    let payload = rdb::dump_for(Receiver::ANY_REDIS, &value.expect("a value"));
    redis.ask(&[words("CONFIG SET sanitize-dump-payload yes")]);
    let reply = redis.ask(&[with_payload("RESTORE a 0 <p>", &payload)]);
    assert!(reply.starts_with("+OK"), "{reply:?}");
    assert_eq!(redis.ask(&[words("XRANGE a - +")]), ours(host, &words("XRANGE a - +")));
}

#[test]
fn a_time_to_live_that_overflows_is_refused() {
    let (host, most) = (&mut Host::new(4, 1), i64::MAX);
    let payload = rdb::dump(&Value::String(b"new".to_vec()));
    ours(host, &words("SET a old"));
    let reply = ours(host, &with_payload(&format!("RESTORE a {most} <p> REPLACE"), &payload));
    assert!(reply.starts_with("-ERR invalid expire time in 'restore' command"), "{reply:?}");
    assert_eq!(body(&ours(host, &words("GET a"))), b"old");
    ours(host, &with_payload(&format!("RESTORE a {most} <p> REPLACE ABSTTL"), &payload));
    assert_eq!(ours(host, &words("PEXPIRETIME a")).number(), Some(most));
}

#[test]
fn payloads_go_from_redis_to_here_and_back() {
    let Some(mut redis) = Server::start_recent("dump") else { return };
    let (host, rng) = (&mut Host::new(4, 1), &mut Rng::new(1));
    redis.ask(&[words("CONFIG SET sanitize-dump-payload yes")]);
    for round in 0..150 {
        let (commands, show) = draw(round % 6, rng);
        let setting = of(
            "rdbcompression yes|rdbcompression no|list-compress-depth 1|hash-max-listpack-value 30000",
            rng,
        );
        redis.ask(&[words("DEL a"), words(&format!("CONFIG SET {setting}"))]);
        commands.chunks(50).for_each(|some| drop(redis.ask(some)));
        let wanted = level(show, redis.ask(&[words(show)]));
        let theirs = body(&redis.ask(&[words("DUMP a")]));
        let reply = ours(host, &with_payload("RESTORE a 0 <p> REPLACE", &theirs));
        assert!(reply.starts_with("+OK"), "round {round}: {reply:?}");
        // Redis releases keep adding fields to what XINFO shows of a group, so compare only the entries.
        let show_here = if round % 6 == 5 { "XRANGE a - +" } else { show };
        let [here, there] = [ours(host, &words(show_here)), redis.ask(&[words(show_here)])];
        assert!(
            here == there || level(show, here) == level(show, there),
            "round {round}: {show_here}"
        );
        let mut payload = body(&ours(host, &words("DUMP a")));
        // Some releases need a form of their own for a stream with a string of this size.
        if round % 6 == 5 && commands.iter().flatten().any(|word| word.len() == 16378) {
            let value = rdb::load(&payload, u64::MAX).expect("a payload").expect("a value");
            payload = rdb::dump_for(release_of(&mut redis), &value);
        }
        let reply = redis.ask(&[with_payload("RESTORE a 0 <p> REPLACE", &payload)]);
        assert!(reply.starts_with("+OK"), "round {round}: {reply:?}");
        assert!(level(show, redis.ask(&[words(show)])) == wanted, "round {round}: {show} in Redis");
    }
    host.tables.check();
}

#[test]
fn options_and_errors_are_those_of_redis() {
    let Some(mut redis) = Server::start_recent("restore") else { return };
    redis.ask(&[words("CONFIG SET sanitize-dump-payload yes")]);
    let (host, list) =
        (&mut Host::new(4, 1), rdb::dump(&Value::List([&b"a"[..], b"b"].into_iter().collect())));
    let lines = "DUMP a;RESTORE a 0 <p>;RESTORE a 0 <p>;RESTORE a x <p>;RESTORE a 0 <p> replace;LLEN a;TTL a;\
        RESTORE b x <p>;RESTORE b -1 <p>;RESTORE b 0 short;RESTORE b 0 not-a-payload-at-all;RESTORE b 0 <p> more;\
        RESTORE b 0 <p> IDLETIME;RESTORE b 0 <p> IDLETIME -1;RESTORE b 0 <p> IDLETIME x;RESTORE b 0 <p> FREQ 256;\
        RESTORE b 0 <p> FREQ -1;RESTORE b 0 <p> FREQ 1 IDLETIME 1;RESTORE b 0 <p> IDLETIME 1 FREQ 1;EXISTS b;\
        RESTORE b 0 <p> IDLETIME 1 IDLETIME 2;RESTORE c 0 <p> FREQ 255;RESTORE d 4102444800000 <p> ABSTTL;\
        PEXPIRETIME d;RESTORE d 0 <p> ABSTTL REPLACE;PEXPIRETIME d;RESTORE d 1 <p> ABSTTL REPLACE;EXISTS d;\
        RESTORE d 1 <p> ABSTTL;EXISTS d;RESTORE d 100200 <p>;TTL d;SET e x;RESTORE e 0 <p> REPLACE;TYPE e;RESTORE e 0";
    let mut compare = |command: Words| {
        assert_eq!(ours(host, &command), redis.ask(std::slice::from_ref(&command)), "{command:?}")
    };
    lines.split(';').for_each(|line| compare(with_payload(line, &list)));
    // Invalid payloads: empty, a duplicate member or field, a NaN score, truncated, and a count larger than the
    // payload.
    let bodies: [&[u8]; 6] = [
        b"\x01\x00",
        b"\x02\x02\x01a\x01a",
        b"\x04\x02\x01a\x01b\x01a\x01c",
        b"\x03\x01\x01a\xfd",
        b"\x01\x02\x01a\x3f",
        b"\x01\x81\x7f\xff\xff\xff\xff\xff\xff\xff\x01a",
    ];
    for body in bodies {
        compare(with_payload("RESTORE f 0 <p>", &rdb::seal(body.to_vec(), 9)));
    }
}

/// Only versions of Redis before 7 write these encodings.
#[test]
fn old_encodings_are_read() {
    let strings = |line: &str| line.split(' ').map(str::as_bytes).collect();
    let ziplist = |code: &[u8], items: &[&[u8]]| {
        let (count, items) =
            (items.len() as u16, items.iter().flat_map(|item| [&[0][..], item].concat()));
        let items = Vec::from_iter(items);
        let size = items.len() as u8 + 11;
        [code, &[size, size, 0, 0, 0, 0, 0, 0, 0], &count.to_le_bytes(), &items, &[255]].concat()
    };
    let numbers: [&[u8]; 6] = [
        b"\xf1",
        b"\xfd",
        b"\xfe\x80",
        b"\xc0\x00\x80",
        b"\xf0\xff\xff\xff",
        b"\xd0\x00\x00\x00\x01",
    ];
    for (body, value) in [
        (ziplist(&[10], &numbers), Value::List(strings("0 12 -128 -32768 -1 16777216"))),
        (
            ziplist(&[14, 1], &[b"\x01a", b"\x40\x01b", b"\x80\x00\x00\x00\x01c"]),
            Value::List(strings("a b c")),
        ),
        (ziplist(&[13], &[b"\x01f", b"\xf2"]), Value::Hash(strings("f 1"), Expiries::default())),
        (ziplist(&[12], &[b"\x01m", b"\x031.5"]), Value::SortedSet(strings("m"), vec![1.5])),
        (
            b"\x09\x09\x01\x01f\x01\x02v..\xff".to_vec(),
            Value::Hash(strings("f v"), Expiries::default()),
        ),
        (
            b"\x03\x02\x01a\x032.5\x01b\xff".to_vec(),
            Value::SortedSet(strings("a b"), vec![2.5, f64::NEG_INFINITY]),
        ),
    ] {
        assert_eq!(rdb::load(&rdb::seal(body, 6), 1000), Ok(Ok(value)));
    }
}

/// The bodies are a hash whose field `f` expires at 7 ms and whose field `g` does not, in each encoding.
#[test]
fn expiring_fields_are_read_in_all_encodings() {
    let hash = |at_ms| {
        let mut expiries = Expiries::default();
        expiries.set(0, at_ms);
        Value::Hash(b"fvgw".chunks(1).collect(), expiries)
    };
    let load = |parts: &[&[u8]], version| rdb::load(&rdb::seal(parts.concat(), version), 1000);
    let [five, seven, none, late] = [5, 7, -1, i64::MAX].map(i64::to_le_bytes);
    let listpack: &[u8] =
        b"\x17\x17\0\0\0\x06\0\x81f\x02\x81v\x02\x07\x01\x81g\x02\x81w\x02\0\x01\xff";
    let of_valkey = |at: &[u8]| load(&[b"\x16\x02\x01f\x01v", at, b"\x01g\x01w", &none], 80);
    let relative =
        |earliest: &[u8]| load(&[b"\x18", earliest, b"\x02\x03\x01f\x01v\0\x01g\x01w"], 12);
    for loaded in [
        load(&[b"\x16\x02\x07\x01f\x01v\0\x01g\x01w"], 12),
        load(&[b"\x17", listpack], 12),
        relative(&five),
        load(&[b"\x19", &seven, listpack], 12),
        // The value is preceded by what a module has attached to its key.
        load(&[b"\xf3\x01name\x02\x09\0\x19", &seven, listpack], 13),
        of_valkey(&seven),
        rdb::load(&rdb::dump(&hash(7)), 1000),
    ] {
        assert_eq!(loaded, Ok(Ok(hash(7))));
    }
    assert_eq!(of_valkey(&late), Ok(Ok(hash((1 << 46) - 1))));
    for malformed in [of_valkey(&(-2_i64).to_le_bytes()), relative(&late), relative(&none)] {
        assert_eq!(malformed, Err(rdb::BadPayload::Malformed));
    }
}

#[test]
fn restored_fields_expire() {
    let (host, mut expiries) = (&mut Host::new(4, 1), Expiries::default());
    expiries.set(0, 5);
    expiries.set(1, 4_102_444_800_000);
    let payload = rdb::dump(&Value::Hash(b"a1b2c3".chunks(1).collect(), expiries));
    let restore = with_payload("RESTORE h 0 <p>", &payload);
    assert!(ours(host, &restore).starts_with("+OK"));
    let payload = body(&ours(host, &words("DUMP h")));
    assert!(ours(host, &with_payload("RESTORE copy 0 <p>", &payload)).starts_with("+OK"));
    for key in ["h", "copy"] {
        let times = ours(host, &words(&format!("HPEXPIRETIME {key} FIELDS 3 a b c"))).items;
        let wanted = [":-2", ":4102444800000", ":-1"];
        assert!((0..3).all(|at| times[at].starts_with(wanted[at])), "{times:?}");
    }
    host.tables.check();
}

/// Returns a stream as Redis 6.2 writes it: the entries 2-0, 3-0 and 4-0, and a group that has read up to `last`.
fn old_stream(len: u8, last: u8) -> Vec<u8> {
    let entry = |ms| [2, 1, ms, 1, 0, 1, 0x81, b'v', 2, 4, 1];
    let head = [3, 1, 0, 1, 1, 1, 0x81, b'f', 2, 0, 1];
    let items = [head, entry(2), entry(3), entry(4)].concat();
    let node = [&[1, 16][..], &[0; 16], &[51, 51, 0, 0, 0, 20, 0], &items, &[255]].concat();
    rdb::seal([&[15][..], &node, &[len, 4, 0, 1, 1, b'g', last, 0, 0, 0]].concat(), 9)
}

#[test]
fn the_groups_of_an_old_stream_know_how_much_they_have_read_at_its_ends() {
    let host = &mut Host::new(4, 1);
    for (last, read, lag) in [(1, ":0", ":3"), (2, ":1", ":2"), (3, "$-1", "$-1"), (4, ":3", ":0")]
    {
        let restore = with_payload("RESTORE a 0 <p> REPLACE", &old_stream(3, last));
        assert!(ours(host, &restore).starts_with("+OK"));
        let group = &ours(host, &words("XINFO GROUPS a")).items[0].items;
        assert!(group[9].starts_with(read) && group[11].starts_with(lag), "{group:?}");
    }
    assert!(rdb::load(&old_stream(4, 1), 1000).is_err());
}

#[test]
fn what_expands_too_far_or_does_not_exist_here_is_refused() {
    // A list of strings, each of which is 264,001 bytes compressed into 3,002.
    let string =
        [&b"\xc3\x4b\xba\x80\x00\x04\x07\x41\x00x"[..], &b"\xe0\xff\x00".repeat(1000)].concat();
    let list =
        |count: u8| rdb::seal([&[1, 0x40, count][..], &string.repeat(count.into())].concat(), 9);
    assert!(rdb::load(&list(3), 1 << 20).is_ok_and(|value| value.is_ok()));
    assert_eq!(rdb::load(&list(4), 1 << 20), Ok(Err(Unfit::TooLarge)));
    let host = &mut Host::new(4, 1);
    host.limits.changes_size_max = 32 << 20;
    for (payload, why) in [
        (list(200), "more than one request can write"),
        (rdb::seal(b"\x07\x01\x00".to_vec(), 12), "module"),
        (rdb::seal(vec![99], 99), "does not exist here"),
    ] {
        let reply = ours(host, &with_payload("RESTORE a 0 <p>", &payload));
        assert!(String::from_utf8_lossy(&reply.bytes).contains(why), "{reply:?}");
    }
    assert_eq!(host.tables.keys.totals(), Default::default());
}
