//! Scripts on real nodes: their replies are those of Redis, and the time limit works, which simulations don't test.

use super::{
    common::{Nodes, installed, wait_for_strong},
    differential::{Server, node_and_redis, request},
};

#[test]
fn scripts_are_answered_like_in_redis() {
    if !installed("redis-server") {
        return;
    }
    let ((alone, redis, _redis), cluster) = (node_and_redis(), Nodes::start(3));
    let mut differ = Vec::new();
    // Two of the three nodes forward the scripts to the leader.
    for port in alone.ports.iter().chain(&cluster.ports).copied() {
        wait_for_strong(port);
        for version in ["2", "3"] {
            let mut servers = [port, redis].map(Server::connect);
            let mut ask = |words: &[&str]| {
                let words: Vec<Vec<u8>> = words.iter().map(|word| (*word).into()).collect();
                servers.each_mut().map(|server| {
                    server.send(&request(&words));
                    server.reply().escape_ascii().to_string()
                })
            };
            ask(&["HELLO", version]);
            for script in include_str!("lua.txt").lines() {
                let [ours, theirs] = ask(&["EVAL", script, "2", "{a}1", "{a}2", "x", ""]);
                if ours != theirs {
                    differ.push(format!("{script}\n    ours  {ours}\n    Redis {theirs}"));
                }
            }
            assert!(differ.is_empty(), "RESP{version}:\n{}", differ.join("\n"));
        }
    }
}

/// The script has few instructions, but they would take minutes.
#[test]
fn a_script_of_slow_instructions_ends_by_the_clock() {
    let nodes = Nodes::start(1);
    let mut client = nodes.client(0);
    client.wait_for("SET k before", "OK");
    assert_eq!(client.ask("CONFIG SET script-timeout 900"), "OK");
    let script =
        "redis.call('del', 'k') local s = ('1'):rep(1e6) for i = 1, 1e5 do local n = s + 1 end";
    assert_eq!(
        client.ask(&format!("EVAL \"{script}\" 1 k")),
        "ERR the script exceeded the limit of 900 ms (script-timeout); nothing written"
    );
    assert_eq!(client.ask("GET k"), "before");
}

#[test]
fn a_script_over_30000_keys_keeps_the_leader_in_place() {
    let mut nodes = Nodes::start(3);
    let leader = nodes.leader();
    let elections = |nodes: &mut Nodes| -> usize {
        (0..3).map(|node| nodes.process(node).logged().matches("this node leads").count()).sum()
    };
    let before = elections(&mut nodes);
    let add = "for i = 1, 30000 do redis.call('incr', 'k' .. i) end return redis.call('dbsize')";
    let sum = "local n = 0 for _, k in ipairs(redis.call('keys', 'k*')) do n = n + redis.call('get', k) end return n";
    for node in 0..3 {
        assert_eq!(nodes.client(node).ask(&format!("EVAL \"{add}\" 0")), "30000");
        let total = nodes.client((node + 1) % 3).ask(&format!("EVAL \"{sum}\" 0"));
        assert_eq!(total, (30_000 * (node + 1)).to_string());
    }
    assert_eq!((nodes.leader(), elections(&mut nodes)), (leader, before));
}
