//! Checks that each epoch has one membership configuration (`Configuration`), which follows from the previous one (M1
//! and M4 of `docs/internals/membership.md`).

use base::members::{Configuration, Member, Stage};

use super::{Failure, Kind};

const ORACLE: &str = "maps";

/// The configurations that nodes have adopted, in order of epoch.
#[derive(Debug)]
pub struct Configurations(Vec<Configuration>);

impl Configurations {
    pub fn new(first: Configuration) -> Self {
        Self(vec![first])
    }

    pub fn first(&self) -> &Configuration {
        &self.0[0]
    }

    pub fn newest(&self) -> &Configuration {
        &self.0[self.0.len() - 1]
    }

    /// Returns the configuration before the newest one.
    pub fn previous(&self) -> Option<&Configuration> {
        self.0.iter().nth_back(1)
    }

    /// Checks the configuration that a node has, and records it if its epoch is new.
    pub fn note(&mut self, node: usize, configuration: &Configuration) -> Result<(), Failure> {
        let wrong = if configuration.epoch > self.newest().epoch {
            let wrong = wrong_step(self.newest(), configuration);
            self.0.push(configuration.clone());
            wrong
        } else {
            (!self.0.contains(configuration)).then_some("is not the one that was chosen")
        };
        wrong.map_or(Ok(()), |wrong| {
            Err(failure(&format!(
                "the map of epoch {} that n{node} has {wrong}",
                configuration.epoch
            )))
        })
    }
}

pub fn failure(detail: &str) -> Failure {
    Failure::new(Kind::Safety, ORACLE, detail)
}

fn wrong_step(before: &Configuration, configuration: &Configuration) -> Option<&'static str> {
    let is_back = |member: &Member| before.get(member.id).is_none() && member.id.0 < before.next_id;
    let keeps_all = before.members.iter().all(|member| configuration.get(member.id).is_some());
    let is_last =
        before.stage == Stage::Joint && configuration.voters().eq(before.those(Member::stays));
    if configuration.stage == Stage::Rescued {
        None
    } else if configuration.epoch != before.epoch + 1 {
        Some("skips an epoch")
    } else if configuration.next_id < before.next_id || configuration.members.iter().any(is_back) {
        Some("gives an id again")
    } else if is_last || (keeps_all && configuration.voters().eq(before.voters())) {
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
        let first = Configuration::first(vec![address(1)]);
        let add = |port| Change::Add(address(port)).apply(&first, |_| true).ok().flatten();
        let (added, other) = (add(2).expect("new"), add(3).expect("new"));
        let (joint, last) = (added.advanced(), added.advanced().advanced());
        let wrong = |all: &[&Configuration]| {
            let mut configurations = Configurations::new(first.clone());
            let failure =
                all.iter().find_map(|configuration| configurations.note(0, configuration).err());
            failure.map(|failure| failure.detail).unwrap_or_default()
        };
        assert_eq!(wrong(&[&added, &joint, &first, &last, &joint]), "");
        assert!(wrong(&[&added, &other]).contains("not the one"));
        assert!(wrong(&[&joint]).contains("skips"));
        assert!(wrong(&[&added, &Configuration { epoch: 3, ..last }]).contains("no joint map"));
        assert!(wrong(&[&added, &Configuration { epoch: 3, ..first.clone() }]).contains("again"));
    }
}
