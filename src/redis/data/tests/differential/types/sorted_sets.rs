//! Tests sorted sets in both encodings, small and large.
//!
//! Lexicographic ranges are generated only where all scores are equal, because Redis promises nothing otherwise. Where
//! Redis can return -0, that is treated as 0.

use std::collections::{BTreeMap, BTreeSet};

use base::rng::Rng;

use super::{Forms, check, check_newer, of};
use crate::{
    host::{Ask, Host, Words},
    server::{Reply, Server},
    words,
};

const COMMANDS: &str = "ZADD <k> <pair> [pair*];ZADD <k> <pair> [pair*];ZADD <k> <pair> [pair*];ZADD <k> <pair>;\
    ZADD <k> [flag] <pair> [pair*];ZADD <k> <flag> [flag] <odd> <m>;ZADD <k> [flag] INCR <score> <m>;\
    ZINCRBY <k> <odd> <m>;ZREM <k> <m> [m*];ZCARD <k>;ZSCORE <k> <m>;ZMSCORE <k> <m> [m*];\
    ZRANK <k> <m> [rank];ZREVRANK <k> <m> [rank];ZRANDMEMBER <k> <none> [with];\
    ZRANGE <k> <at> <at> [range];ZRANGE <k> <cut> <cut> BYSCORE [range];ZREVRANGE <k> <at> <at> [range];\
    ZRANGEBYSCORE <k> <cut> <cut> [range];ZREVRANGEBYSCORE <k> <cut> <cut> [range];ZCOUNT <k> <cut> <cut>;\
    ZRANGESTORE <k> <k> <at> <at> [range];ZRANGESTORE <k> <k> <cut> <cut> BYSCORE [range];\
    ZREMRANGEBYRANK <k> <at> <at>;ZREMRANGEBYSCORE <k> <cut> <cut>;\
    ZPOPMIN <k>;ZPOPMAX <k>;ZPOPMIN <k> <count>;ZPOPMAX <k> <count>;ZMPOP <keys> <end> [pop];\
    BZPOPMIN <k> [key] <seconds>;BZPOPMAX <k> [key] <seconds>;BZMPOP <seconds> <keys> <end> [pop];\
    SADD plain <m> [m*];SREM plain <m> [m*];ZUNION <weighed> [combine];ZINTER <scaled> [combine];\
    ZDIFF <sources> [combine];ZUNIONSTORE <k> <weighed> [combine];ZINTERSTORE <k> <scaled> [combine];\
    ZDIFFSTORE <k> <sources> [combine];ZINTERCARD <sources> [limit]";
const BY_NAME: &str = "ZADD <k> <tie> [tie*];ZADD <k> <tie> [tie*];ZADD <k> <tie> [tie*];ZREM <k> <m> [m];ZPOPMIN <k>;\
    ZRANK <k> <m>;ZRANGE <k> <name> <name> BYLEX [range];ZRANGEBYLEX <k> <name> <name> [range];\
    ZREVRANGEBYLEX <k> <name> <name> [range];ZRANGESTORE <k> <k> <name> <name> BYLEX [range];\
    ZLEXCOUNT <k> <name> <name>;ZREMRANGEBYLEX <k> <name> <name>";
const MOVES: &str = "ZADD <k> <pair> [pair*];ZADD <k> <pair> [pair*];ZADD <k> <tie> [tie*];ZSCORE <k> <m>;\
    ZMOVE <k> <k> <end> [pop];ZMOVE <k> <k> BYSCORE <cut> <cut> [pop];BZMOVE <k> <k> <end> <seconds> [pop];\
    ZMOVEMEMBER <k> <k> [condition] <members> [condition];ZMOVEMEMBER <k> <k> <members>";

