//! Tests streams against Redis, and separately what can't be compared with Redis 8: times and blocking.

use std::cell::Cell;

use base::{
    proto::{Stored, Style, reply::ReplyWriter},
    rng::Rng,
};

use super::{Forms, check, of};
use crate::{
    command::{Spec, spec::Run},
    host::{Ask, Host, LEADER, Words, store},
    server::{Reply, Server},
    tx::{Options, Tx},
    words,
};

/// Templates of the commands that remove no entry and set no entry counter.
macro_rules! growing {
    () => {
        "XADD <k> <new> <fields>;XADD <k> <new> <fields>;XADD <k> <new> <fields>;XADD <k> <new> <fields>;\
        XADD <k> <new> <fields>;XADD <k> <new> <fields>;XADD <k> NOMKSTREAM <new> <fields>;XADD <k> <id> f v [pair*];\
        XLEN <k>;XRANGE <k> <bound> <bound> [count];XREVRANGE <k> <bound> <bound> [count];XRANGE <k> - + [count];\
        XREAD [read] STREAMS <k> <from>;XREAD [read] STREAMS <k> <k> <from> <from>;\
        XGROUP CREATE <k> <group> <from> [create];XGROUP CREATE <k> <group> 0 MKSTREAM;XGROUP SETID <k> <group> <id>;\
        XGROUP <rare>;XGROUP CREATECONSUMER <k> <group> <consumer>;\
        XREADGROUP GROUP <group> <consumer> [read] STREAMS <k> >;\
        XREADGROUP GROUP <group> <consumer> COUNT 2 STREAMS <k> >;\
        XREADGROUP GROUP <group> <consumer> [read] STREAMS <k> <next>;\
        XREADGROUP [read] GROUP <group> <consumer> STREAMS <k> <k> <next> <next>;\
        XACK <k> <group> <id> [known*];XPENDING <k> <group>;XPENDING <k> <group> <bound> <bound> <n> [consumer];\
        XPENDING <k> <group> IDLE <idle> - + <n> [consumer];\
        XCLAIM <k> <group> <consumer> <idle> <id> [known*] [claim];\
        XCLAIM <k> <group> <consumer> <idle> <known> <known> <known> FORCE [claim];\
        XAUTOCLAIM <k> <group> <consumer> <idle> <bound> [auto];\
        XINFO STREAM <k> [full];XINFO GROUPS <k>;XINFO CONSUMERS <k> <group>"
    };
}
const ALL: &str = concat!(
    growing!(),
    ";XADD <k> <trim> <new> <fields>;XTRIM <k> <trim>;XDEL <k> <id> [known];XSETID <k> <id> [setid];\
    XSETID <k> <ahead> [setid];XDELEX <k> [policy] <ids>;XACKDEL <k> <group> [policy] <ids>;\
    XACKDEL <k> <group> <ids> <policy>;XTRIM <k> <sparing>;XADD <k> <sparing> <new> <fields>;\
    XREAD [read] STREAMS <k> <k> + <from>;XREADGROUP GROUP <group> <consumer> STREAMS <k> +;\
    XGROUP SETID <k> <group> <from> ENTRIESREAD <n>;XGROUP CREATE <k> <group> <id> ENTRIESREAD <n>"
);
/// Templates for XREADGROUP CLAIM. Redis orders entries with the same delivery time by when it stored that time, so
/// only entries that XCLAIM has given distinct times are idle long enough. No entry is deleted, because Redis 8.8
/// leaves those pending.
const CLAIMING: &str = "XADD <k> <new> <fields>;XADD <k> <new> <fields>;XGROUP CREATE <k> <group> 0 MKSTREAM;\
    XCLAIM <k> <group> <consumer> 0 <known> FORCE TIME <early>;\
    XCLAIM <k> <group> <consumer> 0 <known> FORCE TIME <early>;\
    XCLAIM <k> <group> <consumer> 0 <known> FORCE TIME <early>;XGROUP SETID <k> <group> <known>;\
    XREADGROUP GROUP <group> <consumer> CLAIM 1000000000 [read] STREAMS <k> <next>;\
    XREADGROUP GROUP <group> <consumer> COUNT 1 CLAIM 1000000000 STREAMS <k> <k> <next> <next>";
const WHOLE: &str = "XINFO STREAM <k> FULL COUNT 0";

