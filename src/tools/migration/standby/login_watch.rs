//! Checks again and again that a cluster can log in to its source, or to the former source that it watches.
//!
//! Connections stay open when a password is removed. So the feeder alone would notice that only when it next connects,
//! which may be weeks later, during a failover.

use std::{io, time::Duration};

use client::{ConnectOptions, Connection, LazyOptions, LeaderClient, Nodes, Target, Targets};
use tool::{Failure, runtime};

use super::PROBE_TIMEOUT;
use crate::follow::status;

const INTERVAL: Duration = Duration::from_secs(3);

pub struct LoginWatch<'a> {
    /// The node beside which the feeder runs.
    pub node: &'a Target,
    /// How to reach that node. The watch runs until these options [have ended](ConnectOptions::has_ended).
    pub options: &'a ConnectOptions,
    /// The login to the other cluster.
    pub login: LazyOptions<'a>,
}

impl LoginWatch<'_> {
    /// Passes the result of each check to `report`: why the login is refused, if it is.
    pub fn run(&self, report: &dyn Fn(Option<String>)) {
        let (addresses, options) = (self.node.clone().into(), self.options.clone());
        let own = Nodes { addresses, options, patience: PROBE_TIMEOUT };
        let mut cluster = LeaderClient::new(&own);
        runtime::sleep(INTERVAL);
        while !self.options.has_ended() {
            if let Ok(other) = other_cluster(&mut cluster) {
                report(other.and_then(|other| self.refusal(&other)));
            }
            runtime::sleep(INTERVAL);
        }
    }

    /// Asks the first node that answers. A cluster that can't be reached refuses nothing.
    fn refusal(&self, other: &Targets) -> Option<String> {
        let refused = |node: &Target, why: &str| Some(format!("can't log in to {node}: {why}"));
        let options = match (self.login)().and_then(|login| login.for_targets(other)) {
            Ok(options) => options,
            Err(failure) => return refused(other.first()?, &failure.to_string()),
        };
        for node in other.iter() {
            match Connection::open(node, &options, false, PROBE_TIMEOUT) {
                Ok(connection) if connection.refusal.is_some() => {
                    return refused(node, "the password is missing or wrong");
                }
                Ok(connection) if connection.unavailable.is_none() => return None,
                // One side does not accept the other's certificate.
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    return refused(node, &error.to_string());
                }
                Ok(_) | Err(_) => {}
            }
        }
        None
    }
}

/// Returns the addresses of the cluster that the feeder connects to, if there is one.
fn other_cluster(cluster: &mut LeaderClient<'_>) -> Result<Option<Targets>, Failure> {
    let first = status::fetch(cluster)?.swap_remove(0);
    first.standby_source().or_else(|| first.watched()).map(Targets::parse).transpose()
}
