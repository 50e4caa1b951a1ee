//! `quorate restore ARCHIVE`. A data directory is written directly, and anything else from a temporary backup.

use std::{path::Path, time::Instant};

use base::members::ClusterIdentity;
use client::{BUSY_TIMEOUT, Remote, Targets};
use node::{backup::Point, lineage};
use serde_json::json;
use tool::{
    Failure,
    files::STDIO,
    output::{duration, escape_controls, print, size},
};

use super::{
    Restore, Selection, nothing_restored, print_next_steps, successor::Successor, users::UserPlan,
};
use crate::backup::{
    BackupFile, Before,
    archive::{Archive, Plan, Wanted, read_despite_retention},
};

impl Restore<'_> {
    pub(super) fn restore_archive(mut self, begun: Instant) -> Result<(), Failure> {
        if self.resume.resume || self.resume.resume_file.is_some() {
            return Err(Failure::refused(
                "a restore from an archive can't be resumed; repeat it without that flag",
            ));
        }
        let before = match self.before {
            None | Some(Before::End) => None,
            Some(Before::Point(point)) => Some(point),
            Some(Before::Positions(_)) => {
                return Err(Failure::refused("give a time instead of a position for each shard"));
            }
        };
        // An archive always has the users, so they go with all keys, but not with a few.
        let is_whole = self.selection == Selection::all() && !self.only_users;
        self.with_users |= self.to.is_some() && is_whole && !self.missing_only && !self.skip_users;
        let wanted = Wanted {
            cluster: self.cluster,
            target: self.archiving_target()?,
            fills_target: is_whole && before.is_none(),
            ..Wanted::default()
        };
        let read = || self.read_archive(wanted, before, begun);
        let Some((backup, successor)) =
            read_despite_retention(Some(&self.file), read, Result::is_err)?
        else {
            return Ok(());
        };
        self.write(&backup, successor.filter(|_| is_whole).as_ref(), begun)
    }

    /// Fills the directory of `--data`, or else returns a temporary backup, and how it continues another cluster.
    fn read_archive(
        &self,
        wanted: Wanted,
        before: Option<Point>,
        begun: Instant,
    ) -> Result<Option<(BackupFile, Option<Successor>)>, Failure> {
        let archive = Archive::open(&self.file).map_err(nothing_restored)?;
        let explain = |failure| nothing_restored(archive.check_store().err().unwrap_or(failure));
        let mut plan = Plan::new(&archive, wanted, before, !self.skip_users).map_err(explain)?;
        let part = archive.named_shard().filter(|_| self.data.is_none());
        archive.check_store()?;
        self.shard.or(part).into_iter().try_for_each(|shard| plan.keep_shard(shard))?;
        if let Some(data) = self.data.as_deref().filter(|_| !self.dry_run) {
            return self.fill_from_archive(&mut plan, data, begun).map(|()| None).map_err(explain);
        }
        let mut backup = plan.write_backup().map_err(explain)?;
        backup.header.shard_state = plan.kept_shard().filter(|_| part.is_some()).cloned();
        backup.last_entries = Some(plan.json());
        if !self.json && self.rdb.as_deref() != Some(Path::new(STDIO)) {
            print(format_args!("{plan}"));
        }
        let target = wanted.target.filter(|target| part.is_none() && !plan.is_of(*target));
        Ok(Some((backup, target.map(|identity| Successor { identity, parents: plan.parents() }))))
    }

    /// Returns the identity of the cluster at `--to`, if that has an archive.
    fn archiving_target(&self) -> Result<Option<ClusterIdentity>, Failure> {
        let Some(to) = self.to.as_deref().map(Targets::parse).transpose()? else { return Ok(None) };
        let mut node = Remote::connect_any(&to, &(self.login)()?.for_targets(&to)?, BUSY_TIMEOUT)?;
        let info = node.request(&["INFO", "all"])?;
        let identity = info.info_field("cluster_identity").and_then(lineage::parse_identity);
        Ok(identity.filter(|_| info.info_field("archive_status").is_some()))
    }

    fn fill_from_archive(
        &self,
        plan: &mut Plan<'_>,
        data: &Path,
        begun: Instant,
    ) -> Result<(), Failure> {
        let filled = plan.fill_directory(data)?;
        let (users, shown) =
            (UserPlan::of_new_cluster(&filled.accounts), escape_controls(data.display()));
        if self.json {
            let report = json!({
                "directory": data.to_string_lossy(), "bytes": filled.bytes, "users": users.json(),
                "last_entries": plan.json(), "seconds": begun.elapsed().as_secs_f64(),
            });
            print(format_args!("{report}\n"));
            return Ok(());
        }
        print(format_args!(
            "{plan}{shown}: {} in {}\n{users}",
            size(filled.bytes),
            duration(begun.elapsed())
        ));
        print_next_steps(&shown);
        if plan.is_merged() {
            print(format_args!(
                "That cluster has the keys of all shards. To keep the shards, restore each with --shard.\n"
            ));
        } else if plan.kept_shard().is_some() {
            print(format_args!(
                "Use the old addresses. The shard serves once it has reached all other shards.\n"
            ));
        }
        Ok(())
    }
}
