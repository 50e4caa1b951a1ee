//! Requests and ACL users: the request that changes users, and the second check of a request whose node had outdated
//! users (`docs/internals/users.md`).

use std::sync::Arc;

use super::{access::Tx, requests::Requests};
use crate::{
    acl::{AclFile, Denied, Edit, EditTarget, Review, User},
    command::{Selected, Spec, follow::NOT_FOLLOWING},
};
use base::{
    probe::{Mutant, planted},
    proto::{Args, Stored, reply::ReplyWriter},
    record::{
        Version,
        fields::{Body, Fields},
    },
    shards::Catalog,
};

const REVOKED: &str = "NOPERM the user was deleted, or no longer accepts this login";
const IS_STANDBY: &str = "READONLY a standby has the users of its source; change them there";
const LOG_IS_BEHIND: &str =
    "NOREPLICAS the leader is still recovering the users; nothing changed, try again";

/// An [`Edit`], with what the leader needs to know from the client's node.
#[derive(Clone, Debug)]
pub struct UserRequest {
    pub edit: Edit,
    /// Whether it comes from the feeder of a standby.
    pub is_copied: bool,
    /// When and at which node the client has asked.
    pub requested: Version,
    /// Whether clients can log in with a certificate.
    pub by_certificate: bool,
    /// The node's stamp and its initial default user. If the stamp is 0, also the users in the node's records, with
    /// which the log starts.
    pub known: Catalog,
}

impl UserRequest {
    /// Returns the words of the ACL command, with one more after the subcommand that holds the other fields. ACL
    /// LOAD takes no arguments, so it is sent as ACL SETUSER without a name.
    #[must_use]
    pub fn encode(&self) -> Stored {
        let mut header = Vec::new();
        let body = Body::of(&mut header).version(self.requested);
        let body = self.known.encode(body.flag(self.by_certificate).flag(self.is_copied));
        let (subcommand, name, rest) = match &self.edit {
            Edit::Delete(names) => (&b"DELUSER"[..], None, &names[..]),
            Edit::Load(file) => {
                file.encode(body);
                (&b"SETUSER"[..], None, &[][..])
            }
            Edit::Set { name, rules } => (&b"SETUSER"[..], Some(name), &rules[..]),
        };
        let mut words = Stored::default();
        [&b"ACL"[..], subcommand, &header].into_iter().for_each(|word| words.push_word(word));
        name.into_iter().chain(rest).for_each(|word| words.push_word(word));
        words.end_request();
        words
    }

    fn decode(args: Args<'_>) -> Option<Self> {
        let header = &mut Fields::of(args.get(2)?);
        let (requested, by_certificate, is_copied) =
            (header.version()?, header.flag()?, header.flag()?);
        let known = Catalog::decode(header)?;
        let words_from = |first| args.from(first).iter().map(Box::from).collect();
        let edit = match args.get(1)? {
            b"DELUSER" => Edit::Delete(words_from(3)),
            _ if is_load(args) => Edit::Load(AclFile::decode(header)?),
            _ => Edit::Set { name: args.get(3)?.into(), rules: words_from(4) },
        };
        Some(Self { edit, is_copied, requested, by_certificate, known })
    }

    /// Logs the change. Returns the new stamp, and the number of users that have changed.
    ///
    /// # Errors
    /// The error reply, if nothing has changed.
    pub fn run(&self, tx: &mut Tx<'_>) -> Result<(u64, usize), String> {
        tx.see_users();
        match (tx.following().standby_source().is_some(), self.is_copied) {
            (false, true) => return Err(NOT_FOLLOWING.into()),
            (true, false) => return Err(IS_STANDBY.into()),
            (false, false) | (true, true) => {}
        }
        let logged = Arc::clone(tx.users());
        if logged.number < self.known.number {
            return Err(LOG_IS_BEHIND.into());
        }
        let converts = logged.number == 0;
        let updates = self.edit.updates(&EditTarget {
            users: if converts { &self.known } else { &logged },
            initial: &self.known.initial,
            by_certificate: self.by_certificate,
            is_sharded: tx.is_sharded,
        })?;
        if converts && !planted(Mutant::ConvertsNoUsers) {
            tx.set_users(&self.known);
        }
        Ok((tx.update_users(&updates, self.requested), updates.len()))
    }
}

/// Whether the words of a [`UserRequest`] stand for ACL LOAD.
fn is_load(args: Args<'_>) -> bool {
    args.len() == 3
}

/// Runs a [`UserRequest`] of a batch. The reply is the list of the two results of [`UserRequest::run`]. With several
/// shards it is null, and the node must ask the leader of the first shard, which waits for the others.
pub(super) fn change(args: Args<'_>, tx: &mut Tx<'_>, reply: &mut ReplyWriter<'_>) {
    if tx.is_sharded {
        tx.see_users();
        return reply.null();
    }
    let Some(request) = UserRequest::decode(args) else { return reply.error("ERR syntax error") };
    match request.run(tx) {
        Ok((stamp, count)) => {
            reply.array(2);
            reply.integer(stamp as i64);
            reply.integer(count as i64);
        }
        Err(error) => reply.error(error),
    }
}

/// Returns the error for request `at` if its changed user may not make it.
#[cold]
pub(super) fn denial(requests: &Requests, at: usize, tx: &Tx<'_>) -> Option<String> {
    let metadata = &tx.peek_tables().metadata;
    match requests.context.credentials.review(|stamp| metadata.users_after(stamp)) {
        Review::Changed(user) => check_rules(requests, at, &user).err(),
        Review::Revoked => Some(REVOKED.into()),
        Review::Unchanged => None,
    }
}

/// Checks request `at`, and its commands if it is a transaction, against the rules of a user.
///
/// # Errors
/// The error reply, if the rules forbid it.
pub fn check_rules(requests: &Requests, at: usize, user: &User) -> Result<(), String> {
    let mut db = requests.context.db.number();
    for args in std::iter::once(requests.args(at)).chain(requests.commands(at)) {
        let Ok(mut called) = Spec::of(args) else { continue };
        if called.changes_users() && is_load(args) {
            called = Spec::named(b"acl|load").expect("the table has it");
        }
        let error = |denied: Denied<'_>| format!("NOPERM {}", denied.error(called, user.name()));
        user.check(called, args, db).map_err(error)?;
        if let Some(word) = args.get(1).filter(|_| called.name == "select")
            && let Ok(Selected::Strong(selected)) =
                Selected::of(word, requests.context.all_are_strong)
        {
            db = selected.number();
            if !user.may_use(db) {
                return Err(error(Denied::Database));
            }
        }
    }
    Ok(())
}
