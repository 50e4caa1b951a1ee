//! CLIENT TRACKING on the main port of several shards in memory.

use base::{probe::Mutant, time::Millis};

use crate::{
    shard_messages::{follower, name_in, part, take_steps},
    shards::Shards,
    three::holds_but_not_with,
};

/// A client in RESP3.
#[track_caller]
fn tracker(shards: &mut Shards, node: usize, options: &str) -> usize {
    let client = shards.0.connect(node);
    shards.say(client, "HELLO 3");
    assert_eq!(shards.say(client, &format!("CLIENT TRACKING ON {options}")), "+OK");
    client
}

/// Two shards, a key of each, and a leader and a follower of the first.
fn two() -> (Shards, [String; 2], [usize; 2]) {
    let shards = Shards::new(2);
    let keys = [0, 1].map(|shard| shards.key_of(shard));
    let nodes = [shards.leader(0), follower(&shards, 0)];
    (shards, keys, nodes)
}

#[test]
fn a_client_is_told_once_of_a_key_of_any_shard() {
    holds_but_not_with(Mutant::TracksAcrossShards, || {
        let (mut shards, [a, b], _) = two();
        (0..6).all(|node| {
            let client = tracker(&mut shards, node, "");
            [format!("MGET {a} {b}"), format!("GET {a}\r\nMULTI\r\nSTRLEN {b}\r\nEXEC")].iter().all(
                |read| {
                    assert!(!shards.say(client, read).contains("invalidate"));
                    [&a, &b].into_iter().all(|key| {
                        shards.ask(2, &format!("SET {key} 1\r\nSET {{{key}}}other 1"));
                        let first = shards.heard(client, 0);
                        shards.ask(3, &format!("SET {key} 2"));
                        first == format!("invalidate {key}") && shards.heard(client, 0).is_empty()
                    })
                },
            )
        })
    });
}

#[test]
fn expiry_and_flushes_at_another_shard_are_told() {
    let (mut shards, [_, key], [_, node]) = two();
    let client = tracker(&mut shards, node, "NOLOOP");
    assert_eq!(shards.say(client, &format!("SET {key} 1 PX 100")), "+OK");
    assert_eq!(shards.say(client, &format!("GET {key}")), "1");
    assert_eq!(shards.heard(client, 300), format!("invalidate {key}"));
    assert_eq!(shards.ask(0, "FLUSHALL"), "+OK");
    assert_eq!(shards.heard(client, 0), "invalidate _ invalidate _");
}

#[test]
fn only_the_chosen_reads_are_tracked() {
    let (mut shards, [_, key], [_, node]) = two();
    let other = format!("{{{key}}}other");
    for (mode, choice, told) in [("OPTIN", "YES", &key), ("OPTOUT", "NO", &other)] {
        let client = tracker(&mut shards, node, mode);
        shards.say(client, &format!("CLIENT CACHING {choice}\r\nGET {key}\r\nGET {other}"));
        shards.ask(0, &format!("MSET {key} 1 {other} 1"));
        assert_eq!(shards.heard(client, 0), format!("invalidate {told}"));
    }
}

#[test]
fn a_script_tracks_what_it_reads_wherever_it_runs() {
    let (mut shards, keys, nodes) = two();
    for (node, eval) in nodes.into_iter().zip(["EVAL", "EVAL_RO"]) {
        let client = tracker(&mut shards, node, "");
        let script =
            |key| format!("{eval} \"return redis.call('exists', '{{{key}}}{node}')\" 1 {key}");
        // With a request for another shard, that for its own one is relayed too.
        assert_eq!(shards.say(client, &keys.each_ref().map(script).join("\r\n")), ":0 :0");
        for key in &keys {
            shards.ask(4, &format!("MSET {key} 1 {{{key}}}{node} 1"));
            assert_eq!(shards.heard(client, 0), format!("invalidate {{{key}}}{node}"));
        }
    }
}

