//! Keeps the versions of a running cluster above those of the backup that it gets, so that no fencing token falls.
//!
//! A cluster refuses to raise its versions for a user without FOLLOW. That does no harm if the backup is its own, so
//! the restore goes on, and then compares the versions of some of its keys.

use std::collections::BTreeMap;

use base::{
    record::Version,
    slot::{SLOTS, Slot},
};
use client::loader::{Destination, Loader};
use tool::Failure;

use super::selection::Route;
use crate::backup::Contents;

/// Maximum number of keys that are compared. Each stands for a range of slots, because shards differ in their versions.
const SAMPLES_MAX: u32 = 256;

#[derive(Default)]
pub(super) struct Versions {
    /// Why the cluster has not raised its versions.
    refusal: Option<String>,
    /// After a refusal, the key with the highest version in each range of slots.
    samples: BTreeMap<u32, (Version, Destination, Vec<u8>)>,
}

impl Versions {
    /// Raises the cluster's versions, unless only keys of the levels are restored, whose versions are times.
    pub(super) fn raise(
        contents: &Contents,
        routes: &[Route],
        loader: &mut Loader,
    ) -> Result<Self, Failure> {
        if !routes.iter().any(|route| route.from.is_strong()) {
            return Ok(Self::default());
        }
        Ok(Self { refusal: loader.raise_versions(contents.highest_version())?, ..Self::default() })
    }

    /// Notes a key that is written, with its version in the backup.
    pub(super) fn on_key(&mut self, route: &Route, key: &[u8], version: Version) {
        if self.refusal.is_none() || !route.from.is_strong() || !route.to.is_strong() {
            return;
        }
        let range = Slot::of(key, SLOTS).0 / SLOTS.div_ceil(SAMPLES_MAX);
        if self.samples.get(&range).is_none_or(|(highest, ..)| *highest < version) {
            self.samples.insert(range, (version, route.to, key.to_vec()));
        }
    }

    /// Fails if the versions were not raised, and a key may have a lower one than in the backup.
    pub(super) fn check(&self, loader: &mut Loader) -> Result<(), Failure> {
        let Some(why) = &self.refusal else { return Ok(()) };
        for (version, db, key) in self.samples.values() {
            if !loader.has_reached(*db, key, *version)? {
                return Err(Failure::Remote(format!(
                    "the keys are written, but fencing tokens may fall, because {} has not raised its versions above \
                     those of the backup: {why}\nRepeat the command as a user with ~* +follow|status +follow|apply, \
                     once all nodes run this release",
                    loader.pipeline.node
                )));
            }
        }
        Ok(())
    }
}
