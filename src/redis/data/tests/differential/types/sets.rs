//! Tests integer sets, small sets and large sets, and what sets and hashes have in common: random members, cursors and
//! limits.

use std::collections::{BTreeMap, BTreeSet};

use base::rng::Rng;

use super::{Forms, check, check_newer, of};
use crate::{
    host::{Ask, Host, Words},
    server::Reply,
    words,
};

/// SPOP runs on a set with one member, so that its result is not random. The set still has one member if
/// `SADD one more` gets the extra argument `more`.
const COMMANDS: &str = "SADD <k> <m> [m*];SADD <k> <n> [n*];SADD <k> <n> [n*];SADD <k> <m>;SADD <k> <n>;\
    SREM <k> <m> [m*];SREM <k> <n> [n*];SMOVE <k> <k> <m>;SCARD <k>;SISMEMBER <k> <m>;SMISMEMBER <k> <m> [m*];\
    SMEMBERS <k>;SADD one more;SPOP one [few];SRANDMEMBER <k> <all>;SSCAN <k> <cursor> COUNT 9999 [scan];DEL <k>;\
    SINTER <k> [key];SUNION <k> [key];SDIFF <k> [key];SINTERCARD <keys> [limit];\
    SINTERSTORE <k> <k> [key];SUNIONSTORE <k> <k> <k> [key];SDIFFSTORE <k> <k> [key]";
const COUNTS: &str = "SADD <k> <m> [m*];SADD <k> <n> [n*];SREM <k> <m> [m*];DEL <k>;SUNIONCARD <keys> [limit];\
    SUNIONCARD <keys> [limit] APPROX [limit];SDIFFCARD <keys> [limit]";

fn word(name: &str, rng: &mut Rng) -> String {
    match name {
        "m" => match rng.below(200) {
            0 => "m".repeat(63 + rng.below(4) as usize),
            1..10 => {
                of("|-0|01|+1|9223372036854775807|-9223372036854775808|9223372036854775808", rng)
            }
            10..80 => word("n", rng),
            _ => format!("member{}", rng.below(150)),
        },
        "n" => (rng.below(900) as i64 - 300).to_string(),
        "all" => of("0|9999|9223372036854775807|-9223372036854775808|x", rng),
        "cursor" => of("0|0|0|x", rng),
        "key" => "<k>".into(),
        "keys" => of("1 <k>|2 <k> <k>|3 <k> <k> <k>|0|x <k>|9 <k>", rng),
        "limit" => of("LIMIT 0|limit 1|LIMIT 20|LIMIT -1|LIMIT x|other", rng),
        "few" => of("0|1|2|-1|x", rng),
        "scan" => of("MATCH *1|match m*|COUNT 0|COUNT x|other 1", rng),
        _ => unreachable!("{name}"),
    }
}

fn level(command: &Words, reply: &mut Reply) {
    match &command[0][..] {
        b"SMISMEMBER" | b"MGET" => {}
        b"SRANDMEMBER" if command.len() == 2 && !reply.starts_with("-") => reply.bytes.truncate(1),
        b"SSCAN" => reply.items.iter_mut().for_each(|page| page.items.sort()),
        _ => reply.items.sort(),
    }
}

pub(super) fn ask(host: &mut Host, line: &str) -> Reply {
    Reply::read(&mut &host.lead(&Ask::One(words(line))).reply[..])
}

pub(super) fn text(reply: &Reply) -> String {
    let all = String::from_utf8_lossy(&reply.bytes);
    all.lines().last().expect("a line").to_owned()
}

pub(super) fn texts(reply: &Reply) -> Vec<String> {
    reply.items.iter().map(text).collect()
}

/// Repeats `form` for each number, with `#` replaced by the number.
pub(super) fn each(numbers: impl Iterator<Item = usize>, form: &str) -> String {
    Vec::from_iter(numbers.map(|number| form.replace('#', &number.to_string()))).join(" ")
}

#[test]
fn a_set_changes_its_layout_where_redis_does_and_keeps_its_expiry() {
    let (long, longer) = ("x".repeat(64), "x".repeat(65));
    for (first, before, more, after) in [
        (each(0..512, "#"), "intset", "512", "hashtable"),
        (each(0..127, "#"), "intset", "x", "listpack"),
        (each(0..128, "#"), "intset", "x", "hashtable"),
        (each(0..128, "m#"), "listpack", "1", "hashtable"),
        (each(0..128, "m#"), "listpack", "m1", "listpack"),
        (each((0..2000).map(|at| at % 9), "#"), "intset", "9", "intset"),
        (long, "listpack", &longer, "hashtable"),
    ] {
        let host = &mut Host::new(4, 1);
        ask(host, &format!("SADD s {first}"));
        ask(host, "EXPIRE s 100");
        assert_eq!(text(&ask(host, "OBJECT ENCODING s")), before);
        ask(host, &format!("SADD s {more}"));
        assert_eq!(text(&ask(host, "OBJECT ENCODING s")), after);
        assert_eq!(ask(host, "TTL s").number(), Some(100));
    }
}

