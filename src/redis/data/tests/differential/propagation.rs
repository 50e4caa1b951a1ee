//! Tests the commands for Redis replicas. The tests in `types` also send the commands of each type to a replica.

use base::rng::Rng;
use quorate_data::propagation::{Translator, Untranslatable};

use crate::{
    drawing::{Drawing, script},
    host::{Ask, Host},
    replica::Replica,
    server::Reply,
    wall_ms, words,
};

/// With a clock this far ahead of the replica's, only the propagated commands expire keys there.
const DAY_MS: u64 = 86_400_000;
/// A script that calls the commands in its arguments, and then fails.
const FAILING: &str = "local at = 1
while at <= #ARGV do
  redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
  at = at + ARGV[at] + 1
end
error('given up')";

fn host(wall_ms: u64) -> Host {
    Host { propagates: true, wall_ms, ..Host::new(4, 1) }
}

fn run(host: &mut Host, line: &str) -> Vec<u8> {
    let ran = host.lead(&Ask::One(words(line)));
    assert!(!ran.reply.starts_with(b"-"), "{line:.80}: {}", ran.reply.escape_ascii());
    ran.changes
}

/// Returns the commands for a request, separated by `; `.
fn commands(host: &mut Host, translator: &mut Translator, line: &str) -> String {
    let (mut bytes, mut all) = (Vec::new(), Vec::new());
    translator.translate(&run(host, line), &mut bytes).expect("an entry with its notes");
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        let text = |word: &Reply| word.body().escape_ascii().to_string();
        all.push(Vec::from_iter(Reply::read(&mut rest).items.iter().map(text)).join(" "));
    }
    all.join("; ")
}

#[test]
fn a_small_edit_of_a_large_collection_is_a_small_command() {
    const CASES: &str = "HINCRBYFLOAT h 7 0.5 -> HSET h 7 7.5
        HPEXPIRE h 5 FIELDS 1 8 -> MULTI; HSET h 8 8; HPEXPIREAT h 1005 FIELDS 1 8; EXEC
        SMOVE s new 3 -> MULTI; DEL new; SADD new 3; SREM s 3; EXEC
        ZINCRBY z 1 9 -> ZADD z 10 9
        ZPOPMIN z -> ZREM z 1
        BLMOVE l l LEFT RIGHT 0 -> MULTI; LTRIM l 1 1999; RPUSH l 1; EXEC
        LMOVEM l l LEFT RIGHT COUNT 2 OBO -> MULTI; LTRIM l 2 1999; RPUSH l 2 3; EXEC
        LMOVEM l l RIGHT LEFT COUNT 2 BULK -> MULTI; LTRIM l 0 1997; LPUSH l 3 2; EXEC
        ZMOVE z top MAX -> MULTI; ZREM z 2000; DEL top; ZADD top 2000 2000; EXEC
        LINSERT l BEFORE 500 x -> LINSERT l AFTER 499 x
        LREM l 0 1990 -> LREM l -1 1990
        PEXPIRE l 9 -> PEXPIREAT l 1009
        XADD x * f v -> XADD x 2000-1 f v
        XTRIM x MINID 3 -> XTRIM x MAXLEN 1999
        XGROUP CREATE x g 0 -> XGROUP CREATE x g 0-0 ENTRIESREAD -1
        XREADGROUP GROUP g c COUNT 2 STREAMS x > -> MULTI; XGROUP SETID x g 4-0 ENTRIESREAD 4; \
            XGROUP CREATECONSUMER x g c; XCLAIM x g c 0 3-0 4-0 TIME 1000 RETRYCOUNT 1 FORCE JUSTID; EXEC
        XACKDEL x g IDS 1 4 -> MULTI; XACK x g 4-0; XDEL x 4-0; EXEC
        XGROUP DESTROY x g -> XGROUP DESTROY x g
        RENAME big bigger -> RENAME big bigger
        COPY bigger big -> COPY bigger big DB 0 REPLACE
        RENAME z y -> RENAME z y
        MOVE y 3 -> MULTI; SELECT 3; DEL y; SELECT 0; MOVE y 3; EXEC";
    let (host, translator) = (&mut host(1000), &mut Translator::default());
    for n in 1..=2000 {
        for form in ["HSET h # #", "SADD s #", "ZADD z # #", "RPUSH l #", "XADD x # f v"] {
            run(host, &form.replace('#', &n.to_string()));
        }
    }
    run(host, "SETRANGE big 5000 x");
    assert_eq!(commands(host, translator, "SET k v PX 5"), "SELECT 0; SET k v PXAT 1005");
    for (line, expected) in CASES.lines().filter_map(|case| case.trim().split_once(" -> ")) {
        assert_eq!(commands(host, translator, line), expected);
    }
    host.wall_ms += 5;
    assert_eq!(commands(host, translator, "GET k"), "DEL k");
    assert_eq!(commands(host, translator, "HLEN h"), "HDEL h 8");
}

