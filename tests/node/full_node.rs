//! A node whose memory is full goes on serving (`docs/internals/memory.md`).

use base::record::NodeId;
use data::command::parameters::Settings;
use node::{
    Append, CheckpointPart, LinkId,
    turn::{Appended, Storage, Transport, finish_turn},
};

use crate::{
    process_memory::{HELD_MAX, LIMIT, fill, peak, received, send, set, with_limits},
    stage::Stage,
};

fn full_cache(nodes: usize) -> Stage {
    let mut stage = with_limits(&vec![LIMIT; nodes]);
    for node in 0..nodes {
        let request = "CONFIG SET maxmemory-policy allkeys-lru";
        assert_eq!(stage.ask(node, request), "+OK");
    }
    assert_eq!(fill(&mut stage, 0, 150), 150);
    stage
}

fn keys(stage: &mut Stage) -> usize {
    stage.ask(0, "DBSIZE")[1..].parse().expect("a number")
}

#[test]
fn a_full_cache_evicts_for_a_write_that_exceeds_its_room() {
    for node in 0..3 {
        let stage = &mut full_cache(3);
        let client = send(stage, node, &set("large", 150_000));
        assert!(peak(stage, &[0, 1, 2], 1500) < HELD_MAX);
        assert_eq!(received(stage, client), "+OK\r\n");
        assert!((70..100).contains(&keys(stage)));
        stage.run(3000);
        assert_eq!(fill(stage, 0, 150), 150);
        assert!(keys(stage) > 105, "the cache fills again");
    }
}

#[test]
fn nothing_is_evicted_for_a_read_or_for_a_user_who_may_not_write() {
    let stage = &mut full_cache(1);
    assert_eq!(stage.ask(0, "ACL SETUSER reader on >secret ~* +@read"), "+OK");
    let before = keys(stage);
    send(stage, 0, b"*2\r\n$4\r\nECHO\r\n$150000\r\n");
    stage.run(11_000);
    send(stage, 0, &[&b"AUTH reader secret\r\n"[..], &set("large", 150_000)].concat());
    stage.run(11_000);
    assert_eq!(keys(stage), before);
}

#[test]
fn a_cache_evicts_until_its_allocator_returns_pages() {
    let stage = &mut full_cache(1);
    let client = send(stage, 0, &set("large", 70_000));
    for _ in 0..50 {
        let (node, now) = stage.cluster.drive(0).expect("the node is up");
        let held = node.memory_held();
        node.handle_resident(now, if held > 1_500_000 { LIMIT - 100_000 } else { held });
        stage.cluster.wake(0);
        stage.run(10);
    }
    assert_eq!(received(stage, client), "+OK\r\n");
    assert!((60..76).contains(&keys(stage)));
}

/// A driver whose log is durable at once, as with `appendfsync everysec`.
struct Prompt;

impl Transport for Prompt {
    fn dial(&mut self, _: NodeId) {}

    fn send(&mut self, _: LinkId, bytes: &[u8]) -> usize {
        bytes.len()
    }

    fn close(&mut self, _: LinkId) {}
}

impl Storage for Prompt {
    fn is_idle(&self) -> bool {
        true
    }

    fn append(&mut self, _: Append<'_>) -> Appended {
        Appended::Durable
    }

    fn has_checkpoint_room(&self) -> bool {
        false
    }

