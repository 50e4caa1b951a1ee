//! Loads that need more memory than the process has (`docs/internals/memory.md`). The limit is scaled down to 4 MB.

use std::cell::Cell;

use base::{
    probe::{Mutant, plant},
    time::Millis,
};
use data::command::parameters::Settings;
use node::Measured;

use crate::stage::Stage;

pub(crate) const LIMIT: u64 = 4_000_000;
/// The limit without the quarter that is assumed for the program itself.
pub(crate) const HELD_MAX: u64 = LIMIT / 4 * 3;

pub(crate) fn with_limits(limits: &[u64]) -> Stage {
    let mut stage = Stage::new(1, limits.len());
    for (id, limit) in limits.iter().enumerate() {
        let (node, now) = stage.cluster.drive(id).expect("the node is up");
        node.handle_measured(now, Measured { allowed_bytes: Some(*limit), ..Measured::default() });
        stage.cluster.wake(id);
    }
    stage.run(200);
    stage
}

pub(crate) fn set(key: impl std::fmt::Display, size: usize) -> Vec<u8> {
    let (key, value) = (key.to_string(), "v".repeat(size));
    format!("*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${size}\r\n{value}\r\n", key.len()).into_bytes()
}

pub(crate) fn send(stage: &mut Stage, node: usize, bytes: &[u8]) -> usize {
    let client = stage.cluster.connect(node);
    stage.cluster.send(client, bytes);
    client
}

/// Runs for `ms`, and returns the most that one of these nodes has held.
pub(crate) fn peak(stage: &mut Stage, nodes: &[usize], ms: u64) -> u64 {
    let most = Cell::new(0);
    stage.run_until(ms, |stage| {
        let nodes = nodes.iter().filter_map(|id| stage.cluster.node(*id));
        most.set(nodes.map(|node| node.memory_held()).fold(most.get(), u64::max));
        false
    });
    most.get()
}

pub(crate) fn received(stage: &mut Stage, client: usize) -> String {
    String::from_utf8(stage.cluster.take_received(client)).expect("the replies are text")
}

/// Writes 20 kB to each of `count` keys, and returns how many writes were acknowledged.
pub(crate) fn fill(stage: &mut Stage, node: usize, count: usize) -> usize {
    let client = send(stage, node, &Vec::from_iter((0..count).flat_map(|key| set(key, 20_000))));
    stage.run(500);
    received(stage, client).matches("+OK").count()
}

/// Returns the results of `run` without the bug and with it.
fn without_and_with<T>(bug: Mutant, run: impl Fn() -> T) -> (T, T) {
    let right = run();
    plant(Some(bug));
    let wrong = run();
    plant(None);
    (right, wrong)
}

#[test]
fn data_fill_most_of_the_process_and_can_then_be_read_and_deleted() {
    let stage = &mut with_limits(&[LIMIT; 3]);
    let count = fill(stage, 1, 200) as u64;
    // A sixth is reserved for buffers and the margin.
    assert!((HELD_MAX - LIMIT / 6).abs_diff(count * 20_000) < 40_000, "{count}");
    for node in 0..3 {
        let client = stage.send(node, "SET more x");
        let error = stage.heard_in_full(client);
        assert!(error.starts_with("-OOM") && error.contains("max-process-memory"), "{error}");
        assert_eq!(stage.ask(node, "STRLEN 7;PING"), ":20000 +PONG");
    }
    assert_eq!(stage.ask(2, "DEL 1 2 3 4 5 6 7 8"), ":8");
    assert_eq!(stage.ask(2, "SET more x"), "+OK");
}

#[test]
fn a_cache_without_max_memory_evicts_at_the_limit_of_its_process() {
    let stage = &mut with_limits(&[LIMIT; 3]);
    for node in 0..3 {
        let request = "CONFIG SET maxmemory-policy allkeys-lru";
        assert_eq!(stage.ask(node, request), "+OK");
    }
    assert_eq!(fill(stage, 1, 300), 300);
    assert!(peak(stage, &[0, 1, 2], 100) < HELD_MAX);
}

