//! Where an operation is executed: here if this node leads its slot, otherwise at the leader.
//! Without a leader it waits.

use crate::{
    ctx::Ctx,
    paxos::{
        Paxos,
        forward::RETRY,
        leader::atomic_batch::{BatchError, Led},
        request::{CROSS_SLOT, ReplyTo, Request, Slots},
    },
    peers::Peers,
};
use base::{
    probe::{Hook, reached},
    record::{Ballot, NodeId},
};
use data::{
    command::{batch::Work, op::Op},
    store::Key,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Route {
    Here(Ballot),
    Nowhere,
    There(NodeId),
}

impl Paxos {
    /// `fast` says that the client has no other request in progress, so that a follower may answer.
    /// Returns the size of the value that the key held, if this node is the leader.
    pub(crate) fn submit(
        &mut self,
        ctx: &mut Ctx<'_>,
        origin: ReplyTo,
        key: Key<'_>,
        op: &Op<'_>,
        fast: bool,
    ) -> Option<usize> {
        let slot = key.slot.0;
        let deadline = ctx.now.mono + self.timing.request;
        if !fast {
            self.end_follower_reads(ctx, slot);
        }
        let route = self.route(ctx.peers, slot);
        let must_queue = self.must_queue(slot, route);
        match route {
            Route::Here(ballot) if !must_queue && !self.is_full(ctx) => {
                return Some(self.leader.execute(ctx, (key, ballot), op, (origin, deadline)));
            }
            Route::There(leader) if !must_queue => {
                let request = Request::new(origin, op, slot, deadline);
                if !(fast && op.is_read() && self.begin_follower_read(ctx, &request)) {
                    self.forward(ctx, leader, request);
                }
            }
            Route::Here(_) | Route::Nowhere | Route::There(_) => {
                self.park(ctx, Request::new(origin, op, slot, deadline));
            }
        }
        None
    }

    fn park(&mut self, ctx: &Ctx<'_>, request: Request) {
        reached(Hook::Parked);
        self.retry_when_full(ctx);
        self.forwards.park(request);
    }

    /// An encoded batch of a client. It goes to the leader, as everything does whose order matters.
    pub(crate) fn submit_batch(
        &mut self,
        ctx: &mut Ctx<'_>,
        origin: ReplyTo,
        work: Box<[u8]>,
        slots: Slots,
    ) {
        let request = Request::of_work(origin, work, slots, ctx.now.mono + self.timing.request);
        request.slots().for_each(|slot| self.end_follower_reads(ctx, slot));
        self.route_request(ctx, request);
    }

    /// Whether a new request of the slot must wait, because an earlier one is parked or with
    /// another node than this one would go to.
    pub(super) fn must_queue(&self, slot: u32, route: Route) -> bool {
        let leader = match route {
            Route::Here(_) => self.me,
            Route::There(leader) => leader,
            Route::Nowhere => return false,
        };
        let elsewhere = self.forwards.is_elsewhere(slot, leader);
        self.forwards.is_parked(slot) || elsewhere
    }

    /// Starts requests again that this node's own leader gave back, before all that came after
    /// them.
    pub(super) fn start_again(&mut self, ctx: &mut Ctx<'_>, mut requests: Vec<Request>) {
        requests.iter_mut().rev().for_each(|request| self.forwards.number_first(request));
        requests.into_iter().for_each(|request| self.route_request(ctx, request));
    }

    pub(super) fn route(&self, peers: &Peers, slot: u32) -> Route {
        if self.led().contains(slot) {
            let reaches = self.reaches_quorum(peers) && !self.is_transferring(slot);
            return if reaches {
                Route::Here(self.acceptor.promised(slot))
            } else {
                Route::Nowhere
            };
        }
        match self.leadership.leader(slot) {
            Some(leader) if peers.takes_requests(leader) => Route::There(leader),
            Some(_) | None => Route::Nowhere,
        }
    }

    /// Whether the leader starts no more operations until some have ended.
    pub(super) const fn is_full(&self, ctx: &Ctx<'_>) -> bool {
        ctx.replica.group_commit.is_half_a_frame()
            || self.leader.under_way() > self.limits.requests_max
            || self.leader.size() > self.limits.requests_size_max
    }

    /// Tries requests again soon that wait for room.
    pub(super) fn retry_when_full(&mut self, ctx: &Ctx<'_>) {
        if self.is_full(ctx) && self.retry_at.is_none() {
            reached(Hook::LeaderFull);
            self.retry_at = Some(ctx.now.mono + RETRY);
        }
    }

    /// Sends a request where it can be executed, or parks it.
    pub(super) fn route_request(&mut self, ctx: &mut Ctx<'_>, request: Request) {
        let Some(route) = self.common_route(ctx.peers, &request) else {
            return self.execute_separately(ctx, &request, CROSS_SLOT);
        };
        let must_queue = request.slots().any(|slot| self.must_queue(slot, route));
        match route {
            Route::Here(_) if !must_queue && !self.is_full(ctx) => {
                self.execute_request(ctx, request)
            }
            Route::There(leader) if !must_queue => self.forward(ctx, leader, request),
            Route::Here(_) | Route::Nowhere | Route::There(_) if request.is_cross_slot() => {
                self.park(ctx, request);
            }
            Route::Here(_) | Route::There(_) if must_queue => {
                reached(Hook::Parked);
                self.forwards.park(request);
            }
            Route::Here(_) | Route::Nowhere | Route::There(_) => {
                if matches!(route, Route::Here(_)) {
                    self.retry_when_full(ctx);
                }
                self.forwards.park(request);
            }
        }
    }

    /// The route of all slots of a request, as far as it is known; none if they have different
    /// leaders.
    fn common_route(&self, peers: &Peers, request: &Request) -> Option<Route> {
        let (mut known, mut complete) = (None::<(NodeId, Route)>, true);
        for slot in request.slots() {
            let route = self.route(peers, slot);
            let leader = match route {
                Route::Here(_) => self.me,
                Route::There(leader) => leader,
                Route::Nowhere => {
                    complete = false;
                    continue;
                }
            };
            match known {
                Some((other, _)) if other != leader => return None,
                Some(_) => {}
                None => known = Some((leader, route)),
            }
        }
        Some(known.filter(|_| complete).map_or(Route::Nowhere, |(_, route)| route))
    }

    /// Executes a request in slots that this node leads.
    fn execute_request(&mut self, ctx: &mut Ctx<'_>, request: Request) {
        let (origin, slot, deadline) = (request.origin, request.slot, request.deadline);
        match request.work() {
            Work::Batch(batch) => {
                let (led, work) = (self.ballots(request.slots()), (&batch, request.bytes()));
                match self.leader.execute_batch(
                    ctx,
                    &mut self.lua,
                    Led(&led),
                    work,
                    (origin, deadline),
                ) {
                    Ok(()) => {}
                    Err(BatchError::TooLarge(why)) => self.execute_separately(ctx, &request, why),
                    Err(BatchError::ReadsInFlight | BatchError::ScriptsBusy) => {
                        reached(Hook::Parked);
                        self.retry_at.get_or_insert(ctx.now.mono + RETRY);
                        self.forwards.park(request);
                    }
                }
            }
            Work::One(op) => {
                let ballot = self.acceptor.promised(slot);
                self.leader.execute(
                    ctx,
                    (ctx.replica.store.key(op.key), ballot),
                    &op,
                    (origin, deadline),
                );
            }
        }
    }

    /// Slots that this node leads, with its ballots.
    pub(super) fn ballots(&self, slots: impl Iterator<Item = u32>) -> Vec<(u32, Ballot)> {
        slots.map(|slot| (slot, self.acceptor.promised(slot))).collect()
    }

    /// Whether enough voting members are in reach to commit a write.
    pub(super) fn reaches_quorum(&self, peers: &Peers) -> bool {
        self.quorums.is_met(peers.voting())
    }

    pub(super) fn on_reach_changed(&mut self, ctx: &Ctx<'_>) {
        if self.reaches_quorum(ctx.peers) {
            self.no_quorum_since = None;
        } else if self.no_quorum_since.is_none() {
            self.no_quorum_since = Some(ctx.now.mono);
        }
    }
}
