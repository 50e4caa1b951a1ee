//! At most one of three clusters is open. The tests send the requests of the feeders and of `quorate promote`, in
//! orders that real ones would rarely find; `tests/cluster/slow/several_standbys.rs` runs the real ones.

use base::rng::Rng;
use data::store::strong::{Following, Group};

use crate::stage::Stage;

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

/// Clusters of one node. B and C begin as standbys of A.
struct Regions {
    stage: Stage,
    /// Every view that a cluster was sent.
    sent: Vec<(usize, Group)>,
}

fn address(cluster: usize) -> String {
    format!("localhost:{}", 9000 + cluster)
}

impl Regions {
    fn new() -> Self {
        let mut regions = Self { stage: Stage::new(3, 1), sent: Vec::new() };
        regions.tell(A, Group::found("a", &address(A)));
        regions.demote(B, A);
        regions.demote(C, A);
        regions
    }

    fn following(&self, cluster: usize) -> &Following {
        self.stage.cluster.node(cluster).expect("it is up").tables().metadata.following()
    }

    fn view(&self, cluster: usize) -> Group {
        Group::of(self.following(cluster)).expect("it has joined")
    }

    #[track_caller]
    fn order(&mut self, cluster: usize, request: &str) {
        assert_eq!(self.stage.ask(cluster, request), "+OK", "{request}");
    }

    fn tell(&mut self, cluster: usize, view: Group) {
        self.order(cluster, &format!("FOLLOW SET 0 GROUP \"{view}\""));
        self.sent.push((cluster, view));
    }

    fn meet(&mut self, one: usize, other: usize) {
        for (to, from) in [(one, other), (other, one), (one, other)] {
            let mut view = self.view(to);
            view.learn(&self.view(from));
            self.tell(to, view);
        }
    }

    fn all_meet(&mut self) {
        for (one, other) in [(A, B), (B, C), (C, A), (A, B)] {
            self.meet(one, other);
        }
    }

    fn become_standby(&mut self, cluster: usize, source: usize, option: &str) -> String {
        let (epoch, source) = (self.following(cluster).epoch().max(1) + 1, address(source));
        self.stage.ask(cluster, &format!("FOLLOW START quorate://{source} {epoch}{option}"))
    }

    fn demote(&mut self, cluster: usize, source: usize) {
        assert_eq!(self.become_standby(cluster, source, ""), "+OK");
        let (earlier, theirs) = (Group::of(self.following(cluster)), self.view(source));
        if !earlier.as_ref().is_some_and(|it| it.is_with(&theirs)) {
            let id = cluster as u64;
            self.tell(cluster, theirs.for_standby(earlier.as_ref(), &address(cluster), id));
        }
        self.meet(cluster, source);
    }

    fn open(&mut self, cluster: usize, watch: &str) {
        let epoch = self.following(cluster).epoch();
        self.order(cluster, &format!("FOLLOW SET {epoch} WATCH \"{watch}\""));
        self.order(cluster, &format!("FOLLOW STOP IFEPOCH {epoch}"));
    }

    fn force(&mut self, cluster: usize) {
        self.open(cluster, "standby");
    }

    fn fence(&mut self, source: usize, successor: usize) {
        self.order(source, &format!("FOLLOW START redis://{}", address(successor)));
    }

    fn switch(&mut self, source: usize, successor: usize) {
        self.fence(source, successor);
        assert_eq!(self.become_standby(source, successor, " FENCED"), "+OK");
        self.force(successor);
    }

    fn writable(&mut self) -> Vec<usize> {
        (A..=C).filter(|cluster| self.stage.ask(*cluster, "SET k 1") == "+OK").collect()
    }

    fn status(&mut self, cluster: usize) -> String {
        let client = self.stage.send(cluster, "STATUS");
        self.stage.heard_in_full(client)
    }
}

