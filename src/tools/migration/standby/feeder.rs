//! What the thread beside a standby's leader does: it follows the source as `quorate import --follow` would, and never
//! gives up.

use std::{sync::Arc, time::Duration};

use client::{ConnectOptions, LazyOptions, LeaderClient, Nodes, Target, Targets};
use data::store::strong::StrongDb;
use tool::{Failure, output::keys, runtime};

use super::{count_keys, find_node, open_source};
use crate::follow::{self, Observer, Selection, mirror::addresses, status};

/// How long a lost source is tried before the files of its login are read again.
const PATIENCE: Duration = Duration::from_secs(10);
/// The pause after a failure is as long as the attempt took, within these bounds. So a copy that keeps failing near its
/// end does not keep the source busy.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(5);

pub struct Feeder<'a> {
    /// The node beside which the feeder runs.
    pub node: Target,
    /// How to reach that node. The feeder runs until these options [have ended](ConnectOptions::has_ended).
    pub options: ConnectOptions,
    /// The node's setting `standby-of`.
    pub configured: Option<Targets>,
    pub source_login: LazyOptions<'a>,
    pub observer: Arc<dyn Observer>,
}

impl Feeder<'_> {
    pub fn run(&self) {
        let addresses = self.node.clone().into();
        let own = &Nodes { addresses, options: self.options.clone(), patience: PATIENCE };
        while !self.options.has_ended() {
            let begun = runtime::now();
            if let Err(failure) = self.attempt(own) {
                self.observer.on_failure(failure.to_string().lines().next().unwrap_or_default());
            }
            runtime::sleep(runtime::since(begun).clamp(PAUSE_MIN, PAUSE_MAX));
        }
    }

    fn attempt(&self, own: &Nodes) -> Result<(), Failure> {
        let cluster = &mut LeaderClient::new(own);
        let shards = status::fetch(cluster)?;
        let Some(stored) = shards[0].standby_source() else {
            return self.begin(cluster, shards.len());
        };
        let (stored, epoch) = (Targets::parse(stored)?, shards[0].epoch);
        // The setting names the source until a command has named another.
        let configured = self.configured.as_deref().filter(|_| epoch == 1).unwrap_or_default();
        let description = addresses::describe(configured.iter().chain(&*stored));
        let is_new = configured.first().is_some_and(|first| !stored.contains(first));
        if is_new
            || shards.iter().any(|shard| shard.source != shards[0].source || shard.epoch < epoch)
        {
            cluster.call(&["FOLLOW", "START", &description, &epoch.to_string()])?;
            return Ok(());
        }
        let options = (self.source_login)()?.for_targets(&stored)?;
        let (node, at_source) = find_node(&stored, &options)?;
        // During a promotion each cluster is the other's standby, and only the one with the copy may go on.
        if shards[0].positions.is_empty()
            && at_source.iter().any(|it| it.standby_source().is_some())
        {
            return Err(Failure::Remote(format!(
                "{} is a standby itself. Repeat its `quorate promote` if that was interrupted. If both clusters were \
                 started with standby-of, send FOLLOW STOP to one",
                node.address
            )));
        }
        let source = open_source(&node.address, &options)?;
        drop(node.connection);
        follow::feed((&node.address, source), own, &everything(), Arc::clone(&self.observer))
    }

    /// Makes an unused cluster a standby. A shard checks that for itself, but can't for the others.
    fn begin(&self, cluster: &mut LeaderClient<'_>, shards: usize) -> Result<(), Failure> {
        let Some(source) = &self.configured else { return Ok(()) };
        let count = if shards > 1 { count_keys(cluster)? } else { 0 };
        if count > 0 {
            return Err(Failure::Refused(format!(
                "it has {}; quorate demote makes it one",
                keys(count)
            )));
        }
        cluster.call(&["FOLLOW", "START", &addresses::describe(&**source), "1"]).map(drop)
    }
}

/// Returns what a standby copies.
pub(super) fn everything() -> Selection {
    Selection {
        databases: StrongDb::all().map(|db| (db.number().into(), db.number())).collect(),
        is_explicit: false,
        skips_functions: false,
        skips_unsupported: false,
    }
}
