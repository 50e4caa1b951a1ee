//! Three nodes beside other programs that use their memory (`docs/internals/memory.md`). The limit is scaled down to
//! 4 MB.

use node::Measured;

use crate::stage::Stage;

const LIMIT: u64 = 4_000_000;
const VALUE_SIZE: u64 = 20_000;
const CACHE: &str = "CONFIG SET maxmemory-policy allkeys-lru";

fn caches() -> Stage {
    let mut stage = Stage::new(1, 3);
    (0..3).for_each(|node| leave(&mut stage, node, u64::MAX));
    stage.run(200);
    (0..3).for_each(|node| assert_eq!(stage.ask(node, CACHE), "+OK"));
    assert_eq!(stage.ask(0, "FLUSHDB"), "+OK");
    stage
}

/// Tells a node what the others leave, as its driver would.
fn leave(stage: &mut Stage, id: usize, bytes: u64) {
    let (node, now) = stage.cluster.drive(id).expect("the node is up");
    node.handle_memory_left(bytes);
    node.handle_resident(now, node.memory_held());
    node.handle_measured(now, Measured { allowed_bytes: Some(LIMIT), ..Measured::default() });
    stage.cluster.wake(id);
}

fn add(stage: &mut Stage, node: usize, key: u64) -> bool {
    let reply = stage.ask(node, &format!("SETRANGE {key} {} x", VALUE_SIZE - 1));
    assert!(reply == format!(":{VALUE_SIZE}") || reply == "-OOM", "{reply}");
    reply != "-OOM"
}

fn in_full(stage: &mut Stage, node: usize, request: &str) -> String {
    let client = stage.send(node, request);
    stage.heard_in_full(client)
}

#[test]
fn a_neighbour_of_any_member_stops_the_growth_of_a_cache_and_evicts_nothing() {
    for is_leader in [true, false] {
        let stage = &mut caches();
        let [follower, other] = stage.followers(0);
        let crowded = if is_leader { stage.leader(0) } else { follower };
        assert!((0..100).all(|key| add(stage, other, key)));
        leave(stage, crowded, LIMIT / 2);
        stage.run(500);
        for node in 0..3 {
            let error = in_full(stage, node, "SET more x");
            assert!(error.starts_with("-OOM") && error.contains("Other programs"), "{error}");
            assert_eq!(stage.ask_in(2, node, "SET more x"), "-OOM");
            assert_eq!(stage.ask(node, "DBSIZE;STRLEN 7"), ":100 :20000");
            let status = in_full(stage, node, "STATUS");
            assert!(
                status.contains("memory_full") && status.contains("other programs use"),
                "{status}"
            );
        }
        assert_eq!(stage.ask(other, "DEL 0"), ":1");

        leave(stage, crowded, u64::MAX);
        stage.run(200);
        assert!((100..200).all(|key| add(stage, other, key)), "it is a cache again");
    }
}

#[test]
fn three_nodes_in_one_group_stay_within_it_beside_a_neighbour_that_grows() {
    let stage = &mut caches();
    let held = |stage: &Stage, id| stage.cluster.node(id).expect("it is up").memory_held();
    let mut added = 0;
    for key in 0..100 {
        let neighbour = key * 10_000;
        let used = neighbour + (0..3).map(|id| held(stage, id)).sum::<u64>();
        assert!(used < LIMIT, "{used}");
        for id in 0..3 {
            let left = LIMIT - (used - held(stage, id));
            leave(stage, id, left);
        }
        added += u64::from(add(stage, key as usize % 3, key));
    }
    assert!((LIMIT / 6..LIMIT / 3).contains(&(added * VALUE_SIZE)), "{added}");
    assert_eq!(stage.ask(0, "DBSIZE"), format!(":{added}"));
}

#[test]
fn a_cache_goes_on_evicting_beside_a_small_neighbour_or_with_a_lower_max_memory() {
    for (left, max_memory) in [(LIMIT - LIMIT / 20, 0), (LIMIT / 2, LIMIT / 4)] {
        let stage = &mut caches();
        for node in 0..3 {
            assert_eq!(stage.ask(node, &format!("CONFIG SET maxmemory {max_memory}")), "+OK");
        }
        for key in 0..200 {
            (0..3).for_each(|node| leave(stage, node, left));
            assert!(add(stage, 1, key), "{left} {key}");
        }
    }
}

#[test]
fn a_large_write_must_fit_what_is_left_although_eviction_could_make_room() {
    let stage = &mut caches();
    assert!((0..60).all(|key| add(stage, 0, key)));
    let [follower, _] = stage.followers(0);
    leave(stage, follower, LIMIT / 8 * 5);
    stage.run(200);
    assert_eq!(stage.ask(stage.leader(0), "SETRANGE large 400000 x;DBSIZE"), "-OOM :60");
    assert!(add(stage, 0, 60));
}

#[test]
fn the_neighbours_of_a_member_that_is_down_do_not_count() {
    let stage = &mut caches();
    let [crowded, other] = stage.followers(0);
    assert!(add(stage, other, 0));
    leave(stage, crowded, 0);
    stage.run(200);
    assert!(!add(stage, other, 1));
    stage.kill(crowded);
    stage.run(2000);
    [other, stage.leader(0)].into_iter().for_each(|node| leave(stage, node, u64::MAX));
    assert!(add(stage, other, 1));
}
