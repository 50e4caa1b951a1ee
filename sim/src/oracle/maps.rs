//! Checks that each epoch has one membership configuration (`Map`), which follows from the previous one (M1 and M4 of
//! `docs/reconfiguration.md`).

use base::members::{Map, Member, Stage};

use super::{Failure, Kind};

const ORACLE: &str = "maps";

/// The configurations that nodes have adopted, in order of epoch.
#[derive(Debug)]
pub struct Maps(Vec<Map>);

impl Maps {
    pub fn new(first: Map) -> Self {
        Self(vec![first])
    }

    pub fn first(&self) -> &Map {
        &self.0[0]
    }

    pub fn newest(&self) -> &Map {
        &self.0[self.0.len() - 1]
    }

    /// Returns the configuration before the newest one.
    pub fn previous(&self) -> Option<&Map> {
        self.0.iter().nth_back(1)
    }

    /// Checks the configuration that a node has, and records it if its epoch is new.
    pub fn note(&mut self, node: usize, map: &Map) -> Result<(), Failure> {
        let wrong = if map.epoch > self.newest().epoch {
            let wrong = wrong_step(self.newest(), map);
            self.0.push(map.clone());
            wrong
        } else {
            (!self.0.contains(map)).then_some("is not the one that was chosen")
        };
        wrong.map_or(Ok(()), |wrong| {
            Err(failure(&format!("the map of epoch {} that n{node} has {wrong}", map.epoch)))
        })
    }
}

pub fn failure(detail: &str) -> Failure {
    Failure::new(Kind::Safety, ORACLE, detail)
}

fn wrong_step(before: &Map, map: &Map) -> Option<&'static str> {
    let is_back = |member: &Member| before.get(member.id).is_none() && member.id.0 < before.next_id;
    let keeps_all = before.members.iter().all(|member| map.get(member.id).is_some());
    let is_last = before.stage == Stage::Joint && map.voters().eq(before.those(Member::stays));
    if map.stage == Stage::Rescued {
        None
    } else if map.epoch != before.epoch + 1 {
        Some("skips an epoch")
    } else if map.next_id < before.next_id || map.members.iter().any(is_back) {
        Some("gives an id again")
    } else if is_last || (keeps_all && map.voters().eq(before.voters())) {
        None
    } else {
        Some("has other voters or fewer members, and follows no joint map")
    }
}

#[cfg(test)]
mod tests {
    use base::members::Change;

    use super::*;
    use crate::node_config::address;

    #[test]
    fn a_second_map_of_an_epoch_and_a_missing_step_are_found() {
        let first = Map::first(vec![address(1)]);
        let add = |port| Change::Add(address(port)).apply(&first, |_| true).ok().flatten();
        let (added, other) = (add(2).expect("new"), add(3).expect("new"));
        let (joint, last) = (added.advanced(), added.advanced().advanced());
        let wrong = |all: &[&Map]| {
            let mut maps = Maps::new(first.clone());
            let failure = all.iter().find_map(|map| maps.note(0, map).err());
            failure.map(|failure| failure.detail).unwrap_or_default()
        };
        assert_eq!(wrong(&[&added, &joint, &first, &last, &joint]), "");
        assert!(wrong(&[&added, &other]).contains("not the one"));
        assert!(wrong(&[&joint]).contains("skips"));
        assert!(wrong(&[&added, &Map { epoch: 3, ..last }]).contains("no joint map"));
        assert!(wrong(&[&added, &Map { epoch: 3, ..first.clone() }]).contains("again"));
    }
}
