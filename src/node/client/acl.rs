//! The ACL command, and `CONFIG SET requirepass`.

use crate::{
    capacity::disk::Fullness,
    client::{
        executor::Executor,
        inquiry::About,
        keeper::{Change, Keeper},
        list,
    },
    conn::{Connection, Done, Ticket},
};
use base::{
    proto::{Args, reply::ReplyWriter},
    record::KEY_SIZE_MAX,
};
use data::{
    acl::{DEFAULT_USER, Denial, Users},
    command::{AclAsk, CommandError, Spec, op::Answer},
};

impl Executor<'_> {
    pub(super) fn acl(
        &mut self,
        (db, ticket): (u8, Ticket),
        ask: AclAsk<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let users = &self.accounts.users;
        match ask {
            AclAsk::DelUser(names) => {
                let change = Change::DeleteUsers(names.iter().map(Box::from).collect());
                return self.change_users(ticket, change, reply);
            }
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
            AclAsk::SetUser { user, .. } if user.len() > KEY_SIZE_MAX => {
                reply
                    .error(format_args!("ERR the name of a user has at most {KEY_SIZE_MAX} bytes"));
            }
            AclAsk::SetUser { user, rules } => {
                let (name, rules) = (user.into(), rules.iter().map(Box::from).collect());
                return self.change_users(ticket, Change::SetUser { name, rules }, reply);
            }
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

    pub(super) fn keeper(&mut self) -> Keeper<'_> {
        Keeper {
            now: self.now,
            accounts: self.accounts,
            scripts: self.scripts,
            replica: self.replica,
            peers: self.peers,
            settings: &mut self.observer.settings,
            stores_scripts: self.capacity.disk.space.fullness < Fullness::Full,
        }
    }

    /// Whether the cluster has several shards, so that the leader of the first shard makes all changes to users and
    /// scripts.
    pub(super) fn has_several_shards(&self) -> bool {
        self.accounts.roster().is_some() || self.replica.store.strong.sharded().is_some()
    }

    fn change_users(
        &mut self,
        ticket: Ticket,
        change: Change,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        if self.has_several_shards() {
            return self.inquire_alone(ticket, About::Change(change));
        }
        let answer = self.keeper().carry_out(&change, usize::MAX);
        answer.write(reply);
        Done::Now(if matches!(answer, Answer::Error(_)) { None } else { self.all_durable() })
    }

    /// Returns the error to reply with if this node currently refuses user changes and flushes.
    pub(super) fn change_refusal(&self) -> Option<Answer<'static>> {
        self.accounts.change_refusal(self.peers)
    }

    /// CONFIG SET requirepass: sets the password of the default user. An empty password means that none is needed.
    pub(super) fn set_password(
        &mut self,
        ticket: Ticket,
        password: &[u8],
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let word = [b">", password].concat();
        let rule: &[u8] = if password.is_empty() { b"nopass" } else { &word };
        let rules = [b"resetpass", rule].map(Box::from).into();
        self.change_users(ticket, Change::SetUser { name: DEFAULT_USER.into(), rules }, reply)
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

/// Runs ACL DRYRUN.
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
