//! The reactor's current turn as the keepalive thread sees it, and when that calls for a Busy frame.

use std::{
    cell::RefCell,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU16, AtomicU64, Ordering::Relaxed},
    },
};

use crate::{
    process::transfers,
    system::{Activity, WatchedThread},
};
use base::{
    record::NodeId,
    time::{Instant, Millis},
};
use node::RequestId;

thread_local! {
    /// Where the reactor of this thread publishes its request. One process may run several reactors.
    static RUNNING: RefCell<Option<Arc<RunningRequest>>> = const { RefCell::new(None) };
}

/// The [`node::RequestWatcher`] of a reactor.
pub(crate) fn watch_request(request: Option<RequestId>) {
    RUNNING.with_borrow(|running| {
        if let Some(running) = running {
            running.set(request);
        }
    });
}

/// What the reactor publishes about its turn, without a lock or a system call.
#[derive(Default)]
pub(super) struct Turn {
    /// One more than the microsecond at which the turn began, or 0 between turns.
    began: AtomicU64,
    running: Arc<RunningRequest>,
    /// The reactor's thread, if the system reports its activity, and its count of [`transfers`].
    thread: OnceLock<(WatchedThread, Arc<AtomicU64>)>,
}

/// The id of the running request. A reader may see a mix of two requests, but not the same mix in two consecutive
/// checks.
#[derive(Default)]
struct RunningRequest {
    member: AtomicU16,
    origin: AtomicU64,
    /// The request's number, or 0 while no request is running.
    number: AtomicU64,
}

impl RunningRequest {
    fn set(&self, request: Option<RequestId>) {
        let Some(request) = request else { return self.number.store(0, Relaxed) };
        let (member, origin, number) = request.to_fields();
        self.member.store(member.0, Relaxed);
        self.origin.store(origin, Relaxed);
        self.number.store(number, Relaxed);
    }
}

impl Turn {
    pub(super) fn attach_this_thread(&self) {
        RUNNING.set(Some(Arc::clone(&self.running)));
        if let Some(thread) = WatchedThread::current() {
            self.thread.get_or_init(|| (thread, transfers::of_this_thread()));
        }
    }

    pub(super) fn begin(&self, now: Instant) {
        self.began.store(now.as_micros() + 1, Relaxed);
    }

    pub(super) fn end(&self) {
        self.began.store(0, Relaxed);
    }

    /// When the current turn began. None between turns.
    pub(super) fn began(&self) -> Option<Instant> {
        self.began.load(Relaxed).checked_sub(1).map(Instant::from_micros)
    }

    pub(super) fn request(&self) -> Option<RequestId> {
        let RunningRequest { member, origin, number } = &*self.running;
        let (member, origin) = (NodeId(member.load(Relaxed)), origin.load(Relaxed));
        Some(RequestId::from_fields(member, origin, number.load(Relaxed)))
            .filter(|request| request.number != 0)
    }

    /// Returns the state of the reactor's thread, or `None` if the system does not report it. A completed read or
    /// write of the scratch file counts as a tick (D8).
    pub(super) fn activity(&self) -> Option<Activity> {
        let (thread, transfers) = self.thread.get()?;
        let activity = thread.activity()?;
        Some(Activity { ticks: activity.ticks + transfers.load(Relaxed), ..activity })
    }
}

/// What the keepalive thread remembers from its earlier checks of one turn.
#[derive(Debug)]
pub(super) struct Observation {
    pub(super) began: Instant,
    /// Whether another member has asked that this node count as failed for the rest of the turn.
    pub(super) has_resigned: bool,
    /// The reactor's ticks at the last check.
    ticks: Option<u64>,
    /// The request that was running at the last check.
    request: Option<RequestId>,
}

/// The outcome of one check of a long turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Send a frame that names this request.
    Busy(Option<RequestId>),
    /// Send nothing: the reactor is blocked, or its turn has lasted longer than any request may. Other nodes should
    /// consider it dead.
    Silent,
}

impl Observation {
    pub(super) const fn new(began: Instant) -> Self {
        Self { began, has_resigned: false, ticks: None, request: None }
    }

    /// Decides whether to send a frame for the turn. Checks are a heartbeat apart, and the first comes a heartbeat
    /// after the turn began. If the system reports no `activity`, the reactor counts as working until `busy_max` has
    /// passed.
    pub(super) fn check(
        &mut self,
        now: Instant,
        busy_max: Millis,
        activity: Option<Activity>,
        request: Option<RequestId>,
    ) -> Verdict {
        let before = std::mem::replace(&mut self.ticks, activity.map(|activity| activity.ticks));
        let is_working = activity.is_none_or(|Activity { is_runnable, ticks }| {
            is_runnable || before.is_some_and(|before| before < ticks)
        });
        let is_same = std::mem::replace(&mut self.request, request) == request;
        if is_working && now.since(self.began) < busy_max {
            Verdict::Busy(request.filter(|_| is_same))
        } else {
            Verdict::Silent
        }
    }
}
