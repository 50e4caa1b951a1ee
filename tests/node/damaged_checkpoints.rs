//! An operator accepts the loss after the checkpoints of most members were damaged, and no history is left.

use base::{
    limits::Limits,
    probe::{Mutant, plant},
    time::Millis,
};
use harness::cluster::{Cluster, Setup};

const KEYS: usize = 40;
const VALUE: &str = "0123456789012345678901234567890123456789";

fn ask(cluster: &mut Cluster, node: usize, request: &str) -> String {
    let client = cluster.connect(node);
    cluster.send(client, format!("{request}\n").as_bytes());
    cluster.advance_until(Millis(20_000), |cluster| cluster.peek_received(client) > 0);
    String::from_utf8(cluster.take_received(client)).expect("text").trim_end().to_owned()
}

/// Writes keys before and after a checkpoint, while only the first nodes run. Each of those then loses the part of its
/// checkpoint that `parts` has for it. All start again, and an operator accepts the loss.
fn rescued(parts: &[usize]) -> Cluster {
    let limits = Limits { checkpoint_slice: 300, ..Setup::default().limits };
    let mut cluster = Cluster::new(Setup { limits, ..Setup::default() });
    cluster.advance(Millis(3000));
    assert_eq!(ask(&mut cluster, 0, "SET first 1"), "OK");
    cluster.advance(Millis(1000));
    (parts.len()..3).for_each(|node| cluster.crash(node));
    cluster.advance(Millis(3000));
    for key in 0..KEYS {
        assert_eq!(ask(&mut cluster, 0, &format!("SET k{key} {VALUE}")), "OK");
    }
    cluster.advance(Millis(1000));
    (0..parts.len()).for_each(|node| assert_eq!(ask(&mut cluster, node, "SAVE"), "OK"));
    for key in 0..KEYS {
        assert_eq!(ask(&mut cluster, 0, &format!("APPEND k{key} +")), "41");
    }
    assert_eq!(ask(&mut cluster, 0, "SET last 1"), "OK");
    cluster.advance(Millis(1000));
    for (node, part) in parts.iter().enumerate() {
        cluster.crash(node);
        cluster.disk_mut(node).damage_checkpoint(*part);
    }
    (0..3).for_each(|node| cluster.restart(node));
    cluster.advance(Millis(10_000));
    assert!(ask(&mut cluster, 2, "GET first").starts_with("NOREPLICAS"), "the members must wait");
    assert_eq!(ask(&mut cluster, 2, "MEMBERS RESCUE NONE ACCEPT-LOSS"), "OK");
    cluster.advance(Millis(10_000));
    cluster
}

fn with<T>(bug: Mutant, run: impl FnOnce() -> T) -> T {
    plant(Some(bug));
    let result = run();
    plant(None);
    result
}

fn sizes(cluster: &mut Cluster) -> [String; 3] {
    [0, 1, 2].map(|node| ask(cluster, node, "DBSIZE"))
}

#[test]
fn the_members_that_were_ahead_answer_reads() {
    let replies = || {
        let mut cluster = rescued(&[3, 5]);
        [0, 1, 2].map(|node| ask(&mut cluster, node, "GET first"))
    };
    assert_eq!(replies(), ["1"; 3]);
    assert_ne!(with(Mutant::AwaitsDroppedCommit, replies), ["1"; 3]);
}

#[test]
fn an_older_log_that_is_intact_goes_before_a_damaged_one() {
    let last = || ask(&mut rescued(&[3, 5]), 2, "EXISTS last");
    assert_eq!(last(), "0");
    assert_eq!(with(Mutant::PrefersDamagedLog, last), "1");
}

/// Part 0 has the position of the snapshot, part 1 its notes, and the next ones its keys.
#[test]
fn the_members_go_on_from_the_rest_of_a_checkpoint_if_all_are_damaged() {
    for (parts, kept) in [([0; 3], KEYS..=KEYS), ([1; 3], KEYS..=KEYS), ([3, 4, 5], 30..=KEYS - 1)]
    {
        let mut cluster = rescued(&parts);
        let values = (0..KEYS).map(|key| ask(&mut cluster, key % 3, &format!("GET k{key}")));
        let values = Vec::from_iter(values.filter(|value| value != "Not Found"));
        assert!(kept.contains(&values.len()), "{parts:?}: {}", values.len());
        assert!(values.iter().all(|value| *value == format!("{VALUE}+")), "{values:?}");
        assert_eq!(ask(&mut cluster, 1, "INCR last"), "2");

        let before = sizes(&mut cluster);
        (0..3).for_each(|node| cluster.crash(node));
        (0..3).for_each(|node| cluster.restart(node));
        cluster.advance(Millis(5000));
        assert_eq!(sizes(&mut cluster), before);
        assert_eq!([0, 1, 2].map(|node| ask(&mut cluster, node, "GET last")), ["2"; 3]);
    }
}

