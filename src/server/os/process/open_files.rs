//! The limit on open files, and how many clients it leaves room for.
//!
//! We ask for as many descriptors as the node's client limit needs. If the system grants fewer, the client limit is
//! lowered. The descriptors for members, for files, and for refusing clients with an error stay reserved.

use tracing::{info, warn};

use base::{
    limits::Limits,
    members::{MEMBERS_MAX, Members},
    shards::SHARDS_MAX,
};

/// Maximum number of keepalive connections of a node: two with each member, and one to and three from each shard.
const KEEPALIVES_WANTED: usize = 2 * MEMBERS_MAX + 4 * SHARDS_MAX;
/// Number of links that a node needs with the maximum number of clients, including its keepalive connections.
const LINKS_WANTED: u64 =
    (Limits::DEFAULT.clients_max + 4 * MEMBERS_MAX + KEEPALIVES_WANTED + SPARE) as u64;
/// A client limit below this is logged as a warning.
const CLIENTS_FEW: usize = 1000;
/// Number of links reserved for clients over the limit, which get an error before they are closed.
const SPARE: usize = 4;
/// Number of other descriptors that a reactor needs, with a margin: listeners, event queues, wakers, signals, files and
/// standard streams.
const OTHERS: u64 = 32;
/// The limit that we assume if the system does not report one.
const ASSUMED: u64 = 256;

/// Raises the limit on open files as far as `reactors` in this process can use it, and returns how many
/// links each of them may have at a time.
pub fn links_max(reactors: u64) -> usize {
    let wanted = reactors * (LINKS_WANTED + OTHERS);
    let granted = match rlimit::increase_nofile_limit(wanted) {
        Ok(granted) => granted,
        Err(error) => {
            warn!("can't raise the limit on open files: {error}");
            rlimit::getrlimit(rlimit::Resource::NOFILE).map_or(ASSUMED, |(soft, _)| soft)
        }
    };
    let each = granted / reactors;
    // With very few descriptors it is better to try anyway. Accepting then fails with the system's error.
    let links = each.saturating_sub(OTHERS).max(each / 4).min(LINKS_WANTED);
    usize::try_from(links).unwrap_or(usize::MAX)
}

/// Returns how many clients fit into `links_max` links. Logs a message if that is fewer than the default.
pub(crate) fn clients_max(links_max: usize, members: &Members) -> usize {
    let default = Limits::DEFAULT.clients_max;
    let keepalives = 2 * members.peers().count();
    let reserved = members.links_reserved() + keepalives + SPARE;
    let clients = links_max.saturating_sub(reserved).clamp(1, default);
    let why = "because the limit on open files is low; raise it (ulimit -n) to serve up to";
    match clients {
        ..CLIENTS_FEW => warn!("this node serves at most {clients} clients, {why} {default}"),
        _ if clients < default => {
            info!("this node serves at most {clients} clients, {why} {default}")
        }
        _ => {}
    }
    clients
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reactors_share_what_there_is() {
        let alone = links_max(1);
        let shared = links_max(3);
        assert!(shared >= 32 && alone >= shared, "{alone} alone, {shared} each of three");
    }

    #[test]
    fn clients_get_what_members_leave() {
        let alone = Members::single(1);
        let others: Vec<String> = (2..8).map(|port| format!("localhost:{port}")).collect();
        let seven = Members::form("localhost:1", &others).expect("valid");
        assert_eq!(clients_max(32, &alone), 24);
        assert_eq!(clients_max(100, &seven), 56);
        assert_eq!(clients_max(5, &seven), 1, "whatever comes of it");
        let most = usize::try_from(LINKS_WANTED).expect("a small number");
        assert_eq!(clients_max(most, &seven), Limits::DEFAULT.clients_max);
    }
}
