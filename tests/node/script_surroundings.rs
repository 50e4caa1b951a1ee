//! What a script can learn besides the values of its keys: INFO, and the keys of its shard.

use super::{cluster_port::turn_on, stage::Stage, three::Three};

/// Returns the request `command`, with a script that returns one line of INFO. `rest` follows the script.
fn info_line(command: &str, field: &str, rest: &str) -> String {
    format!("{command} \"return redis.call('info'):match('{field}:%C*')\" {rest}")
}

#[test]
fn info_is_that_of_the_leader_wherever_the_client_is() {
    let mut three = Three::new();
    let own = three.ask(0, "INFO server");
    let run_id = own.split(' ').find(|line| line.starts_with("run_id:")).expect("it has one");
    for node in 0..3 {
        for (command, keys) in
            [("EVAL", "0"), ("EVAL", "1 k"), ("EVAL_RO", "0"), ("EVAL_RO", "1 k")]
        {
            assert_eq!(three.ask(node, &info_line(command, "run_id", keys)), run_id);
            assert_eq!(three.ask(node, &info_line(command, "role", keys)), "role:master");
        }
    }
}

#[test]
fn info_counts_the_writes_of_the_script_and_names_the_sections_it_lacks() {
    let mut three = Three::new();
    let script = "redis.call('set', 'k', 1) return redis.call('INFO', 'keyspace', 'none')";
    let reply = three.ask(1, &format!("EVAL \"{script}\" 0"));
    assert_eq!(reply.trim_end(), "# Keyspace db0:keys=1,expires=0,avg_ttl=0,subexpiry=0");
    let script = "redis.setresp(3) local it = redis.call('info', 'cluster').verbatim_string \
        return {it.format, it.string:match('cluster_%C*')}";
    assert_eq!(three.ask(1, &format!("EVAL \"{script}\" 0")), "txt cluster_enabled:0");
    let reply = three.ask(1, "EVAL \"return redis.call('info', 'clients')\" 0");
    assert!(reply.starts_with("-ERR in a script, INFO has only the sections"), "{reply}");
}

#[test]
fn info_needs_the_permission_for_info() {
    let mut three = Three::new();
    assert_eq!(three.ask(1, "ACL SETUSER ann on >secret ~* +@all -info"), "+OK");
    let client = three.client(1, "AUTH ann secret", "+OK");
    let reply = three.say(client, &info_line("EVAL", "role", "0"));
    assert!(reply.starts_with("-ERR ACL failure in script"), "{reply}");
}

/// Sends requests to the cluster port of a node.
fn ask_port(stage: &mut Stage, node: usize, requests: &str) -> String {
    let client = stage.cluster.connect_to_port(node, 19000 + node);
    stage.send_more(client, requests);
    stage.heard(client)
}

/// Returns what a script that declares `key` counts with DBSIZE, KEYS and SCAN, and the cursor of that SCAN.
fn counts(stage: &mut Stage, node: usize, key: &str) -> String {
    let script = "local page = redis.call('scan', 0) \
        return {redis.call('dbsize'), #redis.call('keys', '*'), #page[2], page[1]}";
    ask_port(stage, node, &format!("EVAL \"{script}\" 1 {key}"))
}

#[test]
fn on_the_cluster_port_a_script_lists_the_slots_that_its_shard_serves() {
    let mut stage = Stage::new(2, 1);
    (0..2).for_each(|node| turn_on(&mut stage.cluster, node, None));
    stage.add(1);
    stage.until_copied(1, 3);
    stage.cluster.stall(1, 0);
    assert_eq!(counts(&mut stage, 0, "K0"), ":3 :3 :3 0");
    assert_eq!(counts(&mut stage, 1, "K2"), ":1 :1 :1 0");
    stage.cluster.heal();
    stage.until_released(0, 3);
    stage.cluster.stall(0, 1);
    assert_eq!(counts(&mut stage, 0, "K0"), ":2 :2 :2 0");
    stage.cluster.heal();
    stage.until_owned(1, 3);
    assert_eq!(counts(&mut stage, 1, "K2"), ":2 :2 :2 0");
    for call in ["'dbsize'", "'keys', '*'", "'scan', 0", "'randomkey'"] {
        let request = format!("EVAL \"redis.call({call}) return 1\" 1 K0");
        assert_eq!(ask_port(&mut stage, 0, &request), ":1");
        assert_eq!(stage.ask(0, &request), "-CROSSSLOT");
    }
    assert_eq!(ask_port(&mut stage, 0, "EVAL \"return redis.call('flushdb')\" 1 K0"), "-CROSSSLOT");
}
