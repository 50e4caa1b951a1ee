//! Tests MAXCOUNT and MAXSIZE of XREAD and XREADGROUP, which Redis 8.8 lacks.

use base::{proto::Style, rng::Rng};

use super::{
    of,
    streams::{run, wait},
};
use crate::{
    host::{Ask, Host},
    server::Reply,
    words,
};

/// Returns a host whose streams `a` and `b` each have the entries 1 to 3, and a group `g` that has read none.
fn two_streams() -> Host {
    let mut host = Host::new(4, 1);
    for key in ["a", "b"] {
        (1..=3).for_each(|ms| drop(run(&mut host, &format!("XADD {key} {ms} f v"))));
        run(&mut host, &format!("XGROUP CREATE {key} g 0"));
    }
    host
}

#[test]
fn xread_limits_the_reply_across_streams() {
    let host = &mut two_streams();
    // The header of a stream has 11 bytes, each entry 31, and the header of the entries 4.
    for (options, expected) in [
        ("MAXCOUNT 2", "a 1-0 2-0"),
        ("MAXCOUNT 4", "a 1-0 2-0 3-0 b 1-0"),
        ("COUNT 2 MAXCOUNT 3", "a 1-0 2-0 b 1-0"),
        ("MAXSIZE 1", "a 1-0"),
        ("MAXSIZE 42", "a 1-0"),
        ("MAXSIZE 43", "a 1-0 2-0"),
        ("MAXSIZE 108", "a 1-0 2-0 3-0"),
        ("MAXSIZE 119", "a 1-0 2-0 3-0 b"),
        ("MAXSIZE 120", "a 1-0 2-0 3-0 b 1-0"),
        ("MAXSIZE 120 MAXCOUNT 1", "a 1-0"),
        ("MAXCOUNT 0", "-ERR MAXCOUNT must be a positive integer"),
        ("MAXSIZE -1", "-ERR MAXSIZE must be a positive integer"),
        ("MAXSIZE x", "-ERR value is not an integer or out of range"),
        ("MAXCOUNT 1 COUNT 2", "-ERR MAXCOUNT must be greater than or equal to COUNT"),
    ] {
        let reply = run(host, &format!("XREAD {options} STREAMS a b 0 0"));
        assert_eq!(reply.replace(" f v", ""), expected, "{options}");
    }
    assert!(run(host, "XREAD MAXCOUNT 1 STREAMS a b 0 x").starts_with("-ERR Invalid stream ID"));
    assert!(wait(host, "XREAD MAXCOUNT 1 BLOCK 0 STREAMS a $", None).0.is_err());
}

#[test]
fn an_entry_that_is_left_out_of_the_reply_is_not_delivered() {
    let host = &mut two_streams();
    assert_eq!(run(host, "XREADGROUP GROUP g ann MAXSIZE 43 STREAMS a b > >"), "a 1-0 f v 2-0 f v");
    assert_eq!(run(host, "XINFO CONSUMERS b g"), "");
    let rest = run(host, "XREADGROUP GROUP g bob MAXCOUNT 2 STREAMS a a b > > >");
    assert_eq!(rest, "a 3-0 f v b 1-0 f v");
    assert_eq!(run(host, "XREADGROUP GROUP g ann MAXSIZE 1 STREAMS a 0"), "a 1-0 f v");
    let claimed = run(host, "XREADGROUP GROUP g eve MAXSIZE 1 CLAIM 0 STREAMS a b > >");
    assert_eq!(claimed, "a 1-0 f v 0 2");
    assert_eq!(run(host, "XPENDING a g - + 9"), "1-0 eve 0 3 2-0 ann 0 1 3-0 bob 0 1");
    assert_eq!(run(host, "XPENDING b g - + 9"), "1-0 bob 0 1");
}

#[test]
fn maxsize_reads_a_stream_that_is_too_large_for_one_reply() {
    let host = &mut two_streams();
    (4..=20).for_each(|ms| drop(run(host, &format!("XADD a {ms} f {}", "v".repeat(1000)))));
    host.limits.reply_size_max = 5000;
    assert!(run(host, "XREADGROUP GROUP g c STREAMS a >").starts_with("-ERR the reply would"));
    run(host, "XREADGROUP GROUP g c MAXSIZE 2000 STREAMS a >");
    assert_eq!(run(host, "XPENDING a g"), "5 1-0 5-0 c 5");
}

fn size(reply: &Reply) -> usize {
    reply.bytes.len() + reply.items.iter().map(size).sum::<usize>()
}

#[test]
fn maxsize_counts_the_bytes_that_are_sent() {
    let rng = &mut Rng::new(1);
    for style in [Style::Resp, Style::Resp3].repeat(100) {
        let host = &mut Host::new(4, 1);
        for ms in 1..=30 {
            let value = "v".repeat(1 + rng.below(120) as usize);
            run(host, &format!("XADD a {}-{} f {value}", ms * ms, rng.below(200)));
        }
        run(
            host,
            "XGROUP CREATE a g 0;XREADGROUP GROUP g c COUNT 15 STREAMS a >;XTRIM a MAXLEN 28",
        );
        host.wall_ms += rng.below(2000);
        host.context.style = style;
        let (command, id) = match of("XREAD|new|history|claim", rng).as_str() {
            "new" => ("XREADGROUP GROUP g c", ">"),
            "history" => ("XREADGROUP GROUP g c", "0"),
            "claim" => ("XREADGROUP GROUP g d CLAIM 0", ">"),
            _ => ("XREAD", "0"),
        };
        let limit = 30 + rng.below(400) as usize;
        let line = format!("{command} MAXSIZE {limit} STREAMS a {id}");
        let reply = Reply::read(&mut &host.lead(&Ask::One(words(&line))).reply[..]);

        // The headers of the outer array and of the entries do not count, and only the last entry reaches the limit.
        let entries = if style == Style::Resp { &reply.items[0].items[1] } else { &reply.items[1] };
        let counted = size(&reply) - reply.bytes.len() - entries.bytes.len();
        let last = size(entries.items.last().expect("an entry"));
        assert!((counted - last + 1..=counted).contains(&limit), "{line}: {reply:?}");
    }
}
