//! Searches that pause while other clients are served, and FT.DROPINDEX in slices.

use base::{
    limits::{Limits, Timing},
    probe::Mutant,
    time::Millis,
};

use crate::{stage::Stage, three::holds_but_not_with};

const DOCUMENTS: usize = 300;
/// Reads every document, because `m` is not in the schema. Transfers between documents keep the sum.
const SUM: &str = "FT.AGGREGATE i * LOAD 1 m GROUPBY 0 REDUCE SUM 1 @m AS sum";
const COUNT: &str = "FT.SEARCH i * LIMIT 0 0";
const TRANSFER: &str = "MULTI;HINCRBY {d}0 m 7;HINCRBY {d}299 m -7;HINCRBY {d}150 n 1;EXEC";

/// Returns shards of three nodes, in which a slice is about one document. The sum is 3000.
fn filled(shards: usize) -> Stage {
    let mut stage = Stage::with(shards, 3, Limits { output_pause: 1024, ..Limits::DEFAULT });
    for shard in 1..shards {
        stage.add(shard);
        stage.run(1000);
    }
    let writes = (0..DOCUMENTS).map(|at| format!("HSET {{d}}{at} n {at} m 10;"));
    stage.send(0, &(String::from_iter(writes) + "FT.CREATE i PREFIX 1 {d} SCHEMA n NUMERIC"));
    stage.run(1000);
    stage
}

fn is_searching(stage: &Stage) -> bool {
    let mut nodes = (0..stage.cluster.len()).filter_map(|node| stage.cluster.node(node));
    nodes.any(|node| node.tables().indexes.searches.running() > 0)
}

/// Sends a search, and returns its client once it has paused.
fn begin(stage: &mut Stage, node: usize, search: &str) -> usize {
    let client = stage.send(node, search);
    assert!(stage.run_until(1000, is_searching));
    client
}

/// Sends requests, and checks that they are answered before the search ends.
fn meanwhile(stage: &mut Stage, node: usize, requests: &str) {
    let client = stage.send(node, &format!("{requests};PING"));
    let mut replies = Vec::new();
    while !replies.ends_with(b"+PONG\r\n") {
        assert!(stage.run_until(1000, |stage| stage.cluster.peek_received(client) > 0));
        replies.extend(stage.cluster.take_received(client));
    }
    assert!(is_searching(stage) && !replies.starts_with(b"-"), "{}", replies.escape_ascii());
}

/// Lets 20 ms pass with each turn, so that a search outlasts the timeouts.
fn hurry_until(stage: &mut Stage, is_done: impl Fn(&Stage) -> bool) {
    for _ in 0..3000 {
        stage.cluster.skip_to(stage.cluster.time() + Millis(20));
        stage.cluster.deliver();
        stage.cluster.run_due();
        stage.cluster.run_disks();
        if is_done(stage) {
            return;
        }
    }
    panic!("a minute has passed");
}

fn keys(stage: &Stage, node: usize) -> usize {
    stage.cluster.node(node).map_or(0, |node| node.tables().keys.totals().keys as usize)
}

#[test]
fn a_search_sees_one_moment_while_others_write() {
    for (shards, at_leader) in [(1, true), (1, false), (2, true)] {
        holds_but_not_with(Mutant::SearchReadsLaterDocuments, || {
            let stage = &mut filled(shards);
            let node = if at_leader { stage.leader(0) } else { stage.followers(0)[0] };
            let client = begin(stage, node, SUM);
            meanwhile(stage, node, &format!("{TRANSFER};DEL {{d}}298;HSET {{d}}new m 500"));
            let later = stage.send(node, &format!("{SUM};{COUNT}"));
            let sum = stage.heard(client);
            stage.run(100);
            assert_eq!(stage.heard(later), ":1 sum 3490 :300");
            sum == ":1 sum 3000"
        });
    }
}

