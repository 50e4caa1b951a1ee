//! Key counts for each database that clients can select by number.

use base::record::Db;
use data::{
    command::Selected,
    store::{
        Databases,
        strong::{StrongDb, Tables},
    },
};

#[derive(Clone, Copy, Debug)]
pub(super) struct Numbered {
    pub(super) number: u16,
    pub(super) level: Db,
    pub(super) keys: u64,
    pub(super) expiring: u64,
    /// Average expiry time of the `expiring` keys, in Unix milliseconds; 0 if there are none.
    pub(super) average_end: u64,
    /// Number of hashes with expiring fields.
    pub(super) with_deadline: u64,
}

impl Numbered {
    pub(super) fn strong(tables: &Tables, db: StrongDb) -> Self {
        let counts = tables.keys.counts(db);
        let (number, keys, expiring) = (db.number().into(), counts.keys, counts.expiring);
        let average_end = counts.ends.checked_div(expiring.into()).unwrap_or(0) as u64;
        let with_deadline = counts.with_deadline;
        Self { number, level: Db::STRONG, keys, expiring, average_end, with_deadline }
    }
}

/// Returns the counts of the databases that contain keys.
pub(super) fn numbered(
    databases: Databases<'_>,
    all_are_strong: bool,
) -> impl Iterator<Item = Numbered> {
    let open = StrongDb::all().filter(move |db| all_are_strong || !Selected::can_be_closed(*db));
    let strong = open.map(move |db| Numbered::strong(databases.strong, db));
    let levels = [Db::QUORUM, Db::EVENTUAL].map(|level| Numbered {
        number: level.select_number(),
        level,
        keys: databases.live(level),
        expiring: databases.expiring(level),
        average_end: databases.store.average_end(level),
        with_deadline: 0,
    });
    strong.chain(levels).filter(|db| db.keys > 0)
}