thread_local! {
    /// The milliseconds part of the newest ids.
    static CLOCK: Cell<u64> = const { Cell::new(0) };
}

fn word(name: &str, rng: &mut Rng) -> String {
    match name {
        "ahead" => CLOCK.replace(CLOCK.get() + 1).to_string() + "-999",
        "auto" => of("COUNT <n>|count 1|JUSTID|justid|COUNT 576460752303423488|other", rng),
        "bound" if rng.below(4) == 0 => "(".to_owned() + &word("known", rng),
        "bound" => of("-|-|-|+|+|+|<id>|<id>|<id>|(0-0|(-|(", rng),
        "claim" => of(
            "FORCE|justid|JUSTID|IDLE 2000000000|IDLE -5|TIME 1000|TIME <n>|RETRYCOUNT <n>|LASTID <known>|other",
            rng,
        ),
        "consumer" => of("ann|ann|bob|bob|bo|a\u{1}|", rng),
        "count" => of("COUNT <n>|count 3|count 3|other 1", rng),
        "create" => of("MKSTREAM|mkstream|ENTRIESREAD -1|ENTRIESREAD -2|other", rng),
        "early" => rng.below(1 << 38).to_string(),
        "fields" => of("f <v>|f <v>|f <v> g <v>|<v> <v>|<pair> [pair]", rng),
        "from" => of("$|0|0|<id>|<id>|<id>", rng).replace("<id>", "<known>"),
        "full" => of("FULL|full COUNT <n>|other", rng),
        "group" => of("g|g|g|g|g|streams", rng),
        "id" if rng.below(8) > 0 => word("known", rng),
        "id" => {
            of("0|0-0|007|+7|x|1-|-1|1-2-3||1-2-*|18446744073709551616|1-18446744073709551615", rng)
        }
        "ids" => {
            of("IDS 1 <id>|ids 2 <known> <known>|IDS 3 <known> <known> <id>|IDS <n> <known>", rng)
        }
        // Only an entry whose delivery time was set explicitly has been idle that long.
        "idle" => of("0|0|0|-1|1000000000|1000000000|x", rng),
        "known" => {
            let back = if rng.below(4) == 0 { 200 } else { 10 };
            CLOCK.get().saturating_sub(rng.below(back)).to_string() + &of("|-0|-0|-1|-300", rng)
        }
        "n" => of("0|1|2|5|100|100|-1|x", rng),
        "new" => {
            CLOCK.set(CLOCK.get() + u64::from(rng.below(3) == 0));
            CLOCK.get().to_string() + &of("-*|-*|-*|-*|-*||-300", rng)
        }
        "next" => of(">|>|>|0|0|<known>|18446744073709551615-18446744073709551615", rng),
        "pair" => format!("name{} <v>", rng.below(30)),
        "policy" => of("KEEPREF|delref|DELREF|acked|ACKED", rng),
        "rare" => {
            of("DESTROY <k> <group>|DELCONSUMER <k> <group> <consumer>|SETID <k> g -|other", rng)
        }
        "read" => of("COUNT <n>|count 2|count 2|BLOCK <n>|NOACK|GROUP g ann|other", rng),
        // The count only rises, because Redis 8.8 does not lower `entries-read` with it.
        "rising" => (1000 * CLOCK.replace(CLOCK.get() + 1)).to_string(),
        "setid" => of("ENTRIESADDED -1|ENTRIESADDED <rising>|MAXDELETEDID <id>|other 1", rng),
        // With MAXLEN and ACKED, what Redis removes depends on where its nodes end.
        "sparing" => {
            of("MINID <known> <policy>|<policy> MINID <known>|DELREF MAXLEN <n>|ACKED", rng)
        }
        "trim" => of(
            "MAXLEN <n>|maxlen = 30|MINID <id>|MINID = <known>|MAXLEN ~ 9999|MAXLEN ~ 9999 LIMIT <n>|\
            MAXLEN 5 LIMIT <n>|LIMIT <n>|MAXLEN 1 MINID 1",
            rng,
        ),
        "v" if rng.below(50) == 0 => "long".repeat(rng.below(2000) as usize),
        "v" => "value".repeat(rng.below(12) as usize),
        _ => unreachable!("{name}"),
    }
}

