//! The addresses under which a standby has stored its source. They outlast restarts, and tell `quorate promote` where
//! the source is.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _, UdpSocket};

use client::{LeaderClient, Remote, Target, Targets, Value};
use data::store::strong::{SOURCE_SIZE_MAX, STANDBY_SCHEME};
use replies::ShardList;
use tool::Failure;

use super::request::send;
use crate::follow::status;

/// Returns the nodes of a cluster, those of its first shard first.
pub(crate) fn members(node: &mut Remote) -> Result<Vec<Target>, Failure> {
    let reply = node.call(&["SHARDS", "JSON"])?;
    parse_members(&reply).map_err(|error| node.unreadable(error))
}

/// Like `members`, for the cluster of a feeder.
pub(crate) fn own_members(cluster: &mut LeaderClient<'_>) -> Result<Vec<Target>, Failure> {
    parse_members(&cluster.call(&["SHARDS", "JSON"])?)
}

fn parse_members(reply: &Value) -> Result<Vec<Target>, Failure> {
    let list: ShardList = serde_json::from_str(&reply.lossy_text())
        .map_err(|error| Failure::Remote(error.to_string()))?;
    list.nodes().map(Target::parse).collect()
}

/// Whether an address means something else on each machine.
pub(crate) fn is_local(address: &Target) -> bool {
    address.host == "localhost" || address.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns the address under which `other` would see a port of this machine. This looks up a route, and sends nothing.
pub(crate) fn seen_from(other: &Target, port: u16) -> Option<Target> {
    let remote = (other.host.as_str(), other.port).to_socket_addrs().ok()?.next()?;
    let socket = UdpSocket::bind(if remote.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect(remote).ok()?;
    Target::parse(&SocketAddr::new(socket.local_addr().ok()?.ip(), port).to_string()).ok()
}

/// Returns the description for FOLLOW START, with as many of the addresses as fit.
pub(crate) fn describe<'a>(addresses: impl IntoIterator<Item = &'a Target>) -> String {
    let (mut kept, mut size) = (Vec::new(), STANDBY_SCHEME.len());
    for address in addresses.into_iter().map(Target::to_string) {
        if !kept.contains(&address) && size + address.len() <= SOURCE_SIZE_MAX {
            size += address.len() + 1;
            kept.push(address);
        }
    }
    format!("{STANDBY_SCHEME}{}", kept.join(","))
}

/// Stores the source's members once one of them is missing. The first address stays, because it may be the only one
/// that is reachable from here, such as that of a load balancer.
pub(super) fn update(source: &mut Remote, target: &mut LeaderClient<'_>) -> Result<(), Failure> {
    let shard = &status::fetch(target)?[0];
    let Some(stored) = shard.standby_source() else { return Ok(()) };
    let (stored, mut members) = (Targets::parse(stored)?, members(source)?);
    members.retain(|member| !is_local(member) || is_local(&stored[0]));
    let description = describe(stored[..1].iter().chain(&members).chain(&*stored));
    if members.iter().any(|it| !stored.contains(it)) && shard.source.as_ref() != Some(&description)
    {
        send(target, &["FOLLOW", "START", &description, &shard.epoch.to_string()])?;
    }
    Ok(())
}
