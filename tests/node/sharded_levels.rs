//! The weaker databases with several shards: any node serves them, and what clients see when a host fails.

use base::{probe::Mutant, time::Millis};

use crate::{shards::Shards, stage::OWN_CLOCKS, three::holds_but_not_with};

impl Shards {
    /// The replies to some requests in a database.
    #[track_caller]
    pub(crate) fn ask_in(&mut self, db: u8, node: usize, requests: &str) -> String {
        let client = self.connect_to(db, node);
        self.say(client, requests)
    }

    #[track_caller]
    pub(crate) fn connect_to(&mut self, db: u8, node: usize) -> usize {
        let client = self.0.connect(node);
        assert_eq!(
            self.await_reply(client, &format!("SELECT {}", harness::select_number(db))),
            "+OK"
        );
        client
    }

    /// The reply to one request, however long it takes.
    pub(crate) fn await_reply(&mut self, client: usize, request: &str) -> String {
        self.0.send(client, format!("{request}\r\n").as_bytes());
        self.0.advance_until(Millis(4000), |cluster| cluster.peek_received(client) > 0);
        self.heard(client, 0)
    }

    /// The members of a shard that don't lead it.
    pub(crate) fn followers(&self, shard: usize) -> [usize; 2] {
        [1, 2].map(|ahead| shard * 3 + (self.leader(shard) + ahead) % 3)
    }

    /// Nothing passes between a node and these.
    pub(crate) fn part(&mut self, node: usize, others: impl IntoIterator<Item = usize>) {
        for other in others.into_iter().filter(|other| *other != node) {
            self.0.stall(node, other);
            self.0.stall(other, node);
        }
    }
}

fn each(form: impl Fn(usize) -> String, count: usize, between: &str) -> String {
    Vec::from_iter((0..count).map(form)).join(between)
}

#[test]
fn any_node_answers_as_a_cluster_without_shards_does() {
    let [keys, pairs] =
        [each(|at| format!("k{at}"), 300, " "), each(|at| format!("k{at} {at}"), 300, " ")];
    let on_one_key = |key: &str| {
        "SET ? hello PXAT 1800000000000|GET ?|STRLEN ?|GETRANGE ? 1 -2|BITCOUNT ?|BITCOUNT ? 1 9 BIT|GETBIT ? 1|TYPE ?|\
        PEXPIRETIME ?|EXPIRETIME ?|DIGEST ?|OBJECT ENCODING ?|OBJECT REFCOUNT ?|OBJECT FREQ ?|OBJECT IDLETIME ?|\
        GETEX ? EX 0|GETEX ? EX x|SETEX ? 100 v|TTL ?|EXISTS ?|DEL ?|DEL ?|GET ?|INCR ?"
            .replace('?', key)
    };
    let script = [
        each(|at| on_one_key(&format!("k{at}")), 4, "|"),
        format!(
            "MSET {pairs}|MGET {keys} none|EXISTS {keys} k1|DEL k0 k1 k2 k3 none|DBSIZE|KEYS k7"
        ),
        "MULTI|SET a ab|SET b bc|MGET a b k9|DEL k8 k9|LCS a b|EXEC|READONLY|GET a|GET b|READWRITE"
            .to_owned(),
        "FLUSHDB|DBSIZE|RANDOMKEY|KEYS *|SET c 1|RANDOMKEY|SET d 1|FLUSHALL|MGET c d|DBSIZE"
            .to_owned(),
    ];
    let (mut alone, mut shards) = (Shards::apart(1), Shards::new(3));
    for (db, node) in [(1, 1), (2, 4), (1, 8), (2, 0)] {
        for requests in script.iter().map(|requests| requests.replace('|', "\r\n")) {
            assert_eq!(shards.ask_in(db, node, &requests), alone.ask_in(db, 0, &requests));
        }
    }
}

