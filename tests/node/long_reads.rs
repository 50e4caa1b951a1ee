//! Reads of large collections: they are written in slices, and show one moment.

use base::{limits::Limits, time::Millis};
use harness::cluster::{Cluster, Setup};

const LEN: usize = 3000;
const LIMITS: Limits = Limits { output_pause: 8 * 1024, ..Limits::DEFAULT };
/// What a turn may send of long replies: two slices, each of which ends with a whole element.
const TURN_SIZE_MAX: usize = 2 * (LIMITS.reply_slice() + 100);
const READS: [&str; 14] = [
    "LRANGE list 0 -1",
    "LRANGE list 7 -9",
    "SMEMBERS set",
    "HGETALL hash",
    "HKEYS hash",
    "HVALS hash",
    "ZRANGE zset 0 -1",
    "ZRANGE zset 5 2500 BYSCORE WITHSCORES",
    "ZREVRANGE zset 3 -2 WITHSCORES",
    "ZREVRANGEBYSCORE zset +inf -inf LIMIT 10 2000",
    "XRANGE stream - +",
    "XREVRANGE stream + - COUNT 2000",
    "XREAD STREAMS stream stream stream 0 2990 1000",
    "XREAD BLOCK 0 STREAMS stream 0",
];

/// Three nodes with a large collection of each type, and their numbers: the leader first.
fn filled(limits: Limits) -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::new(Setup { limits, ..Setup::default() });
    cluster.advance(Millis(3000));
    let leader = cluster.leader().expect("one was elected");
    let fill = format!(
        "for n = 1, {LEN} do local c, e = redis.call, 'element ' .. n c('rpush', 'list', e) c('sadd', 'set', e) \
         c('hset', 'hash', e, n) c('zadd', 'zset', n + 0.5, e) c('xadd', 'stream', n, 'f' .. n % 20, e) end"
    );
    let client = cluster.connect(leader);
    assert_eq!(ask(&mut cluster, client, &format!("EVAL \"{fill}\" 0\r\n")), "$-1\r\n");
    (cluster, [0, 1, 2].map(|ahead| (leader + ahead) % 3))
}

fn heard(cluster: &mut Cluster, client: usize) -> String {
    cluster.advance(Millis(100));
    String::from_utf8(cluster.take_received(client)).expect("text")
}

fn ask(cluster: &mut Cluster, client: usize, requests: &str) -> String {
    cluster.send(client, requests.as_bytes());
    heard(cluster, client)
}

/// The reply to a read as a transaction gives it, which writes it at once.
fn whole(cluster: &mut Cluster, client: usize, read: &str, end: &str) -> String {
    ask(cluster, client, &format!("MULTI{end}{read}{end}"));
    let reply = ask(cluster, client, &format!("EXEC{end}"));
    reply.strip_prefix("*1\r\n").or_else(|| reply.strip_suffix("END\n")).expect("a list").to_owned()
}

/// Sends requests, and takes their replies turn by turn. Returns them, and the most bytes of one turn.
fn ask_in_turns(cluster: &mut Cluster, client: usize, requests: &str) -> (String, usize) {
    cluster.send(client, requests.as_bytes());
    let (mut all, mut most) = (Vec::new(), 0);
    // No node runs its timers twice without a look at the client.
    while cluster.run_due() || cluster.deliver() || cluster.run_disks() {
        while cluster.deliver() {}
        let more = cluster.take_received(client);
        most = most.max(more.len());
        all.extend(more);
    }
    (String::from_utf8(all).expect("text"), most)
}

#[test]
fn each_long_read_has_the_same_reply_in_slices_at_any_node_and_in_any_style() {
    let (mut cluster, nodes) = filled(LIMITS);
    for (node, hello, end) in [(0, 2, "\r\n"), (1, 3, "\r\n"), (2, 2, "\n")] {
        let client = cluster.connect(nodes[node]);
        ask(&mut cluster, client, &format!("HELLO {hello}{end}"));
        let [ok, pong] = ["SET a b", "PING"]
            .map(|request| ask(&mut cluster, client, &format!("{request}{end}")));
        for read in READS {
            let expected = whole(&mut cluster, client, read, end);
            assert!(expected.len() > 4 * TURN_SIZE_MAX, "{read}: {expected}");
            let (reply, most) = ask_in_turns(&mut cluster, client, &format!("{read}{end}"));
            assert!(reply == expected && most <= TURN_SIZE_MAX + 1000, "{read} at {node}: {most}");
            // A follower forwards a read between writes, and the leader leaves it to the follower.
            let pipeline = ["SET a b", read, "SET a b", "PING", read, ""].join(end);
            let (replies, most) = ask_in_turns(&mut cluster, client, &pipeline);
            assert!(replies == format!("{ok}{expected}{ok}{pong}{expected}"), "{read} at {node}");
            assert!(most <= 2 * TURN_SIZE_MAX, "{read} at {node}: {most}");
        }
    }
}

