//! Decides whether this node's wall clock is right, and which time the node uses
//! (`docs/internals/peer-connections.md#clocks`).
//!
//! Members report their wall clocks with each heartbeat. Every clock is stored as its offset from this node's monotonic
//! clock, which never jumps. So a jump of the local wall clock is noticed in the same turn, before anything depends on
//! it.
//!
//! A clock is right if a majority agrees with it. A node whose clock is wrong uses the majority's time, or the last
//! majority time that it knows. If that lasts, it avoids leading the strong databases and refuses writes in databases 1
//! and 2. If no majority agrees on a time, the clock that has jumped is wrong. Among clocks that were never confirmed,
//! the one that is ahead is wrong, since a value that expires too early is lost.

use std::hash::{Hash, Hasher};

use base::{
    members::MEMBERS_MAX,
    probe::{Hook, Mutant, planted, reached},
    record::NodeId,
    time::{Instant, Millis, Now},
};
use data::command::op::Answer;

/// If the local wall clock jumps by more than this many milliseconds, the time to use is decided again at once.
const JUMP: u64 = 1000;
/// Cap on wall clock readings, so that versions don't overflow. It is later than any real clock.
const WALL_MAX: u64 = (1 << 47) - 1;

/// By how many milliseconds a wall clock is ahead of this node's monotonic one.
type Offset = i64;

/// The bounds of a member's clock offset. When that clock was read is known only to within the round-trip time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounds {
    least: Offset,
    most: Offset,
}

impl Bounds {
    /// Returns by how much at least this clock is ahead of `offset`; negative if it is behind.
    const fn away_from(self, offset: Offset) -> Offset {
        if self.least > offset {
            self.least - offset
        } else if self.most < offset {
            self.most - offset
        } else {
            0
        }
    }
}

/// This node's wall clock, compared with those of the other members.
#[derive(Clone, Debug)]
pub struct Clock {
    quorum: usize,
    /// Two clocks agree if they are at most this many milliseconds apart.
    apart_max: u64,
    /// How long the local clock may disagree before it counts as wrong. If all clocks are set at once, a node learns of
    /// the others a little later.
    grace: Millis,
    own: Offset,
    /// Offset of the last time on which a majority agreed.
    known: Option<Offset>,
    /// Offset of the time to use, if that is not the local clock's.
    instead: Option<Offset>,
    /// The clocks of the other members, indexed by `NodeId::bit`.
    others: Vec<Option<Bounds>>,
    doubted_since: Option<Instant>,
    wrong: bool,
}

/// The exhaustive search runs without clock skew, so the offsets are left out of the state's hash.
impl Hash for Clock {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.wrong.hash(state);
    }
}

impl Clock {
    pub(crate) fn new(members: usize, apart_max: Millis, grace: Millis, now: Now) -> Self {
        Self {
            quorum: members / 2 + 1,
            apart_max: apart_max.0,
            grace,
            own: beyond(now.wall_ms, now.mono),
            known: None,
            instead: None,
            others: vec![None; members],
            doubted_since: None,
            wrong: false,
        }
    }

    /// Updates the size of a majority after a membership change.
    pub(crate) fn set_quorum(&mut self, quorum: usize) {
        self.quorum = quorum;
        self.others.resize(MEMBERS_MAX, None);
    }

    /// Returns the time to use in a turn, given the readings of this machine's clocks.
    #[inline]
    pub fn read(&mut self, shown: Now) -> Now {
        let own = beyond(shown.wall_ms, shown.mono);
        let jumped = own.abs_diff(self.own) > JUMP;
        self.own = own;
        if jumped {
            self.decide(shown.mono);
        }
        match self.instead {
            Some(offset) => Now { wall_ms: at(offset, shown.mono), ..shown },
            None => Now { wall_ms: shown.wall_ms.min(WALL_MAX), ..shown },
        }
    }

    /// Returns the reading of the local wall clock, whether it is right or wrong.
    pub fn shown_ms(&self, now: Instant) -> u64 {
        at(self.own, now)
    }

