//! Who has sent the running requests: what that client may do, and how it sees the databases and the shards.

use std::sync::Arc;

use crate::{
    acl::{Review, Rights},
    audit::Signature,
    store::strong::StrongDb,
    tx::requests::{Context, Extent},
};
use base::{proto::Style, shards::SlotSet};

/// The sender of a batch. The default is the node itself, which may do everything.
#[derive(Clone, Default)]
pub(crate) struct Caller<'a> {
    /// The permissions that the client's node has sent, unless the user is unrestricted.
    rights: Option<&'a dyn Rights>,
    /// The permissions of the user, if they have changed since.
    newer_rights: Option<Arc<dyn Rights>>,
    /// Whether the requests must be checked against newer ACL users.
    pub(in crate::tx) has_changed_user: bool,
    /// The client, if its requests may flush a database.
    pub(super) author: Option<&'a Signature>,
    /// Whether the database numbers 1 and 2 name strong databases too.
    pub(crate) all_are_strong: bool,
    /// The slots that a command on all keys was asked to cover.
    pub(crate) asked: Option<&'a SlotSet>,
    /// Whether the client uses the cluster port, and so expects a command on all keys to cover one shard.
    pub(crate) speaks_cluster: bool,
    /// Whether the client can be sent a large value as a whole reply without a copy.
    pub(in crate::tx) may_share: bool,
    /// Whether the running commands are those of the source, inside FOLLOW APPLY.
    pub(in crate::tx) is_source: bool,
}

impl<'a> Caller<'a> {
    /// `review` says what has become of the user since the client's node checked the requests.
    #[inline]
    pub(in crate::tx) fn new(context: &'a Context, review: Review, shares_values: bool) -> Self {
        Self {
            rights: context.user.as_deref().map(|user| user as &dyn Rights),
            has_changed_user: !matches!(review, Review::Unchanged),
            newer_rights: if let Review::Changed(user) = review { Some(user) } else { None },
            author: context.author.as_ref(),
            all_are_strong: context.all_are_strong,
            asked: context.extent.asked(),
            speaks_cluster: matches!(context.extent, Extent::Shard),
            may_share: shares_values && context.style != Style::Plain,
            is_source: false,
        }
    }

    /// Returns the caller of the commands in this client's FOLLOW APPLY, which no user restricts. A standby copies all
    /// strong databases, also those that clients can't select.
    pub(in crate::tx) fn source(&self, is_standby: bool) -> Self {
        let all_are_strong = self.all_are_strong || is_standby;
        Self { rights: None, newer_rights: None, all_are_strong, is_source: true, ..*self }
    }

    /// Returns the restrictions of the user, if it has any.
    pub(crate) fn rights(&self) -> Option<&dyn Rights> {
        self.newer_rights.as_deref().or(self.rights)
    }

    pub(crate) fn may_use(&self, db: StrongDb) -> bool {
        self.rights().is_none_or(|rights| rights.may_use(db))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::{Credentials, User};

    fn user(rules: &str) -> Arc<User> {
        let mut user = User::new(b"ann");
        user.apply(rules.split(' ').map(str::as_bytes)).unwrap();
        Arc::new(user)
    }

    /// Returns the context of a client that may use no database.
    fn context(style: Style) -> Context {
        Context {
            db: StrongDb::FIRST,
            style,
            all_are_strong: false,
            user: Some(user("resetdbs")),
            credentials: Credentials::FINAL,
            shortage: None,
            reader: None,
            extent: Extent::Shard,
            author: None,
        }
    }

    #[test]
    fn newer_rights_replace_those_that_were_sent() {
        let context = context(Style::Resp);
        let reviews = [Review::Unchanged, Review::Revoked, Review::Changed(user("alldbs"))];
        let callers = reviews.map(|review| Caller::new(&context, review, true));
        let seen = callers.map(|it| (it.has_changed_user, it.may_use(StrongDb::FIRST)));
        assert_eq!(seen, [(false, false), (true, false), (true, true)]);
    }

    #[test]
    fn no_user_restricts_the_source() {
        let context = context(Style::Resp);
        let caller = Caller::new(&context, Review::Changed(user("resetdbs")), true);
        for is_standby in [false, true] {
            let source = caller.source(is_standby);
            assert!(source.is_source && source.rights().is_none() && source.speaks_cluster);
            assert_eq!(source.all_are_strong, is_standby);
        }
    }

    #[test]
    fn a_value_is_shared_only_in_resp_and_if_the_node_allows_it() {
        let shares =
            |(style, allows)| Caller::new(&context(style), Review::Unchanged, allows).may_share;
        let cases = [(Style::Resp, true), (Style::Resp, false), (Style::Plain, true)];
        assert_eq!(cases.map(shares), [true, false, false]);
    }
}
