//! Whether this node knows the cluster's users well enough to let clients in (`docs/protocol.md#users`).
//!
//! Each member tells its peers a digest of its users, and how far it trusts them. A node that starts, or
//! that was cut off, lets its clients wait until repair has made its digest equal to theirs. If it reaches
//! nobody, it goes by the users on its own disk. If it has none that it can trust, it refuses clients,
//! unless the cluster may be new.
//!
//! This file only decides. [`super::entrance`] acts on connections and links.

use base::time::{Instant, Millis};

/// A member adds this to its [`Trust`] if the cluster has shards. So an empty node knows it before it takes clients.
pub(crate) const HAS_SHARDS: u8 = 0x80;

/// How far a member trusts its users. The numbers are those of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Trust {
    /// It may have lost them, or has never had them.
    None = 0,
    /// They are those of its own disk, and may be outdated.
    Own = 1,
    /// It has compared them with its peers.
    Current = 2,
}

impl Trust {
    pub(crate) fn of(number: u8) -> Option<Self> {
        [Self::None, Self::Own, Self::Current].into_iter().find(|trust| *trust as u8 == number)
    }
}

/// What a peer and this node have told each other on the present links: trust and digest of their users.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct UsersTold {
    pub(crate) heard: Option<(Trust, u128)>,
    pub(crate) said: Option<(Trust, u128)>,
}

/// What this node knows of the users of one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerUsers {
    /// It has the same users, and trusts them so far.
    Same(Trust),
    /// It has other users, and trusts them so far.
    Other(Trust),
    /// It has not told yet.
    Awaited,
    Unreachable,
}

