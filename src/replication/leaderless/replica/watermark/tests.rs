//! Tests how rows of marks, donors and incarnations determine the GC watermark.

use super::*;

const MEMBERS: usize = 3;

fn applied(hlc: u64) -> AppliedClock {
    AppliedClock { incarnation: 1, hlc }
}

fn received(begins: bool, watermark: Option<u64>) -> PeerWatermark {
    let incarnations = if watermark.is_some() { vec![1; MEMBERS] } else { Vec::new() };
    let hlc = watermark.unwrap_or(0);
    PeerWatermark {
        begins,
        sound: watermark.is_some(),
        clock: hlc + 5,
        watermark: Watermark { hlc, incarnations },
    }
}

/// Returns the state of member 0 of three, after both other members have completed a repair pass towards it.
fn whole() -> Watermarks {
    let mut watermarks = Watermarks::new(NodeId(0), MEMBERS);
    watermarks.begin_incarnation(1);
    for other in [1, 2].map(NodeId) {
        watermarks.on_received(other, received(true, None));
        assert_eq!(watermarks.poll_whole(), None);
        watermarks.on_pass_complete(other);
    }
    assert_eq!(watermarks.poll_whole(), Some(Some(0)));
    watermarks
}

fn none_over(_: NodeId, _: u64) -> bool {
    false
}

fn version(hlc: u64, incarnation: u64) -> Version {
    Version::at(hlc, NodeId(1), incarnation)
}

#[test]
fn the_watermark_is_the_lowest_mark_of_all_rows() {
    let mut watermarks = whole();
    (0..3).for_each(|origin| watermarks.on_applied(NodeId(origin), applied(50), None));
    assert_eq!(watermarks.reach(none_over).hlc, 0, "no row of the others");
    watermarks.on_row(NodeId(1), 1, vec![applied(70), applied(40), applied(60)]);
    watermarks.on_row(NodeId(2), 1, vec![applied(45), applied(60), applied(90)]);
    let reach = watermarks.reach(none_over);
    assert_eq!((reach.hlc, &reach.incarnations[..]), (40, &[1; 3][..]));
    assert!(watermarks.raise(reach.clone()) && !watermarks.raise(reach));
    assert_eq!(watermarks.slowest(), Some(NodeId(0)));
    assert!(watermarks.is_dead(version(40, 1)) && !watermarks.is_dead(version(41, 1)));
    assert!(!watermarks.is_dead(version(40, 2)), "of an incarnation that promised nothing");
}

#[test]
fn marks_count_when_they_are_durable() {
    let mut watermarks = whole();
    watermarks.on_applied(NodeId(1), applied(50), Some(Batch(3)));
    watermarks.on_applied(NodeId(1), applied(60), Some(Batch(3)));
    watermarks.on_applied(NodeId(1), applied(70), Some(Batch(4)));
    watermarks.on_durable(Batch(2));
    assert_eq!(watermarks.row()[1].hlc, 0);
    watermarks.on_durable(Batch(3));
    assert_eq!(watermarks.row()[1].hlc, 60);
    assert_eq!(watermarks.pending.len(), 1);
}

#[test]
fn a_row_of_an_earlier_incarnation_counts_no_more() {
    let mut watermarks = whole();
    (0..3).for_each(|origin| watermarks.on_applied(NodeId(origin), applied(50), None));
    (1..3).for_each(|from| watermarks.on_row(NodeId(from), 1, vec![applied(50); 3]));
    assert_eq!(watermarks.reach(none_over).hlc, 50);
    assert_eq!(watermarks.reach(|member, incarnation| (member.0, incarnation) == (2, 1)).hlc, 0);
    watermarks.on_incarnation(NodeId(2), 2);
    assert_eq!(watermarks.reach(none_over).hlc, 0);
    watermarks.on_row(NodeId(2), 1, vec![applied(50); 3]);
    assert_eq!(watermarks.reach(none_over).hlc, 0, "it came too late");
    watermarks.on_row(NodeId(2), 2, vec![applied(50); 3]);
    assert_eq!(watermarks.reach(none_over).hlc, 50);
}

