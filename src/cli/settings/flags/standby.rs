//! The flags that make a cluster a standby.

use std::path::PathBuf;

use base::members::MemberAddress;
use clap::Args;
use client::Targets;
use tool::Failure;

#[derive(Debug, Args)]
#[command(next_help_heading = "Standby")]
pub(crate) struct StandbyFlags {
    /// Follow the cluster of these nodes, until `quorate promote`
    ///
    /// It has no effect on a cluster that has keys of its own, or has been promoted.
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = MemberAddress::parse)]
    standby_of: Vec<MemberAddress>,

    /// Log in to the source as this TOML file says
    ///
    /// It has the keys of a tool's --config. By default a standby uses its own CA and password-file.
    #[arg(long, value_name = "FILE")]
    pub(crate) standby_config: Option<PathBuf>,
}

impl StandbyFlags {
    pub(crate) fn source(&self) -> Result<Option<Targets>, Failure> {
        let addresses = Vec::from_iter(self.standby_of.iter().map(MemberAddress::to_string));
        (!addresses.is_empty()).then(|| source_addresses(&addresses)).transpose()
    }
}

/// Parses lists of a source's addresses. They are stored and shown, so they can't be URLs with a login.
pub(crate) fn source_addresses(lists: &[String]) -> Result<Targets, Failure> {
    if lists.iter().any(|list| list.contains(['/', '@'])) {
        return Err(Failure::refused(
            "--standby-of takes HOST:PORT, and no URL; the nodes take the login from standby-config",
        ));
    }
    Targets::parse_with(lists, None)
}