#[test]
fn commands_on_all_keys_cover_all_shards() {
    let mut shards = Shards::new(3);
    let mut keys = Vec::from_iter((0..40).map(|at| format!("k{at}")));
    keys.sort_unstable();
    for db in [1, 2] {
        assert_eq!(shards.ask_in(db, 1, &format!("MSET {} v", keys.join(" v "))), "+OK");
        assert_eq!(shards.ask_in(db, 4, "KEYS *"), keys.join(" "));
        let (mut cursor, mut found) = (None, Vec::new());
        while cursor.as_deref() != Some("0") {
            let reply =
                shards.ask_in(db, 7, &format!("SCAN {} COUNT 7", cursor.as_deref().unwrap_or("0")));
            let mut words = reply.split(' ').map(str::to_owned);
            cursor = words.next();
            found.extend(words);
        }
        found.sort_unstable();
        assert_eq!(found, keys);
    }
    (0..9).for_each(|node| crate::cluster_port::turn_on(&mut shards.0, node, None));
    let counts = [0, 3, 6].map(|node| {
        let client = shards.0.connect_to_port(node, 19000 + node);
        shards.say(client, "SELECT 1002\r\nDBSIZE")["+OK :".len()..].parse::<u32>().unwrap()
    });
    assert!(counts.iter().sum::<u32>() == 40 && !counts.contains(&0), "{counts:?}");
    let (direct, netcat) = (shards.0.connect_to_port(4, 19004), shards.0.connect(3));
    assert_eq!(shards.say(direct, "SELECT 1002\r\nFLUSHDB"), "+OK +OK");
    assert_eq!(shards.ask_in(2, 0, "DBSIZE"), format!(":{}", 40 - counts[1]));
    shards.0.send(
        netcat,
        b"SELECT 1001\nKEYS k7\nACL SETUSER u on nopass +@all ~k1\nAUTH u x\nKEYS *\nRANDOMKEY\n",
    );
    assert_eq!(shards.heard(netcat, 500), "OK k7 END OK OK k1 END k1");
    let key = shards.key_of(0);
    assert!(shards.ask_in(2, 3, &format!("REPLICAS {key}")).starts_with("-ERR this command shows"));
    assert_eq!(
        shards.ask_in(2, 3, &format!("SET {key} v\r\nWAIT 2 0\r\nWAITAOF 1 1 0")),
        "+OK :1 :0 :0"
    );
}

#[test]
fn the_levels_keep_what_they_can_of_their_promises_while_a_shard_loses_members() {
    let mut shards = Shards::new(2);
    let (kept, key, [second, last]) = (shards.key_of(0), shards.key_of(1), shards.followers(1));
    let [quorum, eventual] = [1, 2].map(|db| shards.connect_to(db, 1));
    let set = format!("SET {key} v");
    shards.0.crash(shards.leader(1));
    assert_eq!(shards.ask_in(1, last, &set), "+OK", "a member of the shard needs no leader");
    assert_eq!(shards.await_reply(quorum, &set), "+OK");

    shards.0.crash(second);
    assert_eq!(shards.ask_in(2, last, &set), "+OK");
    for _ in 0..30 {
        shards.0.advance(Millis(100));
        assert_eq!(shards.await_reply(eventual, &set), "+OK");
    }
    let is_refusal = |reply: String, end: &str| {
        reply.starts_with("-NOREPLICAS shard 1 ") && reply.ends_with(end)
    };
    assert!(is_refusal(shards.await_reply(quorum, &set), "not written"));

    shards.0.crash(last);
    assert_eq!(shards.await_reply(eventual, &format!("SET {kept} v")), "+OK");
    assert!(is_refusal(shards.await_reply(eventual, &set), "not written"));
    for request in [&format!("EXISTS {kept} {key}"), "DBSIZE", "KEYS *"] {
        assert!(is_refusal(shards.await_reply(eventual, request), "not read"), "{request}");
    }
    let many = format!("MSET {}", each(|at| format!("k{at} v"), 2000, " "));
    for request in [&many, "FLUSHDB", "FLUSHALL"] {
        let reply = shards.await_reply(eventual, request);
        assert!(reply.starts_with("-INDOUBT ") && reply.contains("shard 1"), "{reply}");
    }
}

#[test]
pub(crate) fn an_operation_for_this_shard_does_not_overtake_a_relayed_request() {
    let mut shards = Shards::new(2);
    let (own, other) = (shards.key_of(0), shards.key_of(1));
    let requests = format!("MSET {other} 1 {own} 1\r\nSET {own} 2\r\nMGET {other} {own}");
    assert_eq!(shards.ask_in(2, 0, &requests), "+OK +OK 1 2");
}