#[test]
fn many_searches_take_turns_and_leave_nothing_behind() {
    let stage = &mut filled(1);
    let leader = stage.leader(0);
    let gone = begin(stage, leader, SUM);
    meanwhile(stage, leader, "FT.SEARCH i '@n:[5 5]' NOCONTENT");
    let clients = [(); 20].map(|()| stage.send(leader, &format!("{COUNT};{SUM};{SUM}")));
    stage.cluster.send(gone, b"QUIT\r\n");
    stage.send(leader, &format!("{TRANSFER};{TRANSFER}"));
    stage.run(2000);
    for client in clients {
        assert_eq!(stage.heard(client), ":300 :1 sum 3000 :1 sum 3000");
    }
    let tables = stage.cluster.node(leader).unwrap().tables();
    assert!(tables.overhead() == 0 && !tables.indexes.has_work());
}

#[test]
fn info_shows_the_searches_that_hold_an_index() {
    let stage = &mut filled(1);
    let leader = stage.leader(0);
    let shows = |stage: &mut Stage, running: usize, held: usize| {
        let client = stage.send(leader, "INFO clients");
        assert!(stage.run_until(1000, |stage| stage.cluster.peek_received(client) > 0));
        let info = String::from_utf8(stage.cluster.take_received(client)).unwrap();
        info.contains(&format!("running_searches:{running}\r\nindexes_held_by_searches:{held}\r\n"))
    };
    begin(stage, leader, SUM);
    assert!(shows(stage, 1, 0));
    meanwhile(stage, leader, TRANSFER);
    assert!(shows(stage, 1, 1));
    stage.run(1000);
    assert!(shows(stage, 0, 0));
}

#[test]
fn a_transaction_that_searches_its_own_write_ends_the_paused_searches_first() {
    let stage = &mut filled(1);
    let (leader, follower) = (stage.leader(0), stage.followers(0)[0]);
    for (node, sum) in [(leader, 3000), (follower, 3005)] {
        let client = begin(stage, leader, SUM);
        let reply = stage.ask(node, &format!("MULTI;HSET {{d}}new{node} m 5;{SUM};EXEC"));
        assert_eq!(reply, format!("+OK +QUEUED +QUEUED :1 :1 sum {}", sum + 5));
        assert_eq!(stage.heard(client), format!(":1 sum {sum}"));
    }
}

#[test]
fn a_search_fails_if_the_documents_that_it_keeps_take_too_much_memory() {
    for (deleted, reply) in [(10, ":1 sum 3000"), (200, "-OOM")] {
        let stage = &mut filled(1);
        let (leader, text) = (stage.leader(0), "x".repeat(10_000));
        let (node, _) = stage.cluster.drive(leader).unwrap();
        let mut settings = *node.settings();
        settings.requests.work_size_max = 1 << 20;
        node.set_settings(settings);
        for at in 0..deleted {
            assert_eq!(stage.ask(leader, &format!("HSET {{d}}{at} text {text}")), ":1");
        }
        let client = begin(stage, leader, SUM);
        let keys = String::from_iter((0..deleted).map(|at| format!(" {{d}}{at}")));
        stage.send(leader, &format!("DEL{keys}"));
        assert_eq!(stage.heard(client), reply);
    }
}

#[test]
fn a_search_outlives_its_index_but_not_a_flush() {
    for (request, reply) in [("FT.DROPINDEX i", ":1 sum 3000"), ("FLUSHALL", "-i:")] {
        let stage = &mut filled(1);
        let client = begin(stage, stage.leader(0), SUM);
        stage.send(stage.leader(0), request);
        assert_eq!(stage.heard(client), reply);
    }
}

#[test]
fn a_search_of_a_deposed_leader_begins_again() {
    holds_but_not_with(Mutant::SearchOutlivesTerm, || {
        let stage = &mut filled(1);
        let old = stage.leader(0);
        stage.mute_leader(0);
        let other = stage.followers(0)[0];
        stage.send(old, "HSET {d}lost m 500");
        assert!(stage.run_until(10, |stage| keys(stage, old) > keys(stage, other)));
        let client = begin(stage, old, SUM);
        hurry_until(stage, |stage| stage.cluster.leader_beside(other).is_some_and(|it| it != old));
        stage.cluster.heal();
        stage.heard(client) == ":1 sum 3000"
    });
}

