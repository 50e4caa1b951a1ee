//! Compares and copies the users and the cluster-wide settings.

use std::collections::{BTreeMap, BTreeSet};

use client::{LeaderClient, Remote, Value, text_field};
use data::acl::{DEFAULT_USER, User, following_password_file};
use tool::{Failure, output::display_key};

use super::request::send;
use crate::users::{self, ACL_LIST, EVENTS, Users};

const QUESTIONS: [&[&str]; 3] =
    [&ACL_LIST, &["CONFIG", "GET", EVENTS], &["INFO", "clients", "strong"]];

/// The users and settings of one side.
pub(crate) struct Accounts {
    users: BTreeMap<Vec<u8>, User>,
    /// Whether the default user's password comes from the nodes' `password-file`.
    follows_password_file: bool,
    events: String,
    /// Whether the [numbers 1 and 2](client::numbers) are open. They can't be closed again.
    has_open_numbers: bool,
}

impl Accounts {
    pub(crate) fn of_source(source: &mut Remote) -> Result<Self, Failure> {
        let [list, events, info] = QUESTIONS;
        let (list, events) = (source.call(list)?, source.request(events)?);
        // Redis before 7.0 takes only one section, and managed ones have no CONFIG. Only their users are compared.
        let info = source.request(info)?;
        if let Some(why) = events.error().filter(|_| info.info_field("strong_databases").is_some())
        {
            return Err(Failure::Remote(source.refusal(QUESTIONS[1], why)));
        }
        Self::parse(&list, &events, &info)
    }

    pub(crate) fn of_target(target: &mut LeaderClient<'_>) -> Result<Self, Failure> {
        let [list, events, info] = QUESTIONS;
        Self::parse(&send(target, list)?, &send(target, events)?, &send(target, info)?)
    }

    fn parse(list: &Value, events: &Value, info: &Value) -> Result<Self, Failure> {
        let (mut listed, mut users) = (Users::default(), BTreeMap::new());
        listed.add(list);
        for (name, user) in listed.parsed() {
            let unfit = |why| format!("the user {} can't be copied: {why}", display_key(name));
            users.insert(name.to_vec(), user.map_err(|why| Failure::Remote(unfit(why)))?);
        }
        Ok(Self {
            users,
            follows_password_file: matches!(
                info.info_field("default_user_stored"),
                Some("0" | "rules")
            ),
            events: text_field(events, EVENTS),
            has_open_numbers: info.info_field("strong_databases") == Some("all"),
        })
    }

    /// Returns the users that only one side has, or whose rules or passwords differ.
    pub(crate) fn differing_users<'a>(&'a self, other: &'a Self) -> BTreeSet<&'a [u8]> {
        let names = self.users.keys().chain(other.users.keys()).map(Vec::as_slice);
        names.filter(|name| self.users.get(*name) != other.users.get(*name)).collect()
    }

    /// Whether a standby has all that it takes from this source.
    pub(crate) fn are_at(&self, standby: &Self) -> bool {
        self.users_to_replace(standby).is_empty()
            && self.events == standby.events
            && (standby.has_open_numbers || !self.has_open_numbers)
    }

    /// A password file is a setting of its nodes, so two clusters that both use theirs keep them.
    fn users_to_replace<'a>(&'a self, standby: &'a Self) -> BTreeSet<&'a [u8]> {
        let mut names = self.differing_users(standby);
        if self.follows_password_file != standby.follows_password_file {
            names.insert(DEFAULT_USER);
        } else if let Some(own) =
            self.users.get(DEFAULT_USER).filter(|_| self.follows_password_file)
            && standby
                .users
                .get(DEFAULT_USER)
                .is_some_and(|it| it.clone().with_password_of(own) == *own)
        {
            names.remove(DEFAULT_USER);
        }
        names
    }

    /// Gives a standby these users and settings.
    pub(super) fn replace(&self, target: &mut LeaderClient<'_>) -> Result<(), Failure> {
        let old = Self::of_target(target)?;
        self.copy_users(self.users_to_replace(&old), target)?;
        if self.events != old.events {
            send(target, &["CONFIG", "SET", EVENTS, &self.events])?;
        }
        if self.has_open_numbers && !old.has_open_numbers {
            send(target, &["STRONGDATABASES", "all"])?;
        }
        Ok(())
    }

    /// Repeats at the target what has happened to the source's users since `earlier`. That leaves alone the users
    /// that the target does not have from the source, the default user, and the one that this program logs in as.
    pub(super) fn repeat_changes(
        &self,
        earlier: &Self,
        target: &mut LeaderClient<'_>,
    ) -> Result<(), Failure> {
        let mut names = self.differing_users(earlier);
        if !names.is_empty() {
            let (old, own) = (Self::of_target(target)?, send(target, &["ACL", "WHOAMI"])?);
            names.retain(|name| *name != DEFAULT_USER && Some(*name) != own.text());
            names.retain(|name| old.users.get(*name) == earlier.users.get(*name));
        }
        self.copy_users(names, target)
    }

    fn copy_users(
        &self,
        names: BTreeSet<&[u8]>,
        target: &mut LeaderClient<'_>,
    ) -> Result<(), Failure> {
        let mut changes = Vec::from_iter(names.into_iter().map(|it| (it, self.users.get(it))));
        // Administrators come first, because a cluster refuses to lose its last one.
        changes.sort_by_key(|(_, user)| !user.is_some_and(|user| user.is_administrator(true)));
        for (name, user) in changes {
            let follows = name == DEFAULT_USER && self.follows_password_file;
            let rules = user.map(User::rules);
            let rules = rules.map(|it| if follows { following_password_file(&it) } else { it });
            let verb = if rules.is_some() { b"SETUSER" } else { b"DELUSER" };
            let mut request = vec![b"ACL".as_slice(), verb, name];
            request.extend(rules.iter().flat_map(|rules| users::words(rules)));
            send(target, &request)?;
        }
        Ok(())
    }
}
