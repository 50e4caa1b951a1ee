//! LMOVEM, the moves between sorted sets and their blocking variants, on three nodes in memory.

use base::time::Millis;

use crate::three::Three;

#[test]
fn a_move_of_an_exact_number_waits_until_the_list_is_long_enough() {
    let mut three = Three::new();
    let [three_of, two_of, any] = [(1, "EXACTLY 3"), (2, "EXACTLY 2"), (0, "COUNT 2")]
        .map(|(node, amount)| three.wait(node, &format!("BLMOVEM q p LEFT RIGHT 0 {amount} BULK")));
    assert!(three.ask(1, "INFO clients").contains("total_blocking_keys:1"));
    // A client that waits for more elements does not hold up those behind it.
    let mut after = |push: &str| {
        three.ask(2, push);
        [three_of, two_of, any].map(|client| three.heard(client, 0))
    };
    assert_eq!(after("RPUSH q a"), ["", "", "a"]);
    assert_eq!(after("RPUSH q b"), ["", "", ""]);
    assert_eq!(after("RPUSH q c d e"), ["b c d", "", ""]);
    assert_eq!(after("LINSERT q AFTER e f"), ["", "e f", ""]);
    assert_eq!(three.ask(0, "LRANGE p 0 -1\r\nEXISTS q"), "a b c d e f :0");
}

#[test]
fn moves_keep_waiting_through_a_failover() {
    let mut three = Three::new();
    assert_eq!(three.ask(0, "RPUSH q a"), ":1");
    let clients = [
        "BLMOVEM q p LEFT LEFT 0 EXACTLY 2 OBO",
        "BZMOVE y z MAX 0 COUNT 2",
        "BLMOVEM q p LEFT LEFT 5 EXACTLY 3 OBO",
        "BZMOVE none z MIN 5",
    ]
    .map(|request| three.wait(1, request));
    three.cluster.crash(three.nodes[0]);
    three.cluster.advance(Millis(3000));
    assert_eq!(three.ask(2, "RPUSH q b\r\nZADD y 1 a 2 b 3 c"), ":2 :3");
    assert_eq!(clients.map(|client| three.heard(client, 0)), ["b a", "c 3 b 2", "", ""]);
    three.cluster.advance(Millis(2500));
    assert_eq!(clients.map(|client| three.heard(client, 0)), ["", "", "*-1", "*-1"]);
    assert_eq!(three.ask(2, "LRANGE p 0 -1\r\nZRANGE y 0 -1\r\nZRANGE z 0 -1"), "b a a b c");
}

/// The events are those of Redis 8.12, each as its key and its name.
#[test]
fn moves_publish_the_events_of_a_pop_and_a_push() {
    let mut three = Three::new();
    assert_eq!(three.ask(0, "CONFIG SET notify-keyspace-events KA"), "+OK");
    let subscriber = three.client(1, "PSUBSCRIBE __key*", "psubscribe __key* :1");
    for (request, events) in [
        ("RPUSH l 1 2 3 4", "l rpush"),
        ("LMOVEM l m LEFT RIGHT COUNT 2 OBO", "m rpush l lpop"),
        ("LMOVEM l l RIGHT LEFT COUNT 2 BULK", "l lpush l rpop"),
        ("LMOVEM l m LEFT LEFT EXACTLY 3 OBO", ""),
        ("BLMOVEM l m RIGHT LEFT 0 EXACTLY 2 BULK", "m lpush l rpop l del"),
        ("ZADD y 1 a 2 b 3 c 4 d 5 e", "y zadd"),
        ("ZMOVE y z MIN", "y zpopmin z zadd"),
        ("BZMOVE y z MAX 0", "y zpopmax z zadd"),
        ("ZMOVE y z BYSCORE 2 2", "y zrem z zadd"),
        ("ZMOVE y y MIN", ""),
        ("ZADD z 3 c", "z zadd"),
        ("ZMOVEMEMBER y z MEMBERS 1 c", "y zrem"),
        ("ZMOVEMEMBER y z MEMBERS 1 d", "y zrem y del z zadd"),
    ] {
        three.ask(2, request);
        let heard = three.heard(subscriber, 20).replace("pmessage __key* __keyspace@0__:", "");
        assert_eq!(heard, events, "{request}");
    }
}
