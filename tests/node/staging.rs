//! How a cluster that follows a source replaces its copy, records the copy's age, and opens under a condition.

use base::limits::Limits;
use harness::cluster::{FIRST_CLUSTER_PORT, Setup};

use crate::{
    following::{apply, payload},
    stage::Stage,
};

/// Returns a cluster of three nodes that follows a source.
fn following() -> Stage {
    let mut stage = Stage::with(1, 3, Limits { entries_kept: 0, ..Limits::DEFAULT });
    assert_eq!(stage.ask(0, "FOLLOW START old"), "+OK");
    stage
}

/// Returns a batch that leaves its stream without a position.
fn batch(commands: &str) -> String {
    format!("FOLLOW APPLY 0 none \"\" \"\" \"{}\"", payload(commands))
}

#[track_caller]
fn commit(stage: &mut Stage, commands: &str) {
    assert_eq!(ask_in_full(stage, stage.leader(0), &batch(commands)), "+OK\r\n");
}

fn ask_in_full(stage: &mut Stage, node: usize, request: &str) -> String {
    let client = stage.send(node, request);
    stage.heard_in_full(client)
}

/// Returns what a client gets within 100 ms, without sizes and line ends. Binary data is garbled.
fn received(stage: &mut Stage, client: usize) -> String {
    stage.run(100);
    let bytes = stage.cluster.take_received(client);
    crate::three::words(String::from_utf8_lossy(&bytes).into_owned().into_bytes())
}

fn staged(stage: &Stage) -> [u64; 3] {
    [0, 1, 2].map(|node| stage.cluster.node(node).expect("it is up").tables().keys.staged_keys())
}

fn synced_ms(stage: &mut Stage, node: usize) -> Option<u64> {
    stage.run(200);
    stage.cluster.node(node).expect("it is up").tables().metadata.following().synced_ms()
}

#[test]
fn no_client_sees_staged_keys_before_the_switch() {
    let mut stage = following();
    assert_eq!(stage.ask(0, "CONFIG SET notify-keyspace-events KEAn"), "+OK");
    let requests = [
        "PSUBSCRIBE *",
        "HELLO 3;CLIENT TRACKING ON BCAST",
        "XREAD BLOCK 0 STREAMS s 0",
        "WATCH K0",
        "WATCH K0",
    ];
    let clients @ [subscriber, tracker, reader, early, late] = requests.map(|it| stage.send(1, it));
    clients.into_iter().for_each(|client| _ = received(&mut stage, client));
    let counts = "DBSIZE;KEYS *;SCAN 0;INFO keyspace";
    let before = stage.ask(2, counts);

    let load = "FOLLOW STAGE,SET K0 new,XADD s 1-1 f v,SELECT 3,SET a 3,SELECT 4,SET a 4 PXAT 1";
    assert_eq!(stage.ask(0, &apply(0, 0, load)), "+OK");
    assert_eq!(clients.map(|client| received(&mut stage, client)), [""; 5]);
    assert_eq!((staged(&stage), stage.ask(2, counts)), ([4; 3], before));
    assert!(stage.ask(2, "MEMORY STATS").contains(" keys.count :4 "));
    assert_eq!(stage.ask(2, "SELECT 16"), "-ERR");
    stage.send_more(early, "MULTI;GET K0;EXEC");
    assert_eq!(received(&mut stage, early), "+OK +QUEUED old");

    commit(&mut stage, "FOLLOW SWITCH 0 3 0,SET after 1");
    assert_eq!(received(&mut stage, reader), "s 1-1 f v");
    assert!(received(&mut stage, tracker).starts_with("invalidate _"));
    assert!(received(&mut stage, subscriber).contains("__keyspace@0__:after"));
    stage.send_more(late, "MULTI;GET K0;EXEC");
    assert_eq!(received(&mut stage, late), "+OK +QUEUED *-1");
    assert_eq!(stage.ask(2, "MGET K0 K1"), "new $-1");
    assert_eq!([3, 4].map(|db| stage.ask_in(db, 2, "DBSIZE")), [":1", ":0"]);
    assert_eq!(staged(&stage), [0; 3]);
}

