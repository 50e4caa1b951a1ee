//! Checkpoints and snapshots leave time for the clients.

use base::{limits::Limits, time::Millis};
use harness::cluster::Setup;

use super::three::Three;

/// Returns the number of checkpoints that each of these nodes has completed.
fn saves<const N: usize>(three: &mut Three, nodes: [usize; N]) -> [u64; N] {
    nodes.map(|node| {
        let info = three.ask(node, "INFO persistence");
        let count = info.split(' ').find_map(|word| word.strip_prefix("rdb_saves:"));
        count.and_then(|count| count.parse().ok()).expect(&info)
    })
}

/// Begins a checkpoint that does not end.
fn begin_stalled(three: &mut Three, node: usize) {
    three.cluster.stall_checkpoints(three.nodes[node], true);
    assert_eq!(three.ask(node, "BGSAVE"), "+Background saving started");
}

#[test]
fn members_write_their_checkpoints_one_after_another() {
    let mut three = Three::new();
    three.nodes.sort_unstable();
    begin_stalled(&mut three, 2);
    assert_eq!(three.ask(1, "BGSAVE"), "+Background saving started");
    begin_stalled(&mut three, 0);
    three.cluster.advance(Millis(1000));
    assert!(three.ask(1, "INFO persistence").contains("rdb_bgsave_in_progress:1"));
    assert_eq!(three.ask(1, "BGSAVE"), "-ERR Background save already in progress");
    for (node, field) in [(1, "aof_rewrite_scheduled:1"), (2, "aof_rewrite_scheduled:0")] {
        assert!(three.ask(node, "INFO persistence").contains(field));
    }
    assert_eq!(saves(&mut three, [0, 1, 2]), [0, 0, 0]);
    for (node, expected) in [(2, [0, 0, 1]), (0, [1, 1, 1])] {
        three.cluster.stall_checkpoints(node, false);
        three.cluster.advance(Millis(10));
        assert_eq!(saves(&mut three, [0, 1, 2]), expected);
    }
}

#[test]
fn a_checkpoint_does_not_wait_for_a_member_that_is_cut_off() {
    let mut three = Three::new();
    begin_stalled(&mut three, 2);
    three.ask(1, "BGSAVE");
    assert_eq!(saves(&mut three, [1]), [0]);
    three.isolate(2);
    three.cluster.advance(Millis(1000));
    assert_eq!(saves(&mut three, [1]), [1]);
}

#[test]
fn save_does_not_wait_for_other_members() {
    let mut three = Three::new();
    begin_stalled(&mut three, 2);
    three.ask(1, "BGSAVE");
    assert_eq!(three.ask(1, "SAVE"), "+OK");
}

/// Returns the milliseconds until a follower has a snapshot of 200 parts, while the leader gets `request` in each.
fn snapshot_ms(request: &str) -> u64 {
    let limits = Limits { entries_kept: 0, checkpoint_slice: 1000, ..Limits::DEFAULT };
    let mut three = Three::on(Setup { limits, ..Setup::default() });
    three.cluster.crash(three.nodes[2]);
    let client = three.client(0, "PING", "+PONG");
    for key in 0..200 {
        assert_eq!(three.say(client, &format!("SET {key} {}", "v".repeat(1000))), "+OK");
    }
    three.cluster.restart(three.nodes[2]);
    let mut loading_ms = 0;
    for _ in 0..2000 {
        three.cluster.send(client, format!("{request}\r\n").as_bytes());
        three.heard(client, 1);
        let keys =
            three.cluster.node(three.nodes[2]).expect("it is up").tables().keys.totals().keys;
        if keys >= 200 {
            return loading_ms;
        }
        loading_ms += u64::from(keys > 0);
    }
    panic!("the snapshot does not end");
}

#[test]
fn a_snapshot_gives_way_to_requests_unless_the_log_grows_fast() {
    assert_eq!(snapshot_ms(""), 0);
    let [reading, writing] = ["GET 1", &format!("SET 1 {}", "w".repeat(5000))].map(snapshot_ms);
    assert!(reading >= 100 && writing < 20, "{reading} and {writing} ms");
}

#[test]
fn a_member_hurries_to_store_a_snapshot_only_if_a_quorum_needs_it() {
    let limits = Limits { entries_kept: 0, ..Limits::DEFAULT };
    let mut three = Three::on(Setup { limits, ..Setup::default() });
    let member = three.nodes[2];
    three.cluster.crash(member);
    for key in 0..20 {
        assert_eq!(three.ask(0, &format!("SET {key} v")), "+OK");
    }
    three.cluster.restart(member);
    three.cluster.stall_checkpoints(member, true);
    for is_needed in [false, true] {
        if is_needed {
            three.cluster.crash(three.nodes[1]);
        }
        three.cluster.advance(Millis(1000));
        assert_eq!(three.cluster.node(member).expect("it is up").is_checkpoint_behind(), is_needed);
    }
}
