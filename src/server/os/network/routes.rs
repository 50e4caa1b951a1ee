//! Chooses which address of a member to dial next.
//!
//! A member that is known by host name is resolved at each dial, so it can move. If the name has several addresses,
//! they are tried in rotation: after one that refuses, the next is tried at once, and after one that does not respond,
//! at the next dial. An address that has carried a long-lived link is tried first again.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use tracing::{info, warn};

use super::resolver::{LookupResult, Resolver};
use crate::process::stop::Stopper;
use base::{
    limits::Timing,
    members::{MemberAddress, Members},
    record::NodeId,
    time::{Instant, Millis},
};

/// How long the result of a lookup is cached. Without this a slow lookup would be out of date before a dial can use it,
/// and rapid dials would query the name server each time. It is short, because the name of a container may exist only
/// while that runs, and a member that has lost its disk must be reached soon after its start.
const LOOKUP_TTL: Millis = Millis(50);
/// A link that lasts this long really leads to the member. Any other link would have been closed for its silence by
/// then.
const STABLE_LINK_AGE: Millis = Millis(2 * Timing::SILENCE_MAX.0);

/// The addresses and dial state of all members.
pub(super) struct Routes {
    /// Entries of former members are kept, because their dials and lookups may still finish.
    routes: BTreeMap<NodeId, Route>,
    resolver: Resolver,
}

/// The addresses and dial state of one member.
struct Route {
    address: MemberAddress,
    /// The member's candidate addresses. The next one to dial is at the front, and the last one dialed is at the back.
    known: VecDeque<SocketAddr>,
    /// Number of addresses that the current dial has not tried.
    left: usize,
    lookup: Lookup,
    /// Whether the last lookup failed, which has then been logged.
    lookup_failed: bool,
    /// When the last dial succeeded.
    opened: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lookup {
    Done(Instant),
    Never,
    InProgress,
    /// A lookup is in progress, and no dial waits for it.
    InBackground,
}

impl Routes {
    pub(super) fn new(members: &Members, waker: &Stopper) -> Self {
        let mut routes = Self { routes: BTreeMap::new(), resolver: Resolver::new(waker) };
        routes.set_members(members);
        routes
    }

    pub(super) fn set_members(&mut self, members: &Members) {
        for (id, address) in members.ids().zip(members.addresses()) {
            self.set(id, address);
        }
    }

    pub(crate) fn set(&mut self, id: NodeId, address: &MemberAddress) {
        if self.routes.get(&id).is_none_or(|route| route.address != *address) {
            self.routes.insert(id, Route::new(address.clone()));
        }
    }

    /// Starts a dial. Its addresses come from [`Routes::next`], possibly after a lookup.
    pub(super) fn begin(&mut self, now: Instant, member: NodeId) {
        let Some(route) = self.routes.get_mut(&member) else { return };
        if route.begin(now)
            && let MemberAddress::Name(host, port) = &route.address
        {
            self.resolver.look_up(member, host, *port);
        }
    }

    /// The address of a member as its cluster knows it.
    pub(super) fn address(&self, member: NodeId) -> &MemberAddress {
        &self.routes[&member].address
    }

    /// Returns the next address for the current dial.
    pub(super) fn next(&mut self, member: NodeId) -> Option<SocketAddr> {
        self.routes.get_mut(&member)?.next()
    }

    /// Returns the address for the spare dial with this `number`, and renews an outdated lookup for the next one.
    pub(super) fn spare(
        &mut self,
        now: Instant,
        member: NodeId,
        number: usize,
    ) -> Option<SocketAddr> {
        let route = self.routes.get_mut(&member)?;
        if let MemberAddress::Name(host, port) = &route.address
            && matches!(route.lookup, Lookup::Done(at) if now.since(at) >= LOOKUP_TTL)
        {
            route.lookup = Lookup::InBackground;
            self.resolver.look_up(member, host, *port);
        }
        route.known.get(number.checked_rem(route.known.len())?).copied()
    }

    /// Whether the current dial is waiting for a lookup.
    pub(super) fn is_looking_up(&self, member: NodeId) -> bool {
        self.routes.get(&member).is_some_and(|route| route.lookup == Lookup::InProgress)
    }

    /// Records that the last address from [`Routes::next`] was reached.
    pub(super) fn on_opened(&mut self, now: Instant, member: NodeId) {
        self.routes.entry(member).and_modify(|route| route.opened = Some(now));
    }

    /// Returns a member whose lookup has finished, so that its dial can continue.
    pub(super) fn poll(&mut self, now: Instant) -> Option<NodeId> {
        while let Some((member, found)) = self.resolver.poll() {
            // The member may have moved meanwhile.
            let Some(route) = self.routes.get_mut(&member) else { continue };
            let is_awaited = route.lookup == Lookup::InProgress;
            if is_awaited || route.lookup == Lookup::InBackground {
                route.on_lookup_done(now, found);
            }
            if is_awaited {
                return Some(member);
            }
        }
        None
    }
}

impl Route {
    fn new(address: MemberAddress) -> Self {
        let known = match &address {
            MemberAddress::Ip(address) => VecDeque::from([*address]),
            MemberAddress::Name(..) => VecDeque::new(),
        };
        Self { address, known, left: 0, lookup: Lookup::Never, lookup_failed: false, opened: None }
    }

