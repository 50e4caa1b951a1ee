//! Clients that follow one of three nodes with PSYNC or SYNC. The simulator checks the stream under faults.

use base::time::Millis;
use data::rdb;

use super::three::{Three, words};

const MARK_SIZE: usize = 40;

/// A replica that has loaded its snapshot.
struct Synced {
    client: usize,
    id: String,
    offset: usize,
    keys: Vec<String>,
}

fn line(bytes: &[u8]) -> (&str, &[u8]) {
    let size = bytes.windows(2).position(|pair| pair == b"\r\n").expect("a line");
    (str::from_utf8(&bytes[..size]).expect("text").trim_start(), &bytes[size + 2..])
}

fn keys_in(file: &[u8]) -> Vec<String> {
    let (mut reader, mut keys) = (rdb::Reader::new(file).expect("an RDB file"), Vec::new());
    while let Some(key) = reader.next_key().expect("a sound file") {
        keys.push(format!("{}:{}", key.db, key.name.escape_ascii()));
    }
    keys.sort();
    keys
}

fn send(three: &mut Three, client: usize, requests: &str) -> Vec<u8> {
    three.cluster.send(client, format!("{requests}\r\n").as_bytes());
    three.cluster.advance(Millis(200));
    three.cluster.take_received(client)
}

/// Asks for a snapshot with a mark on an open connection, and does not acknowledge it.
fn load(three: &mut Three, client: usize) -> Synced {
    assert_eq!(three.say(client, "REPLCONF listening-port 7 capa eof capa psync2"), "+OK");
    let received = send(three, client, "PSYNC ? -1");
    let (head, rest) = line(&received);
    let ["+FULLRESYNC", id, offset] = head.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{head}")
    };
    let (mark, rest) = line(rest);
    let (file, end) = rest.split_at(rest.len() - MARK_SIZE);
    assert_eq!(mark.as_bytes(), [b"$EOF:", end].concat());
    Synced { client, id: id.into(), offset: offset.parse().expect("a number"), keys: keys_in(file) }
}

fn follow(three: &mut Three, node: usize) -> Synced {
    let client = three.cluster.connect(three.nodes[node]);
    let replica = load(three, client);
    assert_eq!(three.say(client, "REPLCONF ACK 0"), "");
    replica
}

/// Returns the first line of the reply to a replica that has the stream `id` up to `offset`, and the bytes after it.
fn resume(three: &mut Three, node: usize, id: &str, offset: usize) -> (String, Vec<u8>) {
    let client = three.cluster.connect(three.nodes[node]);
    let received = send(three, client, &format!("PSYNC {id} {}", offset + 1));
    three.cluster.cut_client(client);
    let (head, rest) = line(&received);
    (head.into(), rest.to_vec())
}

#[test]
fn a_replica_gets_the_snapshot_and_after_its_acknowledgement_the_writes() {
    for node in [0, 1] {
        let mut three = Three::new();
        assert_eq!(three.ask(2, "SET a 1\r\nSELECT 3\r\nRPUSH list x"), "+OK +OK :1");
        let client = three.cluster.connect(three.nodes[node]);
        let replica = load(&mut three, client);
        assert_eq!((replica.offset, replica.keys), (0, vec!["0:a".into(), "3:list".into()]));
        assert_eq!(three.ask(2, "SET b 2"), "+OK");
        assert_eq!(three.heard(client, 200), "");
        let stream = send(&mut three, client, "REPLCONF ACK 0");
        let size = stream.len();
        assert_eq!(words(stream), "SELECT 0 SET b 2");

        assert_eq!(three.say(client, &format!("PING\r\nREPLCONF ACK {size}")), "");
        let info = three.ask(node, "INFO replication");
        assert!(info.contains(&format!("psync_replid:{} psync_offset:{size} ", replica.id)));
        assert!(info.contains(&format!(",port=7,state=online,offset={size},lag=0")), "{info}");
        // As in Redis, only a master lists its replicas in ROLE.
        let is_listed = three.ask(node, "ROLE").ends_with(&format!(" 7 {size}"));
        assert_eq!(is_listed, node == 0);
        assert_eq!(three.heard(client, 11_000), "PING");
        three.cluster.advance(Millis(51_000));
        assert!(three.cluster.is_closed(client), "it has not acknowledged for a minute");
    }
}

