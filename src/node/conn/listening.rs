//! What a connection keeps of its subscriptions, and of CLIENT TRACKING.

use data::command::TrackingMode;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Pushes {
    /// By topic, with those that are not confirmed yet.
    pub(crate) subscriptions: [usize; 3],
    /// The request that began them was a line of text.
    pub(crate) is_plain: bool,
    pub(crate) tracking: Option<Tracking>,
    /// All open requests are about subscriptions, and no other begins before they are answered.
    pub(super) is_subscribing: bool,
}

/// The options of CLIENT TRACKING.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Tracking {
    pub(crate) mode: TrackingMode,
    /// The ID of the connection that gets the invalidations, and whether that is gone.
    pub(crate) redirect: Option<u64>,
    pub(crate) is_broken: bool,
    pub(crate) no_loop: bool,
    pub(crate) prefixes: Vec<Box<[u8]>>,
    /// CLIENT CACHING came before the next command, or before the transaction.
    pub(crate) is_chosen: bool,
}

impl Pushes {
    pub(crate) fn is_subscribed(&self) -> bool {
        self.subscriptions != [0; 3]
    }

    /// Whether each request needs attention.
    pub(super) fn is_on(&self) -> bool {
        self.is_subscribed() || self.is_subscribing || self.tracking.is_some()
    }
}

impl Tracking {
    pub(super) fn flags(&self) -> Vec<&'static str> {
        let (opts_in, opts_out) =
            (self.mode == TrackingMode::OptIn, self.mode == TrackingMode::OptOut);
        let flags = [
            ("on", true),
            ("bcast", self.mode == TrackingMode::Broadcast),
            ("optin", opts_in),
            ("caching-yes", opts_in && self.is_chosen),
            ("optout", opts_out),
            ("caching-no", opts_out && self.is_chosen),
            ("noloop", self.no_loop),
            ("broken_redirect", self.is_broken),
        ];
        flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect()
    }
}