/// Drops the fields about how Redis stores a stream, and makes all times equal.
pub(super) fn level_fields(reply: &mut Reply) {
    const OTHER: &str = "radix-tree-keys radix-tree-nodes";
    let mut kept = Vec::new();
    let mut items = std::mem::take(&mut reply.items).into_iter();
    while let Some(mut item) = items.next() {
        let is = |name: &str| item.bytes.ends_with(format!("\n{name}\r\n").as_bytes());
        if OTHER.split(' ').any(is) {
            items.next();
            reply.bytes.truncate(1);
        } else if is("idle") || is("inactive") {
            kept.extend(items.next().filter(|time| time.number() < Some(0)));
        } else {
            if item.starts_with(":") && item.number() > Some(1 << 40) {
                item.bytes.truncate(1);
            }
            level_fields(&mut item);
            kept.push(item);
        }
    }
    if !kept.is_empty() {
        reply.bytes.truncate(1);
    }
    reply.items = kept;
}

/// Drops the idle time of each entry in a reply of XREADGROUP CLAIM.
pub(super) fn level_idle_times(reply: &mut Reply) {
    if reply.items.len() == 4 && reply.items[2].starts_with(":") {
        reply.items.remove(2);
    }
    reply.items.iter_mut().for_each(level_idle_times);
}

fn level(command: &Words, reply: &mut Reply) {
    match &command[0][..] {
        b"XINFO" => level_fields(reply),
        b"XPENDING" if command.len() > 3 => {
            reply.items.iter_mut().for_each(|pending| drop(pending.items.remove(2)));
        }
        b"XREADGROUP" => level_idle_times(reply),
        _ => {}
    }
}

/// Returns the values in a reply, separated by spaces.
pub(super) fn flat(mut reply: &[u8]) -> String {
    fn add(reply: &Reply, out: &mut Vec<String>) {
        let text = String::from_utf8_lossy(&reply.bytes);
        match text.lines().last().unwrap_or_default() {
            "*-1" | "$-1" => out.push("nil".into()),
            _ if reply.starts_with("*") => reply.items.iter().for_each(|item| add(item, out)),
            last => out.push(last.trim_start_matches([':', '+']).into()),
        }
    }
    let mut out = Vec::new();
    add(&Reply::read(&mut reply), &mut out);
    out.join(" ")
}

/// Runs commands that are separated by `;`, and returns the last reply.
pub(super) fn run(host: &mut Host, lines: &str) -> String {
    let replies = lines.split(';').map(|line| flat(&host.lead(&Ask::One(words(line))).reply));
    replies.fold(String::new(), |_, last| last)
}

/// Runs a blocking command as the engine does. Returns its reply, or its saved state (`Wait::state`) if it blocks, and
/// whether it wrote anything.
pub(super) fn wait(
    host: &mut Host,
    line: &str,
    state: Option<&[u8]>,
) -> (Result<String, Vec<u8>>, bool) {
    let (mut stored, mut changes, mut out) = (Stored::default(), Vec::new(), Default::default());
    store(&words(line), &mut stored);
    let Ok(Spec { run: Run::Function(function), .. }) = Spec::of(stored.get(0)) else {
        panic!("{line}")
    };
    let options = Options { block_state: state, ..Options::new(LEADER, host.wall_ms) };
    let mut tx = Tx::new(&mut host.tables, &mut changes, &mut host.rng, options);
    let reply = &mut ReplyWriter::new(&mut out, Style::Resp);
    function(&mut tx, stored.get(0), reply).unwrap_or_else(|error| error.write(reply));
    let outcome = tx.finish().wait.map_or_else(|| Ok(flat(out.pending())), |wait| Err(wait.state));
    (outcome, !changes.is_empty())
}

#[test]
fn streams_keep_the_meaning_of_a_dollar_during_a_wait() {
    let (host, read) = (&mut Host::new(4, 1), "XREAD BLOCK 0 STREAMS a b c $ 7 $");
    run(host, "XADD a 5 f old");
    let (Err(state), false) = wait(host, read, None) else { panic!("it waits") };
    run(host, "DEL a;XADD a 4 f low;SET b text");
    assert_eq!(wait(host, read, Some(&state)), (Err(state.clone()), false));
    run(host, "XADD a 6 f new;XADD c 1 f first");
    assert!(wait(host, read, Some(&state)).0.is_ok_and(|error| error.starts_with("-WRONGTYPE")));
    run(host, "DEL b");
    let reply = "a 6-0 f new c 1-0 f first".to_owned();
    assert_eq!(wait(host, read, Some(&state)), (Ok(reply), false));
}