    /// Records a member's wall clock reading, which was taken at some time since `asked_ms` on this node's monotonic
    /// clock.
    pub fn on_received(&mut self, now: Instant, from: NodeId, asked_ms: u64, wall_ms: u64) {
        let Some(held) = self.others.get_mut(from.bit()) else { return };
        let wall_ms = wall_ms.min(WALL_MAX) as Offset;
        let most = wall_ms - asked_ms.min(millis(now)) as Offset;
        let received = Bounds { least: wall_ms - millis(now) as Offset, most };
        // A longer round trip gives wider bounds, which are ignored unless they show that the clock was set.
        let vague = |held: &Bounds| {
            let apart = received.least > held.most || received.most < held.least;
            !apart && received.most - received.least > held.most - held.least
        };
        if !held.as_ref().is_some_and(vague) {
            *held = Some(received);
        }
        self.decide(now);
    }

    /// Forgets the clock of an unreachable member, because it may have been set since.
    pub fn forget(&mut self, now: Instant, member: NodeId) {
        if self.others.get_mut(member.bit()).and_then(Option::take).is_some() {
            self.decide(now);
        }
    }

    /// Returns whether the local clock is wrong, if that has changed since the last call.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<bool> {
        let wrong = self.doubted_since.is_some_and(|since| since + self.grace <= now);
        (std::mem::replace(&mut self.wrong, wrong) != wrong).then_some(wrong)
    }

    /// Updates whether this node's clock counts as wrong, and logs each change.
    pub fn check(&mut self, now: Instant) {
        match self.poll(now) {
            Some(true) => {
                reached(Hook::ClockWrong);
                tracing::warn!(
                    "the clock of this node is {}; set it right. Until then this node leaves leading to \
                     the others",
                    self.error()
                );
            }
            Some(false) => tracing::info!("the clock of this node agrees with a majority again"),
            None => {}
        }
    }

    /// Whether the local clock is wrong, and has been for some time.
    pub const fn is_wrong(&self) -> bool {
        self.wrong
    }

    /// Returns by how many milliseconds the local clock is ahead of the time that is used.
    pub fn ahead_ms(&self) -> i64 {
        self.instead.map_or(0, |offset| self.own - offset)
    }

    /// Returns by how many milliseconds at least a member's clock is ahead of the local one; negative if it is behind.
    pub fn offset_ms(&self, member: NodeId) -> Option<i64> {
        Some((*self.others.get(member.bit())?)?.away_from(self.own))
    }

    /// Describes how far the local clock is off.
    pub fn error(&self) -> String {
        let ahead_ms = self.ahead_ms();
        let way = if ahead_ms < 0 { "behind" } else { "ahead of" };
        format!("{} s {way} the clocks of other members", ahead_ms.unsigned_abs() / 1000)
    }

    /// Returns the error for writes in databases 1 and 2 while the local clock is wrong.
    pub(crate) fn refusal(&self) -> Option<Answer<'static>> {
        let refusal = || format!("ERR the clock of this node is {}; nothing written", self.error());
        self.wrong.then(|| Answer::Error(refusal().into()))
    }

    /// Returns the time of the slowest clock that is right. What has expired by that time has expired everywhere.
    /// Returns `None` while the local clock is in doubt, or was never confirmed.
    pub(crate) fn slowest_ms(&self, now: Instant) -> Option<u64> {
        if self.doubted_since.is_some() || (self.quorum > 1 && self.known.is_none()) {
            return None;
        }
        let ours = self.instead.unwrap_or(self.own);
        let others = self.others.iter().flatten().filter(|seen| self.agree(**seen, ours));
        let least = others.map(|seen| seen.least).fold(ours, Offset::min);
        Some(at(least, now))
    }

    fn agree(&self, seen: Bounds, offset: Offset) -> bool {
        seen.away_from(offset).unsigned_abs() <= self.apart_max
    }

    /// Decides which time to use, and whether the local clock is in doubt.
    fn decide(&mut self, now: Instant) {
        let heard = self.others.iter().copied().flatten();
        let heard: Vec<Bounds> = heard.filter(|_| !planted(Mutant::ClockTrusted)).collect();
        let agree = |offset| heard.iter().filter(|seen| self.agree(**seen, offset)).count();
        // Prefer the known time: it is exact, while the others' readings are late by their time in transit.
        let mut times = self.known.into_iter().chain(heard.iter().map(|seen| seen.least));
        let moved = self.known.filter(|known| known.abs_diff(self.own) > self.apart_max);
        let (instead, doubted) = if agree(self.own) + 1 >= self.quorum {
            self.known = Some(self.own);
            (None, false)
        } else if let Some(time) = times.find(|time| agree(*time) >= self.quorum) {
            self.known = Some(time);
            (Some(time), true)
        } else if heard.len() + 1 < self.quorum {
            (moved, false)
        } else {
            let behind = heard
                .iter()
                .filter(|seen| seen.away_from(self.own) < 0 && !self.agree(**seen, self.own));
            let behind = behind.map(|seen| seen.least).min().filter(|_| self.known.is_none());
            (moved.or(behind), moved.or(behind).is_some())
        };
        self.instead = instead;
        self.doubted_since = doubted.then(|| self.doubted_since.unwrap_or(now));
    }
}