#[test]
fn the_setting_can_only_lower_what_the_system_allows() {
    let stage = &mut with_limits(&[100 << 20]);
    let limit_after = |stage: &mut Stage, value: &str| {
        let reply = stage.ask(0, &format!("CONFIG SET max-process-memory {value}"));
        let Settings { process_limit, .. } = stage.cluster.node(0).expect("it is up").settings();
        (reply, process_limit >> 20)
    };
    for (value, reply, mib) in
        [("80mb", "+OK", 80), ("1mb", "-ERR", 80), ("1gb", "+OK", 100), ("0", "+OK", 100)]
    {
        assert_eq!(limit_after(stage, value), (reply.to_owned(), mib), "{value}");
    }
}

#[test]
fn the_smallest_member_limits_the_data() {
    let (right, wrong) = without_and_with(Mutant::IgnoresSmallestMember, || {
        let stage = &mut with_limits(&[10 * LIMIT; 3]);
        let [small, other] = stage.followers(0);
        let (node, now) = stage.cluster.drive(small).expect("the node is up");
        node.handle_measured(now, Measured { allowed_bytes: Some(LIMIT), ..Measured::default() });
        stage.run(200);
        assert!(fill(stage, other, 250) > 100);
        assert!(peak(stage, &[small], 100) < LIMIT);
        stage.cluster.node(small).expect("the node is up").is_too_small()
    });
    assert!(!right && wrong, "only with the bug do the data outgrow that member");
}

#[test]
fn many_large_requests_are_read_a_few_at_a_time() {
    let (right, wrong) = without_and_with(Mutant::AdmitsEveryRequest, || {
        let (stage, request) = (&mut with_limits(&[LIMIT; 3]), set("key", 200_000));
        let (most, rest) = request.split_at(190_000);
        let clients = Vec::from_iter((0..75).map(|number| send(stage, number % 3, most)));
        let reading = peak(stage, &[0, 1, 2], 100);
        clients.iter().for_each(|client| stage.cluster.send(*client, rest));
        let running = peak(stage, &[0, 1, 2], 3000);
        let replies = clients.iter().map(|client| received(stage, *client));
        (reading.max(running), replies.filter(|reply| reply == "+OK\r\n").count())
    });
    assert!(right.0 < HELD_MAX && right.1 == 75 && wrong.0 > LIMIT, "{right:?} {wrong:?}");
}

#[test]
fn requests_whose_size_shows_late_do_not_block_each_other() {
    let stage = &mut with_limits(&[LIMIT]);
    let pair = format!("$1\r\nk\r\n$1000\r\n{}\r\n", "v".repeat(1000));
    let request = format!("*401\r\n$4\r\nMSET\r\n{}", pair.repeat(200));
    let clients = Vec::from_iter((0..30).map(|_| send(stage, 0, request.as_bytes())));
    assert!(peak(stage, &[0], 2000) < HELD_MAX);
    clients.into_iter().for_each(|client| assert_eq!(received(stage, client), "+OK\r\n"));
}

#[test]
fn a_request_that_can_never_fit_is_skipped() {
    let stage = &mut with_limits(&[LIMIT; 3]);
    let client = send(stage, 1, &[set("key", 1_000_000), b"EXISTS key\r\n".to_vec()].concat());
    assert!(peak(stage, &[0, 1, 2], 100) < 500_000);
    let replies = received(stage, client);
    assert!(replies.starts_with("-OOM") && replies.ends_with("\r\n:0\r\n"), "{replies}");
    assert!(replies.contains("max-process-memory"));
}

#[test]
fn a_string_is_changed_only_while_there_is_memory_for_a_copy() {
    let stage = &mut with_limits(&[LIMIT; 3]);
    assert_eq!(stage.ask(0, "SETRANGE key 999999 x;APPEND key x"), ":1000000 :1000001");
    assert_eq!(fill(stage, 0, 60), 60);
    for request in ["APPEND key x", "SETBIT key 0 1", "EXPIRE key 99", "RENAME key other"] {
        let client = stage.send(1, request);
        let error = stage.heard_in_full(client);
        assert!(error.starts_with("-OOM") && error.contains("max-process-memory"), "{error}");
    }
    assert_eq!(stage.ask(2, "STRLEN key;TTL key;EXPIRE 7 99;DEL key"), ":1000001 :-1 :1 :1");
}

