//! Finds the replicas of Redis primaries, which a failover could promote.

use std::collections::BTreeSet;

use client::{Target, Value};
use tool::Failure;

use super::server::Server;
use crate::{
    cluster::FIELDS_BEFORE_SLOTS,
    follow::source::{Kind, Source},
};

/// Maximum number of servers that are visited. It is the size up to which a Redis Cluster is designed to grow.
const SERVERS_MAX: usize = 1000;

/// Returns the replicas that a Sentinel or the cluster knows. Unlike a primary, they also name those that are down.
pub(super) fn listed(source: &Source, primary: &mut Server) -> Result<Vec<Target>, Failure> {
    match source.kind {
        Kind::Cluster => {
            let nodes = primary.remote.call(&["CLUSTER", "NODES"])?;
            Ok(nodes.lossy_text().lines().filter_map(cluster_replica).collect())
        }
        Kind::Sentinel => source.replicas_at_sentinel(),
        Kind::Server => Ok(Vec::new()),
    }
}

/// Connects to the `listed` servers, to the replicas of `primaries`, and to their replicas in turn. Returns those that
/// replicate one of the streams `ids`, and a reason for each of the others. An address may lead to an unrelated server,
/// which must not be changed.
pub(super) fn find(
    primaries: &mut [Server],
    mut listed: Vec<Target>,
    ids: &[&str],
) -> Result<(Vec<Server>, Vec<String>), Failure> {
    let (mut seen, mut earlier_ids) = (BTreeSet::new(), Vec::new());
    for primary in &mut *primaries {
        seen.insert(primary.address().to_string());
        let info = primary.replication()?;
        listed.extend(connected(&info));
        earlier_ids.extend(info.info_field("master_replid2").map(str::to_owned));
    }
    let (mut found, mut missed) = (Vec::new(), Vec::new());
    while let Some(address) = listed.pop() {
        if !seen.insert(address.to_string()) {
            continue;
        } else if seen.len() > SERVERS_MAX {
            missed.push(format!("there are more than {SERVERS_MAX} servers"));
            break;
        }
        let opened = Server::open(&address, &primaries[0].remote.options);
        let (info, server) = match opened.and_then(|mut it| Ok((it.replication()?, it))) {
            Ok(opened) => opened,
            Err(failure) => {
                missed.push(failure.to_string());
                continue;
            }
        };
        let is_ours = |field| info.info_field(field).is_some_and(|id| ids.contains(&id));
        // After a failover, the other servers keep the earlier id until they have connected to the new primary.
        let was_ours = earlier_ids.iter().any(|id| info.info_field("master_replid") == Some(id));
        match info.info_field("role") {
            Some("master") if is_ours("master_replid2") => {
                return Err(Failure::Remote(format!("{address} has just become a primary")));
            }
            Some("master") if was_ours => {
                return Err(Failure::Remote(format!(
                    "{address} has yet to step down after a failover"
                )));
            }
            Some("slave") if was_ours || is_ours("master_replid") => {
                if info.info_field("slave_read_only") == Some("0") {
                    missed
                        .push(format!("{address} takes them even now, with replica-read-only no"));
                }
                listed.extend(connected(&info));
                found.push(server);
            }
            _ => missed.push(format!("{address} is not in sync, so it was left as it is")),
        }
    }
    Ok((found, missed))
}

/// Returns the replicas in INFO replication. Programs that act as replicas, such as this one, have no port.
fn connected(info: &Value) -> Vec<Target> {
    let replica = |line: &str| {
        let (host, rest) =
            line.strip_prefix("slave")?.split_once(":ip=")?.1.split_once(",port=")?;
        address(host, rest.split(',').next()?)
    };
    info.lossy_text().lines().filter_map(replica).collect()
}

/// Returns the address in a line of CLUSTER NODES if that node has failed or has no slots. A primary that has just
/// been replaced is not listed as a replica yet.
fn cluster_replica(line: &str) -> Option<Target> {
    let mut fields = line.split(' ').skip(1);
    let (host, port) = fields.next()?.split('@').next()?.rsplit_once(':')?;
    let has_failed = fields.next()?.split(',').any(|flag| flag == "fail");
    let has_slots = line.split_whitespace().count() > FIELDS_BEFORE_SLOTS;
    address(host, port).filter(|_| has_failed || !has_slots)
}

fn address(host: &str, port: &str) -> Option<Target> {
    Target::parse_with(host, Some(port.parse().ok().filter(|port| *port > 0)?)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_read_from_info_and_from_the_list_of_nodes() {
        let info = "slave_read_only:1\r\nslave0:ip=::1,port=7,state=online\r\nslave1:ip=a,port=0,state=online";
        let ports = Vec::from_iter(connected(&Value::Bulk(info.into())).iter().map(|it| it.port));
        assert_eq!(ports, [7]);
        let nodes = [
            "a h:1@2 myself,master - 0 0 1 connected 0-9",
            "b h:3@4,name slave a 0 0 1 connected",
            "c h:5@6 master,fail - 0 0 2 disconnected 10",
            "d h:7@8 master - 0 0 0 connected",
        ];
        assert_eq!(
            nodes.map(|line| Some(cluster_replica(line)?.port)),
            [None, Some(3), Some(5), Some(7)]
        );
    }
}
