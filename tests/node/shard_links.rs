//! How nodes find the leaders of other shards, and the plan (`docs/protocol.md#links-between-shards`).

use crate::{shard_rules::shows, stage::Stage};
use base::probe::Flaw;

#[test]
fn a_shard_that_is_added_again_under_another_address_keeps_its_links() {
    let scene = || {
        let mut stage = Stage::balanced(2, 3);
        let ([guest, _], host) = (stage.followers(0), stage.leader(1));
        let wires = |stage: &Stage| {
            Vec::from_iter(
                stage.cluster.wires().filter(|(_, from, to)| (*from, *to) == (guest, host)),
            )
        };
        let before = wires(&stage);
        stage.send(0, &format!("SHARDS ADD 127.0.0.2:{}", 9000 + host));
        stage.run(100);
        let refusal = &stage.layout(guest).unwrap().plan.refusal;
        assert!(refusal.ends_with("it is shard 1 already"), "{refusal}");
        if wires(&stage) == before { "same link" } else { "new link" }.to_owned()
    };
    shows(scene, "same link", &[(Flaw::NamesItselfEarly, "new link")]);
}

#[test]
fn a_node_that_learns_the_members_of_a_new_shard_dials_them_at_once() {
    let scene = || {
        let mut stage = Stage::new(2, 3);
        let ([guest, _], [absent, _]) = (stage.followers(0), stage.followers(1));
        (3..6).for_each(|member| stage.cluster.stall(guest, member));
        // The cluster joins only when this member is back.
        stage.cluster.crash(absent);
        stage.send(0, &format!("SHARDS ADD localhost:{}", 9000 + stage.leader(1)));
        // The first dial of that address is given up after 450 ms, and the second one would be after 1 s.
        stage.run(500);
        stage.cluster.heal();
        stage.cluster.restart(absent);
        stage.cluster.wake(absent);
        stage.until_owned(stage.leader(1), 2);
        let reader = stage.send(guest, "GET K2");
        let is_prompt = stage.run_until(50, |stage| stage.cluster.peek_received(reader) > 0);
        format!("{is_prompt} {}", stage.heard(reader))
    };
    shows(scene, "true old", &[(Flaw::KeepsStaleDial, "false old")]);
}

#[test]
fn a_shard_that_misses_a_plan_gets_it_from_the_one_that_gives_it_slots() {
    let scene = || {
        let mut stage = Stage::balanced(3, 1);
        let epoch = |stage: &Stage| stage.layout(1).unwrap().holding.owners.of(3).epoch;
        let before = epoch(&stage);
        stage.cluster.stall(0, 1);
        assert_eq!(stage.ask(0, "SHARDS REMOVE 2"), "+OK");
        stage.run(100);
        match epoch(&stage) - before {
            moves @ ..10 => format!("{moves} move"),
            _ => "no end".to_owned(),
        }
    };
    shows(scene, "1 move", &[(Flaw::KeepsPlanToItself, "no end")]);
}