#[test]
fn a_single_node_fills_no_lost_string_with_zeros_but_keeps_its_later_writes() {
    let limits = Limits { checkpoint_slice: 300, ..Setup::default().limits };
    let cluster = &mut Cluster::new(Setup { limits, nodes: 1, ..Setup::default() });
    let all = |cluster: &mut Cluster, command: &str, value: &str| {
        Vec::from_iter((0..KEYS).map(|key| ask(cluster, 0, &format!("{command} k{key} {value}"))))
    };
    all(cluster, "SET", VALUE);
    assert_eq!(ask(cluster, 0, "SAVE"), "OK");
    assert_eq!(all(cluster, "APPEND", "+"), ["41"; KEYS]);
    cluster.crash(0);
    cluster.disk_mut(0).damage_checkpoint(4);
    // Without a new checkpoint, the second start replays the gap again.
    cluster.block_checkpoints(0, true);
    cluster.restart(0);
    assert_eq!(ask(cluster, 0, "SETRANGE new 9 x"), "10");
    for _ in 0..2 {
        let mut values = all(cluster, "GET", "");
        values.sort();
        values.dedup();
        assert_eq!(values, [format!("{VALUE}+"), "Not Found".to_owned()]);
        assert_eq!(ask(cluster, 0, "STRLEN new"), "10");
        cluster.crash(0);
        cluster.restart(0);
    }
}

/// Runs `requests`, damages one part of each checkpoint, and accepts the loss.
fn salvaged(nodes: usize, requests: &[String], part: usize) -> Cluster {
    let limits = Limits { checkpoint_slice: 300, ..Setup::default().limits };
    let mut cluster = Cluster::new(Setup { limits, nodes, ..Setup::default() });
    cluster.advance(Millis(3000));
    for request in requests {
        assert_eq!(ask(&mut cluster, 0, request), "OK", "{request}");
    }
    cluster.advance(Millis(1000));
    (0..nodes).for_each(|node| assert_eq!(ask(&mut cluster, node, "SAVE"), "OK"));
    for node in 0..nodes {
        cluster.crash(node);
        cluster.disk_mut(node).damage_checkpoint(part);
    }
    (0..nodes).for_each(|node| cluster.restart_after_disaster(node));
    cluster.advance(Millis(10_000));
    cluster
}

#[test]
fn a_standby_and_a_fenced_cluster_refuse_writes_whichever_part_is_damaged() {
    for start in ["FOLLOW START quorate://other:1 2", "FOLLOW START redis://other:1"] {
        for (nodes, part) in [1, 3].into_iter().flat_map(|nodes| (0..4).map(move |at| (nodes, at)))
        {
            let mut cluster = salvaged(nodes, &["SET k 1".to_owned(), start.to_owned()], part);
            let reply = ask(&mut cluster, 0, "SET k 2");
            assert!(reply.starts_with("READONLY"), "{start}, {nodes} nodes, part {part}: {reply}");
        }
    }
}

/// The users take several parts, and the last of them has their stamp.
#[test]
fn the_next_change_of_users_keeps_those_that_were_in_a_damaged_part() {
    let user = |at| format!("ACL SETUSER user{at} on >{VALUE} ~* +@all");
    let requests = Vec::from_iter((0..8).map(user));
    for (nodes, part) in [1, 3].into_iter().flat_map(|nodes| (2..6).map(move |at| (nodes, at))) {
        let mut cluster = salvaged(nodes, &requests, part);
        assert_eq!(ask(&mut cluster, 0, &user(8)), "OK");
        for at in 0..=8 {
            let reply = ask(&mut cluster, nodes - 1, &format!("AUTH user{at} {VALUE}"));
            assert_eq!(reply, "OK", "user{at}, {nodes} nodes, part {part}");
        }
    }
}

#[test]
fn a_standby_that_may_lack_keys_has_no_complete_copy() {
    let apply = r#"FOLLOW APPLY 0 s "" 1 "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\n1\r\n""#;
    let requests = ["FOLLOW START quorate://other:1 2", apply].map(str::to_owned);
    for (nodes, part) in [1, 3].into_iter().flat_map(|nodes| (0..4).map(move |at| (nodes, at))) {
        let reply = ask(&mut salvaged(nodes, &requests, part), 0, "GET k");
        assert!(reply.contains("no complete copy"), "{nodes} nodes, part {part}: {reply}");
    }
}
