//! Keeps the versions of the target above those of a quorate source, because clients use them as fencing tokens.

use base::{
    probe::{Mutant, planted},
    record::Version,
};
use client::{LeaderClient, Remote, loader::raise_request};
use tool::Failure;

use super::request::send;
use crate::follow::status;

#[derive(Default)]
pub(crate) struct Versions {
    /// The high half of the source's last version that the target knows of. It changes with elections.
    sent: u128,
}

impl Versions {
    pub(crate) fn raise(
        &mut self,
        primaries: &mut [Remote],
        target: &mut LeaderClient<'_>,
    ) -> Result<(), Failure> {
        let mut highest = 0;
        for primary in primaries {
            let info = primary.request(&["INFO", "strong"])?;
            let digits = info.info_field("highest_version").unwrap_or_default();
            highest = highest.max(u128::from_str_radix(digits, 16).unwrap_or(0));
        }
        if highest >> 64 <= self.sent || planted(Mutant::StandbyKeepsVersions) {
            return Ok(());
        }
        for shard in status::fetch(target)? {
            let slot = shard.slots[0].0.to_string();
            send(target, &raise_request(&slot, Version::from_bits(highest)))?;
        }
        self.sent = highest >> 64;
        Ok(())
    }
}