#[test]
fn sync_gets_the_size_first_and_rdb_only_no_stream() {
    let mut three = Three::new();
    assert_eq!(three.ask(0, "SET a 1"), "+OK");
    for is_snapshot_only in [true, false] {
        let options = format!("REPLCONF rdb-only {}", u8::from(is_snapshot_only));
        let client = three.client(1, &options, "+OK");
        let received = send(&mut three, client, "SYNC");
        let (size, file) = line(&received);
        assert_eq!((size, keys_in(file)), (&*format!("${}", file.len()), vec!["0:a".into()]));
        assert_eq!(three.cluster.is_closed(client), is_snapshot_only);
        assert_eq!(three.ask(1, "INFO replication").contains("psync_"), !is_snapshot_only);
    }
}

#[test]
fn a_replica_continues_only_at_its_node_and_while_the_backlog_lasts() {
    let mut three = Three::new();
    let Synced { client, id, offset, .. } = follow(&mut three, 1);
    assert_eq!(three.ask(1, "CLIENT KILL TYPE replica"), ":1");
    assert!(three.cluster.is_closed(client));
    assert_eq!(three.ask(0, "SET a 1"), "+OK");
    let (head, missed) = resume(&mut three, 1, &id, offset);
    let end = offset + missed.len();
    assert_eq!((&*head, &*words(missed)), ("+CONTINUE", "SELECT 0 SET a 1"));
    assert!(resume(&mut three, 1, &id, end + 1).0.starts_with("+FULLRESYNC"));
    assert!(resume(&mut three, 2, &id, offset).0.starts_with("+FULLRESYNC"));

    assert_eq!(three.ask(1, "CONFIG SET repl-backlog-ttl 1"), "+OK");
    three.cluster.advance(Millis(3000));
    assert!(!three.ask(1, "INFO replication").contains("psync_"));
    assert!(resume(&mut three, 1, &id, end).0.starts_with("+FULLRESYNC"));
}

#[test]
fn a_failover_undoes_nothing_that_a_replica_has_got() {
    let mut three = Three::new();
    let [at_leader, at_follower] = [0, 1].map(|node| follow(&mut three, node));
    three.isolate(0);
    three.wait(0, "SET undone 1");
    three.cluster.advance(Millis(4000));
    assert_eq!(three.ask(1, "SET kept 1"), "+OK");
    assert_eq!(three.heard(at_follower.client, 200), "SELECT 0 SET kept 1");
    assert_eq!(three.heard(at_leader.client, 4000), "");
    assert!(three.cluster.is_closed(at_leader.client));

    let refused = three.cluster.connect(three.nodes[0]);
    three.cluster.send(refused, b"PSYNC ? -1\r\n");
    let heard = three.heard(refused, 7000);
    assert!(heard.starts_with(' ') && heard.trim_start().starts_with("-NOMASTERLINK"), "{heard}");
    three.cluster.heal();
    three.cluster.advance(Millis(3000));
    let (head, missed) = resume(&mut three, 0, &at_leader.id, at_leader.offset);
    let missed = words(missed).replace(" PING", "");
    assert_eq!((&*head, &*missed), ("+CONTINUE", "SELECT 0 SET kept 1"));
}

#[test]
fn a_replica_that_does_not_read_is_closed_and_the_others_go_on() {
    let mut three = Three::new();
    let limits =
        "CONFIG SET repl-backlog-size 1000 client-output-buffer-limit \"replica 100kb 0 0\"";
    assert_eq!(three.ask(0, limits), "+OK");
    let [slow, other] = [0, 0].map(|node| follow(&mut three, node));
    three.cluster.set_room(slow.client, 0);
    for round in 0..100 {
        assert_eq!(three.ask(0, &format!("SET a {round}{}", "v".repeat(10_000))), "+OK");
    }
    assert_eq!(three.heard(other.client, 10).matches("SET a").count(), 100);
    let info = three.ask(0, "INFO");
    assert!(info.contains("client_output_buffer_limit_disconnections:1 "), "{info}");
    assert!(info.contains("psync_replicas:1 "), "{info}");
}

