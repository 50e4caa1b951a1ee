//! Turns a case with following into one whose target is a standby.

use crate::{
    case::{Case, Feature, Features, Standby, Tool, ToolFault, ToolFaultKind},
    chance::Chance,
};

/// A request that is held back for this long arrives after the operator's last command.
const VERY_LATE_MS: u64 = 1_000_000;
/// The words of the requests that change a role. Only one that begins an epoch has the last.
const WORDS: [&str; 3] = ["START", "STOP", "quorate://"];

pub(super) fn add(case: &mut Case, features: Features) {
    let Some(following) = &mut case.following else { return };
    let (chance, config) = (&mut Chance::new(case.seed, "standby", 0), &case.config);
    let standby = Standby {
        loses_source: chance.percent(30),
        switches_back: chance.percent(50),
        changes_users: features.has(Feature::Users),
    };
    following.standby = Some(standby);
    following.cut_overs_ms.truncate(1);
    // The later faults move to where the roles may have changed.
    if let Some(&first_ms) = following.cut_overs_ms.first() {
        let by_ms = chance.pick(&[0, 1500, 4000]);
        for fault in case.faults.iter_mut().filter(|fault| fault.at_ms() > Some(first_ms)) {
            fault.when = fault.when.later_by(by_ms);
        }
    }
    for _ in 0..chance.pick(&[0, 1, 2, 3]) {
        use ToolFaultKind::{CutOff, Freeze, Kill, KillWithLateRequests, Reset};
        let (tool, word) = match chance.below(4) {
            0 => (Tool::Follow, chance.pick(&["RAISE", "SETUSER", "START", "SWITCH"])),
            1 | 2 if standby.loses_source => (Tool::Demote, "START"),
            _ => (Tool::CutOver, chance.pick(&WORDS)),
        };
        let node = chance.below(config.nodes as u64) as usize;
        let (kind, for_ms) = if chance.percent(40) {
            (KillWithLateRequests, chance.pick(&[2500, VERY_LATE_MS, VERY_LATE_MS]))
        } else {
            (chance.pick(&[CutOff { node }, Freeze, Kill, Reset]), chance.pick(&[10, 1200, 4000]))
        };
        let at_ms = chance.pick(&[0, 0, 1, 2]) * config.span_ms;
        following.faults.push(ToolFault { tool, at_ms, word: Some(word.to_owned()), for_ms, kind });
    }
}
