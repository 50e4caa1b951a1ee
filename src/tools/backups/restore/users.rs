//! Writes the users and settings of a backup to a running cluster, for `restore --to --with-users`.
//!
//! The restore can't lock itself out midway. Its permissions are checked before the first key is written, the users are
//! changed after the last key, and its own user is the very last change.

use std::{collections::BTreeMap, fmt};

use client::{Value, loader::Loader};
use data::acl::{User, following_password_file, follows_password_file};
use serde_json::{Value as Json, json};
use tool::{
    Failure,
    output::{display_key, escape_controls, warn},
};

use crate::backup::{Accounts, BackupFile, EVENTS, listed_users};

/// What happens to one user or setting.
struct Step {
    /// Like `user app`.
    subject: String,
    outcome: &'static str,
    /// Empty if nothing is changed.
    request: Vec<Vec<u8>>,
}

/// The changes, in the order in which they are made.
#[derive(Default)]
pub(super) struct UserPlan {
    steps: Vec<Step>,
    /// Whether the last step replaces the user that this program is logged in as.
    replaces_own: bool,
}

impl UserPlan {
    /// Returns the users that a cluster gets by starting from the backup, for a report.
    pub(super) fn of_new_cluster(accounts: &Accounts) -> Self {
        let step = |(name, _)| {
            let subject = format!("user {}", display_key(name));
            Step { subject, outcome: "created", request: Vec::new() }
        };
        Self { steps: accounts.users().map(step).collect(), replaces_own: false }
    }

    /// Compares the backup with the cluster. Fails if the cluster would not allow the changes.
    pub(super) fn make(backup: &BackupFile, loader: &mut Loader) -> Result<Self, Failure> {
        let (saved, keeps) = (&backup.contents.accounts, loader.pipeline.keeps_existing);
        let list = ask(loader, &[b"ACL", b"LIST"])?;
        let present: BTreeMap<_, _> =
            listed_users(&list).map(|(name, rules)| (name, replaced(name, rules).ok())).collect();
        let whoami = ask(loader, &[b"ACL", b"WHOAMI"])?;
        let own = whoami.text().unwrap_or_default();
        if !present.get(own).and_then(Option::as_ref).is_some_and(|own| own.is_administrator(true))
        {
            let own = display_key(own);
            return Err(Failure::Refused(format!("the user {own} may not run ACL SETUSER")));
        }
        let step = |subject, (exists, is_same), request| {
            let (outcome, request) = match (exists, is_same) {
                (_, true) => ("unchanged", Vec::new()),
                (true, false) if keeps => ("skipped", Vec::new()),
                (true, false) => ("overwritten", request),
                (false, false) => ("created", request),
            };
            Step { subject, outcome, request }
        };
        let setting = ask(loader, &[b"CONFIG", b"GET", EVENTS.as_bytes()])?;
        let old = setting.field(EVENTS).and_then(Value::text).unwrap_or_default();
        let new = saved.events().unwrap_or_default();
        let request = [b"CONFIG".as_slice(), b"SET", EVENTS.as_bytes(), new].map(<[u8]>::to_vec);
        let subject = format!("{EVENTS} \"{}\"", display_key(new));
        let mut steps = vec![step(subject, (!old.is_empty(), old == new), request.into())];
        let (own, others): (Vec<_>, Vec<_>) = saved.users().partition(|(name, _)| *name == own);
        for (name, rules) in others.iter().chain(&own) {
            let (subject, old) = (format!("user {}", display_key(name)), present.get(name));
            let user = replaced(name, rules).map_err(|why| {
                Failure::Refused(format!("the {subject} can't be restored: {why}"))
            })?;
            let (head, follows) =
                ([b"ACL".as_slice(), b"SETUSER", name, b"reset"], follows_password_file(rules));
            let rules = if follows { following_password_file(&user.rules()) } else { user.rules() };
            let words = head.into_iter().chain(rules.split(|byte| *byte == b' '));
            let state = (old.is_some(), old.and_then(Option::as_ref) == Some(&user));
            steps.push(step(subject, state, words.map(<[u8]>::to_vec).collect()));
        }
        let replaces_own =
            !own.is_empty() && steps.last().is_some_and(|last| !last.request.is_empty());
        Ok(Self { steps, replaces_own })
    }

    /// Makes the changes. After a failure the plan has only the steps that were carried out.
    /// `finish` is called as late as this program is sure to have its permissions.
    pub(super) fn apply(
        &mut self,
        loader: &mut Loader,
        finish: &mut dyn FnMut(&mut Loader) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut steps = std::mem::take(&mut self.steps);
        let own = steps.pop_if(|_| self.replaces_own);
        self.carry_out(steps, loader)?;
        finish(loader)?;
        self.carry_out(Vec::from_iter(own), loader)?;
        if let Some(Step { subject, .. }) = self.steps.last().filter(|_| self.replaces_own) {
            warn(format_args!(
                "the {subject}, which this command logged in as, now has the passwords and rules of the backup"
            ));
        }
        Ok(())
    }

    fn carry_out(&mut self, steps: Vec<Step>, loader: &mut Loader) -> Result<(), Failure> {
        for step in steps {
            if !step.request.is_empty() {
                ask(loader, &Vec::from_iter(step.request.iter().map(Vec::as_slice))).map_err(
                    |failure| {
                        Failure::Remote(format!(
                            "stopped at {}: {failure}\nTo restore the remaining users, use --only-users",
                            step.subject
                        ))
                    },
                )?;
            }
            self.steps.push(step);
        }
        Ok(())
    }

    pub(super) fn json(&self) -> Json {
        let told = |step: &Step| json!({ "name": step.subject, "outcome": step.outcome });
        self.steps.iter().map(told).collect()
    }
}

impl fmt::Display for UserPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.steps.iter().try_for_each(|step| writeln!(f, "{}: {}", step.subject, step.outcome))
    }
}

/// Returns the user that results when `reset` and these rules are applied.
fn replaced(name: &[u8], rules: &[u8]) -> Result<User, String> {
    User::with_rules(name, &[b"reset ", rules].concat()).map_err(escape_controls)
}

/// Sends a request, and fails if the reply is an error.
fn ask(loader: &mut Loader, request: &[&[u8]]) -> Result<Value, Failure> {
    let (reply, node) = (loader.pipeline.call(request), &loader.pipeline.node);
    match reply? {
        Value::Error(error) => {
            let command = Vec::from_iter(request.iter().take(2).map(|word| display_key(word)));
            let (command, error) = (command.join(" "), escape_controls(error));
            Err(Failure::Remote(format!("{node} refused {command}: {error}")))
        }
        reply => Ok(reply),
    }
}