#[test]
fn integers_are_in_numeric_order() {
    let host = &mut Host::new(4, 1);
    for line in ["SADD s 10 -2 9", "SADD s 0", "SADD s 100 -30 9 1"] {
        ask(host, line);
    }
    assert_eq!(texts(&ask(host, "SMEMBERS s")), ["-30", "-2", "0", "1", "9", "10", "100"]);
}

/// With this many members, some have the same hash.
#[test]
fn members_of_one_hash_are_told_apart() {
    let (host, len) = (&mut Host::new(4, 1), 200_000);
    let (even, odd) = (each((0..len).step_by(2), "#"), each((1..len).step_by(2), "#"));
    for line in [format!("SADD s {even}"), format!("SADD s {odd}"), format!("SREM s {even}")] {
        assert_eq!(ask(host, &line).number(), Some(len as i64 / 2));
    }
    assert_eq!(ask(host, &format!("SADD s {odd}")).number(), Some(0));
}

#[test]
fn random_members_are_fair() {
    const ROUNDS: usize = 1000;
    for len in [20, 200] {
        for line in ["SRANDMEMBER s", "SRANDMEMBER s 3", "SRANDMEMBER s 15", "SRANDMEMBER s -30"]
            .into_iter()
            .chain(["SPOP s", "SPOP s 3", "SPOP s 15", "HRANDFIELD h", "HRANDFIELD h 3"])
        {
            let (host, mut seen) = (&mut Host::new(4, 2), BTreeMap::<String, f64>::new());
            ask(host, &format!("SADD s {}", each(0..len, "m#")));
            ask(host, &format!("HSET h {}", each(0..len, "m# v")));
            let count: i64 = line.split(' ').nth(2).map_or(1, |n| n.parse().expect("a count"));
            for _ in 0..ROUNDS {
                let reply = ask(host, line);
                let drawn = if count == 1 { vec![text(&reply)] } else { texts(&reply) };
                assert_eq!(drawn.len() as i64, count.abs());
                assert!(count < 0 || BTreeSet::from_iter(&drawn).len() == drawn.len());
                let added = ask(host, &format!("SADD s {}", drawn.join(" "))).number();
                assert_eq!(added, Some(if line.starts_with("SPOP") { count } else { 0 }));
                drawn.into_iter().for_each(|member| *seen.entry(member).or_default() += 1.0);
            }
            let (len, missed) = (len as f64, (len - seen.len()) as f64);
            let expected = ROUNDS as f64 * count.abs() as f64 / len;
            let squares = seen.values().map(|times| (times - expected).powi(2) / expected);
            let chi_square = squares.sum::<f64>() + missed * expected;
            assert!(chi_square < len + 5.0 * (2.0 * len).sqrt(), "{line} of {len}: {chi_square}");
        }
    }
}

#[test]
fn a_scan_misses_and_repeats_nothing_while_members_come_and_go() {
    for (add, form, remove, scan, step) in
        [("SADD", "m#", "SREM", "SSCAN", 1), ("HSET", "m# v", "HDEL", "HSCAN", 2)]
    {
        let (host, mut seen, mut cursor) = (&mut Host::new(4, 3), BTreeSet::new(), "0".to_owned());
        ask(host, &format!("{add} k {}", each(0..600, form)));
        for round in 1.. {
            let reply = ask(host, &format!("{scan} k {cursor} COUNT 25"));
            for member in texts(&reply.items[1]).into_iter().step_by(step) {
                assert!(seen.insert(member));
            }
            cursor = text(&reply.items[0]);
            if cursor == "0" {
                assert!(round > 20);
                break;
            }
            ask(host, &format!("{add} k {}", each(round * 1000..round * 1000 + 40, form)));
            ask(host, &format!("{remove} k {}", each(round * 1000..round * 1000 + 10, "m#")));
        }
        assert!((0..600).all(|number| seen.contains(&format!("m{number}"))));
    }
}

#[test]
fn replies_without_bounds_are_refused() {
    let host = &mut Host::new(4, 4);
    host.limits.reply_size_max = 500 << 20;
    ask(host, "SADD s a");
    ask(host, &format!("HSET h f {}", "v".repeat(1 << 20)));
    for line in [
        "SRANDMEMBER s -9223372036854775807",
        "HRANDFIELD h -4611686018427387903 WITHVALUES",
        "HRANDFIELD h -1000 WITHVALUES",
        &format!("HMGET h {}", each(0..1000, "f")),
    ] {
        assert!(ask(host, line).starts_with("-ERR the reply would"), "{line:.50}");
    }
    assert!(ask(host, "SRANDMEMBER none -9223372036854775807").starts_with("*0"));
    assert_eq!(ask(host, "HRANDFIELD h -1000").items.len(), 1000);
    assert_eq!(ask(host, "HMGET h f none f").items.len(), 3);
}

mod slow {
    use super::*;

    #[test]
    fn counts_of_sets_are_those_of_redis() {
        check_newer(&Forms {
            name: "set-counts",
            commands: COUNTS,
            word,
            level,
            whole: "SMEMBERS <k>",
        });
    }

    #[test]
    fn sets_are_those_of_redis() {
        check(&Forms { name: "sets", commands: COMMANDS, word, level, whole: "SMEMBERS <k>" });
    }
}
