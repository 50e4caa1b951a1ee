//! Followers that were down: they get the entries that they lack, from memory or from the disk, or a snapshot if
//! those are gone.

use base::limits::Limits;

use crate::common::{Client, Nodes, wait_until};

const SNAPSHOT: &str = "loads the leader's snapshot";
const VALUE_SIZE: u64 = 60_000;

/// Returns the values in a node's own copy of the keys that [`write_while_down`] changes.
fn copy(nodes: &Nodes, node: usize) -> Vec<String> {
    let requests = "READONLY,GET kept,GET deleted,GET count,VERSION count,STRLEN large0,\
                    DBSIZE,SELECT 9,GET moved";
    let requests: Vec<String> = requests.split(',').map(|line| format!("{line}\n")).collect();
    nodes.client(node).pipeline(&requests)
}

fn ask_all(client: &mut Client, requests: &[(&str, &str)]) {
    for (request, reply) in requests {
        assert_eq!(client.ask(request), *reply, "{request}");
    }
}

/// Writes `values` large values while a follower is down, lets it catch up, and returns it. If `saves` is set, the
/// leader writes a checkpoint after the values; otherwise its last one is from before them.
fn write_while_down(nodes: &mut Nodes, values: u64, saves: bool) -> usize {
    let leader = nodes.leader();
    let (follower, mut client) = ((leader + 1) % 3, nodes.client(leader));
    ask_all(&mut client, &[("MSET kept old deleted old moved old", "OK"), ("WAIT 2 0", "2")]);
    // Soon after a checkpoint the log may grow to more than a node keeps in memory.
    ask_all(&mut client, &[("SAVE", "OK")]);
    nodes.kill(follower);
    ask_all(&mut client, &[("DEL deleted", "1"), ("MOVE moved 9", "1")]);
    let value = "v".repeat(VALUE_SIZE as usize);
    for number in 0..values {
        assert_eq!(client.ask(&format!("SET large{} {value}", number % 50)), "OK");
        assert_eq!(client.ask("INCR count"), (number + 1).to_string());
    }
    if saves {
        ask_all(&mut client, &[("SAVE", "OK")]);
    }
    nodes.restart(follower);
    let wanted = copy(nodes, leader);
    assert_eq!(wanted[1..4], ["old", "Not Found", &values.to_string()]);
    wait_until("the follower's copy", || copy(nodes, follower) == wanted);
    follower
}

#[test]
fn a_follower_that_was_down_briefly_gets_entries() {
    let mut nodes = Nodes::start(3);
    let follower = write_while_down(&mut nodes, 50, true);
    assert!(!nodes.process(follower).logged().contains(SNAPSHOT));
}

#[test]
fn a_follower_that_was_down_for_long_gets_entries_from_the_disk_of_the_leader() {
    let mut nodes = Nodes::start_with(3, &["--fsync", "everysec"]);
    let values = Limits::DEFAULT.entries_kept / VALUE_SIZE * 5 / 4;
    let follower = write_while_down(&mut nodes, values, false);
    assert!(!nodes.process(follower).logged().contains(SNAPSHOT));
}

#[test]
fn a_follower_whose_entries_are_gone_gets_a_snapshot_and_keeps_it() {
    let mut nodes = Nodes::start_with(3, &["--fsync", "everysec"]);
    let values = Limits::DEFAULT.entries_kept / VALUE_SIZE * 5 / 4;
    let follower = write_while_down(&mut nodes, values, true);
    wait_until("a line in the log", || nodes.process(follower).logged().contains(SNAPSHOT));

    // From here on only the follower has the last write, so it must lead with what it has on its disk.
    let leader = nodes.leader();
    let third = 3 - leader - follower;
    nodes.kill(third);
    nodes.client(leader).wait_for("SET last write", "OK");
    let wanted = copy(&nodes, leader);
    for node in [leader, follower] {
        nodes.process(node).signal("TERM");
        assert!(nodes.take(node).wait().success());
    }
    nodes.restart_all(&[follower, third]);
    nodes.wait_for_value("last", "write");
    assert_eq!(nodes.leader(), follower);
    wait_until("both copies", || {
        [follower, third].iter().all(|node| copy(&nodes, *node) == wanted)
    });
}