#[test]
fn a_transaction_that_can_never_fit_ends_its_connection() {
    let stage = &mut with_limits(&[LIMIT]);
    let writes = Vec::from_iter((0..100).flat_map(|key| set(key, 10_000)));
    let client = send(stage, 0, &[b"MULTI\r\n", &writes[..], b"EXEC\r\n"].concat());
    // Just below the largest size it may wait for `progress-timeout`, since its own buffer leaves too little free.
    assert!(peak(stage, &[0], 11_000) < HELD_MAX);
    let replies = received(stage, client);
    assert!(replies.lines().last().is_some_and(|line| line.starts_with("-OOM")), "{replies}");
    assert!(stage.cluster.is_closed(client));
    assert_eq!(stage.ask(0, "EXISTS 0"), ":0");
}

#[test]
fn a_wait_for_memory_ends_in_an_error_unless_the_client_ahead_falls_silent() {
    for (keeps_sending, expected) in [(true, "-OOM"), (false, "+OK\r")] {
        let (stage, request) = (&mut with_limits(&[LIMIT]), set("key", 400_000));
        let slow = send(stage, 0, &request[..1000]);
        stage.run(10);
        let waiting = send(stage, 0, &request);
        for _ in 0..11 {
            stage.cluster.send(slow, if keeps_sending { b"v" } else { b"" });
            assert_eq!(stage.ask(0, "SET small x"), "+OK");
            stage.run(1000);
        }
        assert_eq!(&received(stage, waiting)[..4], expected);
    }
}

#[test]
fn clients_that_do_not_read_are_closed_and_others_are_served() {
    let (right, wrong) = without_and_with(Mutant::KeepsSlowReaders, || {
        let stage = &mut with_limits(&[LIMIT]);
        assert_eq!(stage.ask(0, "SETRANGE key 30000 x"), ":30001");
        let mut most = 0;
        for _ in 0..60 {
            let client = stage.cluster.connect(0);
            stage.cluster.set_room(client, 0);
            stage.send_more(client, &["GETRANGE key 1 -1"; 3].join(";"));
            most = most.max(peak(stage, &[0], 5));
        }
        assert_eq!(stage.ask(0, "STRLEN key"), ":30001");
        most
    });
    assert!(right < HELD_MAX && wrong > LIMIT, "{right} {wrong}");
}

#[test]
fn a_follower_that_catches_up_computes_only_the_replies_that_fit() {
    let stage = &mut with_limits(&[LIMIT; 3]);
    let (leader, follower) = (stage.leader(0), stage.followers(0)[0]);
    assert_eq!(stage.ask(leader, "SETRANGE key 30000 x"), ":30001");
    stage.cluster.stall(leader, follower);
    let clients = [(); 150].map(|()| stage.send(follower, "SET a 1;GETRANGE key 1 -1"));
    stage.run(50);
    stage.cluster.heal();
    assert!(peak(stage, &[follower], 200) < HELD_MAX);
    let replies = clients.map(|client| received(stage, client));
    let count = |start| replies.iter().filter(|reply| reply.starts_with(start)).count();
    let (answered, refused) = (count("+OK\r\n$30000"), count("+OK\r\n-OOM"));
    assert!(answered > 20 && refused > 20 && answered + refused == 150, "{answered} {refused}");
}

#[test]
fn a_message_is_not_copied_to_more_subscribers_than_fit() {
    let stage = &mut with_limits(&[LIMIT]);
    let subscribers = Vec::from_iter((0..100).map(|_| stage.send(0, "SUBSCRIBE news")));
    stage.run(10);
    subscribers.iter().for_each(|client| _ = received(stage, *client));
    assert_eq!(stage.ask(0, &format!("PUBLISH news {}", "m".repeat(60_000))), ":100");
    let served = subscribers.iter().filter(|client| stage.cluster.peek_received(**client) > 60_000);
    let closed = subscribers.iter().filter(|client| stage.cluster.is_closed(**client));
    let (served, closed) = (served.count(), closed.count());
    assert!((10..50).contains(&served) && served + closed == 100, "{served} {closed}");
}