#[test]
fn streams_do_not_change_while_a_consumer_waits() {
    let (host, read) = (&mut Host::new(4, 1), "XREADGROUP GROUP g ann BLOCK 0 STREAMS a >");
    run(host, "XGROUP CREATE a g $ MKSTREAM");
    assert_eq!(wait(host, read, None), (Err(Vec::new()), true));
    host.wall_ms += 10;
    assert_eq!(wait(host, read, Some(&[])), (Err(Vec::new()), false));
    run(host, "XADD a 1 f v");
    assert_eq!(wait(host, read, Some(&[])), (Ok("a 1-0 f v".into()), true));
    run(host, "XGROUP DESTROY a g");
    assert!(wait(host, read, Some(&[])).0.is_ok_and(|error| error.starts_with("-NOGROUP")));
}

#[test]
fn streams_go_by_the_clock() {
    let host = &mut Host::new(4, 1);
    host.wall_ms = 1000;
    assert_eq!(run(host, "XADD a * f v;XADD a * f v"), "1000-1");
    run(host, "XGROUP CREATE a g 0;XREADGROUP GROUP g ann COUNT 1 STREAMS a >");
    host.wall_ms = 1050;
    assert_eq!(run(host, "XCLAIM a g bob 51 1000-0;XPENDING a g IDLE 50 - + 9"), "1000-0 ann 50 1");
    let consumers = "name ann pending 1 idle 50 inactive 50 name bob pending 0 idle 0 inactive -1";
    assert_eq!(run(host, "XINFO CONSUMERS a g"), consumers);
    assert_eq!(run(host, "XCLAIM a g bob 50 1000-0 IDLE 7;XPENDING a g - + 9"), "1000-0 bob 7 2");
    // The clock of a new leader may be behind.
    host.wall_ms = 900;
    assert_eq!(run(host, "XPENDING a g - + 9"), "1000-0 bob 0 2");
    assert_eq!(run(host, "XADD a * f v"), "1000-2");
    run(host, "XSETID a 18446744073709551615-18446744073709551614;XADD a * f v");
    assert!(run(host, "XADD a * f v").contains("exhausted"));
}

#[test]
fn idle_entries_come_oldest_first_and_before_new_ones() {
    let (host, read) =
        (&mut Host::new(4, 1), "XREADGROUP GROUP g bob CLAIM 50 COUNT 2 STREAMS a >");
    host.wall_ms = 1000;
    (1..=5).for_each(|ms| drop(run(host, &format!("XADD a {ms} f v"))));
    run(host, "XGROUP CREATE a g 0;XREADGROUP GROUP g ann COUNT 4 STREAMS a >");
    run(host, "XCLAIM a g ann 0 4 IDLE 10;XDEL a 1");
    host.wall_ms = 1050;
    assert_eq!(run(host, read), "a 4-0 f v 60 2 2-0 f v 50 1");
    assert_eq!(run(host, read), "a 3-0 f v 50 1 5-0 f v 0 0");
    host.wall_ms = 1099;
    assert_eq!(run(host, "XPENDING a g - + 2"), "2-0 bob 49 2 3-0 bob 49 2");
    assert_eq!(wait(host, read, None).0, Ok("nil".into()));
}

#[test]
fn claiming_drops_the_pending_entries_that_the_stream_no_longer_has() {
    let host = &mut Host::new(4, 1);
    let claim = |host: &mut Host, options: &str| {
        let reply = run(host, &format!("XREADGROUP GROUP g bob {options} STREAMS a >"));
        (reply, run(host, "XPENDING a g"))
    };
    host.wall_ms = 1000;
    (1..=110).for_each(|ms| drop(run(host, &format!("XADD a {ms} f v"))));
    run(
        host,
        "XGROUP CREATE a g 0;XREADGROUP GROUP g ann STREAMS a >;XTRIM a MINID 105;XDEL a 106 109",
    );
    // Those before the oldest remaining entry go even if they are not idle, up to COUNT and up to 100.
    assert_eq!(claim(host, "CLAIM 50 COUNT 2"), ("nil".into(), "108 3-0 110-0 ann 108".into()));
    assert_eq!(claim(host, "CLAIM 50"), ("nil".into(), "8 103-0 110-0 ann 8".into()));
    let blocking = "XREADGROUP GROUP g bob CLAIM 50 BLOCK 0 STREAMS a >";
    assert_eq!(wait(host, blocking, Some(&[])), (Err(Vec::new()), true));
    assert_eq!(wait(host, blocking, Some(&[])), (Err(Vec::new()), false));
    assert_eq!(run(host, "XPENDING a g"), "6 105-0 110-0 ann 6");
    // The others go when the search for idle entries passes them.
    host.wall_ms = 1050;
    let (reply, pending) = claim(host, "CLAIM 50 COUNT 2");
    assert_eq!(reply, "a 105-0 f v 50 1 107-0 f v 50 1");
    assert_eq!(pending, "5 105-0 110-0 ann 3 bob 2");
    assert_eq!(claim(host, "CLAIM 50").1, "4 105-0 110-0 bob 4");
    run(host, "XTRIM a MAXLEN 0");
    assert_eq!(claim(host, "CLAIM 50").1, "0 nil nil nil");
}