#[test]
fn a_slow_reader_gets_the_moment_of_its_request_and_takes_little_memory() {
    for node in 0..2 {
        let (mut cluster, nodes) = filled(LIMITS);
        let [slow, other] = [(); 2].map(|()| cluster.connect(nodes[node]));
        let expected = whole(&mut cluster, other, "LRANGE list 0 -1", "\r\n");
        let buffers = |cluster: &Cluster| cluster.node(nodes[node]).expect("up").client_buffers();
        let before = buffers(&cluster);
        cluster.set_room(slow, 100);
        let mut reply = ask(&mut cluster, slow, "LRANGE list 0 -1\r\nLLEN list\r\n");
        for change in ["LSET list 2000 x", "LTRIM list 10 -10", "DEL list"] {
            assert!(!ask(&mut cluster, other, &format!("{change}\r\n")).starts_with('-'));
            assert!(buffers(&cluster) < before + 4 * TURN_SIZE_MAX);
            cluster.set_room(slow, 7777);
            reply += &heard(&mut cluster, slow);
        }
        assert_eq!(reply.len(), 100 + 3 * 7777);
        cluster.set_room(slow, usize::MAX);
        assert!(reply + &heard(&mut cluster, slow) == expected + ":0\r\n");
    }
}

#[test]
fn a_reader_that_stalls_is_closed_and_its_copy_is_freed_in_slices() {
    let (mut cluster, nodes) = filled(LIMITS);
    let [stalled, other] = [(); 2].map(|()| cluster.connect(nodes[0]));
    cluster.set_room(stalled, 0);
    ask(&mut cluster, stalled, "LRANGE list 0 200\r\n");
    cluster.advance(Millis(LIMITS.output_stall.0 + 2000));
    assert!(cluster.is_closed(stalled), "even a short range keeps the whole list alive");

    let gone = cluster.connect(nodes[0]);
    cluster.set_room(gone, 0);
    ask(&mut cluster, gone, "LRANGE list 0 -1\r\n");
    assert_eq!(ask(&mut cluster, other, "DEL list\r\n"), ":1\r\n");
    let has_garbage =
        |cluster: &Cluster| cluster.node(nodes[0]).expect("up").databases().has_garbage();
    assert!(!has_garbage(&cluster));
    cluster.send(other, b"CLIENT KILL TYPE normal\r\n");
    while cluster.deliver() {}
    assert!(cluster.is_closed(gone) && has_garbage(&cluster));
}

#[test]
fn a_long_read_of_a_write_that_is_lost_is_run_again() {
    let (mut cluster, nodes) = filled(LIMITS);
    let [writer, reader] = [(); 2].map(|()| cluster.connect(nodes[0]));
    let expected = whole(&mut cluster, reader, "LRANGE list 0 -1", "\r\n");
    nodes[1..].iter().for_each(|follower| cluster.stall(nodes[0], *follower));
    ask(&mut cluster, writer, "LSET list 1500 lost\r\n");
    assert_eq!(ask(&mut cluster, reader, "LRANGE list 0 -1\r\n"), "");
    // Or its node would send the write to the next leader.
    let killer = cluster.connect(nodes[0]);
    let id = ask(&mut cluster, killer, "CLIENT LIST TYPE normal\r\n");
    let id =
        id.lines().find(|line| line.contains("cmd=lset")).and_then(|line| line.split(' ').next());
    let kill = format!("CLIENT KILL ID {}\r\n", &id.expect("it is listed")[3..]);
    assert_eq!(ask(&mut cluster, killer, &kill), ":1\r\n");
    assert!(cluster.advance_until(Millis(1500), |cluster| {
        cluster.leader().is_some_and(|leader| leader != nodes[0])
    }));
    cluster.heal();
    cluster.advance(Millis(1000));
    assert!(heard(&mut cluster, reader) == expected);
}

#[test]
fn netcat_gets_a_long_reply_in_slices_and_a_pipe_gets_it_as_one() {
    let (mut cluster, nodes) = filled(Limits { held_max: 1 << 20, ..LIMITS });
    let [other, netcat, pipe] = [(); 3].map(|()| cluster.connect(nodes[1]));
    ask(&mut cluster, other, "PING\r\n");
    let expected = whole(&mut cluster, other, "HGETALL hash", "\n");
    let (replies, most) = ask_in_turns(&mut cluster, netcat, "PING\nHGETALL hash\nHLEN hash\n");
    assert!(replies == format!("PONG\n{expected}{LEN}\n") && most <= TURN_SIZE_MAX, "{most}");
    let end = "$20\r\n01234567890123456789\r\n";
    let replies = ask(&mut cluster, pipe, &format!("HGETALL hash\n*2\r\n$4\r\nECHO\r\n{end}"));
    assert!(replies == format!("${}\r\n{expected}\r\n{end}", expected.len()));
}
