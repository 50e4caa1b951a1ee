//! The checks that precede a copy, which deletes what the target has.

use std::{
    hash::{BuildHasher as _, RandomState},
    io,
    time::Duration,
};

use super::{halt::Halt, selection::Selection, source::Primary, target::Client};
use crate::cli::{
    client::{ConnectOptions, Connection, Value},
    failure::Failure,
    output::keys,
};

const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a message may take from the target to a source that replicates it.
const ECHO_TIMEOUT: Duration = Duration::from_secs(1);

/// Fails if a primary is the target or a replica of it, or has keys in a database that can't be followed. Returns the
/// approximate number of keys to copy.
pub(super) fn check_source(
    primaries: &[Primary],
    options: &ConnectOptions,
    selection: &Selection,
    target: &mut Client<'_>,
) -> Result<u64, Halt> {
    let own = target.call(&["INFO", "server"])?;
    let mut total = 0_u64;
    for Primary { address, .. } in primaries {
        let lost = |error| Halt::Lost(address.unreachable(&error).to_string());
        let mut source = Connection::open(address, options, false, TIMEOUT).map_err(lost)?;
        let info = source.call(&["INFO"]).map_err(lost)?;
        let identity = info.info_field("cluster_identity");
        // A quorate node may call itself a primary while its cluster follows the target.
        let may_replicate = identity.is_some() || info.info_field("role") != Some("master");
        let is_own = identity.is_some() && identity == own.info_field("cluster_identity")
            || may_replicate && echoes(&mut source, target).map_err(lost)?;
        if is_own {
            return Err(Halt::refused(format!(
                "{address} is the cluster of --to, or a replica of it; a cluster can't follow itself"
            )));
        }
        for line in info.lossy_text().lines() {
            let Some((db, count)) = database(line) else { continue };
            if selection.destination(db).map_err(Halt::refused)?.is_some() {
                total = total.saturating_add(count);
            }
        }
    }
    Ok(total)
}

/// Parses a line of INFO keyspace into a database and its number of keys, unless it is empty.
fn database(line: &str) -> Option<(u64, u64)> {
    let (db, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
    db.parse().ok().zip(rest.split(',').next()?.parse().ok().filter(|count| *count > 0))
}

/// Returns whether a message that is published at the target arrives at the source. Unlike addresses, that reveals a
/// replica behind any proxy or chain of replicas.
fn echoes(source: &mut Connection, target: &mut Client<'_>) -> io::Result<bool> {
    let channel = format!("quorate-import:{:016x}", RandomState::new().hash_one(0));
    if !matches!(source.call(&["SUBSCRIBE", &channel])?, Value::Array(_)) {
        return Ok(false);
    }
    source.set_timeout(ECHO_TIMEOUT)?;
    Ok(target.call(&["PUBLISH", &channel, ""]).is_ok() && source.next().is_ok())
}

/// Fails if a database that the copy goes into has keys. `advice` ends the message.
pub(super) fn check_empty(
    selection: &Selection,
    target: &mut Client<'_>,
    advice: &str,
) -> Result<(), Failure> {
    for db in selection.databases.values() {
        let count = target.count_keys(*db)?;
        if count > 0 {
            let (to, count) = (&target.nodes.addresses, keys(count));
            let text = format!("{to} is not empty: it has {count} in database {db}. {advice}");
            return Err(Failure::Refused(text));
        }
    }
    Ok(())
}