#[test]
fn acked_calls_only_an_entry_that_exists_needed() {
    let host = &mut Host::new(4, 1);
    run(host, "XADD a 7 f v;XADD a 8 f v;XGROUP CREATE a g 0;XGROUP CREATE a h 0");
    assert_eq!(run(host, "XDELEX a ACKED IDS 2 9 7"), "-1 2");
    run(host, "XREADGROUP GROUP g ann STREAMS a >;XREADGROUP GROUP h bob STREAMS a >;XDEL a 7");
    assert_eq!(run(host, "XACKDEL a g ACKED IDS 3 7 8 7"), "1 2 -1");
    assert_eq!(run(host, "XPENDING a h"), "2 7-0 8-0 bob 2");
}

#[test]
fn no_group_has_read_more_entries_than_were_added() {
    let host = &mut Host::new(4, 1);
    (1..=5).for_each(|ms| drop(run(host, &format!("XADD a {ms} f v"))));
    run(host, "XGROUP CREATE a g 0;XREADGROUP GROUP g ann STREAMS a >;XTRIM a MAXLEN 2");
    assert!(
        run(host, "XSETID a 5 ENTRIESADDED 1").contains("smaller than the target stream length")
    );
    let info = run(host, "XSETID a 5 ENTRIESADDED 3;XADD a 6 f v;XINFO GROUPS a");
    assert!(info.ends_with("entries-read 3 lag 1"), "{info}");

    // A wrong ENTRIESREAD lets the count pass that of the stream, but not in a dump, which Redis 8.10 would refuse.
    run(host, "XGROUP SETID a g 4 ENTRIESREAD 4;XREADGROUP GROUP g ann STREAMS a >");
    let dump = Reply::read(&mut &host.lead(&Ask::One(words("DUMP a"))).reply[..]);
    host.lead(&Ask::One([words("RESTORE b 0"), vec![dump.body().to_vec()]].concat()));
    assert!(run(host, "XINFO GROUPS b").ends_with("entries-read 4 lag 0"));
}

#[test]
fn the_count_of_added_entries_does_not_overflow() {
    let (host, most) = (&mut Host::new(4, 1), i64::MAX);
    run(
        host,
        &format!(
            "XADD a 1 f v;XSETID a 1 ENTRIESADDED {most};XGROUP CREATE a g $ ENTRIESREAD {most}"
        ),
    );
    let info = run(host, "XADD a 2 f v;XREADGROUP GROUP g ann STREAMS a >;XINFO STREAM a FULL");
    assert!(info.contains(&format!("entries-added {most} ")), "{info}");
    assert!(info.contains(&format!("entries-read {most} lag 0 ")), "{info}");
}

#[test]
fn trimming_with_acked_skips_the_entries_that_a_group_needs() {
    let host = &mut Host::new(4, 1);
    (1..=7).for_each(|ms| drop(run(host, &format!("XADD a {ms} f v"))));
    run(host, "XGROUP CREATE a g 0;XGROUP CREATE a h 6;XREADGROUP GROUP g ann STREAMS a >");
    assert_eq!(run(host, "XACK a g 2 3 5 6 7;XTRIM a MAXLEN 4 ACKED"), "3");
    assert_eq!(run(host, "XRANGE a - +"), "1-0 f v 4-0 f v 6-0 f v 7-0 f v");
    run(host, "XADD a ACKED MAXLEN 0 8 f v");
    assert_eq!(run(host, "XRANGE a - +"), "1-0 f v 4-0 f v 7-0 f v 8-0 f v");
    assert_eq!(run(host, "XTRIM a MAXLEN ~ 3 DELREF;XPENDING a g"), "1 4-0 4-0 ann 1");
}

