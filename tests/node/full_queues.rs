//! What the workers of a queue may write while the memory is full, and how far that may take the data.

use base::probe::Mutant;
use data::command::parameters::Settings;

use crate::{stage::Stage, three::holds_but_not_with};

/// How far the data may exceed `max-memory`, in place of 32 MiB. The requests below are too small to be undone for
/// their size.
const EXCESS: u64 = 256 << 10;
const JOBS: usize = 2000;

fn memory(stage: &Stage, node: usize) -> u64 {
    stage.cluster.node(node).map_or(0, |node| node.tables().memory())
}

/// Fills the list `K3q`, the set `K3s` and the sorted set `K3z`, and sets each node's limit `over` bytes below
/// its data.
fn fill(mut stage: Stage, over: u64) -> Stage {
    let jobs = Vec::from_iter((0..JOBS).map(|job| job.to_string())).join(" ");
    let requests = format!("RPUSH K3q {jobs};SADD K3s {jobs};SETRANGE K3pad 999999 x");
    assert_eq!(stage.ask(0, &requests), format!(":{JOBS} :{JOBS} :1000000"));
    assert_eq!(stage.ask(0, "ZADD K3z 1 a 2 b 3 c 4 d 5 e 6 f"), ":6");
    for id in 0..stage.cluster.len() {
        let memory_max = memory(&stage, id).saturating_sub(over).max(1);
        let (node, _) = stage.cluster.drive(id).expect("it runs");
        node.set_settings(Settings { memory_max, memory_excess: EXCESS, ..*node.settings() });
    }
    stage
}

#[test]
fn moves_pass_at_any_node_while_producers_are_refused() {
    for stage in [Stage::new(1, 3), Stage::balanced(2, 1)] {
        let stage = &mut fill(stage, 1000);
        for node in 0..stage.cluster.len() {
            for request in [
                "RPOPLPUSH K3q K3busy",
                "BRPOPLPUSH K3q K3busy 0",
                "LMOVE K3q K3busy LEFT RIGHT",
                "BLMOVE K3q K3busy LEFT RIGHT 0",
                "LMOVEM K3q K3some LEFT RIGHT COUNT 3 BULK",
                "BLMOVEM K3q K3some LEFT RIGHT 0 EXACTLY 2 OBO",
                "SMOVE K3s K3taken 1",
                "ZMOVE K3z K3due MIN COUNT 2",
                "BZMOVE K3due K3z MAX 0",
                "ZMOVEMEMBER K3due K3z MEMBERS 1 a",
                "MULTI;RPOPLPUSH K3q K3busy;EXEC",
                "EVAL \"redis.call('RPOPLPUSH', 'K3q', 'K3busy') return redis.call('INCR', 'K3n')\" 1 K3q",
            ] {
                let replies = stage.ask(node, request);
                assert!(!replies.is_empty() && !replies.contains('-'), "{request}: {replies}");
            }
            for request in [
                "LPUSH K3q job",
                "MULTI;RPOPLPUSH K3q K3busy;LPUSH K3q job;EXEC",
                "EVAL \"redis.call('INCR', 'K3n') redis.call('RPOPLPUSH', 'K3q', 'K3busy')\" 1 K3q",
            ] {
                let replies = stage.ask(node, request);
                assert!(replies.ends_with("-OOM") || replies.ends_with("-EXECABORT"), "{replies}");
            }
        }
        assert_eq!(stage.ask(0, "LLEN K3busy"), format!(":{}", 6 * stage.cluster.len()));
    }
}

#[test]
fn only_the_listed_writes_of_workers_pass_and_only_in_strong_databases() {
    let stage = &mut fill(Stage::new(1, 3), 1000);
    for node in 0..3 {
        let of_workers =
            "SET bull:q:1:lock a;MULTI;ZADD unacked_index 1 a;HSET unacked a b;EXEC;ZADD retry 1 a";
        assert!(!stage.ask(node, of_workers).contains('-'));
        let of_others =
            "SET lock a;SET retry a;ZADD schedule 1 a;INCR bull:q:id;RPUSH rq:queue:q a";
        assert_eq!(stage.ask(node, of_others), ["-OOM"; 5].join(" "));
        for db in [1, 2] {
            assert_eq!(stage.ask_in(db, node, "SET bull:q:1:lock a"), "-OOM");
        }
    }
}

#[test]
fn beyond_the_excess_a_request_passes_if_it_adds_nothing() {
    let stage = &mut fill(Stage::new(1, 3), 2 * EXCESS);
    let finish = "EVAL \"redis.call('DEL', 'K3s') return redis.call('INCR', 'K3done')\" 1 K3q";
    let requests = format!("RPOPLPUSH K3q K3busy;LLEN K3q;EXPIRE K3q 1000;LPOP K3q;{finish}");
    assert_eq!(stage.ask(1, &requests), format!("-OOM :{JOBS} :1 0 :1"));
}

mod slow {
    use super::*;

    #[test]
    fn no_loop_takes_the_data_beyond_the_excess() {
        let script = |first: &str| {
            format!("EVAL \"redis.call({first}) return redis.call('SET', 'K3long', 1)\" 1 K3q")
        };
        for request in [
            "RPOPLPUSH K3q K3long".to_owned(),
            "LMOVEM K3q K3long LEFT LEFT".to_owned(),
            "SMOVE K3s K3long #".to_owned(),
            "MULTI;LMOVE K3q K3long LEFT LEFT;EXEC".to_owned(),
            "HSET rq:job:long a b".to_owned(),
            script("'RPOPLPUSH', 'K3q', 'K3q'"),
            script("'RPOPLPUSH', 'K3none', 'K3q'"),
            script("'DEL', 'K3none'"),
            "EVAL \"#!lua flags=allow-oom\\nreturn redis.call('SET', 'K3long', 1)\" 1 K3q"
                .to_owned(),
        ] {
            let holds = |node| {
                let stage = &mut fill(Stage::new(1, 3), 1000);
                let bound = memory(stage, 0) - 1000 + EXCESS;
                let numbered = |at: usize| {
                    request.replace("long", &format!("{at:0150}")).replace(" #", &format!(" {at}"))
                };
                let client = stage.send(node, &Vec::from_iter((0..JOBS).map(numbered)).join(";"));
                stage.run(500);
                let is_refused = stage.heard(client).ends_with("-OOM");
                is_refused && (0..3).all(|id| (bound - 1000..=bound).contains(&memory(stage, id)))
            };
            println!("{request}");
            assert!(holds(1));
            holds_but_not_with(Mutant::DrainsWithoutBound, || holds(0));
        }
    }
}