fn word(name: &str, rng: &mut Rng) -> String {
    let choices = match name {
        "m" if rng.below(300) == 0 => return "x".repeat([0, 64, 65, 5000][rng.below(4) as usize]),
        "m" => return format!("m{}", [rng.below(8), rng.below(500)][rng.below(4).min(1) as usize]),
        "near" => return (rng.below(300) as i64 - 150).to_string(),
        "fraction" => return format!("{}e{}", rng.below(99_999), rng.below(40) as i64 - 20),
        "name" if rng.below(4) > 0 => return of("[|(", rng) + "m" + &rng.below(500).to_string(),
        "cut" if rng.below(4) > 0 => return of("|(", rng) + &word("near", rng),
        "at" => "<near>|<near>|<near>|<near>|0|0|-1|-1|x|9223372036854775807|-9223372036854775808",
        "combine" => {
            "WITHSCORES|withscores|AGGREGATE MIN|aggregate max|AGGREGATE sum|AGGREGATE count|AGGREGATE x|LIMIT 1"
        }
        "condition" => "NX|nx|XX|xx|GT",
        "count" => "0|1|2|5|100|-1|x|9223372036854775807",
        "cut" => "-inf|+inf|(inf|(-inf|inf|0|-0|(0|(-0|1.5|x|nan|((1",
        "end" => "MIN|min|MAX|max|MAX|up",
        "flag" => "NX|xx|GT|lt|CH|ch|INCR",
        "key" => "<k>",
        "keys" => "1 <k>|2 <k> <k>|3 <k> <k> <k>|0|x <k>|9 <k>",
        "limit" => "LIMIT <count>|limit 3|WITHSCORES",
        "members" if rng.below(4) > 0 => {
            let len = [1, 3, 200][rng.below(3) as usize];
            return format!("MEMBERS {len}{}", " <m>".repeat(len));
        }
        "members" => "members <count> <m> [m]|MEMBERS 1 NX|<m>",
        "name" => "-|-|+|+|[|(|m1|+x|-\0|+\0x",
        "none" => "0|x|-9223372036854775808",
        "odd" => "<score>|<score>|<score>|inf|-inf|nan|x||1e999|1e-999|+1|1.|.5|nx",
        "pair" => "<score> <m>",
        "pop" => "COUNT <count>|count 3|other",
        "range" => "WITHSCORES|withscores|REV|rev|LIMIT <offset> <count>|limit 2 7|LIMIT 1|BYSCORE",
        "offset" => "0|1|5|100|-1|x|9223372036854775807",
        "rank" => "WITHSCORE|withscore|WITHSCORES",
        "score" if rng.below(20) == 0 => "inf|-inf|-0|1e308|5e-324|4611686018427387904|0.1",
        "score" => "<near>|<near>|<near>|<fraction>|1",
        "seconds" => "0|0.01|1|5|-1|x|1e100",
        "source" => "<k>|<k>|<k>|plain|absent",
        // In an intersection of several sets, Redis mishandles the product of zero and infinity.
        "scale" => "1|2|-1|0.5|3|x",
        "scaled" => {
            "<sources>|2 <source> <source> WEIGHTS <scale> <scale>|1 <source> weights <weight>"
        }
        "sources" => {
            "1 <source>|2 <source> <source>|4 <source> <source> <source> <source>|0 <k>|x <k>|9 <k>"
        }
        "tie" => "0 <m>",
        "weighed" => {
            "<sources>|2 <source> <source> WEIGHTS <weight> <weight>|1 <source> weights <weight>"
        }
        "weight" => "1|2|0|-1|0.5|inf|-inf|3|x",
        "with" => "WITHSCORES|other",
        _ => unreachable!("{name}"),
    };
    of(choices, rng)
}

/// Returns the text of a bulk string or of a double.
pub(super) fn text(reply: &Reply) -> &str {
    let all = str::from_utf8(&reply.bytes).expect("text");
    all.strip_prefix(',')
        .unwrap_or_else(|| all.split_once('\n').map_or("", |(_, rest)| rest))
        .trim_end()
}

