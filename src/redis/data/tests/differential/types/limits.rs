//! Tests the limits of single commands: the size of values, the size of replies, and the time spent on repeated work.

use std::sync::atomic::{AtomicU64, Ordering};

use base::{proto::Style, time::Millis};

use crate::{
    host::{Ask, Host},
    words,
};

/// Runs a command and returns its reply, with line ends replaced by spaces.
fn tell(host: &mut Host, line: &str) -> String {
    let reply = host.lead(&Ask::One(words(line))).reply;
    String::from_utf8_lossy(&reply).trim_end().replace("\r\n", " ")
}

#[track_caller]
fn assert_refused(host: &mut Host, line: &str, error: &str) {
    let ran = host.lead(&Ask::One(words(line)));
    let reply = String::from_utf8_lossy(&ran.reply);
    assert!(reply.starts_with('-') && reply.contains(error), "{line:.60}: {reply:.200}");
    assert!(ran.changes.is_empty(), "{line:.60}");
}

fn dump(host: &mut Host, key: &str) -> Vec<u8> {
    let reply = host.lead(&Ask::One(words(&format!("DUMP {key}")))).reply;
    let start = reply.iter().position(|byte| *byte == b'\n').expect("a header") + 1;
    reply[start..reply.len() - 2].to_vec()
}

fn restore(host: &mut Host, key: &str, payload: &[u8]) -> String {
    let mut request = words(&format!("RESTORE {key} 0"));
    request.push(payload.to_vec());
    String::from_utf8_lossy(&host.lead(&Ask::One(request)).reply).into_owned()
}

#[test]
fn values_and_elements_end_at_the_limit() {
    let commands = "SET k #;SET k # GET;SET k v IFEQ #;SETNX k #;SETEX k 9 #;PSETEX k 9000 #;GETSET k #;MSET a b k #;\
        MSETNX k #;APPEND k #;SETRANGE k 0 #;DELEX k IFNE #;LPUSH k a #;RPUSHX l #;LSET l 0 #;LINSERT l AFTER a #;\
        SADD k a #;HSET k # v;HSET k f #;HSETNX k f #;HINCRBY k # 1;ZADD k 1 #;ZINCRBY k 1 #;GEOADD k 0 0 #;\
        XADD k * # v;XADD k * f # g #;EVAL return(redis.call('SET','k',ARGV[1])) 0 #";
    let by_size = |command: &str| [100, 101].map(|size| command.replace('#', &"v".repeat(size)));
    let by_offset = [
        ["SETRANGE k 99 v", "SETRANGE k 100 v"],
        ["SETBIT k 799 1", "SETBIT k 800 1"],
        ["BITFIELD k SET u8 792 1", "BITFIELD k SET u8 793 1"],
        ["APPEND s v", "APPEND s vv"],
    ];
    let by_offset = by_offset.map(|lines| lines.map(str::to_owned));
    for [longest, too_long] in commands.split(';').map(by_size).chain(by_offset) {
        let host = &mut Host::new(4, 1);
        host.limits.value_size_max = 100;
        tell(host, "RPUSH l a");
        tell(host, "SETRANGE s 98 v");
        assert_refused(host, &too_long, "(proto-max-bulk-len)");
        assert!(!tell(host, &longest).starts_with('-'), "{longest:.30}");
    }
}

#[test]
fn a_value_that_is_too_long_for_databases_1_and_2_is_copied_dumped_and_restored() {
    let host = &mut Host::new(4, 1);
    assert_eq!(tell(host, "SETRANGE a 16777216 x"), ":16777217");
    assert_eq!(tell(host, "COPY a b"), ":1");
    assert_eq!(tell(host, "RENAME b c"), "+OK");
    let payload = dump(host, "c");
    assert_eq!(restore(host, "d", &payload), "+OK\r\n");
    assert_eq!(tell(host, "GETRANGE d 16777216 -1"), "$1 x");
    assert_refused(host, "SETRANGE a 536870912 x", "(proto-max-bulk-len)");
}

#[test]
fn restore_applies_the_limit_of_values() {
    for command in ["SET k", "RPUSH k", "HSET k f", "ZADD k 1", "XADD k * f"] {
        let host = &mut Host::new(4, 1);
        tell(host, &format!("{command} {}", "v".repeat(101)));
        let payload = dump(host, "k");
        host.limits.value_size_max = 100;
        assert!(restore(host, "new", &payload).contains("proto-max-bulk-len"), "{command}");
        host.limits.value_size_max = 101;
        assert_eq!(restore(host, "new", &payload), "+OK\r\n");
    }
}

/// The error of a command that refuses to write its reply. A reply that is found too large after it was written gets a
/// different text.
const NO_ROOM: &str = "ERR the reply would have more than";

