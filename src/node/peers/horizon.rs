//! What this node knows of a peer's [horizon](crate::replica::horizon).

#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct PeerHorizon {
    /// What it has told on this node's present link to it: its horizon, and whether it is behind.
    told: (u64, bool),
    /// The latter on the last link that was welcomed.
    is_behind: bool,
    /// This node has gone on without it since that link.
    is_left_out: bool,
    /// This node has refused records of the peer for a horizon that it then gave up, and no repair pass of the peer
    /// has begun since.
    pub(super) owes_pass: bool,
}

impl PeerHorizon {
    /// 0 without a link, and while the peer is behind.
    pub(crate) const fn hlc(&self) -> u64 {
        self.told.0
    }

    /// A peer that is behind acknowledges old records without taking them.
    pub(crate) const fn is_behind(&self) -> bool {
        self.is_behind
    }

    pub(crate) const fn on_told(&mut self, hlc: u64, is_behind: bool) {
        (self.told, self.is_behind) = ((hlc, is_behind), is_behind);
    }

    /// A peer that has told nothing before its welcome has no horizon.
    pub(super) const fn on_welcome(&mut self) {
        (self.is_behind, self.is_left_out) = (self.told.1, false);
    }

    pub(super) const fn on_link_gone(&mut self) {
        self.told = (0, false);
    }

    /// This node raises a horizon without the peer. Returns whether that is the first since it left.
    pub(crate) const fn leave_out(&mut self) -> bool {
        !std::mem::replace(&mut self.is_left_out, true)
    }
}
