//! The flags for the sentinel port, at which a node behaves like Redis Sentinel.

use clap::Args;
use node::SentinelOptions;
use tool::Failure;

use super::network::advertised;

pub(crate) const DEFAULT_NAME: &str = "mymaster";
/// Maximum length of the master name, in bytes.
const NAME_SIZE_MAX: usize = 128;

#[derive(Debug, Args)]
#[command(next_help_heading = "Clients in Sentinel mode")]
pub(crate) struct SentinelFlags {
    /// Act as a Redis Sentinel on this port [default: none]
    ///
    /// Sentinel clients ask this port for the leader, and for the followers as its replicas. It needs no login.
    #[arg(long, value_name = "PORT")]
    sentinel_port: Option<u16>,

    /// The master name for clients
    ///
    /// Sentinel clients ask for this name. Use the same name on all nodes.
    #[arg(long, value_name = "NAME", default_value = DEFAULT_NAME, value_parser = name)]
    sentinel_name: String,

    /// Direct clients to this node at this address
    ///
    /// Sentinels give clients this address for the node. By default it is the node's address in the cluster.
    #[arg(long, value_name = "HOST[:PORT]", requires = "sentinel_port")]
    sentinel_advertise: Option<String>,

    /// Announce this port for the node's sentinel
    ///
    /// Use it if clients reach the sentinel on another port, such as a container's published port. By default it is
    /// --sentinel-port.
    #[arg(long, value_name = "PORT", requires = "sentinel_port")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    sentinel_announce_port: Option<u16>,
}

impl SentinelFlags {
    /// Returns the options for the sentinel port, or `None` without `--sentinel-port`. `port` is the node's main port,
    /// and `taken` lists all its ports except the sentinel port.
    pub(crate) fn options(
        &self,
        port: u16,
        taken: &[u16],
    ) -> Result<Option<SentinelOptions>, Failure> {
        let Some(own) = self.sentinel_port else { return Ok(None) };
        if own != 0 && taken.contains(&own) {
            return Err(Failure::Refused(format!(
                "--sentinel-port needs a port of its own, such as 26379; this node uses {own} already"
            )));
        }
        let advertise =
            advertised("--sentinel-advertise", self.sentinel_advertise.as_deref(), port)?;
        Ok(Some(SentinelOptions {
            port: own,
            name: self.sentinel_name.as_str().into(),
            advertise,
            announced_port: self.sentinel_announce_port,
        }))
    }
}

/// Validates the master name. It may not contain spaces, which separate the words of events, or commas, which separate
/// the fields of INFO.
fn name(text: &str) -> Result<String, String> {
    let fits = |byte: u8| byte.is_ascii_graphic() && byte != b',';
    if (1..=NAME_SIZE_MAX).contains(&text.len()) && text.bytes().all(fits) {
        return Ok(text.to_owned());
    }
    Err(format!("expected 1 to {NAME_SIZE_MAX} characters of ASCII, without spaces and commas"))
}
