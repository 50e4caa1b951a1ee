//! What ACL SETUSER, ACL DELUSER and ACL LOAD do to the users of a cluster.

use std::fmt;

use super::{
    file::AclFile,
    file_history::FileHistory,
    file_password::{following_password_file, follows_after, follows_password_file},
    user::User,
    users::DEFAULT_USER,
};
use crate::command::op::Answer;
use base::shards::{CATALOG_SIZE_MAX, Catalog, USERS_SIZE_MAX, is_user};

const LOCKS_OUT: &str = "ERR this would leave no user who can log in and run ACL SETUSER, and users outlive a \
    restart; first create one, as in ACL SETUSER admin on >password ~* +@all";

/// The key of the entry with the rules that the ACL file in force has for the default user. It is the creation key of a
/// name that no user can have, so it is copied wherever the users are.
const DEFAULT_LINE_KEY: &[u8] = b"default line\0";

/// A change of users that a client has requested.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Edit {
    Delete(Vec<Box<[u8]>>),
    Load(AclFile),
    Set { name: Box<[u8]>, rules: Vec<Box<[u8]>> },
}

/// Prints no fields, because ACL rules may contain passwords.
impl fmt::Debug for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Edit")
    }
}

/// What an [`Edit`] is applied to.
#[derive(Clone, Copy, Debug)]
pub struct EditTarget<'a> {
    pub users: &'a Catalog,
    /// The rules of the default user while it has no entry.
    pub initial: &'a [u8],
    /// Whether clients can log in with a certificate.
    pub by_certificate: bool,
    pub is_sharded: bool,
}

/// The name of a user and its new rules, or `None` if it is deleted.
pub type Update<'a> = (&'a [u8], Option<Vec<u8>>);

impl Edit {
    /// Returns the users that change.
    ///
    /// # Errors
    /// The error reply, if a rule is invalid, or if the edit would exceed a limit or lock everybody out.
    pub fn updates<'a>(&'a self, target: &EditTarget<'a>) -> Result<Vec<Update<'a>>, String> {
        match self {
            Self::Delete(names) => target.delete(names),
            Self::Load(file) => {
                let (mut updates, mut history) =
                    (target.replace(file)?, FileHistory::of(target.users));
                history.on_loaded(file.digest());
                updates.push((FileHistory::KEY, Some(history.encode())));
                Ok(updates)
            }
            Self::Set { name, rules } => Ok(vec![(name, Some(target.set(name, rules)?))]),
        }
    }

    /// Returns the reply to an edit that has changed `count` users.
    #[must_use]
    pub const fn answer(&self, count: usize) -> Answer<'static> {
        match self {
            Self::Delete(_) => Answer::Integer(count as i64),
            Self::Load(_) | Self::Set { .. } => Answer::Ok,
        }
    }
}

impl<'a> EditTarget<'a> {
    /// Returns the updates after which the users are those of `file`. If the file has no line for the default user,
    /// that user only loses the passwords of an earlier line. No administrator need remain, because the file can be
    /// changed again.
    ///
    /// # Errors
    /// The error reply, if the users would exceed their limit.
    pub fn replace(&self, file: &'a AclFile) -> Result<Vec<Update<'a>>, String> {
        let is_dropped =
            |name: &&[u8]| is_user(name) && *name != DEFAULT_USER && file.rules(name).is_none();
        let dropped = self.users.entries.keys().map(|name| &**name).filter(is_dropped);
        let changed = file.users().filter(|(name, rules)| self.users.value(name) != Some(rules));
        let mut updates = Vec::from_iter(dropped.map(|name| (name, None)));
        updates.extend(changed.map(|(name, rules)| (name, Some(rules.to_vec()))));
        updates.extend(self.follow_default_line(file));
        let (mut before, mut after) = (0, 0);
        for (name, rules) in &updates {
            before += self.users.value(name).map_or(0, |rules| Catalog::user_size(name, rules));
            after += rules.as_ref().map_or(0, |rules| Catalog::user_size(name, rules));
        }
        self.check_growth(after.saturating_sub(before))?;
        Ok(updates)
    }

    /// Returns the updates that record the file's line for the default user, or that follow from its removal. A default
    /// user that is left without a password follows the password file again.
    fn follow_default_line(&self, file: &AclFile) -> Vec<Update<'a>> {
        let (earlier, line) = (self.users.value(DEFAULT_LINE_KEY), file.rules(DEFAULT_USER));
        let mut updates = Vec::new();
        if earlier != line {
            updates.push((DEFAULT_LINE_KEY, line.map(<[u8]>::to_vec)));
        }
        let has_own = self.users.value(DEFAULT_USER).is_some_and(|it| !follows_password_file(it));
        if let Some(earlier) = earlier.filter(|_| line.is_none() && has_own)
            && let Ok(earlier) = User::with_rules(DEFAULT_USER, earlier)
        {
            let mut user = self.user(DEFAULT_USER);
            let had_any = !user.passwords.is_empty();
            user.passwords.retain(|hash| !earlier.passwords.contains(hash));
            let follows = user.passwords.is_empty() && (had_any || earlier.takes_any_password());
            let rules = if follows { following_password_file(&user.rules()) } else { user.rules() };
            updates.push((DEFAULT_USER, Some(rules)));
        }
        updates
    }