    /// Starts a dial. Returns whether a new lookup is needed.
    fn begin(&mut self, now: Instant) -> bool {
        if self.opened.take().is_some_and(|opened| now.since(opened) >= STABLE_LINK_AGE) {
            self.known.rotate_right(1);
        }
        self.left = self.known.len();
        if matches!(self.address, MemberAddress::Ip(_)) {
            return false;
        }
        let is_fresh = matches!(self.lookup, Lookup::Done(at) if now.since(at) < LOOKUP_TTL);
        let is_new = !is_fresh && !matches!(self.lookup, Lookup::InProgress | Lookup::InBackground);
        if !is_fresh {
            self.left = 0;
            self.lookup = Lookup::InProgress;
        }
        is_new
    }

    fn next(&mut self) -> Option<SocketAddr> {
        self.left = self.left.checked_sub(1)?;
        self.known.rotate_left(1);
        self.known.back().copied()
    }

    /// Applies the result of a lookup. Addresses that were already known keep their order, after the new ones.
    fn on_lookup_done(&mut self, now: Instant, found: LookupResult) {
        self.lookup = Lookup::Done(now);
        let name = &self.address;
        match found {
            Ok(found) => {
                self.known.retain(|known| found.contains(known));
                let new = found.iter().filter(|found| !self.known.contains(found));
                self.known = new.chain(&self.known).copied().collect();
                if std::mem::take(&mut self.lookup_failed) {
                    info!("found the address of {name}");
                }
            }
            // Keep the known addresses, which may still be right.
            Err(error) => {
                if !std::mem::replace(&mut self.lookup_failed, true) {
                    warn!("can't find the address of {name}, and will keep trying: {error}");
                }
            }
        }
        self.left = self.known.len();
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    fn address(last: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, last], 9000))
    }

    fn found(last: &[u8]) -> LookupResult {
        Ok(last.iter().copied().map(address).collect())
    }

    const fn seconds(count: u64) -> Instant {
        Instant::from_micros(count * 1_000_000)
    }

    fn route(address: &str) -> Route {
        Route::new(MemberAddress::parse(address).expect("valid"))
    }

    /// Returns the addresses that the rest of a dial tries if none can be reached.
    fn rest(route: &mut Route) -> Vec<SocketAddr> {
        std::iter::from_fn(|| route.next()).collect()
    }

    #[test]
    fn an_ip_address_needs_no_lookup() {
        let mut route = route("10.0.0.1:9000");
        for second in 0..3 {
            assert!(!route.begin(seconds(second)));
            assert_eq!(rest(&mut route), [address(1)]);
        }
    }

    #[test]
    fn each_address_of_a_name_gets_its_turn() {
        let mut route = route("db1:9000");
        assert!(route.begin(seconds(0)));
        assert_eq!(rest(&mut route), []);
        route.on_lookup_done(seconds(0), found(&[1, 2, 3]));
        assert_eq!(rest(&mut route), [1, 2, 3].map(address), "all refuse");

        // No address responds, so each dial is abandoned after its first address.
        for (second, turn) in [(2, 1), (4, 2), (6, 3), (8, 1)] {
            assert!(route.begin(seconds(second)));
            route.on_lookup_done(seconds(second), found(&[3, 2, 1]));
            assert_eq!(route.next(), Some(address(turn)));
        }
        // The name resolves to different addresses, except for one.
        assert!(route.begin(seconds(10)));
        route.on_lookup_done(seconds(10), found(&[2, 9]));
        assert_eq!(rest(&mut route), [9, 2].map(address));
    }

    #[test]
    fn the_address_of_a_lasting_link_is_the_first_again() {
        let mut route = route("db1:9000");
        let lasting = STABLE_LINK_AGE.0 / 1000;
        for (opened, lost, first) in [(0, lasting, 2), (1000, 1000 + lasting - 1, 1)] {
            route.known = [1, 2].map(address).into();
            route.begin(seconds(opened));
            route.on_lookup_done(seconds(opened), found(&[1, 2]));
            assert_eq!([route.next(), route.next()], [1, 2].map(|last| Some(address(last))));
            route.opened = Some(seconds(opened));
            route.begin(seconds(lost));
            route.on_lookup_done(seconds(lost), found(&[1, 2]));
            assert_eq!(route.next(), Some(address(first)));
        }
    }

    #[test]
    fn a_slow_lookup_is_awaited_and_its_answer_used() {
        let mut route = route("db1:9000");
        assert!(route.begin(seconds(0)));
        assert!(!route.begin(seconds(2)), "one lookup at a time");
        route.on_lookup_done(seconds(3), found(&[1]));
        assert_eq!(rest(&mut route), [address(1)]);
        assert!(!route.begin(Instant::from_micros(3_040_000)), "the answer is new");
        assert_eq!(rest(&mut route), [address(1)]);
        assert!(route.begin(seconds(4)));
        route.on_lookup_done(seconds(5), Err(io::ErrorKind::TimedOut.into()));
        assert_eq!(rest(&mut route), [address(1)], "the last answer may still be right");
    }
}
