//! What this node knows of a peer's [horizon](crate::replica::horizon).

#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct PeerHorizon {
    /// What the peer has reported on this node's current link to it: its horizon, and whether it is behind.
    reported: (u64, bool),
    /// Whether the peer was behind, as reported on the last link that was welcomed.
    is_behind: bool,
    /// Whether this node has raised a horizon without the peer since that link.
    is_left_out: bool,
    /// Whether this node has refused records of the peer because of a horizon that it then gave up, and the peer has
    /// started no repair pass since.
    pub(crate) owes_pass: bool,
}

impl PeerHorizon {
    /// Returns the peer's horizon; 0 if there is no link, or while the peer is behind.
    pub(crate) const fn hlc(&self) -> u64 {
        self.reported.0
    }

    /// Whether the peer is behind the horizon. Such a peer acknowledges old records without storing them.
    pub(crate) const fn is_behind(&self) -> bool {
        self.is_behind
    }

    pub(crate) const fn on_received(&mut self, hlc: u64, is_behind: bool) {
        (self.reported, self.is_behind) = ((hlc, is_behind), is_behind);
    }

    /// Handles the peer's welcome. A peer that has reported no horizon before its welcome has none.
    pub(crate) const fn on_welcome(&mut self) {
        (self.is_behind, self.is_left_out) = (self.reported.1, false);
    }

    pub(crate) const fn on_link_gone(&mut self) {
        self.reported = (0, false);
    }

    /// Records that this node raises a horizon without the peer. Returns whether this is the first time since the peer
    /// left.
    pub(crate) const fn leave_out(&mut self) -> bool {
        !std::mem::replace(&mut self.is_left_out, true)
    }
}
