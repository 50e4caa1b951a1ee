//! Holds back the deletions of a cluster's primary until it is known that they are not part of a slot move (C1).
//!
//! A key that moves away is deleted like any other. But from before that deletion, the primary reports the slot as
//! migrating or no longer as its own.

use std::time::{Duration, Instant};

use base::probe::{Mutant, planted};
use client::{ConnectOptions, Remote};
use tool::{Failure, runtime};

use super::{halt::Halt, source::Primary, status};
use crate::cluster;

/// The shortest time between two questions to a primary.
const INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct DeletionCheck {
    primary: Primary,
    options: ConnectOptions,
    remote: Option<Remote>,
    is_quorate: bool,
    asked: Option<Instant>,
    /// The offset up to which the stream had arrived before the last answer.
    checked: u64,
}

impl DeletionCheck {
    pub(super) const fn new(primary: Primary, options: ConnectOptions) -> Self {
        Self { primary, options, remote: None, is_quorate: false, asked: None, checked: 0 }
    }

    pub(super) fn covers(&self, offset: u64) -> bool {
        offset <= self.checked || planted(Mutant::FollowsMovedKeys)
    }

    /// Fails unless the primary has its slots and moves none. `received` returns the offset up to which its stream has
    /// arrived.
    pub(super) fn renew(&mut self, received: impl FnOnce() -> u64) -> Result<(), Halt> {
        if let Some(asked) = self.asked {
            runtime::sleep(INTERVAL.saturating_sub(runtime::since(asked)));
        }
        self.asked = Some(runtime::now());
        let received = received();
        if !self.keeps_slots().map_err(|failure| Halt::Lost(failure.to_string()))? {
            let address = &self.primary.address;
            return Err(Halt::Lost(format!(
                "{address} moves slots, or is no longer their primary"
            )));
        }
        self.checked = received;
        Ok(())
    }

    fn keeps_slots(&mut self) -> Result<bool, Failure> {
        // A server may close an idle connection.
        if let Some(Ok(keeps)) = self.remote.take().map(|remote| self.ask(remote)) {
            return Ok(keeps);
        }
        let mut remote = Remote::open_unchecked(&self.primary.address, &self.options, TIMEOUT)?;
        let info = remote.request(&["INFO", "server"])?;
        self.is_quorate = info.info_field("quorate_version").is_some();
        self.ask(remote)
    }

    fn ask(&mut self, remote: Remote) -> Result<bool, Failure> {
        let (remote, slots) = (self.remote.insert(remote), &self.primary.slots);
        Ok(cluster::keeps_slots(&remote.call(&["CLUSTER", "NODES"])?, slots)
            && (!self.is_quorate || status::stores_slots(remote, slots)?))
    }
}
