//! An ACL file whose copies change at different times, and the checks of U5 and U6.
//!
//! The file has one user, whose key pattern is the number of changes so far. No client deletes users in such a case.

use std::{collections::BTreeSet, sync::Arc};

use base::shards::{Catalog, is_user};
use data::acl::AclFile;

use super::World;
use crate::{
    case::Config,
    oracle::{Failure, Kind},
};

pub(super) const FILE_USER: &str = "declared";

#[derive(Debug, Default)]
pub(super) struct AclFiles {
    /// The file after each number of changes.
    contents: Vec<AclFile>,
    /// The newest committed users.
    users: Arc<Catalog>,
    /// The contents that have been in force.
    applied: BTreeSet<usize>,
}

impl AclFiles {
    pub(super) fn new(config: &Config) -> Self {
        let changes = config.acl_file_changes_ms.iter().map(Vec::len).max().unwrap_or(0);
        let content = |number| {
            let text = format!("user {FILE_USER} ~{number}");
            AclFile::parse(&text, |_| Err(String::new())).expect("it is valid")
        };
        Self { contents: (0..=changes).map(content).collect(), ..Self::default() }
    }

    fn on_committed(&mut self, users: &Arc<Catalog>) -> Result<(), String> {
        let (before, name) =
            (std::mem::replace(&mut self.users, Arc::clone(users)), FILE_USER.as_bytes());
        let number = |users: &Catalog| {
            self.contents.iter().position(|it| it.rules(name) == users.value(name))
        };
        let (last, next) =
            (number(&before), number(users).ok_or("the user of the file is missing")?);
        let is_new = self.applied.insert(next);
        if !is_new && Some(next) < last {
            return Err(format!("content {next} of the ACL file has come back"));
        }
        let is_lost = |key: &[u8]| is_user(key) && users.value(key).is_none();
        if before.version(name) == users.version(name)
            && before.entries.keys().any(|key| is_lost(key))
        {
            return Err("a user was deleted, although the ACL file is unchanged".into());
        }
        Ok(())
    }
}

impl World<'_> {
    /// Returns what a node's copy of the file holds now.
    pub(super) fn acl_file(&self, id: usize) -> Option<AclFile> {
        let times = self.case.config.acl_file_changes_ms.get(id)?;
        let changes = times.iter().filter(|ms| **ms <= self.net.now_us / 1000).count();
        self.acl_files.contents.get(changes).cloned()
    }

    /// Checks the users of a node after its turn, if they are the newest committed ones.
    pub(super) fn check_acl_file(&mut self, id: usize) -> Result<(), Failure> {
        let Some(node) = &self.hosts[id].node else { return Ok(()) };
        let users = &node.store().strong.users().catalog;
        if self.case.config.acl_file_changes_ms.is_empty()
            || self.disaster_loss.last_start_us().is_some()
            || users.number != node.claims().users_stamp()
            || users.number <= self.acl_files.users.number
        {
            return Ok(());
        }
        self.acl_files
            .on_committed(users)
            .map_err(|why| Failure::new(Kind::Safety, "acl file", &why))
    }
}