    fn write_checkpoint(&mut self, _: CheckpointPart<'_>) {}

    fn set_recovered(&mut self) {}
}

#[test]
fn a_single_server_evicts_in_slices() {
    let stage = &mut Stage::new(1, 1);
    let request = "CONFIG SET maxmemory-policy allkeys-lru";
    assert_eq!(stage.ask(0, request), "+OK");
    send(stage, 0, &Vec::from_iter((0..30_000).flat_map(|key| set(key, 100))));
    stage.run(500);
    let (node, now) = stage.cluster.drive(0).expect("the node is up");
    let full = node.tables().memory();
    node.set_settings(Settings { memory_max: full / 10, ..*node.settings() });
    let mut turns = 0;
    while node.tables().memory() > full / 10 {
        finish_turn(node, now, &mut Prompt, &mut Prompt);
        turns += 1;
        assert!(turns < 1000);
    }
    assert!(turns > 8, "{turns}");
}

#[test]
fn small_requests_are_read_while_large_ones_fill_their_share() {
    for node in 0..3 {
        let stage = &mut with_limits(&[LIMIT; 3]);
        let small = stage.send(node, "PING");
        assert_eq!(stage.heard(small), "+PONG");
        (0..3).for_each(|node| stage.cluster.stall_disk(node, true));
        let large = send(stage, node, &Vec::from_iter((0..300).flat_map(|_| set("key", 20_000))));
        assert!(peak(stage, &[0, 1, 2], 50) < 1_500_000);
        stage.send_more(small, "PING;SET small x");
        stage.run(10);
        assert_eq!(received(stage, small), "+PONG\r\n");
        (0..3).for_each(|node| stage.cluster.stall_disk(node, false));
        assert!(stage.run_until(100, |stage| stage.cluster.peek_received(small) > 0));
        assert!(stage.cluster.peek_received(large) < 50 * "+OK\r\n".len());
        stage.run(2000);
        assert_eq!(received(stage, large), "+OK\r\n".repeat(300));
    }
}

#[test]
fn clients_that_read_slowly_get_all_their_replies() {
    for node in 0..3 {
        let stage = &mut with_limits(&[LIMIT; 3]);
        assert_eq!(stage.ask(0, "SETRANGE key 100000 x"), ":100001");
        let clients = [(); 40].map(|()| stage.cluster.connect(node));
        for client in clients {
            stage.cluster.set_room(client, 0);
            stage.send_more(client, "GETRANGE key 1 -1;GETRANGE key 1 -1");
        }
        for round in 0..45 {
            assert!(peak(stage, &[node], 200) < HELD_MAX);
            assert_eq!(stage.ask(node, "STRLEN key;SET small x"), ":100001 +OK");
            if round == 3 {
                let status = stage.send(node, "STATUS");
                assert!(stage.heard_in_full(status).contains("requests wait for memory"));
            }
            let room = if round < 10 { 100 } else { 50_000 };
            clients.iter().for_each(|client| stage.cluster.set_room(*client, room));
        }
        for client in clients {
            assert_eq!(received(stage, client).len(), 2 * (100_000 + "$100000\r\n\r\n".len()));
        }
        let status = stage.send(node, "STATUS");
        assert!(!stage.heard_in_full(status).contains("requests wait for memory"));
    }
}

#[test]
fn a_read_gets_the_memory_of_clients_that_have_stalled() {
    let stage = &mut with_limits(&[LIMIT]);
    assert_eq!(stage.ask(0, "SETRANGE key 100000 x"), ":100001");
    let stalled = [(); 25].map(|()| stage.cluster.connect(0));
    for client in stalled {
        stage.cluster.set_room(client, 0);
        stage.send_more(client, "GETRANGE key 1 -1");
        stage.run(1);
    }
    let reader = stage.send(0, "GETRANGE key 1 -1");
    assert!(stage.heard_in_full(reader).starts_with("$100000"));
    assert!(stalled.iter().any(|client| stage.cluster.is_closed(*client)));
}

#[test]
fn a_follower_that_acknowledges_nothing_is_sent_only_its_share_of_the_entries() {
    let stage = &mut with_limits(&[LIMIT; 3]);
    let (leader, follower) = (stage.leader(0), stage.followers(0)[0]);
    stage.cluster.stall_disk(follower, true);
    let client = send(stage, leader, &Vec::from_iter((0..1000).flat_map(|_| set("key", 3000))));
    let held = peak(stage, &[follower], 300);
    assert_eq!(received(stage, client), "+OK\r\n".repeat(1000));
    assert!(held < LIMIT / 4, "{held}");
}

#[test]
fn a_write_is_refused_if_its_copy_for_a_redis_replica_does_not_fit() {
    let stage = &mut with_limits(&[LIMIT]);
    let strings = vec![format!("\"{}\"", "v".repeat(1000)); 120].join(",");
    let document = format!("{{\"n\":2,\"all\":[{strings}]}}");
    let head = format!("*4\r\n$8\r\nJSON.SET\r\n$3\r\ndoc\r\n$1\r\n$\r\n${}\r\n", document.len());
    let client = send(stage, 0, format!("{head}{document}\r\n").as_bytes());
    assert_eq!(stage.heard(client), "+OK");
    assert_eq!(fill(stage, 0, 85), 85);
    assert_eq!(stage.ask(0, "JSON.NUMPOWBY doc .n 2"), "4");
    stage.send(0, "REPLCONF capa eof;PSYNC ? -1");
    stage.run(500);
    assert_eq!(stage.ask(0, "JSON.NUMPOWBY doc .n 2;JSON.NUMINCRBY doc .n 1"), "-OOM 5");
}
