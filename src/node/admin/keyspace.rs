//! Key counts for each database that clients can select by number.

use base::record::Db;
use data::store::{Store, strong::StrongDb};

#[derive(Clone, Copy, Debug)]
pub(super) struct Numbered {
    pub(super) number: u8,
    pub(super) level: Db,
    pub(super) keys: u64,
    pub(super) expiring: u64,
    /// Average expiry time of the `expiring` keys, in Unix milliseconds; 0 if there are none.
    pub(super) average_end: u64,
}

/// Returns the counts of the databases that contain keys.
pub(super) fn numbered(store: &Store, all_are_strong: bool) -> impl Iterator<Item = Numbered> {
    let all = StrongDb::all().map(move |db| {
        let number = db.number();
        let level = Db::new(number).filter(|_| !all_are_strong).unwrap_or(Db::STRONG);
        let (keys, expiring, average_end) = if level == Db::STRONG {
            let counts = store.strong.counts(db);
            let end = counts.ends.checked_div(counts.expiring.into()).unwrap_or(0);
            (counts.keys, counts.expiring, end as u64)
        } else {
            (store.live(level), store.expiring(level), store.average_end(level))
        };
        Numbered { number, level, keys, expiring, average_end }
    });
    all.filter(|db| db.keys > 0)
}
