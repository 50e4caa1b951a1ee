//! What follows at a node from the standing of its cluster: the work of its feeder, and the problems in its status
//! (`docs/internals/standby-stream.md`).
//!
//! The standing is part of the replicated following state. The node never talks to the other cluster itself: it tells
//! its driver when to run a feeder, which is a client of both.

use crate::monitoring::problems::Kind;
use base::time::Millis;
use data::{
    acl::{Edit, Users},
    store::strong::{Following, Standing},
};

/// A copy that is older than this is a problem. A failover at either side takes less.
const AGE_MAX: Millis = Millis(15_000);

/// What a feeder is started for. When any of it changes, the feeder must lose its connections to the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeederTask {
    /// The term in which the node leads.
    pub term: u64,
    /// 0 if the cluster has never been a standby.
    pub epoch: u64,
    pub work: FeederWork,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeederWork {
    /// Finds out whether this cluster could follow another one.
    Check,
    Copy,
    /// Fences the former source if that is open.
    Watch,
}

/// What a feeder reports to its node, each as one line.
#[derive(Clone, Debug, Default, Hash)]
pub struct FeederFailures {
    /// Why the feeder does not get on.
    pub work: Option<String>,
    /// Why a new connection to the other cluster can't log in, and what to do.
    pub login: Option<String>,
}

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Standby {
    /// Whether the node has the setting `standby-of`.
    pub(crate) is_configured: bool,
    pub(crate) failures: FeederFailures,
    /// The change of users that the feeder has requested, until it is passed to the log.
    pub(crate) copied_edit: Option<Edit>,
}

impl Standby {
    /// Whether the cluster is a standby, or is to become one.
    #[inline]
    pub(crate) fn copies(&self, following: &Following) -> bool {
        following.standby_source().is_some() || self.is_pending(following)
    }

    #[inline]
    pub(crate) fn is_pending(&self, following: &Following) -> bool {
        self.is_configured && following.epoch() == 0
    }

    /// Returns what the leader of the first shard needs a feeder for.
    #[inline]
    pub(crate) fn work(&self, following: &Following) -> Option<FeederWork> {
        if !self.is_configured && !following.has_fields() {
            None
        } else if following.standby_source().is_some() {
            Some(FeederWork::Copy)
        } else if following.field(Following::CHECK).starts_with(Following::ASKED.as_bytes()) {
            Some(FeederWork::Check)
        } else if watched_source(following).is_some() {
            Some(FeederWork::Watch)
        } else {
            self.is_pending(following).then_some(FeederWork::Copy)
        }
    }

    pub(crate) fn copy_problem(
        &self,
        following: &Following,
        is_first_shard: bool,
        wall_ms: u64,
    ) -> Option<(Kind, String)> {
        let state = match following.age_ms(wall_ms) {
            Some(ms) if ms > AGE_MAX.0 => format!("the copy is {} s old", ms / 1000),
            None if following.standby_source().is_some() => match following.standing() {
                Standing::Copying => "there is no complete copy of the source yet".to_owned(),
                Standing::Standby => "the age of the copy is not known yet".to_owned(),
                Standing::Fenced | Standing::Open => "it does not follow its source yet".to_owned(),
            },
            _ if is_first_shard && self.is_pending(following) => {
                "standby-of is set, but this cluster is no standby yet".to_owned()
            }
            _ => return None,
        };
        let text = match &self.failures.work {
            Some(failure) => format!("{state}: {failure}"),
            None if self.is_pending(following) => {
                format!(
                    "{state}; it becomes one if it is unused, and all its nodes have the setting. If it should not, \
                     remove the setting"
                )
            }
            None if self.copies(following) => {
                format!("{state}; a failure would show in the leader's status and log")
            }
            None => format!("{state}; check the source and `quorate import --follow`"),
        };
        Some((Kind::StandbyBehind, text))
    }

    /// Returns the problem of a login that fails at the other cluster, or at this standby, which has its source's
    /// users.
    pub(crate) fn login_problem(
        &self,
        following: &Following,
        users: &Users,
    ) -> Option<(Kind, String)> {
        let is_outdated = following.standby_source().is_some() && users.refuses_initial_password();
        let own = is_outdated.then_some(
            "this standby has the passwords of its source, and the one in this node's password-file is not among \
             them, so `quorate promote` can't log in with it; put the source's password into that file",
        );
        let texts = Vec::from_iter(self.failures.login.as_deref().into_iter().chain(own));
        (!texts.is_empty()).then(|| (Kind::StandbyLogin, texts.join(". Also, ")))
    }

    /// Returns the problem of a cluster that serves less than it is meant to, or that may not be the only open one.
    /// `own` is the address of this node.
    pub(crate) fn standing_problem(
        &self,
        following: &Following,
        standing: Standing,
        own: &str,
    ) -> Option<(Kind, String)> {
        let other = source_address(following).unwrap_or("its source");
        match standing {
            Standing::Copying => Some((
                Kind::CopyIncomplete,
                format!(
                    "this cluster has no complete copy of {other}, and refuses reads and backups; wait for it"
                ),
            )),
            Standing::Fenced => Some((
                Kind::Fenced,
                format!(
                    "this cluster keeps its keys, but refuses writes in favour of {other}. If that one takes none \
                     either, repeat the `quorate promote` or the cut-over that was interrupted. If it was promoted by \
                     force, run `quorate demote {own} --standby-of {other}`"
                ),
            )),
            Standing::Open => self.former_source_problem(following, own),
            Standing::Standby => None,
        }
    }

    fn former_source_problem(&self, following: &Following, own: &str) -> Option<(Kind, String)> {
        let former = watched_source(following)?;
        let demote = format!("`quorate demote {former} --standby-of {own}`");
        let state = following.field(Following::WATCH);
        if state == Following::IS_FENCED.as_bytes() {
            let text = format!(
                "the former source {former} has returned, and is fenced. It may have writes that this cluster lacks; \
                 back it up if you need them, and then run {demote} there"
            );
            return Some((Kind::FormerSourceFenced, text));
        } else if state != Following::IS_UNFENCED.as_bytes() {
            return None;
        }
        let why = self.failures.work.as_ref().map(|it| format!(" ({it})")).unwrap_or_default();
        let text = format!(
            "this cluster was promoted, and has not fenced its former source {former}{why}. If that runs, \
             both take writes. When it is back, run {demote} there; if it is gone for good, run \
             `quorate promote {own} --detach`"
        );
        Some((Kind::FormerSourceUnfenced, text))
    }
}

/// Returns the first address of the server that a cluster follows, or in favour of which it is fenced.
pub(crate) fn source_address(following: &Following) -> Option<&str> {
    let source = following.source()?;
    source.split_once("://").map_or(source, |(_, addresses)| addresses).split(',').next()
}

/// Returns the first address of the source, if the cluster has been promoted and not detached.
fn watched_source(following: &Following) -> Option<&str> {
    if following.is_on() || following.field(Following::WATCH).is_empty() {
        return None;
    }
    str::from_utf8(following.field(Following::FORMER)).ok()?.split(',').next()
}