#[test]
fn only_a_user_who_may_read_everything_follows() {
    let mut three = Three::new();
    for (rules, is_allowed) in [
        ("~* &* +@admin +@dangerous +@slow", false),
        ("~* &* +@all -@dangerous", false),
        ("~app:* &* +psync", false),
        ("~* resetchannels +psync", false),
        ("~* &* db=0 +psync", false),
        ("~* &* +@all -flushall", true),
        ("%R~* &* +psync +replconf", true),
    ] {
        assert_eq!(three.ask(0, &format!("ACL SETUSER ann reset on nopass {rules}")), "+OK");
        let verdict = three.ask(0, "ACL DRYRUN ann PSYNC ? -1");
        assert_eq!(verdict == "+OK", is_allowed, "{rules}: {verdict}");
    }
    let client = three.client(0, "AUTH ann any", "+OK");
    load(&mut three, client);
    assert_eq!(three.ask(0, "ACL SETUSER ann +get"), "+OK");
    assert!(!three.cluster.is_closed(client));
    assert_eq!(three.ask(0, "ACL SETUSER ann -psync"), "+OK");
    assert!(three.cluster.is_closed(client));
}

#[test]
fn a_replica_that_sends_another_command_is_closed() {
    let mut three = Three::new();
    let replica = follow(&mut three, 0);
    assert_eq!(three.say(replica.client, "SET a 1"), "");
    assert!(three.cluster.is_closed(replica.client));
    assert_eq!(three.ask(0, "EXISTS a"), ":0");
}

#[test]
fn valkey_8_is_closed_before_the_first_field_that_expires() {
    for fields in [1, 2000] {
        let mut three = Three::new();
        let pairs = Vec::from_iter((0..fields).map(|n| format!("f{n} v"))).join(" ");
        assert_eq!(three.ask(0, &format!("HSET h {pairs}")), format!(":{fields}"));
        let [old, new] = ["8.1.4", "9.0.0"].map(|version| {
            let client = three.client(0, &format!("REPLCONF version {version}"), "+OK");
            let replica = load(&mut three, client);
            assert_eq!(three.say(client, "REPLCONF ACK 0"), "");
            replica
        });
        assert_eq!(three.ask(0, "HEXPIRE h 1000 FIELDS 1 f0"), ":1");
        assert!(three.heard(new.client, 200).contains("HPEXPIREAT"));
        assert_eq!(three.heard(old.client, 200), "");
        assert!(three.cluster.is_closed(old.client) && !three.cluster.is_closed(new.client));

        let again = three.client(0, "REPLCONF version 8.1.4", "+OK");
        let received = send(&mut three, again, &format!("PSYNC {} {}", old.id, old.offset + 1));
        assert!(line(&received).0.starts_with("+FULLRESYNC"));
    }
}

#[test]
fn the_version_of_a_snapshot_with_a_stream_goes_by_what_the_replica_tells() {
    let mut three = Three::new();
    assert!(three.ask(0, "XADD events 1-1 f v").contains("1-1"));
    for (options, header) in [
        ("capa psync2", "REDIS0010"),
        ("capa rdb-channel-repl", "REDIS0011"),
        ("version 8.1.4", "REDIS0011"),
    ] {
        let client = three.client(0, &format!("REPLCONF listening-port 7 {options}"), "+OK");
        let received = send(&mut three, client, "SYNC");
        assert!(line(&received).1.starts_with(header.as_bytes()), "{options}");
    }
}

#[test]
fn a_replica_is_given_as_much_as_one_turn_commits() {
    let mut three = Three::new();
    let replica = follow(&mut three, 0);
    three.cluster.set_room(replica.client, 0);
    assert_eq!(three.ask(0, "EVAL \"redis.call('SET','a',('v'):rep(3000000))\" 1 a"), "$-1");
    let list = three.ask(0, "CLIENT LIST TYPE replica");
    let size = list.split(' ').find_map(|field| field.strip_prefix("obl="));
    assert!(size.and_then(|size| size.parse().ok()) > Some(3_000_000_u64), "{list}");
}

/// The ways in which programs ask for a dump: the options, and the request.
const DUMPS: [(&str, &str); 3] = [
    ("REPLCONF capa eof rdb-only 1", "SYNC"),
    ("REPLCONF rdb-only 1", "PSYNC ? -1"),
    ("REPLCONF capa eof", "SYNC"),
];

