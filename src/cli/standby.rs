//! The flags of `quorate promote` and `quorate demote`.

use std::time::Duration;

use clap::Args;
use migration::{Demote, Promote};
use tool::Failure;

use super::{durations, login::MigrationFlags, settings::source_addresses};

const PROMOTE_NOTES: &str = "\
Examples:
  quorate promote far1:9000            swap the roles of a standby and its source, losing no write
  quorate promote far1:9000 --force    open the standby even if its source is lost
  quorate promote far1:9000 --detach   open it for a drill, and leave the source alone

If it is interrupted, run it again. The source gets the login in its own flags, or
else in the setting standby-config, or else the same.
It waits 20 s for a cluster that makes no progress.";

const DEMOTE_NOTES: &str = "\
Examples:
  quorate demote db1:9000 --standby-of far1:9000 --yes    replace its data, and keep following

It ends when the copy is complete. The source gets the login in its own flags, or
else in the setting standby-config, or else the same.
It waits 20 s for a cluster that makes no progress.";

#[derive(Debug, Args)]
#[command(after_help = PROMOTE_NOTES)]
pub(super) struct PromoteFlags {
    /// A node of the standby, or a list of them
    #[arg(value_name = "HOST:PORT,...", required_unless_present = "at")]
    nodes: Option<String>,

    /// Give up a lost source's latest writes, and fence it when it returns
    #[arg(long)]
    force: bool,

    /// Open with the present keys, and never contact the other cluster
    ///
    /// This is for a drill, or to end the watch for a source that is gone for good. It also opens a fenced cluster,
    /// and the target of `quorate import --follow`. An incomplete copy needs --force too.
    #[arg(long)]
    detach: bool,

    /// Switch although the source has keys at the levels quorum or eventual
    ///
    /// A standby does not copy these keys, so they stay at the source.
    #[arg(long)]
    skip_levels: bool,

    /// Give up if the standby takes this long for the last writes
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = durations::positive_seconds)]
    max_pause: Duration,

    #[command(flatten)]
    common: MigrationFlags,
}

impl PromoteFlags {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (&Self { force, detach, skip_levels, max_pause, .. }, json) = (&self, self.common.json);
        let (nodes, login) = self.common.login.nodes(self.nodes.as_slice())?;
        let source_login = self.common.source_options_or(&login)?;
        Promote { nodes, force, detach, skip_levels, max_pause, json, login, source_login }.run()
    }
}

#[derive(Debug, Args)]
#[command(after_help = DEMOTE_NOTES)]
pub(super) struct DemoteFlags {
    /// A node of the cluster that is to become a standby, or a list of them
    #[arg(value_name = "HOST:PORT,...", required_unless_present = "at")]
    nodes: Option<String>,

    /// Follow the cluster of these nodes
    #[arg(long, value_name = "HOST:PORT,...")]
    standby_of: String,

    /// Replace the keys and users that the cluster has
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    common: MigrationFlags,
}

impl DemoteFlags {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (yes, json) = (self.yes, self.common.json);
        let standby_of = source_addresses(&[self.standby_of])?;
        let (nodes, login) = self.common.login.nodes(self.nodes.as_slice())?;
        let source_login = self.common.source_options_or(&login)?;
        Demote { nodes, standby_of, yes, json, login, source_login }.run()
    }
}