#[test]
pub(crate) fn a_write_in_doubt_does_not_replace_a_later_one() {
    let is_kept = |db| {
        let mut shards = Shards::new(2);
        let (key, host, [other, _]) = (shards.key_of(1), shards.leader(1), shards.followers(1));
        let client = shards.connect_to(db, 1);
        assert_eq!(shards.await_reply(client, &format!("SET {key} first")), "+OK");
        let frozen = shards.0.freeze(host);
        assert!(
            shards.await_reply(client, &format!("SET {key} late")).starts_with("-INDOUBT shard 1 ")
        );
        assert_eq!(shards.ask_in(db, other, &format!("SET {key} last")), "+OK");
        shards.0.thaw(host, frozen);
        shards.0.advance(Millis(2000));
        shards.await_reply(client, &format!("GET {key}")) == "last"
    };
    assert!(is_kept(1));
    assert!(is_kept(2));
}

#[test]
pub(crate) fn a_host_that_was_frozen_within_a_turn_refuses_a_write_that_is_late_by_then() {
    let mut shards = Shards::new(2);
    let (key, host, client) = (shards.key_of(1), shards.leader(1), shards.connect_to(2, 1));
    assert_eq!(shards.await_reply(client, &format!("SET {key} first")), "+OK");
    // The host has read its sockets a minute after its turn began.
    let (node, now) = shards.0.drive(host).expect("it is up");
    node.handle_inputs_received(now.mono + Millis(60_000));
    shards.await_reply(client, &format!("SET {key} late"));
    assert_eq!(shards.ask_in(2, host, &format!("GET {key}")), "first");
}

#[test]
fn a_write_is_not_in_doubt_because_its_host_hands_over_the_lead() {
    let mut shards = Shards::new(2);
    let (key, host) = (shards.key_of(1), shards.leader(1));
    let client = shards.connect_to(2, 1);
    assert_eq!(shards.await_reply(client, &format!("SET {key} first")), "+OK");
    shards.0.stall_disk(host, true);
    assert_eq!(shards.say(client, &format!("SET {key} last")), "");
    shards.0.shut_down(host);
    shards.0.wake(host);
    shards.0.advance(Millis(20));
    assert_ne!(shards.leader(1), host);
    shards.0.stall_disk(host, false);
    assert_eq!(shards.heard(client, 50), "+OK");
}

#[test]
pub(crate) fn a_write_wins_over_earlier_ones_of_its_node_at_another_host() {
    let mut shards = Shards::apart_with(2, OWN_CLOCKS);
    shards.add(1);
    let (key, host, client) = (shards.key_of(1), shards.leader(1), shards.connect_to(2, 1));
    shards.0.set_clock(host, 20_000);
    shards.part(host, 3..6);
    assert_eq!(shards.await_reply(client, &format!("SET {key} first")), "+OK");
    shards.0.crash(host);
    assert_eq!(shards.await_reply(client, &format!("SET {key} second")), "+OK");
    shards.0.heal();
    shards.0.restart(host);
    shards.0.advance(Millis(3000));
    assert_eq!(shards.await_reply(client, &format!("GET {key}")), "second");
}

#[test]
pub(crate) fn a_node_that_has_lost_its_disk_does_not_take_itself_for_the_only_shard() {
    let mut shards = Shards::new(2);
    let (key, leader, [node, other]) = (shards.key_of(0), shards.leader(1), shards.followers(1));
    // A member with a full disk is not handed the leadership.
    let (other, now) = shards.0.drive(other).expect("it runs");
    let space = node::Space { fullness: node::Fullness::Full, bytes: None };
    other.handle_measured(now, node::Measured { space, ..node::Measured::default() });
    shards.0.crash(node);
    shards.part(node, [leader]);
    shards.0.start(node);
    shards.0.advance(Millis(1000));
    let client = shards.connect_to(2, node);
    assert!(
        shards
            .await_reply(client, &format!("SET {key} v"))
            .starts_with("-NOREPLICAS this node does not know")
    );
}

#[test]
fn a_node_that_has_lost_its_shard_state_and_reaches_nobody_accepts_no_write() {
    holds_but_not_with(Mutant::ForgetsShards, || {
        let mut shards = Shards::apart(2);
        let [node, _] = shards.followers(1);
        shards.0.mark_disk(node);
        shards.add(1);
        shards.balance();
        let set = format!("SET {} v", shards.key_of(0));
        shards.0.crash(node);
        shards.0.lose_tail(node);
        shards.part(node, 0..6);
        shards.0.restart(node);
        shards.0.advance(Millis(3000));
        let client = shards.connect_to(2, node);
        let is_refused = shards.await_reply(client, &set).starts_with("-NOREPLICAS");
        shards.0.heal();
        shards.0.advance(Millis(5000));
        let client = shards.connect_to(2, node);
        assert_eq!(shards.await_reply(client, &set), "+OK");
        is_refused
    });
}