const fn beyond(wall_ms: u64, mono: Instant) -> Offset {
    let wall_ms = if wall_ms > WALL_MAX { WALL_MAX } else { wall_ms };
    wall_ms as Offset - millis(mono) as Offset
}

/// Returns the reading of a clock with this offset.
const fn at(offset: Offset, mono: Instant) -> u64 {
    let wall_ms = offset.saturating_add(millis(mono) as Offset);
    if wall_ms < 0 { 0 } else { wall_ms as u64 }
}

/// Returns the monotonic clock in whole milliseconds.
pub const fn millis(mono: Instant) -> u64 {
    mono.as_micros() / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const EPOCH: i64 = 1_000_000_000;
    const PATIENCE: Millis = Millis(500);

    /// A `Clock` that receives the other members' readings every 100 ms. `off` is each member's clock error in
    /// milliseconds, or `None` if it is unreachable.
    struct World {
        clock: Clock,
        mono: Instant,
        off: Vec<Option<i64>>,
    }

    impl World {
        fn new(off: &[i64]) -> Self {
            let now = Now { mono: Instant::ZERO, wall_ms: (EPOCH + off[0]) as u64 };
            let clock = Clock::new(off.len(), Millis(60_000), PATIENCE, now);
            Self { clock, mono: Instant::ZERO, off: off.iter().copied().map(Some).collect() }
        }

        fn shown(&self, member: usize) -> Option<u64> {
            Some((EPOCH + self.off[member]? + millis(self.mono) as i64) as u64)
        }

        /// Returns the error, in milliseconds, of the time that the node uses.
        fn read(&mut self) -> i64 {
            let shown = Now { mono: self.mono, wall_ms: self.shown(0).expect("ours") };
            let now = self.clock.read(shown);
            assert_eq!(self.clock.shown_ms(self.mono), shown.wall_ms);
            now.wall_ms as i64 - EPOCH - millis(self.mono) as i64
        }

        /// Runs for a second. Returns the error of the time that the node uses, and whether its clock is wrong.
        fn later(&mut self) -> (i64, bool) {
            for _ in 0..10 {
                let asked_ms = millis(self.mono);
                self.mono = self.mono + Millis(100);
                for member in 1..self.off.len() {
                    let id = NodeId(member as u16);
                    match self.shown(member) {
                        Some(shown) => self.clock.on_received(self.mono, id, asked_ms, shown - 50),
                        None => self.clock.forget(self.mono, id),
                    }
                }
                self.read();
                self.clock.poll(self.mono);
            }
            let off = self.read();
            (if off.abs() <= 100 { 0 } else { off }, self.clock.is_wrong())
        }
    }

    #[test]
    fn a_clock_that_jumps_alone_is_not_used_for_a_moment() {
        for by in [HOUR, -HOUR] {
            for members in [2, 3, 5] {
                let mut world = World::new(&vec![0; members]);
                assert_eq!(world.later(), (0, false));
                world.off[0] = Some(by);
                assert!(world.read().abs() <= 100, "in the very turn");
                assert!(!world.clock.is_wrong(), "all may be about to be set");
                assert_eq!(world.later(), (0, true));
                assert_eq!(world.clock.ahead_ms().signum(), by.signum());
                assert!(
                    world.clock.refusal().is_some() && world.clock.slowest_ms(world.mono).is_none()
                );
                world.off[0] = Some(0);
                assert_eq!(world.later(), (0, false));
            }
        }
    }

    #[test]
    fn when_all_clocks_are_set_they_are_followed() {
        for by in [HOUR, -HOUR] {
            let mut world = World::new(&[0, 0, 0]);
            world.later();
            world.off = vec![Some(by); 3];
            assert_eq!(world.later(), (by, false));
            // Set the clocks back one after the other.
            world.off[1] = Some(0);
            assert_eq!(world.later(), (by, false));
            let is_apart = |member| {
                world.clock.offset_ms(NodeId(member)).is_some_and(|by| by.abs() > HOUR / 2)
            };
            assert!(is_apart(1) && !is_apart(2));
            world.off[2] = Some(0);
            assert_eq!(world.later(), (0, true), "we are the last");
            world.off[0] = Some(0);
            assert_eq!(world.later(), (0, false));
        }
    }

    #[test]
    fn who_is_cut_off_goes_on_with_what_it_knew() {
        let mut world = World::new(&[0, 0, 0]);
        world.off = vec![Some(0), None, None];
        assert_eq!((world.later(), world.clock.slowest_ms(world.mono)), ((0, false), None));
        world.off = vec![Some(0), Some(0), None];
        world.later();
        world.off = vec![Some(HOUR), None, None];
        assert_eq!(world.later(), (0, false), "nobody can tell it to write nothing");
        world.off = vec![Some(HOUR), Some(HOUR), None];
        assert_eq!(world.later(), (HOUR, false));
    }

    #[test]
    fn where_no_majority_agrees_who_jumped_is_wrong_or_who_is_ahead() {
        let mut world = World::new(&[0, 0]);
        world.later();
        for by in [HOUR, -HOUR] {
            world.off[1] = Some(by);
            assert_eq!(world.later(), (0, false), "the other one jumped");
        }
        for (ours, gone_by, wrong) in [(HOUR, 0, true), (-HOUR, -HOUR, false)] {
            for others in [&[0][..], &[0, 2 * HOUR]] {
                let all = [&[ours], others].concat();
                assert_eq!(World::new(&all).later(), (gone_by, wrong), "{all:?}");
            }
        }
    }

    #[test]
    fn an_answer_that_was_long_under_way_makes_no_clock_wrong() {
        let mut world = World::new(&[0, 0, 0]);
        world.later();
        let asked_ms = millis(world.mono);
        world.mono = world.mono + Millis(300_000);
        let late = (EPOCH as u64) + asked_ms;
        (1..3).for_each(|id| world.clock.on_received(world.mono, NodeId(id), asked_ms, late));
        assert!(world.clock.doubted_since.is_none());
        assert_eq!(
            world.clock.slowest_ms(world.mono).map(|ms| ms + 100 >= world.shown(0).expect("ours")),
            Some(true)
        );
    }

    #[test]
    fn a_value_is_over_by_the_slowest_clock_that_agrees() {
        let mut world = World::new(&[0, -30_000, HOUR]);
        world.later();
        let slowest = world.clock.slowest_ms(world.mono).expect("ours is right") as i64;
        let behind = world.shown(0).expect("ours") as i64 - slowest;
        assert!((30_000..30_200).contains(&behind), "{behind}");
    }
}
