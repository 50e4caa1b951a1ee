//! MAXCOUNT and MAXSIZE in a cluster that is being upgraded. A follower of the last release finds no keys behind these
//! options, so it checks no permissions for them, and the leader must refuse the request.

use base::protocol::Protocol;

use crate::stage::Stage;

#[test]
fn the_limits_of_a_reply_are_refused_until_all_members_are_upgraded() {
    let mut stage = Stage::new(1, 3);
    let [old, _] = stage.followers(0);
    stage.ask(old, "XADD a 1 f v;XGROUP CREATE a g 0");
    for protocol in [Protocol::OLDEST, Protocol::NEWEST] {
        stage.cluster.crash(old);
        stage.cluster.set_protocol(old, protocol);
        stage.cluster.restart(old);
        stage.cluster.wake(old);
        stage.run(3000);
        let expected = if protocol == Protocol::OLDEST { "upgrade all members" } else { "1-0" };
        for request in
            ["XREAD MAXCOUNT 1 STREAMS a 0", "XREADGROUP GROUP g c MAXSIZE 1 STREAMS a >"]
        {
            let client = stage.cluster.connect(stage.leader(0));
            stage.cluster.send(client, format!("{request}\r\n").as_bytes());
            stage.run(100);
            let reply = stage.heard_in_full(client);
            assert!(reply.contains(expected), "{request}: {reply}");
        }
    }
}