#[test]
fn a_batch_that_fails_is_undone_with_its_switch() {
    let mut stage = following();
    commit(&mut stage, "FOLLOW STAGE,SET K0 new,FOLLOW POSITION other  1");
    let escapes = "MOVE K0 3,COPY K0 a DB 0,SWAPDB 0 3,FLUSHALL,PUBLISH c m,SPUBLISH c m,EVAL return 0,FUNCTION FLUSH";
    let mistakes = "SELECT 16,SELECT 1001,FOLLOW SWITCH,FOLLOW SWITCH 16,FOLLOW SWITCH x,FOLLOW SWEEP 0 3,\
        FOLLOW STOP,FOLLOW";
    for command in escapes.split(',').chain(mistakes.split(',')) {
        let request = batch(&format!("FOLLOW SWITCH 0,FOLLOW STAGE,SET K0 lost,{command}"));
        assert!(ask_in_full(&mut stage, 1, &request).starts_with("-ERR command 4 "), "{command}");
    }
    assert_eq!(stage.ask(1, &batch("FOLLOW SWITCH 0,FOLLOW POSITION other 2 3")), "-CONFLICT");
    assert_eq!(stage.ask(1, "FOLLOW SWITCH 0"), "-ERR");
    assert_eq!(stage.ask(1, "GET K0"), "old");
    commit(&mut stage, "FOLLOW SWITCH 0,FOLLOW POSITION other 1 3,FOLLOW MARK");
    assert_eq!(stage.ask(1, "GET K0;FOLLOW STATUS"), "new :0 old :0 :3 other 3");
}

#[test]
fn staged_keys_take_memory_until_they_are_discarded() {
    let mut stage = following();
    assert_eq!(stage.ask(0, "CONFIG SET maxmemory 6mb"), "+OK");
    let load = |key: &str| batch(&format!("FOLLOW STAGE,SETRANGE {key} 7000000 x"));
    for end in [&*batch("FOLLOW DISCARD"), "FOLLOW STOP"] {
        stage.run(1000);
        assert_eq!(["a", "b"].map(|key| stage.ask(0, &load(key))), ["+OK", "-OOM"]);
        assert_eq!(stage.ask(0, end), "+OK");
        stage.run(200);
        assert_eq!((staged(&stage), &*stage.ask(0, "DBSIZE")), ([0; 3], ":4"));
    }
}

#[test]
fn staged_keys_outlast_a_snapshot_for_a_follower_and_a_failover() {
    let mut stage = following();
    let (leader, [follower, _]) = (stage.leader(0), stage.followers(0));
    commit(&mut stage, "FOLLOW STAGE,SET discarded 1");
    stage.run(200);
    stage.cluster.stall(leader, follower);
    stage.run(600);
    commit(&mut stage, "FOLLOW DISCARD,FOLLOW MARK");
    let push = format!("FOLLOW STAGE,RPUSH list{}", " element".repeat(1000));
    (0..3).for_each(|_| commit(&mut stage, &push));
    stage.cluster.heal();
    stage.run(2000);
    assert_eq!(staged(&stage), [1; 3]);

    let leader = stage.leader(0);
    stage.mute_leader(0);
    stage.run(5);
    stage.send(leader, &batch("FOLLOW SWITCH 0"));
    stage.run(4000);
    stage.cluster.heal();
    stage.run(2000);
    assert_ne!(stage.leader(0), leader);
    assert_eq!(stage.ask(leader, "GET K0"), "old");
    commit(&mut stage, &format!("{push},FOLLOW SWITCH 0"));
    stage.run(200);
    for node in 0..3 {
        assert_eq!(stage.ask(node, "READONLY;DBSIZE;LLEN list"), "+OK :1 :4000");
    }
    assert!(stage.cluster.agrees());
}

#[test]
fn a_sweep_deletes_what_was_not_written_since_the_mark() {
    let mut stage = following();
    commit(&mut stage, "SELECT 3,SET K1 other,SELECT 0,PEXPIREAT K2 1,FOLLOW MARK");
    let leader = stage.leader(0);
    stage.kill(leader);
    stage.cluster.restart(leader);
    stage.cluster.wake(leader);
    stage.run(1000);
    for slots in ["1 0", "0 4", "-1 3", "0"] {
        assert_eq!(stage.ask(0, &batch(&format!("FOLLOW SWEEP {slots}"))), "-ERR");
    }
    commit(&mut stage, "SET K0 old,FOLLOW SWEEP 0 2");
    assert_eq!(stage.ask(0, "DBSIZE;MGET K0 K1 K3"), ":2 old $-1 old");
    assert_eq!(stage.ask_in(3, 0, "GET K1"), "other");
    assert_eq!(stage.ask(0, "FOLLOW STOP;FOLLOW START old"), "+OK +OK");
    assert_eq!(stage.ask(0, &batch("FOLLOW SWEEP 0 3")), "-ERR");
}

