//! SCAN with cursors from other nodes, and with a large COUNT.

use std::collections::BTreeSet;

use crate::stage::Stage;

/// Writes `count` thousand keys or fields, all in one slot.
fn fill(stage: &mut Stage, db: u8, command: &str, count: usize) {
    for part in 0..count {
        let pairs = String::from_iter((0..1000).map(|at| format!(" K2-{part}.{at} v")));
        assert!(!stage.ask_in(db, 0, &format!("{command}{pairs}")).starts_with('-'));
    }
    stage.run(100);
}

#[test]
fn a_scan_goes_on_at_any_node_and_after_a_failover() {
    for (shards, db) in [(1, 0), (1, 1), (1, 2), (2, 0), (2, 2)] {
        let stage = &mut if shards == 1 { Stage::new(1, 3) } else { Stage::balanced(2, 3) };
        fill(stage, db, "MSET", 1);
        let (mut nodes, mut cursor, mut found) =
            (Vec::from_iter(0..3 * shards), "0".to_owned(), BTreeSet::new());
        for call in 0.. {
            assert!(call < 70, "a slot has at most 64 pages");
            if call == 20 {
                stage.kill(nodes.remove(stage.leader(shards - 1)));
                stage.run(3000);
            }
            let page = stage.ask_in(
                db,
                nodes[call % nodes.len()],
                &format!("SCAN {cursor} MATCH *-* COUNT 1"),
            );
            let mut words = page.split(' ').map(str::to_owned);
            cursor = words.next().unwrap();
            words.for_each(|key| assert!(found.insert(key), "no key comes twice"));
            if cursor == "0" {
                break;
            }
        }
        assert_eq!((found.len(), nodes.len()), (1000, 3 * shards - 1), "database {db}");
    }
}

#[test]
fn a_large_count_finds_everything_in_one_call() {
    for (db, write, scan) in [(0, "MSET", "SCAN"), (2, "MSET", "SCAN"), (0, "HSET h", "HSCAN h")] {
        let stage = &mut Stage::new(1, 1);
        fill(stage, db, write, 17);
        let page = stage.ask_in(db, 0, &format!("{scan} 0 COUNT {}", i64::MAX));
        assert_eq!((&page[..2], page.matches('-').count()), ("0 ", 17_000), "{scan}");
    }
}

#[test]
fn a_cursor_of_protocol_19_begins_its_slot_again() {
    let stage = &mut Stage::new(1, 1);
    fill(stage, 0, "MSET", 1);
    let cursor: u64 = 2 << 37 | 11 << 32 | 0xabcd_0400;
    assert_eq!(stage.ask(0, &format!("SCAN {cursor} COUNT 2000")).matches('-').count(), 1000);
    assert_eq!(stage.ask(0, &format!("SCAN {}", u64::MAX)), "0");
}
