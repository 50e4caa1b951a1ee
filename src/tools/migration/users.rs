//! Reads the ACL users of the source, and copies them together with `notify-keyspace-events` (`--copy-users`).
//!
//! Nobody is locked out of the cluster, because the copy never changes `default`, nor an existing user who may manage
//! users. The user of this program is one of those.

use std::collections::BTreeMap;

use client::{ConnectOptions, Remote, Target, Value, elements};
use data::{
    acl::{DEFAULT_USER, User},
    messages::Events,
};
use tool::{
    Failure,
    output::{display_key, escape_controls, warn},
};

pub(crate) const EVENTS: &str = "notify-keyspace-events";
pub(crate) const ACL_LIST: [&str; 2] = ["ACL", "LIST"];

/// The rules of users by name, as ACL LIST shows them.
#[derive(Default)]
pub(crate) struct Users(BTreeMap<Vec<u8>, Result<Vec<u8>, Conflict>>);

/// The primaries of a cluster have different rules for a user.
#[derive(PartialEq, Eq)]
struct Conflict;

/// What became of each user and of the setting, as (name, outcome).
pub(crate) type Copied = Vec<(String, &'static str)>;

impl Users {
    /// Adds the users in a reply to ACL LIST.
    pub(crate) fn add(&mut self, list: &Value) {
        for line in elements(list).iter().filter_map(Value::text) {
            let mut words = line.splitn(3, |byte| *byte == b' ').skip(1);
            let Some(name) = words.next() else { continue };
            let rules = Ok(words.next().unwrap_or_default().to_vec());
            let other = self.0.get(name).filter(|other| **other != rules);
            self.0.insert(name.to_vec(), if other.is_some() { Err(Conflict) } else { rules });
        }
    }

    /// Returns each name with the user that a node would make of the rules, or with the reason why it would not.
    pub(crate) fn parsed(&self) -> impl Iterator<Item = (&[u8], Result<User, String>)> {
        self.0.iter().map(|(name, rules)| {
            let Ok(rules) = rules else {
                return (name.as_slice(), Err("the primaries have different rules".to_owned()));
            };
            let mut user = User::new(name);
            let applied = user.apply(words(rules)).map_err(escape_controls);
            (name.as_slice(), applied.map(|()| user))
        })
    }
}

/// Returns the arguments of ACL SETUSER that replace all rules of a user.
pub(crate) fn words(rules: &[u8]) -> impl Iterator<Item = &[u8]> {
    [b"reset".as_slice()].into_iter().chain(rules.split(|byte| *byte == b' '))
}

/// Copies the users of all `primaries` to `target`. If one of them is unfit, nothing is changed.
pub(crate) fn copy(
    primaries: &[Target],
    options: &ConnectOptions,
    target: &mut Remote,
) -> Result<Copied, Failure> {
    let mut copied = Copied::new();
    let (users, events) = read(primaries, options, &mut copied)?;
    let mut present = Users::default();
    present.add(&target.call(&ACL_LIST)?);
    let present =
        BTreeMap::from_iter(present.parsed().filter_map(|(name, it)| Some((name, it.ok()?))));
    let own = target.call(&["ACL", "WHOAMI"])?;
    if !own.text().and_then(|own| present.get(own)).is_some_and(|own| own.is_administrator(true)) {
        let text = format!("the user for {} may not run ACL SETUSER", target.address);
        return Err(Failure::Refused(text).and("nothing was copied"));
    }
    let mut changes = Vec::new();
    for (name, user) in users.parsed() {
        let (shown, old) = (display_key(name), present.get(name));
        let outcome = match user {
            Ok(user) if old == Some(&user) => "unchanged",
            _ if name == DEFAULT_USER => {
                warn(format_args!(
                    "the user default keeps its password and rules, which differ from the source's; if the \
                     application logs in as default, give it the cluster's password or a user of its own"
                ));
                "kept"
            }
            _ if old.is_some_and(|old| old.is_administrator(true)) => {
                warn(format_args!(
                    "the user {shown} is not replaced, because it administers the cluster; to copy it, delete it first"
                ));
                "kept"
            }
            Ok(user) => {
                changes.push((name, user.rules()));
                if old.is_some() { "replaced" } else { "created" }
            }
            Err(why) => {
                let text = format!("the user {shown} can't be copied: {why}");
                return Err(Failure::Refused(text).and("nothing was copied"));
            }
        };
        copied.push((format!("user {shown}"), outcome));
    }
    // The setting comes first, because the permission for it is the only one that has not been checked.
    if !events.is_empty() {
        target.call(&["CONFIG", "SET", EVENTS, &events])?;
        copied.push((format!("{EVENTS} {events}"), "set"));
    }
    for (name, rules) in &changes {
        let command = [b"ACL".as_slice(), b"SETUSER", name];
        target.call(&Vec::from_iter(command.into_iter().chain(words(rules))))?;
    }
    Ok(copied)
}

/// Describes what `--strict` fails on. That excludes the user `default`, which is never copied.
pub(crate) fn skipped(copied: &[(String, &str)]) -> Vec<String> {
    let missed =
        copied.iter().filter(|(what, outcome)| *outcome == "kept" && what != "user default");
    missed.map(|(what, _)| format!("{what} is not copied")).collect()
}

/// Returns the users of all primaries, and the letters of `notify-keyspace-events` that any of them has. If a primary
/// does not show that setting, this is recorded in `copied`.
fn read(
    primaries: &[Target],
    options: &ConnectOptions,
    copied: &mut Copied,
) -> Result<(Users, String), Failure> {
    let (mut users, mut events) = (Users::default(), String::new());
    for primary in primaries {
        let mut source = Remote::open(primary, options)?;
        users.add(&source.call(&ACL_LIST)?);
        match source.setting(EVENTS)? {
            Ok(letters) => {
                let new = String::from_iter(letters.chars().filter(|it| !events.contains(*it)));
                events += &new;
            }
            Err(why) => {
                warn(format_args!("{EVENTS} is not copied, because {why}"));
                copied.push((EVENTS.to_owned(), "kept"));
            }
        }
    }
    if Events::parse(events.as_bytes()).is_none() {
        let text = format!("{EVENTS} is {events:?}, and quorate lacks one of these classes");
        return Err(Failure::Refused(text).and("nothing was copied"));
    }
    Ok((users, events))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_unfit_if_its_rules_are_unknown_or_differ_between_primaries() {
        let list = |lines: &[&str]| {
            Value::Array(lines.iter().map(|line| Value::Bulk(line.as_bytes().to_vec())).collect())
        };
        let mut users = Users::default();
        users.add(&list(&["user a on nopass (~k* +get)", "user b on", "user c on +graph.query"]));
        users.add(&list(&["user a on nopass (~k* +get)", "user b off"]));
        users.add(&list(&["user b off"]));
        let fit = Vec::from_iter(users.parsed().map(|(_, user)| user.is_ok()));
        assert_eq!(fit, [true, false, false]);
    }
}
