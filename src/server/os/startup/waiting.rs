//! What a node that waits for other nodes before it opens its directory tells them and its clients. One thread decides,
//! another replies.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use base::members::{MEMBERS_MAX, MemberAddress, Members};
use node::{
    discovery::State,
    wire::{Frame, FrameStep, HELLO_SIZE_MAX},
};

/// How long a node that has asked for the configuration is remembered.
const CALLER_KEPT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct Waiting(Mutex<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The encoded response to join requests. While there is none, links of other nodes are left for the node.
    response: Option<Vec<u8>>,
    reason: Option<String>,
    /// When each node last asked; at most [`MEMBERS_MAX`].
    callers: BTreeMap<MemberAddress, Instant>,
}

impl Waiting {
    /// From now on, answers other nodes with this state and these founders.
    pub fn set_state(&self, state: State, founders: &Members) {
        let mut response = Vec::new();
        let frame = Frame::Joined {
            from: founders.me(),
            address: founders.own().name.as_bytes(),
            delay: state.text().as_bytes(),
            configuration: &founders.configuration().encode(),
        };
        frame.encode(&mut response);
        self.lock().response = Some(response);
    }

    /// Sets what clients and `/readyz` are told. Returns whether that has changed.
    pub fn set_reason(&self, reason: &str) -> bool {
        let before = self.lock().reason.replace(reason.to_owned());
        before.as_deref() != Some(reason)
    }

    /// Returns the nodes that have asked recently.
    pub fn callers(&self) -> Vec<MemberAddress> {
        let mut shared = self.lock();
        shared.callers.retain(|_, asked| asked.elapsed() < CALLER_KEPT);
        shared.callers.keys().cloned().collect()
    }

    pub(super) fn end(&self) {
        *self.lock() = Shared::default();
    }

    pub(super) fn reason(&self) -> Option<String> {
        self.lock().reason.clone()
    }

    pub(super) fn answers_nodes(&self) -> bool {
        self.lock().response.is_some()
    }

    /// Returns what to send before closing the link of a node that has sent `received`, or `None` if its first frame is
    /// incomplete. Only a join request gets a response.
    pub(super) fn respond(&self, received: &[u8]) -> Option<Vec<u8>> {
        let (_peer_byte, frames) = received.split_first()?;
        match Frame::next(frames, HELLO_SIZE_MAX) {
            FrameStep::Incomplete { .. } => None,
            FrameStep::Complete { frame: Frame::Join { address, .. }, .. } => {
                let mut shared = self.lock();
                if let Some(caller) = MemberAddress::decode(address)
                    && shared.callers.len() < MEMBERS_MAX
                {
                    shared.callers.insert(caller, Instant::now());
                }
                Some(shared.response.clone().unwrap_or_default())
            }
            FrameStep::Complete { .. } | FrameStep::Broken(_) => Some(Vec::new()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