#[test]
fn large_replies_are_refused_before_they_are_written() {
    let (host, large) = (&mut Host::new(4, 1), "v".repeat(1000));
    for n in 0..10 {
        for command in ["RPUSH l", "SADD s", "ZADD z 1", "GEOADD g 0 0", "XADD x * f"] {
            tell(host, &format!("{command} {n}{large}"));
        }
        tell(host, &format!("HSET h {n} {large}"));
        tell(host, &format!("XADD small {} f v", n + 1));
    }
    tell(host, &format!("SET value {large}"));
    tell(host, &format!("RPUSH names{}", " value".repeat(10)));
    tell(host, "XGROUP CREATE x g 0");
    tell(host, "XGROUP CREATE small g 0");
    tell(host, &format!("XREADGROUP GROUP g {large} STREAMS small >"));
    host.limits.reply_size_max = 5000;
    let commands = "LRANGE l 0 -1;LPOP l 10;SMEMBERS s;SPOP s 10;SUNION s;SSCAN s 0;SRANDMEMBER s 10;HVALS h;\
        HMGET h 0 0 0 0 0 0;HRANDFIELD h -6 WITHVALUES;ZRANGE z 0 -1;ZPOPMIN z 10;ZUNION 1 z;ZSCAN z 0;\
        ZRANDMEMBER z -6;ZRANDMEMBER z -4611686018427387903 WITHSCORES;GEORADIUS g 0 0 1 km;XRANGE x - +;\
        XINFO STREAM x FULL;XINFO STREAM small FULL;XPENDING small g - + 10;XREADGROUP GROUP g c STREAMS x >;\
        XREADGROUP GROUP g c COUNT 2 STREAMS x x x > > >;XREADGROUP GROUP g c COUNT 2 STREAMS x x x > 0 0;\
        SORT l ALPHA;SORT names BY nosort GET *;SORT names BY * ALPHA;DUMP l;DUMP z;DUMP x";
    commands.split(';').for_each(|line| assert_refused(host, line, NO_ROOM));
    // A collection that is larger than the limit can still be read in parts.
    let commands = "LRANGE l 0 3;HKEYS h;SRANDMEMBER s -4;ZRANGE z 0 3;XRANGE x - + COUNT 4;SORT l ALPHA LIMIT 0 4;\
        SORT names BY nosort GET * STORE stored;XREADGROUP GROUP g c COUNT 2 STREAMS x x > 0;LPOP l 4";
    commands.split(';').for_each(|line| assert!(!tell(host, line).starts_with('-'), "{line}"));
    host.limits.changes_size_max = 5000;
    assert_refused(host, "SORT names BY nosort GET * STORE k", "can write at most 5000 bytes");
}

#[test]
fn mget_takes_back_what_it_has_written_when_the_rest_does_not_fit() {
    let host = &mut Host::new(4, 1);
    host.limits.reply_size_max = 3_000_000;
    tell(host, "SETRANGE k 599999 v");
    assert_eq!(tell(host, "MGET k none k k k").len(), 4 * 600_009 + 6);
    let error = "ERR the reply would have more than 3000000 bytes (max-reply-size); ask for less at a time; \
        nothing written";
    let ask = Ask::Multi(Vec::new(), vec![words("MGET none k k k k k k"), words("PING")]);
    assert!(host.lead(&ask).reply == format!("*2\r\n-{error}\r\n+PONG\r\n").as_bytes());
    host.context.style = Style::Plain;
    assert!(host.lead(&ask).reply == format!("{error}\nPONG\nEND\n").as_bytes());
}

#[test]
fn work_that_can_exceed_the_size_of_the_data_ends_at_the_time_limit() {
    static NANOS: AtomicU64 = AtomicU64::new(0);
    let (host, long) = (&mut Host::new(4, 1), "a".repeat(2000));
    for command in ["SET # v", "SADD s #", "HSET h # v", "ZADD z 1 #"] {
        tell(host, &command.replace('#', &long));
    }
    // Each reading of the clock takes a millisecond.
    host.clock = Some(|| NANOS.fetch_add(1_000_000, Ordering::Relaxed));
    host.limits.time_max = Millis(3);
    let (pattern, repeats) = (format!("*{}b", "a".repeat(1000)), " z".repeat(5000));
    let scans = ["KEYS", "SCAN 0 MATCH", "SSCAN s 0 MATCH", "HSCAN h 0 MATCH", "ZSCAN z 0 MATCH"];
    for command in scans {
        assert_refused(host, &format!("{command} {pattern}"), "(script-timeout)");
        assert!(tell(host, &format!("{command} *a")).contains(&long));
    }
    for line in [
        format!("ZUNIONSTORE k 5000{repeats}"),
        format!("ZINTERCARD 5001 s{repeats}"),
        format!("SORT z ALPHA{}", " GET *x".repeat(5000)),
    ] {
        assert_refused(host, &line, "(script-timeout)");
    }
}

#[test]
fn a_union_that_is_merged_in_several_rounds_has_the_same_scores() {
    let host = &mut Host::new(4, 1);
    tell(host, "ZADD a 1 x 2 y");
    tell(host, "ZADD b 4 y 8 z");
    let reply = tell(host, &format!("ZUNION 20000{} WITHSCORES", " a b".repeat(10_000)));
    assert_eq!(reply, "*6 $1 x $5 10000 $1 y $5 60000 $1 z $5 80000");
}
