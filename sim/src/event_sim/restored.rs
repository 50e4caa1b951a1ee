//! Disks with the data of a backup, as `quorate restore` makes them.

use base::record::{Ballot, Db, NodeId, Record, Version};
use log::Entry;

use super::World;
use crate::{case::BackupRecord, node_config::EPOCH_MS};

/// The age of the backups.
const AGE_MS: u64 = 3_600_000;
/// The incarnation that wrote their data, on a node of another cluster.
const INCARNATION: u64 = 1;

impl World<'_> {
    /// Restores the backups of the case before any node starts.
    pub(super) fn restore(&mut self) {
        for (node, saved) in self.case.restored() {
            let entries = saved.iter().map(|saved| Entry::Record(record(saved)));
            let medium = &mut self.hosts[node].drive.medium;
            log::backup(medium, entries).expect("a healthy disk without data takes a backup");
        }
        if !self.case.config.restored.is_empty() {
            self.hosts.iter_mut().for_each(|host| host.drive.forgotten = INCARNATION);
        }
        self.history = self.case.before();
    }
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
    Record { db, key: key.as_bytes(), version, expires_at_ms: None, value }
}