#[test]
fn noloop_spares_a_client_its_own_changes_and_no_others() {
    let (mut shards, [a, b], nodes) = two();
    for (node, mode) in nodes.into_iter().flat_map(|node| [(node, ""), (node, "BCAST PREFIX k")]) {
        let [client, other] = [0; 2].map(|_| tracker(&mut shards, node, &format!("NOLOOP {mode}")));
        [client, other].into_iter().for_each(|at| _ = shards.say(at, &format!("MGET {a} {b}")));
        assert_eq!(shards.say(client, &format!("MSET {a} 1 {b} 1")), "+OK");
        let heard = shards.heard(other, 0);
        assert!(heard.contains(&a) && heard.contains(&b), "{heard}");
        for key in [&a, &b] {
            shards.say(other, &format!("SET {key} 2"));
            assert_eq!(shards.heard(client, 500), format!("invalidate {key}"));
        }
    }
}

#[test]
fn prefixes_and_redirect_cover_all_shards_and_a_move_tells_of_no_key() {
    let (mut shards, names) = (Shards::apart(3), [0, 9, 15].map(name_in));
    let (target, client) = (shards.0.connect(1), shards.0.connect(1));
    let id = shards.say(target, "CLIENT ID").replace(':', "");
    shards.say(target, "SUBSCRIBE __redis__:invalidate");
    names.iter().for_each(|name| _ = shards.ask(0, &format!("SET {name} 0")));
    let request = format!("CLIENT TRACKING ON BCAST PREFIX k PREFIX x REDIRECT {id}");
    assert_eq!(shards.say(client, &request), "+OK");
    for change in [Some(1), Some(2), None] {
        match change {
            Some(shard) => shards.add(shard),
            None => assert_eq!(shards.ask(0, "SHARDS REMOVE 1"), "+OK"),
        }
        shards.balance();
        let heard = shards.heard(target, 100);
        assert!(heard.ends_with("$-1") && !heard.contains(" k"), "{heard}");
        for name in &names {
            shards.ask(7 * usize::from(change.is_none()), &format!("MSET {name} 1 {{{name}}} 1"));
            assert_eq!(shards.heard(target, 0), format!("message __redis__:invalidate {name}"));
        }
        assert_eq!(shards.heard(target, 2000), "");
    }
}

#[test]
fn an_invalidation_that_overtakes_the_reply_with_the_old_value_is_repeated() {
    let (mut shards, [own, key], [leader, node]) = two();
    let client = tracker(&mut shards, node, "");
    // The reply of the other shard has come, and waits for that of the first request.
    shards.0.stall(node, leader);
    assert_eq!(shards.say(client, &format!("INCR {own}\r\nGET {key}")), "");
    assert_eq!(shards.ask(3, &format!("SET {key} new")), "+OK");
    assert_eq!(shards.heard(client, 0), format!("invalidate {key}"));
    shards.0.heal();
    assert_eq!(shards.heard(client, 20), format!(":1 _ invalidate {key}"));
}

#[test]
pub(crate) fn an_invalidation_does_not_wait_for_the_reply_of_another_shard() {
    let (mut shards, [own, key], [leader, node]) = two();
    let (client, other_leader) = (tracker(&mut shards, node, ""), shards.leader(1));
    assert_eq!(shards.say(client, &format!("GET {own}")), "_");
    shards.0.stall(node, other_leader);
    assert_eq!(shards.say(client, &format!("INCR {key}")), "");
    assert_eq!(shards.ask(leader, &format!("SET {own} new")), "+OK");
    assert_eq!(shards.heard(client, 20), format!("invalidate {own}"));
    shards.0.heal();
    assert_eq!(shards.heard(client, 20), format!(":1 invalidate {own}"));
}

/// Whether the last that a client has heard is this value, or an invalidation.
fn is_fresh(heard: &str, value: &str) -> bool {
    let mut words = heard.rsplit(' ').filter(|word| matches!(*word, "invalidate" | "old" | "new"));
    words.next().is_none_or(|last| last == "invalidate" || last == value)
}

#[test]
pub(crate) fn nothing_stays_cached_whenever_the_leader_of_its_shard_dies() {
    assert!((0..8).all(|steps| {
        let (mut shards, [_, key], [_, node]) = two();
        let client = tracker(&mut shards, node, "");
        shards.ask(0, &format!("SET {key} old"));
        shards.0.send(client, format!("INCR {{{key}}}n\r\nGET {key}\r\n").as_bytes());
        take_steps(&mut shards, steps);
        shards.0.crash(shards.leader(1));
        shards.0.advance(Millis(1500));
        assert_eq!(shards.ask(0, &format!("SET {key} new")), "+OK");
        is_fresh(&shards.heard(client, 0), "new")
    }));
}