#[test]
fn a_search_may_outlast_the_timeouts_of_requests() {
    for shards in [1, 2] {
        let stage = &mut filled(shards);
        let (node, began) = (stage.followers(0)[0], stage.cluster.time());
        let clients = [(); 12].map(|()| stage.send(node, SUM));
        hurry_until(stage, |stage| clients.iter().all(|it| stage.cluster.peek_received(*it) > 0));
        assert_eq!(clients.map(|client| stage.heard(client)), [":1 sum 3000"; 12]);
        assert!(stage.cluster.time() > began + Timing::DEFAULT.progress);
    }
}

#[test]
fn a_large_index_is_dropped_in_slices_by_whichever_node_leads() {
    let stage = &mut filled(1);
    let (leader, follower) = (stage.leader(0), stage.followers(0)[0]);
    assert_eq!(stage.ask(leader, "HSET {d}malformed n word;SET {d}string 1"), ":1 +OK");
    let all = keys(stage, follower);
    let client = stage.send(follower, "FT.DROPINDEX i DD;FT._LIST;DBSIZE");
    assert!(stage.run_until(1000, |stage| keys(stage, follower) < all - 20));
    assert_eq!(stage.ask(follower, "SET other 1;FT._LIST"), "+OK i");
    assert!(keys(stage, follower) > DOCUMENTS / 2);
    stage.kill(leader);
    stage.run(3000);
    assert_eq!(stage.heard(client), "+OK :7");
}

#[test]
fn a_drop_begins_again_if_its_index_is_replaced() {
    holds_but_not_with(Mutant::DropKeepsCursor, || {
        let stage = &mut filled(1);
        let leader = stage.leader(0);
        stage.send(leader, &String::from_iter((0..DOCUMENTS).map(|at| format!("HSET e{at} n 1;"))));
        stage.run(1000);
        let (client, all) = (stage.send(leader, "FT.DROPINDEX i DD"), keys(stage, leader));
        assert!(stage.run_until(1000, |stage| keys(stage, leader) < all - 20));
        stage.send(leader, "MULTI;FT.DROPINDEX i;FT.CREATE i PREFIX 1 e SCHEMA n NUMERIC;EXEC");
        stage.run(3000);
        assert_eq!(stage.heard(client), "+OK");
        stage.ask(leader, "KEYS e*;FT._LIST;PING") == "+PONG"
    });
}

#[test]
fn a_drop_that_fails_after_its_first_slice_is_in_doubt() {
    for interruption in ["FT.DROPINDEX i", "ACL SETUSER u resetkeys"] {
        holds_but_not_with(Mutant::HidesPartialDrop, || {
            let stage = &mut filled(1);
            let (leader, follower) = (stage.leader(0), stage.followers(0)[0]);
            let client = stage.send(follower, "ACL SETUSER u on nopass ~* +@all;AUTH u any");
            stage.run(100);
            assert_eq!(stage.heard(client), "+OK +OK");
            let all = keys(stage, follower);
            stage.send_more(client, "FT.DROPINDEX i DD");
            assert!(stage.run_until(1000, |stage| keys(stage, follower) < all - 20));
            stage.send(leader, interruption);
            stage.heard(client) == "-INDOUBT"
        });
    }
}

#[test]
fn a_drop_that_has_lost_its_majority_is_in_doubt() {
    for at_leader in [true, false] {
        let stage = &mut filled(1);
        let node = if at_leader { stage.leader(0) } else { stage.followers(0)[0] };
        let (client, all) = (stage.send(node, "FT.DROPINDEX i DD"), keys(stage, node));
        assert!(stage.run_until(1000, |stage| keys(stage, node) < all - 20));
        (1..3).for_each(|ahead| stage.cluster.crash((node + ahead) % 3));
        stage.run(5000);
        assert_eq!(stage.heard(client), "-INDOUBT");
    }
}