#[test]
fn streams_are_trimmed_roughly_in_steps() {
    let host = &mut Host::new(4, 1);
    (1..=650).for_each(|ms| drop(run(host, &format!("XADD a {ms} f v"))));
    for (rule, removed) in [
        ("MAXLEN ~ 551", "0"),
        ("MAXLEN ~ 0 LIMIT 99", "0"),
        ("MAXLEN ~ 0 LIMIT 250", "200"),
        ("MINID ~ 400", "100"),
        ("MAXLEN ~ 0 LIMIT 0", "350"),
    ] {
        assert_eq!(run(host, &format!("XTRIM a {rule}")), removed, "{rule}");
    }
    // Large entries are trimmed one by one, so that a capped stream stays small.
    (0..9).for_each(|_| drop(run(host, &format!("XADD a MAXLEN ~ 3 * f {}", "v".repeat(5000)))));
    assert_eq!(run(host, "XLEN a"), "3");
}

#[test]
fn a_long_rough_trim_leaves_less_than_a_node_too_many() {
    let (host, value) = (&mut Host::new(4, 1), "v".repeat(200));
    (1..=2000).for_each(|ms| drop(run(host, &format!("XADD a {ms} f {value}"))));
    let len: usize = run(host, "XTRIM a MAXLEN ~ 50;XLEN a").parse().unwrap();
    // A stream node holds 19 of these entries.
    assert!((50..50 + 19).contains(&len), "{len}");
}

#[test]
fn streams_are_trimmed_roughly_where_the_nodes_of_redis_end() {
    let Some(mut redis) = Server::start_recent("nodes") else { return };
    let (host, rng, mut ms) = (&mut Host::new(4, 1), &mut Rng::new(1), 0);
    for round in 0..8000 {
        let line = if rng.below(10) == 0 {
            format!("XTRIM a MAXLEN ~ {}", rng.below(200))
        } else {
            let long = "v".repeat(rng.below(1 << (round / 1000 + 3)) as usize + 1);
            let number = (rng.below(1 << 40) as i64 - (1 << 39)) >> rng.below(40);
            let names = of("f|f|f|event|a 1 b", rng);
            ms += rng.below(90);
            format!("XADD a {ms}-* {names} {}", of(&format!("{long}|{number}"), rng))
        };
        let expected = flat(&redis.ask(&[words(&line)]).bytes);
        assert_eq!(run(host, &line), expected, "{round}: {line}");
    }
}

#[test]
fn streams_that_are_capped_roughly_lose_a_node_soon_after_it_is_whole() {
    let (host, value) = (&mut Host::new(4, 1), "v".repeat(200));
    // A stream node holds 19 of these entries. Every `period`th XADD trims.
    for (cap, period, longest) in [(5, 1, 23), (500, 1, 520), (501, 2, 521)] {
        let lens = (1..=cap + 30).map(|ms| {
            let rule = if ms % period == 0 { format!("MAXLEN ~ {cap} ") } else { String::new() };
            run(host, &format!("XADD {cap} {rule}{ms} f {value};XLEN {cap}")).parse::<usize>().ok()
        });
        assert_eq!(lens.max(), Some(Some(longest)));
    }
}

#[test]
fn streams_know_the_lag_unless_an_entry_ahead_is_deleted() {
    let host = &mut Host::new(4, 1);
    (1..=6).for_each(|ms| drop(run(host, &format!("XADD a {ms} f v"))));
    let read = "XREADGROUP GROUP g ann COUNT 2 STREAMS a >";
    for (commands, read, lag) in [
        ("XGROUP CREATE a g 0;XTRIM a MAXLEN 5", "nil", "5"),
        (read, "3", "3"),
        ("XDEL a 5", "3", "nil"),
        (read, "6", "0"),
        ("XADD a 7 f v", "6", "1"),
        ("XGROUP SETID a g 0;XTRIM a MINID 6", "nil", "2"),
        ("XTRIM a MAXLEN 0", "nil", "0"),
    ] {
        let info = run(host, &format!("{commands};XINFO GROUPS a"));
        assert!(info.ends_with(&format!("entries-read {read} lag {lag}")), "{commands}: {info}");
    }
}