/// What this node knows of its own data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Data {
    /// Nothing says that the cluster has formed.
    New,
    /// It lacks what it had, or joins.
    Lost,
    Whole,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Stage {
    /// No peer is in reach, and clients are served by this node's own users.
    Alone,
    Current,
    /// Clients get an error.
    Refusing,
    /// The cluster seems new, and clients are served. Until a peer is met it may as well be an old one
    /// whose disk this node has lost.
    Unformed {
        has_met_peer: bool,
    },
    /// Clients wait. The time is set at the first look.
    Waiting {
        until: Option<Instant>,
    },
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Admission {
    stage: Stage,
    /// This node's users are the cluster's, as they were at some time.
    has_users: bool,
    /// An attempt to reach a peer has ended with neither an answer nor a refusal, so the peer may be running.
    has_met_silence: bool,
    /// This node is of another shard than the first, and has not tried yet to get the users from there.
    awaits_first_shard: bool,
    /// How long clients wait at most.
    patience: Millis,
}

impl Admission {
    pub(crate) const fn new(has_peers: bool, patience: Millis) -> Self {
        let stage = if has_peers { Stage::Waiting { until: None } } else { Stage::Current };
        Self {
            stage,
            has_users: !has_peers,
            has_met_silence: false,
            awaits_first_shard: false,
            patience,
        }
    }

    /// The users on this node's disk count if no peer is reached.
    pub(crate) const fn trust_disk(&mut self) {
        self.has_users = true;
    }

    /// This node has dropped users that it had copied, so clients wait until it has compared them again.
    pub(crate) const fn begin_again(&mut self) {
        (self.stage, self.has_users) = (Stage::Waiting { until: None }, false);
    }

    /// This node has found the users of the first shard among its records. They may be outdated in all members.
    pub(crate) const fn await_first_shard(&mut self) {
        (self.stage, self.awaits_first_shard) = (Stage::Waiting { until: None }, true);
    }

    pub(crate) const fn on_first_shard_tried(&mut self) {
        self.awaits_first_shard = false;
    }

    pub(crate) const fn on_silence(&mut self) {
        self.has_met_silence = true;
    }

    pub(crate) const fn stage(&self) -> Stage {
        self.stage
    }

    pub(crate) const fn has_users(&self) -> bool {
        self.has_users
    }

    #[inline]
    pub(crate) const fn holds(&self) -> bool {
        matches!(self.stage, Stage::Waiting { .. })
    }

    #[inline]
    pub(crate) const fn refuses(&self) -> bool {
        matches!(self.stage, Stage::Refusing)
    }

    pub(crate) const fn serves(&self) -> bool {
        !self.holds() && !self.refuses()
    }

    /// Whether changes of users and flushes are refused. They would take effect in a cluster that may exist
    /// and may not allow them.
    pub(crate) const fn refuses_changes(&self) -> bool {
        matches!(self.stage, Stage::Unformed { has_met_peer: false })
    }

    /// The same for all writes.
    pub(crate) const fn refuses_writes(&self) -> bool {
        self.refuses_changes() && self.has_met_silence
    }

    /// What peers are told. `has_any` is whether this node has any stored user.
    pub(crate) const fn trust(&self, has_any: bool) -> Trust {
        match self.stage {
            Stage::Current => Trust::Current,
            Stage::Unformed { .. } if has_any => Trust::Own,
            _ if self.has_users => Trust::Own,
            _ => Trust::None,
        }
    }

    pub(crate) const fn next_timer(&self) -> Option<Instant> {
        match self.stage {
            Stage::Waiting { until } => until,
            Stage::Alone | Stage::Current | Stage::Refusing | Stage::Unformed { .. } => None,
        }
    }

    /// A member has been busy until now, so waiting clients get the full time again.
    pub(crate) fn postpone(&mut self, now: Instant) {
        if let Stage::Waiting { until: Some(until) } = &mut self.stage {
            *until = now + self.patience;
        }
    }

    /// Goes on to the stage that follows from what is known now.
    pub(crate) fn look(&mut self, now: Instant, data: Data, peers: &[PeerUsers]) {
        self.has_users |= data == Data::Whole;
        let any = |wanted: PeerUsers| peers.contains(&wanted);
        let differs = any(PeerUsers::Other(Trust::Own)) || any(PeerUsers::Other(Trust::Current));
        let is_told = |peer: &PeerUsers| matches!(peer, PeerUsers::Same(_) | PeerUsers::Other(_));
        let has_met_peer = peers.iter().any(is_told);
        let serving = if has_met_peer || peers.is_empty() { Stage::Current } else { Stage::Alone };
        let has_source = any(PeerUsers::Same(Trust::Own))
            || any(PeerUsers::Same(Trust::Current))
            || peers.iter().all(|peer| matches!(peer, PeerUsers::Same(_)));
        // One peer that is current is enough, so that another one that hangs holds nobody up.
        let is_settled =
            !differs && (any(PeerUsers::Same(Trust::Current)) || !any(PeerUsers::Awaited));
        let waiting = Stage::Waiting { until: Some(now + self.patience) };
        self.stage = match self.stage {
            Stage::Current => serving,
            Stage::Alone | Stage::Unformed { .. } if differs => waiting,
            Stage::Alone => serving,
            Stage::Refusing | Stage::Unformed { .. } if self.has_users || has_source => serving,
            Stage::Refusing => Stage::Refusing,
            Stage::Unformed { has_met_peer: before } if data == Data::New => {
                Stage::Unformed { has_met_peer: before || has_met_peer }
            }
            Stage::Unformed { .. } => waiting,
            Stage::Waiting { until } => {
                let is_late = until.is_some_and(|until| until <= now);
                // A node that has lost data does not go by its disk against a peer's word.
                self.has_users &= !(is_late && differs && data == Data::Lost);
                if (!is_settled || self.awaits_first_shard) && !is_late {
                    until.map_or(waiting, |_| self.stage)
                } else if self.has_users || has_source {
                    serving
                } else if data == Data::New && !differs {
                    Stage::Unformed { has_met_peer }
                } else if is_late {
                    Stage::Refusing
                } else {
                    until.map_or(waiting, |_| self.stage)
                }
            }
        };
        self.has_users |= matches!(self.stage, Stage::Alone | Stage::Current);
    }
}

#[cfg(test)]
mod tests {
    use super::{
        PeerUsers::{Awaited, Other, Same, Unreachable},
        *,
    };

    const PATIENCE: Millis = Millis(1000);
    const WAITING: Stage = Stage::Waiting { until: Some(Instant::from_micros(1_000_000)) };

    /// The stage at the first look, and when the patience is over.
    fn stages(data: Data, peers: [PeerUsers; 2]) -> [Stage; 2] {
        let mut admission = Admission::new(true, PATIENCE);
        [Instant::ZERO, Instant::ZERO + PATIENCE].map(|now| {
            admission.look(now, data, &peers);
            admission.stage()
        })
    }

    #[test]
    fn a_start_waits_for_the_users_as_long_as_a_peer_may_have_others() {
        let [none, own, current] = [Trust::None, Trust::Own, Trust::Current];
        let [lone, met] = [false, true].map(|has_met_peer| Stage::Unformed { has_met_peer });
        for (data, peers, expected) in [
            (Data::Whole, [Unreachable, Unreachable], [Stage::Alone; 2]),
            (Data::Whole, [Awaited, Unreachable], [WAITING, Stage::Alone]),
            (Data::Whole, [Same(current), Awaited], [Stage::Current; 2]),
            (Data::Whole, [Same(own), Awaited], [WAITING, Stage::Current]),
            (Data::Whole, [Same(current), Other(own)], [WAITING, Stage::Current]),
            (Data::Whole, [Other(none), Unreachable], [Stage::Current; 2]),
            (Data::New, [Unreachable, Unreachable], [lone; 2]),
            (Data::New, [Same(none), Unreachable], [met; 2]),
            (Data::New, [Same(none), Same(none)], [Stage::Current; 2]),
            (Data::New, [Other(current), Unreachable], [WAITING, Stage::Refusing]),
            (Data::Lost, [Unreachable, Unreachable], [WAITING, Stage::Refusing]),
            (Data::Lost, [Same(none), Unreachable], [WAITING, Stage::Refusing]),
            (Data::Lost, [Same(own), Unreachable], [Stage::Current; 2]),
        ] {
            assert_eq!(stages(data, peers), expected, "{data:?} {peers:?}");
        }
    }
}