#[test]
fn the_time_of_the_copy_rises_until_a_copy_overwrites_the_keys() {
    let mut stage = following();
    assert_eq!(stage.ask(0, r#"FOLLOW APPLY 0 s "" id:10:0:f"#), "+OK");
    assert!(stage.ask(1, "INFO replication").contains("following_age_ms:-1 "));
    for (words, reply) in [
        ("7 s id 9", "+OK"),
        ("5 s id 10", "+OK"),
        ("9 s id 11", "-BEHIND"),
        ("9 s other 1", "-BEHIND"),
        ("9 s id 1 t id 0", "-BEHIND"),
        ("9 s id 1 t", "-ERR"),
        ("9 s id -1", "-ERR"),
        ("x s id 1", "-ERR"),
    ] {
        (0..3)
            .for_each(|node| assert_eq!(stage.ask(node, &format!("FOLLOW SYNCED {words}")), reply));
        assert_eq!(synced_ms(&mut stage, 1), Some(7), "{words}");
    }
    assert!(ask_in_full(&mut stage, 1, "STATUS").contains("copy       at most "));
    let staging = format!(r#"FOLLOW APPLY 0 t "" copy:1 "{}""#, payload("FOLLOW STAGE"));
    for (request, reply, time) in [
        (&*staging, "+OK", Some(7)),
        ("FOLLOW APPLY 0 t copy:1 copy:2", "+OK", None),
        ("FOLLOW SYNCED 3 s id 10", "+OK", Some(3)),
        ("FOLLOW STOP s id 11", "-BEHIND", Some(3)),
        ("FOLLOW STOP s id 10", "+OK", None),
        ("FOLLOW SYNCED 3 s id 10", "-NOTFOLLOWING", None),
    ] {
        assert_eq!((&*stage.ask(0, request), synced_ms(&mut stage, 2)), (reply, time), "{request}");
    }
}

#[test]
fn each_shard_checks_the_condition_for_itself() {
    let mut stage = Stage::balanced(2, 3);
    assert_eq!(stage.ask(0, "ACL SETUSER tool on >pw ~* +follow"), "+OK");
    assert_eq!(stage.ask(0, "ACL SETUSER narrow on >pw ~a* +follow"), "+OK");
    assert_eq!(stage.ask(0, "AUTH narrow pw;FOLLOW SYNCED 1 s id 1"), "+OK -NOPERM");
    let tool = stage.send(4, "AUTH tool pw");
    assert_eq!(stage.heard(tool), "+OK");
    for (request, reply, times) in [
        ("FOLLOW START old", "+OK", [None; 2]),
        (&batch("FOLLOW MARK,FOLLOW SWEEP 0 3"), "+OK", [None; 2]),
        (r#"FOLLOW APPLY 0 s "" id:9:0"#, "+OK", [None; 2]),
        (r#"FOLLOW APPLY 3 s "" id:5:0"#, "+OK", [None; 2]),
        ("FOLLOW SYNCED 1 s id 5", "+OK", [Some(1); 2]),
        ("FOLLOW SYNCED 2 s id 9", "-BEHIND", [Some(2), Some(1)]),
        ("FOLLOW STOP s", "-ERR", [Some(2), Some(1)]),
        ("FOLLOW STOP s id 10", "-BEHIND", [Some(2), Some(1)]),
        ("FOLLOW STOP s id 9", "-INDOUBT", [None, Some(1)]),
        ("FOLLOW APPLY 3 s id:5:0 id:9:0", "+OK", [None, Some(1)]),
        ("FOLLOW STOP s id 9", "+OK", [None; 2]),
    ] {
        stage.send_more(tool, request);
        assert_eq!(stage.heard(tool), reply, "{request}");
        assert_eq!([0, 3].map(|node| synced_ms(&mut stage, node)), times, "{request}");
    }
    assert_eq!(stage.ask(0, "DEL K0 K1 K2 K3"), ":2");
}

#[test]
fn a_replica_gets_nothing_staged_and_a_new_snapshot_after_the_switch() {
    let mut stage = following();
    commit(&mut stage, "FOLLOW STAGE,SET staged 1");
    let replica = stage.send(1, "PSYNC ? -1");
    let snapshot = received(&mut stage, replica);
    assert!(snapshot.contains("old") && !snapshot.contains("staged"), "{snapshot}");
    let push = format!("RPUSH list{}", " element".repeat(1000));
    commit(&mut stage, &format!("SET seen 1,FOLLOW STAGE,{push},{push},DEL list"));
    assert_eq!(received(&mut stage, replica), "SELECT 0 SET seen 1");
    commit(&mut stage, "FOLLOW SWITCH 0");
    assert_eq!(received(&mut stage, replica), "");
    assert!(stage.cluster.is_closed(replica));
    let id = snapshot.split_whitespace().nth(1).expect("an id");
    let replica = stage.send(1, &format!("PSYNC {id} 1"));
    let snapshot = received(&mut stage, replica);
    assert!(
        snapshot.contains("+FULLRESYNC")
            && snapshot.contains("staged")
            && !snapshot.contains("old")
    );
}

#[test]
fn the_reported_offset_is_after_every_acknowledged_write() {
    let mut stage = Stage::new(1, 3);
    let (leader, [node, other]) = (stage.leader(0), stage.followers(0));
    assert_eq!(stage.ask(node, "REPLCONF GETOFFSET"), "-ERR");
    assert_eq!(stage.ask(node, "ACL SETUSER tool on >pw +replconf +ping"), "+OK");
    let [replica, tool] = ["PSYNC ? -1", "AUTH tool pw"].map(|request| stage.send(node, request));
    let [snapshot, _] = [replica, tool].map(|client| received(&mut stage, client));
    let id = snapshot.split_whitespace().nth(1).expect("an id");
    stage.cluster.stall(leader, node);
    assert_eq!(stage.ask(leader, "SET a 1"), "+OK");
    stage.send_more(tool, "REPLCONF GETOFFSET;PING");
    assert_eq!(received(&mut stage, tool), "");
    stage.cluster.heal();
    let (reply, size) = (stage.heard(tool), stage.cluster.peek_received(replica));
    assert_eq!(reply, format!("{id} :{size} +PONG"));
    assert_eq!(received(&mut stage, replica), "SELECT 0 SET a 1");
    assert!(stage.ask(node, "INFO replication").contains("psync_replicas:1 "));

    [leader, other].into_iter().for_each(|node| stage.cluster.crash(node));
    stage.send_more(tool, "REPLCONF GETOFFSET");
    stage.run(6500);
    assert_eq!(stage.heard(tool), "-TRYAGAIN");
}

#[test]
fn the_streams_of_both_shards_announce_a_slot_move_before_its_keys() {
    let mut stage =
        Stage::of(Setup { nodes: 3, clusters: 2, has_cluster_ports: true, ..Setup::default() });
    let [giver, taker, asker] = [0, 1, 0].map(|shard| {
        let leader = stage.leader(shard);
        stage.cluster.connect_to_port(leader, FIRST_CLUSTER_PORT + leader)
    });
    for replica in [giver, taker] {
        stage.send_more(replica, "PSYNC ? -1");
        assert!(received(&mut stage, replica).contains("+FULLRESYNC"));
    }
    stage.add(1);
    let mut stream = String::new();
    while !stream.contains("DEL") {
        assert!(stage.run_until(2000, |stage| stage.cluster.peek_received(giver) > 0));
        stream += &crate::three::words(stage.cluster.take_received(giver));
    }
    stage.send_more(asker, "CLUSTER NODES");
    let nodes = stage.heard_in_full(asker);
    let own = nodes.lines().find(|line| line.contains("myself")).expect("its own line");
    assert!(own.contains("connected 0-1"), "{own}");
    assert!(stream.starts_with("PING slots-moved"), "{stream}");
    let stream = received(&mut stage, taker);
    assert!(stream.starts_with("PING slots-moved") && stream.contains("SET"), "{stream}");
    stage.send_more(asker, "REPLCONF GETOFFSET");
    assert!(stage.heard(asker).contains(" :"));
}