#[test]
fn the_lag_is_the_number_of_unread_entries_or_null() {
    let (rng, mut known) = (&mut Rng::new(1), 0);
    for _ in 0..200 {
        let (host, mut top, mut history) = (&mut Host::new(4, 1), 0, String::new());
        run(host, "XGROUP CREATE a g 0 MKSTREAM");
        for _ in 0..25 {
            let command = match rng.below(8) {
                0..4 => {
                    top += 1;
                    format!("XADD a {top} f v")
                }
                4 | 5 => format!("XREADGROUP GROUP g c COUNT {} STREAMS a >", 1 + rng.below(2)),
                6 => format!("XTRIM a MAXLEN {}", rng.below(5)),
                _ => format!("XDEL a {}", 1 + rng.below(top + 1)),
            };
            history += &format!("{command};");
            let info = run(host, &format!("{command};XINFO GROUPS a"));
            let [.., last, _, _, _, lag] = info.split(' ').collect::<Vec<_>>()[..] else {
                panic!("{info}")
            };
            let unread = run(host, &format!("XRANGE a ({last} +")).matches(" f v").count();
            assert!(lag == "nil" || lag == unread.to_string(), "{history} {info}");
            known += usize::from(lag != "nil");
        }
    }
    assert!(known > 4000, "{known}");
}

#[test]
fn streams_name_the_keys_that_they_read() {
    for (line, keys) in [
        ("XREAD COUNT 1 STREAMS a streams 0 0", "a streams"),
        ("XREADGROUP GROUP streams streams NOACK STREAMS a >", "a"),
        ("XREADGROUP COUNT 1 GROUP g c GROUP streams b STREAMS a >", "a"),
        ("XREADGROUP GROUP g c CLAIM 5 STREAMS a >", "a"),
        ("XREAD MAXCOUNT 5 MAXSIZE 5 STREAMS a 0", "a"),
        ("XREAD STREAMS a b 0", ""),
    ] {
        let mut stored = Stored::default();
        store(&words(line), &mut stored);
        let found = Spec::of(stored.get(0)).expect("a command").keys_of(stored.get(0));
        assert_eq!(Vec::from_iter(found.iter().map(|(key, _)| *key)).join(&b' '), keys.as_bytes());
    }
}

#[test]
fn streams_refuse_a_reply_that_repeats_a_large_entry_too_often() {
    let host = &mut Host::new(4, 1);
    host.limits.reply_size_max = 500 << 20;
    run(host, &format!("XADD a 1 f {};XGROUP CREATE a g 0", "v".repeat(1 << 20)));
    let [keys, zeros, ones] = [" a", " 0", " 1"].map(|word| word.repeat(600));
    for line in [
        format!("XREAD STREAMS{keys}{zeros}"),
        format!("XREADGROUP GROUP g c STREAMS a{keys} >{zeros}"),
        format!("XREADGROUP GROUP g c CLAIM 0 STREAMS{keys}{}", " >".repeat(600)),
        format!("XCLAIM a g c 0{ones} FORCE"),
    ] {
        assert!(run(host, &line).starts_with("-ERR the reply would"), "{line:.20}");
    }
    assert_eq!(run(host, "XINFO CONSUMERS a g"), "");
}

#[test]
fn streams_are_described_in_plain_style_inside_a_transaction() {
    let host = &mut Host::new(4, 1);
    run(host, "XADD a 1 f v;XGROUP CREATE a g 0;XREADGROUP GROUP g ann STREAMS a >");
    host.context.style = Style::Plain;
    let ran = host.lead(&Ask::Multi(Vec::new(), vec![words("XINFO STREAM a FULL")]));
    assert!(ran.reply.ends_with("END\n".repeat(8).as_bytes()));
}

mod slow {
    use super::*;

    #[test]
    fn streams_are_those_of_redis() {
        check(&Forms { name: "streams", commands: ALL, word, level, whole: WHOLE });
    }

    #[test]
    fn streams_that_only_grow_are_those_of_redis() {
        check(&Forms { name: "growing", commands: growing!(), word, level, whole: WHOLE });
    }

    #[test]
    fn idle_entries_are_claimed_as_in_redis() {
        check(&Forms { name: "claiming", commands: CLAIMING, word, level, whole: WHOLE });
    }
}
