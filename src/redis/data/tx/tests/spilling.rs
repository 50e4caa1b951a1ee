//! Commands on cold values: what queues do to a backlog needs little memory, and other long walks are refused.

use super::host::{Ask, Host, Ran};
use base::{
    probe::{Mutant, plant},
    time::Millis,
};

const LEN: usize = 4000;
/// The memory for one request: a sixteenth of each collection.
const WORK_SIZE_MAX: usize = LEN * 1000 / 16;

fn ask(line: &str) -> Ask {
    Ask::One(line.split(' ').map(Vec::from).collect())
}

fn job(number: usize) -> String {
    format!("{number:01000}")
}

/// Returns a hot and a cold host with the same backlogs, and little memory for a request.
fn hosts() -> [Host; 2] {
    let mut hot = Host::new(4, 1);
    for number in 1..=LEN {
        for command in ["RPUSH list", &format!("XADD stream {number} job"), "ZADD zset 0"] {
            hot.lead(&ask(&format!("{command} {}", job(number))));
        }
    }
    hot.lead(&ask("XGROUP CREATE stream workers 0"));
    hot.lead(&ask("XREADGROUP GROUP workers ann COUNT 3000 STREAMS stream >"));
    hot.tables.forget_undo(hot.tables.savepoint());
    (hot.limits.work_size_max, hot.propagates) = (WORK_SIZE_MAX, true);
    [hot.clone(), hot.cold()]
}

fn text(ran: &Ran) -> String {
    ran.reply.escape_ascii().to_string()
}

#[test]
fn what_queues_do_to_a_backlog_gives_the_same_replies_and_changes() {
    let [mut hot, mut cold] = hosts();
    let acknowledged = Vec::from_iter((2..900).map(|id| id.to_string())).join(" ");
    for line in [
        format!("LREM list 1 {}", job(LEN - 9)),
        format!("LREM list -1 {}", job(9)),
        format!("LREM list 0 {}", job(LEN / 2)),
        format!("LPOS list {}", job(LEN)),
        format!("LINSERT list BEFORE {} new", job(LEN - 20)),
        "LRANGE list 2000 2049".to_owned(),
        "LTRIM list 500 -501".to_owned(),
        format!("ZREM zset {}", job(7)),
        "ZRANGE zset 2000 2049".to_owned(),
        "XAUTOCLAIM stream workers bob 0 1500 COUNT 50".to_owned(),
        format!("XACK stream workers {acknowledged}"),
        "XTRIM stream MAXLEN 0 ACKED".to_owned(),
        "XTRIM stream MAXLEN ~ 2000".to_owned(),
        "XTRIM stream MINID 3500".to_owned(),
        "UNLINK list stream zset".to_owned(),
    ] {
        let ran = cold.lead(&ask(&line));
        assert!(!ran.reply.starts_with(b"-"), "{line:.40}: {}", text(&ran));
        assert!(ran == hot.lead(&ask(&line)), "{line:.40}");
    }
    assert!(cold.tables.keys.reader_peak() <= WORK_SIZE_MAX / 2);
}

/// Whether a command that would keep a whole collection in memory is refused and undone, alone and in a script.
fn a_long_walk_is_refused() -> bool {
    let ([_, mut cold], walk) = (hosts(), "ZSCAN zset 0 MATCH none COUNT 9999");
    let script = "redis.call('SET','first',1);pcall(redis.pcall,unpack(ARGV));return(1)";
    let digest = cold.tables.digest();
    [walk.to_owned(), format!("EVAL {script} 0 {walk}")].iter().all(|line| {
        let ran = cold.lead(&ask(line));
        cold.tables.check();
        text(&ran).starts_with("-OOM") && ran.changes.is_empty() && cold.tables.digest() == digest
    })
}

#[test]
fn a_command_keeps_no_more_pages_than_its_memory_allows() {
    assert!(a_long_walk_is_refused());
    plant(Some(Mutant::ReaderIsUnmetered));
    assert!(!a_long_walk_is_refused());
}

#[test]
fn a_walk_that_waits_for_the_file_longer_than_the_time_limit_is_refused() {
    let [_, mut cold] = hosts();
    cold.limits.time_max = Millis(20);
    let ran = cold.lead(&ask(&format!("LREM list 1 {}", job(LEN))));
    assert!(text(&ran).contains("script-timeout") && ran.changes.is_empty(), "{}", text(&ran));
}

#[test]
fn a_key_that_is_read_often_becomes_hot() {
    let mut host = Host::new(4, 1);
    host.lead(&ask(&format!("SET key {}", job(1))));
    let mut host = host.cold();
    host.tables.spilling.set_hot_max(u64::MAX);
    let is_cold = |host: &Host| host.tables.keys.headers().any(|(_, header)| header.is_cold());
    for line in ["TTL key", "TYPE key", "EXISTS key", "MEMORY USAGE key"] {
        (0..20).for_each(|_| _ = host.lead(&ask(line)));
    }
    assert!(is_cold(&host));
    (0..8).for_each(|_| _ = host.lead(&ask("GET key")));
    assert!(!is_cold(&host));
}