/// Returns the first line of the answer to such a request.
fn answer_to(three: &mut Three, node: usize, (options, request): (&str, &str)) -> String {
    let client = three.client(node, options, "+OK");
    let answer = line(&send(three, client, request)).0.to_owned();
    three.cluster.cut_client(client);
    answer
}

fn is_refusal(answer: &str) -> bool {
    answer.starts_with("-ERR an RDB snapshot would lack") && answer.contains("quorate backup")
}

#[test]
fn a_dump_is_refused_while_a_weaker_database_has_keys() {
    for db in ["quorum", "eventual"] {
        let mut three = Three::new();
        assert_eq!(three.ask(0, &format!("SELECT {db}\r\nSET a 1")), "+OK +OK");
        for dump in DUMPS {
            assert!(is_refusal(&answer_to(&mut three, 1, dump)), "{dump:?}");
        }
        let others =
            ["REPLCONF listening-port 7", "REPLCONF capa eof rdb-only 1 rdb-filter-only functions"];
        for options in others {
            assert!(answer_to(&mut three, 1, (options, "SYNC")).starts_with('$'), "{options}");
        }
        assert_eq!(three.ask(0, &format!("SELECT {db}\r\nDEL a")), "+OK :1");
        for dump in DUMPS {
            assert!(!answer_to(&mut three, 1, dump).starts_with('-'), "{dump:?}");
        }
    }
}

#[test]
fn a_dump_is_refused_for_keys_that_only_other_members_have() {
    for db in ["quorum", "eventual"] {
        let mut three = Three::new();
        let [_, asked, writer] = three.nodes;
        three.cluster.stall(writer, asked);
        three.cluster.stall(asked, writer);
        three.cluster.advance(Millis(3000));
        assert_eq!(three.ask(2, &format!("SELECT {db}\r\nSET a 1")), "+OK +OK");
        assert!(is_refusal(&answer_to(&mut three, 1, DUMPS[0])), "{db}");
        assert_eq!(three.ask(1, &format!("SELECT {db}\r\nDBSIZE")), "+OK :0");
    }
}

#[test]
fn a_dump_needs_no_answer_from_a_member_that_is_down() {
    let mut three = Three::new();
    three.cluster.crash(three.nodes[2]);
    assert!(answer_to(&mut three, 1, DUMPS[0]).starts_with('$'));
}

#[test]
fn the_status_says_that_a_replica_lacks_the_weaker_databases() {
    let mut three = Three::new();
    let says = |three: &mut Three| three.ask(1, "STATUS").contains("lack the keys of the weaker");
    let replica = follow(&mut three, 1);
    assert!(!says(&mut three));
    assert_eq!(three.ask(0, "SELECT quorum\r\nSET a 1"), "+OK +OK");
    assert!(says(&mut three));
    assert_eq!(three.ask(0, "SET b 2"), "+OK");
    assert_eq!(three.heard(replica.client, 200), "SELECT 0 SET b 2");
    three.cluster.cut_client(replica.client);
    three.cluster.advance(Millis(200));
    assert!(!says(&mut three));
    assert_eq!(follow(&mut three, 1).keys, ["0:b"]);
}

#[test]
fn the_status_of_each_member_says_that_a_standby_lacks_the_weaker_databases() {
    let mut three = Three::new();
    let shard = three.ask(1, "REPLCONF GETSHARD");
    let id = shard.split(' ').find(|word| !word.starts_with('*')).expect("the ID of the log");
    let standby = three.client(1, "REPLCONF capa eof capa quorate-log", "+OK");
    let answer = send(&mut three, standby, &format!("PSYNC {id} -1"));
    assert!(line(&answer).0.starts_with("+FULLRESYNC"), "{shard}");
    let says = |three: &mut Three| {
        [0, 1, 2].map(|node| three.ask(node, "STATUS").contains("the standby lacks the keys"))
    };
    assert_eq!(says(&mut three), [false; 3]);
    assert_eq!(three.ask(0, "SELECT eventual\r\nSET a 1"), "+OK +OK");
    assert_eq!(says(&mut three), [true; 3]);
}
