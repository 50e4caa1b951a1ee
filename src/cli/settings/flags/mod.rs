//! The flags of a node, one file for each heading of `--help`.
//!
//! A setting that is read only at startup is one field of these structs. Its comment and attributes give the flag, the
//! environment variable, the key of the configuration file and the line in `docs/reference/settings.md`. A setting that
//! can change while the node runs is a row of [`data::command::parameters::SETTINGS`] instead.

mod cluster;
mod network;
pub(super) mod node;
pub(super) mod parameters;
pub(crate) mod sentinel;
mod spill;
pub(super) mod standby;
mod tls;
mod unix_socket;

use std::net::SocketAddr;

use clap::{Args, Command};
use os::{AccessOptions, config::Config};
use tool::Failure;

use crate::cli::{logs::LogFlags, paths};
use cluster::ClusterFlags;
use network::NetworkFlags;
pub(crate) use network::RedisAccess;
use node::NodeFlags;
use sentinel::SentinelFlags;
use spill::SpillFlags;
use standby::StandbyFlags;
use unix_socket::UnixSocketFlags;

#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    pub(crate) node: NodeFlags,
    #[command(flatten)]
    pub(crate) network: NetworkFlags,
    #[command(flatten)]
    pub(crate) standby: StandbyFlags,
    #[command(flatten)]
    sentinel: SentinelFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(flatten)]
    unix_socket: UnixSocketFlags,
    #[command(flatten)]
    pub(crate) spill: SpillFlags,
    #[command(flatten)]
    pub(crate) logs: LogFlags,
}

impl Flags {
    /// Adds all flags of a node to a clap command.
    pub(crate) fn add_to(command: Command) -> Command {
        paths::resolve_in_flags(Self::augment_args(command).args(parameters::flags()))
    }

    /// Stores the options for the sentinel port, the cluster port, the shared port and the Unix socket in `access`.
    /// `port` is the node's main port.
    pub(crate) fn add_client_ports(
        &self,
        config: &Config,
        port: u16,
        access: &mut AccessOptions,
    ) -> Result<(), Failure> {
        let http = self.network.http(config)?;
        let mut taken: Vec<u16> =
            config.listen().iter().chain(&http).map(SocketAddr::port).chain([port]).collect();
        access.sentinel = self.sentinel.options(port, &taken)?;
        taken.extend(access.sentinel.as_ref().map(|options| options.port));
        access.cluster = self.cluster.options(&taken)?;
        taken.extend(access.cluster.as_ref().map(|options| options.port));
        access.shared_port = self.network.shared_port(&taken)?;
        access.unix_socket = self.unix_socket.options()?;
        Ok(())
    }
}
