//! An ACL file whose copies change at different times, and the checks of U5 and U6.
//!
//! The file has one user, whose key pattern is the number of changes so far. No client deletes users if it changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use base::shards::{Catalog, is_user};
use data::acl::AclFile;

use crate::case::Config;

pub(super) const FILE_USER: &str = "declared";

#[derive(Debug, Default)]
pub(super) struct AclFiles {
    /// The file after each number of changes.
    pub(super) contents: Vec<AclFile>,
    /// The newest committed users.
    pub(super) users: Arc<Catalog>,
    /// Whether the first shard has started from older disks, or its logs have diverged. It then no longer knows which
    /// contents it has applied.
    pub(super) is_rolled_back: bool,
    /// The contents that have been in force.
    applied: BTreeSet<usize>,
    /// The contents that leaders have proposed, by the number of their users. Several may be committed in one turn.
    proposed: BTreeMap<u64, usize>,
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

    pub(super) fn on_proposed(&mut self, users: &Catalog) {
        self.proposed.extend(self.content_of(users).map(|content| (users.number, content)));
    }

    pub(super) fn on_committed(&mut self, users: &Arc<Catalog>) -> Result<(), String> {
        let (before, name) =
            (std::mem::replace(&mut self.users, Arc::clone(users)), FILE_USER.as_bytes());
        let next = self.content_of(users).ok_or("the user of the file is missing")?;
        let mut last = self.content_of(&before);
        for (_, between) in self.proposed.range(before.number + 1..users.number) {
            if !self.applied.contains(between) {
                last = last.min(Some(*between));
            }
        }
        let is_new = self.applied.insert(next);
        if !is_new && Some(next) < last {
            return Err(format!("content {next} of the ACL file has come back"));
        }
        let is_lost = |key: &[u8]| is_user(key) && users.value(key).is_none();
        if self.contents.len() > 1
            && before.version(name) == users.version(name)
            && before.entries.keys().any(|key| is_lost(key))
        {
            return Err("a user was deleted, although the ACL file is unchanged".into());
        }
        Ok(())
    }

    fn content_of(&self, users: &Catalog) -> Option<usize> {
        let name = FILE_USER.as_bytes();
        self.contents.iter().position(|it| it.rules(name) == users.value(name))
    }
}