    fn set(&self, name: &[u8], rules: &[Box<[u8]>]) -> Result<Vec<u8>, String> {
        let mut user = self.user(name);
        user.apply(rules.iter().map(|rule| &**rule)).map_err(|wrong| format!("ERR {wrong}"))?;
        if !user.is_administrator(self.by_certificate) && self.are_last_administrators(&[name]) {
            return Err(LOCKS_OUT.into());
        }
        let followed = self.users.value(name).is_none_or(follows_password_file);
        let follows = follows_after(name, followed, rules.iter().map(|rule| &**rule));
        let rules = if follows { following_password_file(&user.rules()) } else { user.rules() };
        let size_before = self.users.value(name).map_or(0, |rules| name.len() + rules.len());
        self.check_growth((name.len() + rules.len()).saturating_sub(size_before))?;
        Ok(rules)
    }

    fn check_growth(&self, growth: usize) -> Result<(), String> {
        let (condition, limit) = if self.is_sharded {
            ("with several shards ", CATALOG_SIZE_MAX)
        } else {
            ("", USERS_SIZE_MAX)
        };
        if growth > limit.saturating_sub(self.users.size()) {
            let mib = limit >> 20;
            return Err(format!(
                "ERR {condition}the rules of all users may take {mib} MiB; delete some users"
            ));
        }
        Ok(())
    }

    fn delete<'n>(&self, names: &'n [Box<[u8]>]) -> Result<Vec<Update<'n>>, String> {
        let mut names = Vec::from_iter(names.iter().map(|name| &**name));
        if names.contains(&DEFAULT_USER) {
            return Err("ERR The 'default' user cannot be removed".into());
        }
        names.retain(|name| is_user(name) && self.users.value(name).is_some());
        names.sort_unstable();
        names.dedup();
        if self.are_last_administrators(&names) {
            return Err(LOCKS_OUT.into());
        }
        Ok(names.into_iter().map(|name| (name, None)).collect())
    }

    /// Returns a user, which is a new one if it does not exist or has rules of a later release.
    fn user(&self, name: &[u8]) -> User {
        let rules =
            self.users.value(name).or_else(|| (name == DEFAULT_USER).then_some(self.initial));
        let read = |rules| User::with_rules(name, rules).ok();
        let Some((user, rules)) = rules.and_then(read).zip(rules) else { return User::new(name) };
        match (name == DEFAULT_USER).then_some(self.initial).and_then(read) {
            Some(initial) => user.with_file_password(rules, &initial),
            None => user,
        }
    }

    /// Whether only users among the sorted `names` can change users. If nobody can, a client that is still connected
    /// may make any change, so that it can restore access.
    fn are_last_administrators(&self, names: &[&[u8]]) -> bool {
        let is_administrator = |name: &[u8]| self.user(name).is_administrator(self.by_certificate);
        let all = [DEFAULT_USER].into_iter().chain(self.users.entries.keys().map(|name| &**name));
        let mut others = all.filter(|name| is_user(name) && names.binary_search(name).is_err());
        names.iter().copied().any(is_administrator) && !others.any(is_administrator)
    }
}
