//! Disks with the data of a backup, as `quorate restore` makes them.

use base::record::{Ballot, Db, NodeId, Record, Version};
use log::Entry;

use crate::{case::BackupRecord, node_config::EPOCH_MS};
use crate::{case::Case, node_config::node_config};
use log::{Home, Mode, OpenError};
use memory_disk::MemoryDisk;

/// The age of the backups.
const AGE_MS: u64 = 3_600_000;
/// The incarnation that wrote the data in the backups, on a node of another cluster.
pub(super) const INCARNATION: u64 = 1;

/// Writes the backups of the case to the disks. `media` has the disk of each node.
pub(super) fn restore(case: &Case, media: &mut [&mut MemoryDisk]) {
    for (node, saved) in case.restored() {
        let entries = saved.iter().map(|saved| Entry::Record(record(saved)));
        let medium = &mut *media[node];
        if case.config.upgraded {
            write_old_directory(case, node, medium, entries).expect("a healthy disk takes a log");
            continue;
        }
        memory_disk::backup(medium, entries).expect("a healthy disk without data takes a backup");
    }
}

/// Writes the data directory of a member of an already formed cluster, as an older release leaves it after a graceful
/// shutdown.
fn write_old_directory<'e>(
    case: &Case,
    node: usize,
    medium: &mut MemoryDisk,
    records: impl Iterator<Item = Entry<'e>>,
) -> Result<(), OpenError> {
    // A directory's id is the time of its first start.
    let id_of = |node: usize| EPOCH_MS - 2 * AGE_MS + node as u64;
    let directory_ids: Vec<u8> =
        (0..case.config.nodes).flat_map(|node| id_of(node).to_le_bytes()).collect();
    let mut entries = Vec::new();
    Entry::Formed { directory_ids: &directory_ids }.encode(&mut entries);
    Entry::Promise { ballot: Ballot::new(3, NodeId(0)), slots: &[] }.encode(&mut entries);
    records.for_each(|record| record.encode(&mut entries));
    let home = Home::of(&node_config(case, node, 0).members, case.config.slots);
    let mut appender =
        memory_disk::open(medium, &home, id_of(node), &Mode::Normal, &mut |_| {}, &mut |_| {})?
            .appender;
    appender.append(medium, &entries, false)?;
    appender.close(medium)?;
    Ok(log::ended(medium, &appender)?)
}

fn record(saved: &BackupRecord) -> Record<'_> {
    let BackupRecord { db, key, value, number, later } = saved;
    let db = Db::new(*db).expect("a database");
    let author = NodeId(0);
    let version = if db == Db::STRONG {
        Version::accepted(Ballot::new(1 + u64::from(*later), author), *number)
    } else {
        let at_ms = EPOCH_MS - AGE_MS + u64::from(*later);
        Version::at(at_ms << 16 | number & 0xffff, author, INCARNATION)
    };
    let value = value.as_deref().map(str::as_bytes);
    Record { db, key: key.as_bytes(), version, expires_at_ms: None, value, is_collection: false }
}