#[test]
fn a_large_command_stays_in_its_transaction() {
    let (host, translator) = (&mut host(1000), &mut Translator::default());
    let line = format!("SET k {}", "v".repeat(100_000));
    assert!(commands(host, translator, &line) == format!("MULTI; SELECT 0; {line}; EXEC"));
}

#[test]
fn an_edit_without_its_note_is_an_error() {
    let (host, mut out) = (&mut Host::new(4, 1), b"earlier".to_vec());
    let entry = [run(host, "RPUSH l 1"), run(host, "RPUSH l 2")].concat();
    assert_eq!(
        Translator::default().translate(&entry, &mut out),
        Err(Untranslatable::MissingCommands)
    );
    assert_eq!(out, b"earlier");
}

#[test]
fn a_replica_follows_transactions_scripts_expiry_and_undo() {
    let Some(mut replica) = Replica::start("requests") else { return };
    let mut drawing = Drawing { rng: Rng::new(1), has_recent: true, is_brief: true };
    let host = &mut host(wall_ms() + DAY_MS);
    for _ in 0..500 {
        let mut entry = Vec::new();
        for _ in 0..=drawing.rng.below(10) {
            host.wall_ms += drawing.rng.below(3);
            host.context.db = drawing.db();
            let ask = match drawing.chance(10) {
                true => Ask::One(script(FAILING, &drawing.nested())),
                false => drawing.ask().0,
            };
            entry.extend(host.lead(&ask).changes);
        }
        replica.send(&entry);
        replica.compare(&host.tables);
    }
}

#[test]
fn a_replica_loses_the_fields_that_expire() {
    const FORMS: [&str; 6] = [
        "HSET h <pairs>",
        "HDEL h <names>",
        "HPERSIST h FIELDS # <names>",
        "HPEXPIRE h <ms> FIELDS # <names>",
        "HSETEX h PX <ms> FIELDS # <pairs>",
        "EVAL redis.call('HSET','h','undone',1)redis.call('DEL','h')error() 1 h",
    ];
    let Some(mut replica) = Replica::start("fields") else { return };
    let (host, rng) = (&mut host(wall_ms() + DAY_MS), &mut Rng::new(1));
    for names in [4, 40, 3000].into_iter().flat_map(|names| [names; 30]) {
        for _ in 0..5 {
            let count = [1, 3, names / 2][rng.below(3) as usize];
            let some = Vec::from_iter((0..count).map(|_| format!("f{}", rng.below(names))));
            let line = FORMS[rng.below(6) as usize]
                .replace('#', &count.to_string())
                .replace("<ms>", &(1 + rng.below(30)).to_string())
                .replace("<names>", &some.join(" "))
                .replace("<pairs>", &(some.join(" v ") + " v"));
            host.wall_ms = host.wall_ms + rng.below(20) - 5;
            replica.send(&host.lead(&Ask::One(words(&line))).changes);
        }
        // Expired fields are removed in slices, one for each lookup at a later time.
        for _ in 0..40 {
            host.wall_ms += 1;
            replica.send(&run(host, "HLEN h"));
        }
        replica.compare(&host.tables);
    }
}

#[test]
fn a_replica_whose_clock_is_ahead_keeps_what_is_renewed() {
    let Some(mut replica) = Replica::start("renewed") else { return };
    let host = &mut host(wall_ms() - DAY_MS);
    let lines = "SET k v PX 9;APPEND k w;RPUSH l 1;PEXPIRE l 9;RPUSH l 2;HSETEX h PX 9 FIELDS 1 f v;HSET h g w;\
        PERSIST k;PERSIST l;HPERSIST h FIELDS 1 f";
    lines.split(';').for_each(|line| replica.send(&run(host, line)));
    replica.compare(&host.tables);
}

#[test]
fn a_replica_gets_the_libraries() {
    let Some(mut replica) = Replica::start("libraries") else { return };
    let host = &mut host(wall_ms());
    let load = |host: &mut Host, name: &str, function: &str| {
        let code = format!(
            "#!lua name={name}\nredis.register_function{{function_name='{function}',\
            callback=function() return '{name}' end,flags={{'no-writes'}}}}"
        );
        host.lead(&Ask::One([words("FUNCTION LOAD REPLACE"), vec![code.into()]].concat())).changes
    };
    let other = &mut host.clone();
    for (name, ours, theirs) in [("a", "f", "g"), ("b", "g", "f")] {
        replica.send(&load(host, name, ours));
        load(other, name, theirs);
    }
    let dump = Reply::read(&mut &other.lead(&Ask::One(words("FUNCTION DUMP"))).reply[..]);
    let restore = [words("FUNCTION RESTORE"), vec![dump.body().into()], words("REPLACE")].concat();
    replica.send(&host.lead(&Ask::One(restore)).changes);
    replica.send(&run(host, "FUNCTION DELETE a"));
    replica.catch_up();
    assert_eq!(replica.server.ask(&[words("FCALL_RO f 0")]).body(), b"b");
    assert_eq!(replica.server.ask(&[words("FUNCTION LIST")]).items.len(), 1);
}