#[test]
pub(crate) fn every_chain_of_promotions_ends_with_the_last_one_open() {
    for seed in 0..100 {
        let (mut regions, mut rng, mut last) = (Regions::new(), Rng::new(seed), A);
        for _ in 0..12 {
            let one = rng.below(3) as usize;
            let other = (one + 1 + rng.below(2) as usize) % 3;
            let is_closed = regions.following(one).is_on();
            let follows = regions.following(one).standby_source() == Some(&address(other));
            match rng.below(6) {
                0 | 1 if follows && !regions.following(other).is_on() => {
                    regions.switch(other, one);
                    last = one;
                }
                2 if is_closed => {
                    regions.force(one);
                    last = one;
                }
                3 if one != last && !regions.following(other).is_on() => regions.demote(one, other),
                4 => {
                    let late = rng.below(regions.sent.len() as u64) as usize;
                    let (to, view) = regions.sent[late].clone();
                    regions.tell(to, view);
                }
                5 => regions.meet(one, other),
                _ => {}
            }
            assert!(!regions.following(last).is_on(), "seed {seed}");
        }
        regions.all_meet();
        assert_eq!(regions.writable(), [last], "seed {seed}");
    }
}

#[test]
pub(crate) fn clusters_that_cannot_reach_each_other_settle_it_through_a_third() {
    let mut regions = Regions::new();
    regions.force(B);
    regions.force(C);
    assert_eq!(regions.writable(), [A, B, C]);
    for cluster in [B, C, B, C] {
        regions.meet(cluster, A);
    }
    assert_eq!(regions.writable(), [C]);
    let demote = "`quorate demote localhost:9001 --standby-of localhost:9002`";
    for (cluster, words) in [(B, "in favour of localhost:9002"), (C, "is fenced")] {
        let status = regions.status(cluster);
        assert!([words, demote, "discards"].iter().all(|it| status.contains(it)), "{status}");
    }
    assert!(regions.status(A).contains("in favour of localhost:9002"));
    regions.stage.cluster.crash(B);
    regions.stage.cluster.restart(B);
    regions.stage.run(1000);
    regions.order(B, "FOLLOW STOP");
    assert_eq!(regions.writable(), [C]);
}

#[test]
pub(crate) fn a_detached_cluster_neither_fences_nor_is_fenced() {
    let mut regions = Regions::new();
    regions.open(C, "");
    for (to, view) in regions.sent.clone() {
        regions.tell(to, view);
    }
    regions.all_meet();
    assert_eq!(regions.writable(), [A, C]);
    regions.force(B);
    regions.all_meet();
    assert_eq!(regions.writable(), [B, C]);

    // As a standby it is back in the group.
    regions.demote(C, B);
    regions.force(C);
    regions.all_meet();
    assert_eq!(regions.writable(), [C]);
}

#[test]
pub(crate) fn a_source_hands_over_to_only_one_standby() {
    let mut regions = Regions::new();
    regions.switch(A, B);
    assert_eq!(regions.stage.ask(A, "FOLLOW START quorate://localhost:9002 2 FENCED"), "-CONFLICT");
    regions.force(C);
    regions.meet(B, C);
    assert_eq!(regions.become_standby(B, A, " FENCED"), "-CONFLICT");
}

#[test]
fn a_promotion_that_gives_up_does_not_open_a_source_that_has_handed_over() {
    let mut regions = Regions::new();
    regions.switch(A, B);
    regions.order(A, "FOLLOW APPLY 0 new:undo \"\" token:0:");
    assert_eq!(regions.stage.ask(A, "FOLLOW STOP new:undo token 0"), "-CONFLICT");
    assert_eq!(regions.writable(), [B]);
}

#[test]
fn a_standby_names_the_cluster_that_has_replaced_its_source() {
    let mut regions = Regions::new();
    regions.force(B);
    regions.meet(B, C);
    let status = regions.status(C);
    let advice = status.split('`').find(|it| it.starts_with("quorate") && it.contains(':'));
    assert_eq!(advice, Some("quorate demote localhost:9002 --standby-of localhost:9001"));
}

#[test]
fn every_shard_is_fenced_also_one_that_was_added_later() {
    let mut stage = Stage::new(2, 3);
    let mut view = Group::found("a", "a:1");
    let mut other = view.for_standby(None, "b:1", 8);
    assert_eq!(stage.ask(0, &format!("FOLLOW SET 0 GROUP \"{view}\"")), "+OK");
    stage.add(1);
    stage.run(1000);
    other.promote(0);
    view.learn(&other);
    assert_eq!(stage.ask(4, "FOLLOW SET 0 GROUP nonsense"), "-ERR");
    assert_eq!(stage.ask(4, &format!("FOLLOW SET 0 GROUP \"{view}\"")), "+OK");
    for key in ["K0", "K3"] {
        assert_eq!(stage.ask(1, &format!("DEL {key}")), "-READONLY");
    }
}
