//! ACL, and the password of the default user.

use crate::{
    client::{
        executor::{Executor, fail},
        list,
    },
    conn::{Connection, Done},
    peers::NO_PEER_MET,
};
use base::{
    proto::{Args, reply::ReplyWriter},
    record::Db,
};
use data::{
    acl::{DEFAULT_USER, Denial, User, Users},
    command::{
        AclAsk, CommandError, Spec,
        op::{Action, Answer, Op},
    },
};

const LOCKS_OUT: &str = "ERR this would leave no user who can log in and run ACL SETUSER, and users outlive a \
    restart; first create one, as in ACL SETUSER admin on >password ~* +@all";

impl Executor<'_> {
    pub(super) fn acl(&mut self, db: u8, ask: AclAsk<'_>, reply: &mut ReplyWriter<'_>) -> Done {
        let users = &self.accounts.users;
        match ask {
            AclAsk::DelUser(names) => return self.delete_users(names, reply),
            AclAsk::DryRun { user, request } => dry_run(users, db, user, request, reply),
            AclAsk::GenPass(digits) => reply.bulk(self.accounts.passwords.next(digits).as_bytes()),
            AclAsk::GetUser(name) => match users.get(name) {
                Some(user) => user.show(reply),
                None => reply.null(),
            },
            AclAsk::List => {
                reply.array(users.iter().len());
                users.lines().for_each(|line| reply.bulk(&line));
            }
            AclAsk::Log(count) => self.observer.acl_log.show(self.now.wall_ms, count, reply),
            AclAsk::LogReset => {
                self.observer.acl_log.clear();
                reply.ok();
            }
            AclAsk::SetUser { user, rules } => return self.set_user(user, rules.iter(), reply),
            AclAsk::Stored => {
                reply.ok();
                return Done::Now(self.all_durable());
            }
            AclAsk::Users => {
                reply.array(users.iter().len());
                users.iter().for_each(|user| reply.bulk(user.name()));
            }
        }
        Done::Now(None)
    }

    /// Creates or changes a user, and sends the result to all nodes.
    pub(super) fn set_user<'a>(
        &mut self,
        name: &[u8],
        rules: impl IntoIterator<Item = &'a [u8]>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let held = self.accounts.users.get(name);
        let mut user = held.map_or_else(|| User::new(name), |user| (**user).clone());
        if let Err(wrong) = user.apply(rules) {
            return fail(format_args!("ERR {wrong}"), reply);
        }

        if let Some(refusal) = self.users_refusal(|other| other == name, Some(&user)) {
            refusal.write(reply);
            return Done::Now(None);
        }
        let answer = self.local(Db::USERS, &Op::set(name, &user.rules()));
        if matches!(answer, Answer::Ok) {
            // The next request of the connection may need the change.
            self.accounts.users.put(user);
            self.observer.settings.has_password = self.accounts.has_password();
        }
        answer.write(reply);
        Done::Now(self.all_durable())
    }

    fn delete_users(&mut self, names: Args<'_>, reply: &mut ReplyWriter<'_>) -> Done {
        if names.iter().any(|name| name == DEFAULT_USER) {
            return fail("ERR The 'default' user cannot be removed", reply);
        }
        if let Some(refusal) =
            self.users_refusal(|name| names.iter().any(|gone| gone == name), None)
        {
            refusal.write(reply);
            return Done::Now(None);
        }
        let mut deleted = 0;
        // The records of scripts have a zero in their keys.
        for name in names.iter().filter(|name| !name.contains(&0)) {
            match self.local(Db::USERS, &Op::new(name, Action::Delete)) {
                Answer::Integer(count) => {
                    self.accounts.users.remove(name);
                    deleted += count;
                }
                refusal => {
                    refusal.write(reply);
                    return Done::Now(None);
                }
            }
        }
        reply.integer(deleted);
        Done::Now(self.all_durable())
    }

    /// The error if the users that `goes` names may not be replaced by `new`.
    fn users_refusal(
        &self,
        goes: impl Fn(&[u8]) -> bool,
        new: Option<&User>,
    ) -> Option<Answer<'static>> {
        let (users, by_certificate) =
            (&self.accounts.users, self.accounts.access.asks_certificates);
        // Who is still connected after a lock-out may do anything that leads back.
        let locks_out = users.would_lock_out(goes, new, by_certificate)
            && !users.would_lock_out(|_| false, None, by_certificate);
        self.change_refusal().or_else(|| locks_out.then(|| Answer::Error(LOCKS_OUT.into())))
    }

    /// The error if this node makes no change of users and no flush now.
    pub(super) fn change_refusal(&self) -> Option<Answer<'static>> {
        let unmet = || Answer::Error(NO_PEER_MET.into());
        self.peers.refusal().or_else(|| self.accounts.admission.refuses_changes().then(unmet))
    }

    /// CONFIG SET requirepass: the password of the default user; none if it is empty.
    pub(super) fn set_password(&mut self, password: &[u8], reply: &mut ReplyWriter<'_>) -> Done {
        let word = [b">", password].concat();
        let rule: &[u8] = if password.is_empty() { b"nopass" } else { &word };
        self.set_user(DEFAULT_USER, [b"resetpass", rule], reply)
    }

    pub(super) fn note_denial(&mut self, client: &Connection, denial: Denial) {
        let mut text = String::new();
        list::line(
            &mut text,
            self.now,
            (self.link, true, list::State::Usual),
            client,
            &self.client_info,
        );
        self.observer.deny(self.now, denial, text);
    }
}

/// ACL DRYRUN.
fn dry_run(users: &Users, db: u8, name: &[u8], request: Args<'_>, reply: &mut ReplyWriter<'_>) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let Some(user) = users.get(name) else {
        return reply.error(format_args!("ERR User '{}' not found", text(name)));
    };
    let called = match Spec::of(request) {
        Ok(called) => called,
        Err(error @ CommandError::Arity { .. }) => return reply.error(error),
        Err(_) => {
            let command = text(request.get(0).unwrap_or_default());
            return reply.error(format_args!("ERR Command '{command}' not found"));
        }
    };
    match user.check(called, request, db) {
        Ok(()) => reply.ok(),
        Err(denied) => {
            let denied = denied.explain(called);
            reply.bulk(format!("User {} has no permissions to {denied}", text(name)).as_bytes());
        }
    }
}
