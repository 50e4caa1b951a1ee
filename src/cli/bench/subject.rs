//! The servers that a benchmark measures.

use std::{net::SocketAddr, time::Duration};

use client::{ConnectOptions, Connection, Remote, Target, Targets};
use tool::{Failure, output::warn};

/// How long a login may take.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// What is measured: a consistency level of the cluster, or another server.
#[derive(Clone)]
pub(super) struct Subject {
    pub(super) name: String,
    /// The host and the address of each node.
    pub(super) nodes: Vec<(String, SocketAddr)>,
    /// The database, as the argument of SELECT.
    pub(super) db: String,
    pub(super) options: ConnectOptions,
    /// Why nodes were left out.
    pub(super) failures: Vec<String>,
}

impl Subject {
    /// Resolves the nodes in `targets`, and leaves out unreachable ones with a warning. A database in one address
    /// applies to all of them.
    pub(super) fn find(
        targets: &Targets,
        options: ConnectOptions,
        db: Option<u16>,
    ) -> Result<Self, Failure> {
        if let Some(unix) = targets.iter().find(|target| target.unix_socket.is_some()) {
            let why = "bench measures over TCP only; give HOST:PORT";
            return Err(Failure::Refused(format!("bad address \"{unix}\": {why}")));
        }
        let (mut nodes, mut failures) = (Vec::new(), Vec::new());
        for target in targets.iter() {
            match resolve(target, &options) {
                Ok(node) => nodes.push(node),
                Err(failure) => failures.push(failure.to_string()),
            }
        }
        if nodes.is_empty() {
            return Err(Failure::Remote(failures.join("\n")));
        }
        failures.iter().for_each(|failure| warn(format_args!("left out: {failure}")));
        let db = db.or_else(|| targets.database()).unwrap_or(0).to_string();
        Ok(Self { name: targets.to_string(), nodes, db, options, failures })
    }
}

/// Logs in to a server, and returns its host name and socket address. A wrong password fails here, once, and not for
/// each connection.
fn resolve(target: &Target, options: &ConnectOptions) -> Result<(String, SocketAddr), Failure> {
    let address = Remote::connect(target, options, LOGIN_TIMEOUT)?.run(Connection::address)?;
    Ok((target.host.clone(), address))
}
