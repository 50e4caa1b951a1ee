//! What a client has begun ends when its user is deleted, or loses the right to it.

use base::probe::Mutant;

use crate::three::{Three, holds_but_not_with};

/// A client of the user joe at one of the nodes.
fn joe(three: &mut Three, node: usize) -> usize {
    assert_eq!(three.ask(0, "ACL SETUSER joe reset on >pw ~* &* +@all"), "+OK");
    three.client(node, "AUTH joe pw", "+OK")
}

fn change(three: &mut Three, rules: &str) {
    assert!(!three.ask(2, &format!("ACL {rules}")).starts_with('-'));
}

#[test]
fn a_revoked_user_takes_no_job_and_its_pipeline_does_not_run() {
    let changes =
        ["DELUSER joe", "SETUSER joe resetkeys ~other", "SETUSER joe -blpop", "SETUSER joe -set"];
    for (node, rules) in [0, 1].into_iter().flat_map(|node| changes.map(|rules| (node, rules))) {
        holds_but_not_with(Mutant::ServesRevokedUser, || {
            let mut three = Three::new();
            let client = joe(&mut three, node);
            assert_eq!(three.say(client, "BLPOP jobs 0\r\nSET written 1"), "");
            change(&mut three, rules);
            let is_closed = three.cluster.is_closed(client);
            assert_eq!(three.ask(2, "RPUSH jobs one"), ":1");
            three.ask(2, "LLEN jobs\r\nEXISTS written") == ":1 :0" && is_closed
        });
    }
}

#[test]
fn a_transaction_behind_a_wait_is_checked_too() {
    let mut three = Three::new();
    let client = joe(&mut three, 1);
    three.say(client, "BLPOP jobs 0\r\nMULTI\r\nSET secret 1\r\nEXEC");
    change(&mut three, "SETUSER joe resetkeys ~jobs");
    assert_eq!(three.ask(2, "RPUSH jobs one\r\nEXISTS secret"), ":1 :0");
    assert!(three.cluster.is_closed(client));
}

#[test]
fn a_wait_that_is_still_allowed_goes_on_and_the_script_behind_it_gets_the_new_rules() {
    let mut three = Three::new();
    let client = joe(&mut three, 1);
    let script = r#"EVAL "return redis.call('SET', KEYS[1], 1)" 1 written"#;
    assert_eq!(three.say(client, &format!("BLPOP jobs 0\r\n{script}")), "");
    change(&mut three, "SETUSER joe >another -set");
    assert_eq!(three.ask(2, "RPUSH jobs one"), ":1");
    let replies = three.heard(client, 10);
    assert!(replies.starts_with("jobs one -"), "{replies}");
    assert_eq!(three.ask(2, "EXISTS written"), ":0");
}

#[test]
fn logging_in_as_somebody_else_does_not_save_a_wait() {
    let mut three = Three::new();
    let client = joe(&mut three, 1);
    change(&mut three, "SETUSER eve on >pw ~* +@all");
    assert_eq!(three.say(client, "BLPOP jobs 0\r\nAUTH eve pw"), "");
    change(&mut three, "DELUSER joe");
    assert_eq!(three.ask(2, "RPUSH jobs one\r\nLLEN jobs"), ":1 :1");
    assert!(three.cluster.is_closed(client));
}

#[test]
fn the_pipeline_of_a_client_that_does_not_read_ends_too() {
    let mut three = Three::new();
    assert_eq!(three.ask(0, "SETRANGE large 2000000 x"), ":2000001");
    let client = joe(&mut three, 0);
    three.cluster.set_room(client, 0);
    three.say(client, &format!("{}SET written 1", "GET large\r\n".repeat(40)));
    assert_eq!(three.ask(2, "EXISTS written"), ":0");
    change(&mut three, "SETUSER joe -set");
    three.cluster.set_room(client, usize::MAX);
    three.heard(client, 100);
    assert_eq!(three.ask(2, "EXISTS written"), ":0");
    assert!(three.cluster.is_closed(client));
}

#[test]
fn monitor_and_wait_end_with_their_permission() {
    let mut three = Three::new();
    let [monitor, waiter] = [0, 0].map(|node| joe(&mut three, node));
    assert_eq!(three.say(monitor, "MONITOR"), "+OK");
    three.cluster.stall_disk(three.nodes[1], true);
    assert_eq!(three.say(waiter, "SET key value\r\nWAIT 2 0"), "+OK");
    change(&mut three, "SETUSER joe -flushall");
    assert!(!three.cluster.is_closed(monitor));
    change(&mut three, "SETUSER joe -monitor");
    assert!(three.cluster.is_closed(monitor) && !three.cluster.is_closed(waiter));
    change(&mut three, "DELUSER joe");
    assert!(three.cluster.is_closed(waiter));
}
