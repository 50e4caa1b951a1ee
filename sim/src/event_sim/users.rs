//! Users: in the end all nodes know the same ones, and each as somebody has set it.

use super::World;
use crate::{
    case::Op,
    history::Outcome,
    oracle::{Failure, Kind},
};

impl World<'_> {
    /// Whether the nodes that are up hold clients to the same rules.
    pub(super) fn agrees_on_users(&self) -> bool {
        let mut users = self.members().map(|(_, node)| node.users());
        let first = users.next();
        users.all(|users| Some(users) == first)
    }

    /// What is wrong with the users that nodes know, if anything.
    pub(super) fn wrong_users(&self, settled: bool) -> Option<Failure> {
        if settled && !self.agrees_on_users() {
            let known = self.users().map(|(id, known)| format!("n{id} knows {known:?}"));
            let detail = known.collect::<Vec<_>>().join("; ");
            return Some(Failure::new(Kind::Liveness, "users", &detail));
        }
        let set = |line: &str| {
            self.history.iter().any(|entry| match &entry.op {
                Op::SetUser { user, keys } if entry.outcome != Outcome::Refused => {
                    line.starts_with(&format!("user {user} "))
                        && line.contains(&format!("~{keys} "))
                }
                _ => false,
            })
        };
        for (id, known) in self.users() {
            let strange =
                known.iter().find(|line| !line.starts_with("user default ") && !set(line));
            if let Some(line) = strange {
                let detail = format!("n{id} has '{line}', which nobody has set");
                return Some(Failure::new(Kind::Safety, "users", &detail));
            }
        }
        None
    }

    fn users(&self) -> impl Iterator<Item = (usize, Vec<String>)> {
        let hosts = self.hosts.iter().enumerate();
        hosts.filter_map(|(id, host)| {
            let users = host.node.as_ref()?.users();
            Some((
                id,
                users.iter().map(|line| String::from_utf8_lossy(line).into_owned()).collect(),
            ))
        })
    }
}
