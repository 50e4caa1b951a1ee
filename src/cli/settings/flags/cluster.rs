//! The flags for the cluster port, at which a node behaves like a Redis Cluster node.

use clap::Args;
use node::ClusterOptions;
use tool::Failure;

use super::network::advertised;

#[derive(Debug, Args)]
#[command(next_help_heading = "Clients in cluster mode")]
pub(crate) struct ClusterFlags {
    /// Serve cluster clients on this port [default: none]
    ///
    /// The node acts as a Redis Cluster node there, so that cluster clients connect to the leader.
    #[arg(long, value_name = "PORT")]
    cluster_port: Option<u16>,

    /// Direct cluster clients to this address
    ///
    /// By default it is the node's host in the cluster, with the cluster port.
    #[arg(long, value_name = "HOST[:PORT]", requires = "cluster_port")]
    cluster_advertise: Option<String>,
}

impl ClusterFlags {
    /// Returns the options for the cluster port, or `None` without `--cluster-port`. `taken` lists the node's other
    /// ports.
    pub(crate) fn options(&self, taken: &[u16]) -> Result<Option<ClusterOptions>, Failure> {
        let Some(port) = self.cluster_port else { return Ok(None) };
        if port != 0 && taken.contains(&port) {
            return Err(Failure::Refused(format!(
                "--cluster-port needs a port of its own, such as 19000; this node uses {port} already"
            )));
        }
        let advertise = advertised("--cluster-advertise", self.cluster_advertise.as_deref(), port)?;
        Ok(Some(ClusterOptions { port, advertise }))
    }
}