#[test]
fn writes_wait_for_a_checkpoint_that_holds_many_old_values() {
    for is_at_leader in [true, false] {
        let (right, wrong) = without_and_with(Mutant::KeepsEveryOldValue, || {
            let stage = &mut with_limits(&[LIMIT; 3]);
            let leader = stage.leader(0);
            let slow = if is_at_leader { leader } else { stage.followers(0)[0] };
            // Writes of this size need no admission, which would hold them up too.
            let writes = |size| Vec::from_iter((0..700).flat_map(|key| set(key, size)));
            let client = send(stage, leader, &writes(3000));
            stage.run(500);
            assert_eq!(received(stage, client), "+OK\r\n".repeat(700));
            stage.cluster.block_checkpoints(slow, true);
            stage.send(slow, "BGSAVE");
            stage.run(10);
            let client = send(stage, leader, &writes(3001));
            let most = peak(stage, &[slow], 300);
            stage.cluster.block_checkpoints(slow, false);
            let most = most.max(peak(stage, &[slow], 2000));
            assert_eq!(received(stage, client), "+OK\r\n".repeat(700));
            assert_eq!(stage.ask(slow, "STRLEN 699"), ":3001");
            most
        });
        assert!(right < HELD_MAX && wrong > LIMIT, "{right} {wrong}");
    }
}

fn set_limit(stage: &mut Stage, id: usize, limit: u64) {
    let (node, now) = stage.cluster.drive(id).expect("the node is up");
    node.handle_measured(now, Measured { allowed_bytes: Some(limit), ..Measured::default() });
    stage.cluster.wake(id);
}

#[test]
fn a_checkpoint_replaces_files_that_exceed_a_lowered_limit() {
    let stage = &mut with_limits(&[10 * LIMIT]);
    assert_eq!(fill(stage, 0, 170), 170);
    set_limit(stage, 0, 10 * LIMIT);
    let keys = String::from_iter((0..60).map(|key| format!(" {key}")));
    assert_eq!(stage.ask(0, &format!("DEL{keys}")), ":60");
    for (limit, is_replaced) in [(2 * LIMIT, false), (LIMIT, true)] {
        set_limit(stage, 0, limit);
        stage.run(500);
        assert_eq!(stage.cluster.files_size(0) < 120 * 20_000, is_replaced, "{limit}");
    }
}

/// The process needs more than its ledger shows, so only the measurement tells that the snapshot does not fit.
#[test]
fn a_snapshot_that_does_not_fit_is_refused_until_the_limit_rises() {
    let (right, wrong) = without_and_with(Mutant::LoadsEverySnapshot, || {
        let stage = &mut with_limits(&[LIMIT; 3]);
        let [small, other] = stage.followers(0);
        stage.cluster.crash(small);
        assert_eq!(fill(stage, other, 110), 110);
        stage.ask(stage.leader(0), "BGSAVE");
        stage.run(200);
        stage.cluster.start(small);
        set_limit(stage, small, LIMIT);
        let (files_size, mut most) = (stage.cluster.files_size(small), 0);
        for _ in 0..3000 {
            loop {
                let (node, now) = stage.cluster.drive(small).expect("the node is up");
                most = most.max(2 * node.memory_held());
                node.handle_resident(now, 2 * node.memory_held());
                if !(stage.cluster.deliver() | stage.cluster.run_due()) {
                    break;
                }
            }
            // Nothing arrives between two measurements.
            (0..3).for_each(|from| stage.cluster.stall(from, small));
            stage.cluster.advance(Millis(1));
            stage.cluster.heal();
        }
        if most > LIMIT + LIMIT / 20 {
            return most;
        }
        assert!(stage.cluster.files_size(small) < files_size + 20_000);
        let client = stage.send(small, "STATUS");
        let status = stage.heard_in_full(client);
        assert!(status.contains("snapshot does not fit in memory: with "), "{status}");
        assert_eq!(stage.ask(other, "DBSIZE"), ":114");
        set_limit(stage, small, 2 * LIMIT);
        let has_all = |stage: &Stage| {
            let node = stage.cluster.node(small).expect("the node is up");
            node.tables().keys.totals().keys == 114 && stage.cluster.files_size(small) > 2_000_000
        };
        assert!(stage.run_until(10_000, has_all));
        most
    });
    assert!(right <= LIMIT + LIMIT / 20 && wrong > right, "{right} {wrong}");
}

#[test]
fn a_backup_that_has_stalled_is_closed_and_writes_go_on() {
    let stage = &mut with_limits(&[LIMIT]);
    assert_eq!(fill(stage, 0, 110), 110);
    let backup = stage.send(0, "SNAPSHOT");
    stage.run(10);
    let client = send(stage, 0, &Vec::from_iter((0..110).flat_map(|key| set(key, 20_001))));
    assert!(peak(stage, &[0], 3000) < HELD_MAX);
    assert_eq!(received(stage, client), "+OK\r\n".repeat(110));
    assert!(stage.cluster.is_closed(backup));
}