#[test]
fn a_failover_costs_only_those_who_have_read_there() {
    let (mut shards, keys, [_, node]) = two();
    let clients = keys.each_ref().map(|key| {
        let client = tracker(&mut shards, node, "");
        assert_eq!(shards.say(client, &format!("GET {key}")), "_");
        client
    });
    shards.0.crash(shards.leader(1));
    assert_eq!(clients.map(|client| shards.heard(client, 1500)), ["", "invalidate _"]);
}

#[test]
pub(crate) fn prefixes_that_a_leader_learns_late_make_their_client_drop_all_keys() {
    let (mut shards, [_, key], [_, node]) = two();
    let client = tracker(&mut shards, node, "BCAST");
    part(&mut shards, [node], 1);
    assert_eq!(shards.heard(client, 1500), "invalidate _");
    // Another connection of the application fills the cache.
    assert_eq!(shards.ask(3, &format!("GET {key}\r\nSET {key} 1")), "$-1 +OK");
    shards.0.heal();
    assert!(shards.heard(client, 2000).starts_with("invalidate _"));
}

#[test]
fn prefixes_are_confirmed_by_all_leaders_in_reach() {
    let (mut shards, _, [_, node]) = two();
    let client = shards.0.connect(node);
    shards.0.stall(node, shards.leader(1));
    assert_eq!(shards.say(client, "CLIENT TRACKING ON BCAST\r\nPING"), "");
    shards.0.heal();
    assert_eq!(shards.heard(client, 20), "+OK +PONG");
}

#[test]
pub(crate) fn a_key_that_a_script_has_read_again_is_not_forgotten() {
    let (mut shards, [_, key], [_, node]) = two();
    let [first, second] = [0; 2].map(|_| tracker(&mut shards, node, ""));
    let leader = shards.leader(1);
    shards.say(first, &format!("GET {key}"));
    // The node hears of the change when its script has been sent, and says that nobody has the key.
    shards.0.stall(node, leader);
    shards
        .0
        .send(second, format!("EVAL \"return redis.call('get', KEYS[1])\" 1 {key}\r\n").as_bytes());
    shards.0.settle();
    let writer = shards.0.connect(leader);
    shards.0.send(writer, format!("SET {key} old\r\n").as_bytes());
    shards.0.settle();
    shards.0.heal();
    shards.0.stall(leader, node);
    shards.0.advance(Millis(200));
    shards.0.heal();
    assert_eq!(shards.heard(second, 20), "old");
    shards.ask(leader, &format!("SET {key} new"));
    assert_eq!(shards.heard(second, 0), format!("invalidate {key}"));
}

#[test]
pub(crate) fn a_key_that_moves_between_other_shards_is_dropped() {
    let mut shards = Shards::new(3);
    let (key, clients) = (shards.key_of(2), [0, 3].map(|node| tracker(&mut shards, node, "")));
    shards.ask(0, &format!("SET {key} old"));
    clients.into_iter().for_each(|client| _ = shards.say(client, &format!("GET {key}")));
    // The weaker databases can't move without that member, so the shard stays, and the link to it.
    shards.0.crash(follower(&shards, 2));
    assert_eq!(shards.ask(0, "SHARDS REMOVE 2"), "+OK");
    shards.0.advance(Millis(500));
    assert_eq!(shards.ask(0, &format!("SET {key} new")), "+OK");
    assert!(clients.into_iter().all(|client| shards.heard(client, 100).starts_with("invalidate")));
}

#[test]
pub(crate) fn a_client_of_an_empty_cluster_drops_what_it_has_read_when_that_joins() {
    let (mut shards, key) = (Shards::apart(2), name_in(0));
    let client = tracker(&mut shards, 4, "");
    assert_eq!(shards.ask(0, &format!("SET {key} 1")), "+OK");
    assert_eq!(shards.say(client, &format!("GET {key}")), "_");
    shards.add(1);
    assert!(shards.heard(client, 0).starts_with("invalidate _"));
}