/// Normalizes scores. Redis sometimes writes a double with more digits than it needs, so only whole numbers are
/// compared as text.
fn level(command: &Words, reply: &mut Reply) {
    reply.items.iter_mut().for_each(|item| level(command, item));
    if command[0] == b"ZRANDMEMBER" && !text(reply).is_empty() {
        reply.bytes.truncate(1);
    }
    if let Ok(number) = text(reply).parse::<f64>()
        && (number == 0.0 || number.fract() != 0.0 || number.abs() > 5e18)
    {
        reply.bytes = format!("{}{:e}", char::from(reply.bytes[0]), number + 0.0).into();
    }
}

#[test]
fn scores_have_the_text_that_redis_gives_them_unless_that_has_needless_digits() {
    let Some(mut redis) = Server::start_recent("scores") else { return };
    let (host, rng) = (&mut Host::new(1, 1), &mut Rng::new(1));
    let digits = |text: &str| {
        text.split('e').next().map_or(0, |all| all.replace(['-', '.'], "").trim_matches('0').len())
    };
    for _ in 0..3000 {
        let (sign, bound) = (of("|-", rng), 10_u64.pow(1 + rng.below(14) as u32));
        let line =
            format!("ZINCRBY k {sign}{}e{} m", 1 + rng.below(bound), rng.below(50) as i64 - 25);
        let (ours, theirs) = (ask(host, &line), redis.ask(&[words("DEL k"), words(&line)]));
        assert!(
            ours == theirs || digits(text(&ours)) < digits(text(&theirs)),
            "{ours:?} {theirs:?}"
        );
        ask(host, "DEL k");
    }
}

pub(super) fn ask(host: &mut Host, line: &str) -> Reply {
    Reply::read(&mut &host.lead(&Ask::One(words(line))).reply[..])
}

#[test]
fn zero_times_infinity_is_zero_in_each_set_of_an_intersection() {
    let host = &mut Host::new(4, 1);
    ask(host, "ZADD small 5 m");
    ask(host, "ZADD large inf m 1 n");
    for (aggregate, score) in [("SUM", "5"), ("MIN", "0"), ("MAX", "5")] {
        let line = format!("ZINTER 2 small large WEIGHTS 1 0 AGGREGATE {aggregate} WITHSCORES");
        assert_eq!(text(&ask(host, &line).items[1]), score, "{aggregate}");
    }
}

fn pairs(reply: &Reply) -> impl Iterator<Item = (String, String)> {
    reply.items.chunks(2).map(|pair| (text(&pair[0]).to_owned(), text(&pair[1]).to_owned()))
}

/// Returns a host with a sorted set `k` of `len` members, in which `m<n>` has the score `n % scores`.
fn filled(len: u64, scores: u64) -> Host {
    let mut host = Host::new(4, len);
    (0..len).for_each(|n| drop(ask(&mut host, &format!("ZADD k {} m{n}", n % scores))));
    host
}

#[test]
fn a_scan_shows_each_member_that_stays_once_while_scores_change() {
    for (len, scores) in [(5, 3), (128, 1), (129, 1), (1000, 1), (1000, 400), (1000, 1000)] {
        let (mut host, rng) = (filled(len, scores), &mut Rng::new(len));
        let (mut seen, mut cursor) = (BTreeSet::new(), "0".to_owned());
        loop {
            let page = ask(&mut host, &format!("ZSCAN k {cursor} MATCH m* COUNT 7"));
            assert!(len <= 128 || page.items[1].items.len() <= 16);
            for (member, score) in pairs(&page.items[1]) {
                assert_eq!(text(&ask(&mut host, &format!("ZSCORE k {member}"))), score);
                assert!(seen.insert(member));
            }
            cursor = text(&page.items[0]).to_owned();
            if cursor == "0" {
                break;
            }
            let [a, b, c, d] = [scores, len, 50, 50].map(|bound| rng.below(bound));
            ask(&mut host, &format!("ZADD k {a} m{b} {a} guest{c}"));
            ask(&mut host, &format!("ZREM k guest{d}"));
        }
        assert_eq!(seen, (0..len).map(|n| format!("m{n}")).collect());
    }
}