#[test]
fn a_member_that_lost_its_data_takes_table_and_watermark_of_one_donor() {
    let mut watermarks = Watermarks::new(NodeId(0), MEMBERS);
    assert!(watermarks.is_clean(), "nobody has a watermark");
    assert_eq!(watermarks.on_received(NodeId(1), received(false, Some(80))), Effect::None);
    assert!(!watermarks.is_clean());
    assert_eq!(watermarks.on_received(NodeId(1), received(true, Some(80))), Effect::Donor);
    assert!(watermarks.refuses(version(80, 1), NodeId(2)), "others may be behind");
    assert!(!watermarks.refuses(version(80, 1), NodeId(1)) && !watermarks.is_dead(version(80, 1)));
    watermarks.on_received(NodeId(2), received(true, Some(90)));
    watermarks.on_pass_complete(NodeId(2));
    watermarks.on_pass_complete(NodeId(1));
    assert!(watermarks.refuses(version(80, 1), NodeId(1)));
    assert!(!watermarks.is_clean() && watermarks.row().is_empty());
    watermarks.on_cleaned(NodeId(2));
    assert_eq!(watermarks.poll_whole(), None, "that is not the donor");
    assert!(watermarks.known().incarnations.is_empty());
    watermarks.on_cleaned(NodeId(1));
    assert_eq!(
        (watermarks.known().hlc, watermarks.watermark().hlc),
        (80, 0),
        "the donor's is passed on"
    );
    assert_eq!(watermarks.poll_whole(), Some(Some(85)));
    assert_eq!(watermarks.watermark().hlc, 80);
    assert_eq!(watermarks.on_received(NodeId(2), received(false, Some(90))), Effect::Higher);
    assert_eq!(watermarks.on_received(NodeId(2), received(false, Some(70))), Effect::None);
    assert_eq!(watermarks.watermark().hlc, 90);
}

#[test]
fn a_node_with_old_records_is_clean_only_by_a_pass_that_follows_the_donors() {
    let mut watermarks = Watermarks::new(NodeId(0), MEMBERS);
    assert_eq!(watermarks.on_received(NodeId(1), received(true, Some(80))), Effect::Donor);
    watermarks.clean_last();
    watermarks.on_cleaned(NodeId(1));
    assert!(watermarks.on_pass_complete(NodeId(1)), "a new pass must start");
    assert!(!watermarks.is_clean());
    watermarks.on_received(NodeId(1), received(true, Some(80)));
    assert!(!watermarks.on_pass_complete(NodeId(1)), "one new pass is enough");
    watermarks.on_cleaned(NodeId(1));
    assert!(watermarks.is_clean());
}

#[test]
fn with_its_donor_a_bare_node_loses_what_others_showed() {
    let mut watermarks = Watermarks::new(NodeId(0), MEMBERS);
    watermarks.on_received(NodeId(1), received(true, Some(80)));
    watermarks.on_received(NodeId(2), received(true, Some(70)));
    watermarks.on_pass_complete(NodeId(2));
    watermarks.on_link_lost(NodeId(1));
    assert_eq!(watermarks.on_received(NodeId(2), received(true, Some(70))), Effect::Donor);
    watermarks.on_pass_complete(NodeId(2));
    watermarks.on_cleaned(NodeId(2));
    assert!(watermarks.is_clean());
    assert_eq!(watermarks.poll_whole(), None, "member 1 has not shown all");
}

#[test]
fn a_donor_that_goes_before_it_has_heard_all_is_replaced() {
    let mut watermarks = Watermarks::new(NodeId(0), MEMBERS);
    watermarks.on_received(NodeId(1), received(true, Some(80)));
    watermarks.on_pass_complete(NodeId(1));
    watermarks.on_link_lost(NodeId(1));
    watermarks.on_cleaned(NodeId(1));
    assert_eq!(watermarks.on_received(NodeId(2), received(true, Some(70))), Effect::Donor);
    watermarks.on_pass_complete(NodeId(2));
    watermarks.on_cleaned(NodeId(2));
    assert!(watermarks.is_clean());
    watermarks.on_link_lost(NodeId(2));
    assert!(watermarks.is_clean(), "all that it was for is done");
}

#[test]
fn a_new_incarnation_promises_when_all_have_shown_what_they_hold() {
    let mut watermarks = Watermarks::new(NodeId(0), MEMBERS);
    watermarks.recover(Watermark { hlc: 30, incarnations: vec![1; MEMBERS] });
    assert!(watermarks.is_sound() && watermarks.is_dead(version(30, 1)) && !watermarks.is_whole());
    for other in [1, 2].map(NodeId) {
        watermarks.on_received(other, received(true, Some(10)));
        watermarks.on_pass_complete(other);
    }
    assert_eq!(watermarks.poll_whole(), Some(None));
    assert_eq!(watermarks.watermark().hlc, 30, "it never goes down");
    watermarks.lose();
    assert!(!watermarks.is_sound() && !watermarks.is_dead(version(30, 1)));
}

#[test]
fn a_watermark_that_was_passed_on_raises_others_but_makes_no_donor() {
    let passed_on = |hlc| PeerWatermark { sound: false, ..received(true, Some(hlc)) };
    let mut watermarks = whole();
    assert_eq!(watermarks.on_received(NodeId(1), passed_on(80)), Effect::Higher);
    assert_eq!(watermarks.watermark().hlc, 80);
    let mut bare = Watermarks::new(NodeId(0), MEMBERS);
    assert_eq!(bare.on_received(NodeId(1), passed_on(80)), Effect::None);
    assert!(bare.watermark().incarnations.is_empty() && bare.is_clean());
}
