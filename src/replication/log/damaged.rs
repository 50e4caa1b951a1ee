//! The damaged files that repairs have set aside, which are named `<name>.damaged-<time>`.
//!
//! A repair has copied every intact frame out of them, and a member gets the rest from its peers. So a member gives
//! them up when its disk is short of room. A node without peers keeps them, as the only trace of its lost writes.

use super::{
    disk::{Disk, DiskError},
    header::Kind,
    identity::{Home, IDENTITY},
};

/// Returns the names of the damaged files that may be removed to make room, the oldest first.
pub fn expendable<D: Disk>(disk: &mut D) -> Result<Vec<String>, DiskError> {
    let mut names = disk.names()?;
    names.retain(|name| repair_time(name).is_some());
    names.sort_by_key(|name| repair_time(name));
    if !names.is_empty() && Home::read(disk).is_none_or(|home| home.others() == 0) {
        names.clear();
    }
    Ok(names)
}

/// Returns the time of the repair that has set a file aside, or `None` for any other name.
pub(super) fn repair_time(name: &str) -> Option<u64> {
    let (file, time) = name.split_once(".damaged-")?;
    time.parse().ok().filter(|_| file == IDENTITY || Kind::of(file).is_some())
}