#[test]
fn random_members_are_fair_and_repeat_only_if_asked_to() {
    for len in [10, 200] {
        let host = &mut filled(len, 7);
        let all = BTreeMap::from_iter(pairs(&ask(host, "ZRANGE k 0 -1 WITHSCORES")));
        for wanted in [1, len / 5, len - 1, len, 2 * len] {
            let some =
                Vec::from_iter(pairs(&ask(host, &format!("ZRANDMEMBER k {wanted} WITHSCORES"))));
            assert!(some.iter().all(|(member, score)| all[member] == *score));
            assert_eq!(
                [some.len(), BTreeSet::from_iter(&some).len()],
                [wanted.min(len) as usize; 2]
            );
        }
        let mut times = BTreeMap::new();
        for member in ask(host, &format!("ZRANDMEMBER k -{}", 100 * len)).items {
            *times.entry(text(&member).to_owned()).or_insert(0) += 1;
        }
        assert!(
            times.keys().eq(all.keys()) && times.values().all(|times| (55..145).contains(times))
        );
        assert!(all.contains_key(text(&ask(host, "ZRANDMEMBER k"))));
        for huge in ["-9223372036854775807", "-400000000", "-9223372036854770000 WITHSCORES"] {
            assert!(ask(host, &format!("ZRANDMEMBER k {huge}")).starts_with("-ERR"));
        }
        assert!(ask(host, "ZRANDMEMBER absent").starts_with("$-1"));
        assert!(ask(host, "ZRANDMEMBER absent -9223372036854775807").starts_with("*0"));
    }
}

#[test]
fn a_set_becomes_large_where_redis_does_and_keeps_its_expiry() {
    let (fits, long) = ("x".repeat(64), "x".repeat(65));
    for (len, member, encoding) in [
        (127, "new", "listpack"),
        (128, "new", "skiplist"),
        (1, &fits, "listpack"),
        (1, &long, "skiplist"),
    ] {
        let host = &mut filled(len, 5);
        ask(host, "EXPIRE k 100");
        ask(host, &format!("ZADD k 9 m0 1 {member}"));
        assert_eq!(text(&ask(host, "OBJECT ENCODING k")), encoding);
        assert_eq!(ask(host, "TTL k").number(), Some(100));
        assert_eq!(ask(host, "ZRANK k m0").number(), Some(len as i64));
    }
}

mod slow {
    use super::*;

    #[test]
    fn moves_between_sorted_sets_are_those_of_redis() {
        let whole = "ZRANGE <k> 0 -1 WITHSCORES";
        check_newer(&Forms { name: "sorted-moves", commands: MOVES, word, level, whole });
    }

    #[test]
    fn sorted_sets_are_those_of_redis() {
        let whole = "ZRANGE <k> 0 -1 WITHSCORES";
        check(&Forms { name: "sorted", commands: COMMANDS, word, level, whole });
    }

    #[test]
    fn ranges_by_name_are_those_of_redis() {
        check(&Forms { name: "lex", commands: BY_NAME, word, level, whole: "ZRANGE <k> 0 -1" });
    }

    /// Among this many members, some have the same hash.
    #[test]
    fn members_with_equal_hashes_are_told_apart() {
        const LEN: usize = 240_000;
        let host = &mut Host::new(4, 1);
        let each = |host: &mut Host, command: &str, words: fn(usize) -> String| -> i64 {
            let batch = |start| Vec::from_iter((start..start + 20_000).map(words)).join(" ");
            let replies = (0..LEN)
                .step_by(20_000)
                .map(|start| ask(host, &format!("{command} {}", batch(start))));
            replies.map(|reply| reply.number().expect("a count")).sum()
        };
        assert_eq!(each(host, "ZADD k", |n| format!("{} m{n}", n % 2 * n)), LEN as i64);
        assert_eq!(ask(host, "ZINTERCARD 2 k k LIMIT 5").number(), Some(5));
        assert_eq!(ask(host, "ZREMRANGEBYRANK k 0 9999").number(), Some(10_000));
        assert_eq!(each(host, "ZREM k", |n| format!("m{n}")), LEN as i64 - 10_000);
        assert_eq!(ask(host, "EXISTS k").number(), Some(0));
    }
}
