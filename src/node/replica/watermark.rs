//! The GC watermark: all members have applied every version up to it (`docs/protocol.md#gc-watermark`).
//!
//! Each member tells a row of marks: up to where it has durably applied the versions of each member, and
//! up to where it will assign none itself. The lowest mark of all rows is the watermark. Tombstones up to
//! it are removed, and a record up to it whose key is absent was deleted.
//!
//! It covers only versions of incarnations that have promised it. A member that lost its disk may assign
//! lower ones before it meets a peer. A node that may lack data is *bare*, without a watermark. It takes
//! table and watermark of one member, its donor, and is *sound* again when all others have shown it what
//! they hold. In every incarnation a node promises nothing before that, and before it has passed on what
//! it got: an earlier incarnation may have sent versions that its own disk never had.

use base::{
    probe::{Mutant, planted},
    record::{NodeId, Version},
};
use log::Batch;
use std::{
    collections::VecDeque,
    hash::{Hash, Hasher},
};
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Watermark {
    pub(crate) hlc: u64,
    /// By id: the incarnation that has promised it. Without any the watermark covers nothing.
    pub(crate) incarnations: Vec<u64>,
}

impl Watermark {
    /// Whether all members have applied a record of this version, or a newer one of its key.
    pub(crate) fn covers(&self, version: Version) -> bool {
        let incarnation = self.incarnations.get(version.node().index());
        version.hlc() <= self.hlc
            && incarnation.is_some_and(|incarnation| version.is_of_incarnation_until(*incarnation))
    }
}

/// A member has applied all versions up to `hlc` that an origin has assigned, in this incarnation of the
/// origin or an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Mark {
    /// The origin's incarnation that has promised to assign none there any more.
    pub(crate) incarnation: u64,
    pub(crate) hlc: u64,
}

/// What a member tells about itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Told {
    /// It begins a repair pass, which shows all that it holds.
    pub(crate) begins: bool,
    pub(crate) sound: bool,
    /// Its clock. No watermark of any member is above it.
    pub(crate) clock: u64,
    /// Its own watermark, or that of its donor.
    pub(crate) watermark: Watermark,
}

/// What follows from that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum News {
    /// It is the donor. It must be shown what this node holds, to tell what of that was deleted.
    Donor,
    /// This node's watermark has risen.
    Higher,
    None,
}

/// This node's watermark, and what it knows of all members' rows.
#[derive(Clone, Debug)]
pub(crate) struct Watermarks {
    me: NodeId,
    stage: Stage,
    watermark: Watermark,
    /// The members, in the order of rows, marks and `shows`.
    ids: Vec<NodeId>,
    /// See [`base::members::Map::next_id`].
    next_id: u16,
    rows: Vec<Row>,
    shows: Vec<Shows>,
    /// Marks that count once a batch is durable, at most one for each origin and batch.
    pending: VecDeque<(Batch, NodeId, Mark)>,
}

/// The explorer has no tombstones that a watermark could cover, so only the stage is hashed.
impl Hash for Watermarks {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::mem::discriminant(&self.stage).hash(state);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// It may lack something that all members had applied.
    Bare(Option<Donor>),
    /// It has everything up to its watermark. It is whole once all others have shown it what they hold,
    /// in this incarnation.
    Sound { whole: bool },
}

/// The member from which a bare node takes table and watermark.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Donor {
    from: NodeId,
    clock: u64,
    watermark: Watermark,
    /// It has shown its table since it told its watermark.
    shown: bool,
    /// This node has then shown its own, and removed what was deleted.
    cleaned: bool,
}

impl Donor {
    const fn is_done(&self) -> bool {
        self.shown && self.cleaned
    }
}

/// The marks of one member, in one incarnation of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Row {
    incarnation: u64,
    marks: Vec<Mark>,
}

/// The repair passes of a member towards this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Shows {
    /// One is in progress.
    began: bool,
    /// The last one showed everything.
    complete: bool,
    /// One has shown everything since this incarnation began or the donor changed.
    done: bool,
    /// The member has a watermark.
    sound: bool,
}

impl Watermarks {
    /// Nothing is known, so this node is bare.
    pub(crate) fn new(me: NodeId, members: usize) -> Self {
        let row = || Row { incarnation: 0, marks: vec![Mark::default(); members] };
        Self {
            me,
            stage: Stage::Bare(None),
            watermark: Watermark::default(),
            ids: (0..members as u16).map(NodeId).collect(),
            next_id: members as u16,
            rows: (0..members).map(|_| row()).collect(),
            shows: vec![Shows::default(); members],
            pending: VecDeque::new(),
        }
    }

    /// There is a new map, which voids all marks (M10).
    pub(crate) fn set_members(&mut self, ids: Vec<NodeId>, next_id: u16) {
        let before = || ids.iter().map(|id| place(&self.ids, *id));
        let row = |at: usize| Row {
            incarnation: self.rows.get(at).map_or(0, |row| row.incarnation),
            marks: vec![Mark::default(); ids.len()],
        };
        self.rows = before().map(row).collect();
        self.shows = before().map(|at| self.shows.get(at).copied().unwrap_or_default()).collect();
        (self.ids, self.next_id) = (ids, next_id);
        self.pending.clear();
    }

    /// Replays a watermark from the log. The last one counts.
    pub(crate) fn recover(&mut self, watermark: Watermark) {
        let bare = watermark.incarnations.is_empty();
        self.stage = if bare { Stage::Bare(None) } else { Stage::Sound { whole: false } };
        self.watermark = watermark;
    }

    /// This node has lost data.
    pub(crate) fn lose(&mut self) {
        (self.stage, self.watermark) = (Stage::Bare(None), Watermark::default());
    }

    /// This node has refused records that it needs after all. What members have shown and promised counts no more.
    pub(crate) fn void_passes(&mut self) {
        self.shows
            .iter_mut()
            .for_each(|shows| *shows = Shows { sound: shows.sound, ..Shows::default() });
        self.pending.clear();
        if let Some(row) = self.rows.get_mut(place(&self.ids, self.me)) {
            row.marks.fill(Mark::default());
        }
        if !self.is_sound() {
            self.lose();
        }
    }

    pub(crate) fn forget_donor_among(&mut self, nodes: &[NodeId]) {
        if matches!(&self.stage, Stage::Bare(Some(donor)) if nodes.contains(&donor.from)) {
            self.lose();
        }
    }

    /// This node's watermark, which is empty while it is bare.
    pub(crate) const fn watermark(&self) -> &Watermark {
        &self.watermark
    }

    /// The highest watermark that this node knows. A bare node passes on that of its donor, which may be
    /// gone by now, for others may hold what it covers.
    pub(crate) fn known(&self) -> &Watermark {
        match &self.stage {
            Stage::Bare(Some(donor)) if donor.is_done() => &donor.watermark,
            Stage::Bare(_) | Stage::Sound { .. } => &self.watermark,
        }
    }
    pub(crate) const fn is_sound(&self) -> bool {
        matches!(self.stage, Stage::Sound { .. })
    }

    /// Whether this node has everything that any incarnation of it may have assigned, and so can promise.
    pub(crate) const fn is_whole(&self) -> bool {
        matches!(self.stage, Stage::Sound { whole: true })
    }

    /// Whether this node holds nothing that was deleted up to the watermark of any member, so that it may
    /// show what it holds.
    pub(crate) fn is_clean(&self) -> bool {
        match &self.stage {
            Stage::Bare(Some(donor)) => donor.is_done(),
            Stage::Bare(None) => !self.shows.iter().any(|shows| shows.sound),
            Stage::Sound { .. } => true,
        }
    }

    /// Whether a record of this version was deleted if its key is absent here. Records of the donor are
    /// taken until it has shown everything.
    pub(crate) fn refuses(&self, version: Version, from: NodeId) -> bool {
        match &self.stage {
            Stage::Bare(None) => false,
            Stage::Bare(Some(donor)) => {
                donor.watermark.covers(version) && (donor.from != from || donor.shown)
            }
            Stage::Sound { .. } => self.watermark.covers(version),
        }
    }

    /// Whether others may be told that a record of this version was deleted, if its key is absent here.
    pub(crate) fn is_dead(&self, version: Version) -> bool {
        self.is_sound() && self.watermark.covers(version)
    }

    /// The donor, until this node has everything from it.
    pub(crate) fn awaited(&self) -> Option<NodeId> {
        match &self.stage {
            Stage::Bare(Some(donor)) if !donor.is_done() => Some(donor.from),
            Stage::Bare(_) | Stage::Sound { .. } => None,
        }
    }

    /// Up to where absent keys are known to be deleted.
    pub(crate) fn known_absent(&self) -> u64 {
        match &self.stage {
            Stage::Bare(Some(donor)) if donor.is_done() => donor.watermark.hlc,
            Stage::Bare(_) => 0,
            Stage::Sound { .. } => self.watermark.hlc,
        }
    }
    pub(crate) fn begin_incarnation(&mut self, incarnation: u64) {
        self.begin(self.me, incarnation);
    }

    /// A member has restarted: what its earlier incarnation had applied counts no more.
    pub(crate) fn on_incarnation(&mut self, member: NodeId, incarnation: u64) {
        self.begin(member, incarnation);
        self.on_link_lost(member);
        if let Some(shows) = self.shows.get_mut(place(&self.ids, member)) {
            *shows = Shows::default();
        }
    }

    fn begin(&mut self, member: NodeId, incarnation: u64) {
        if let Some(row) = self.rows.get_mut(place(&self.ids, member)) {
            row.incarnation = incarnation;
            row.marks.fill(Mark::default());
        }
    }

    /// The link with a member's repair passes is gone. If it was the donor, and has not shown everything,
    /// another member becomes the donor. The others must then show again what was refused meanwhile.
    pub(crate) fn on_link_lost(&mut self, member: NodeId) {
        if let Some(shows) = self.shows.get_mut(place(&self.ids, member)) {
            shows.began = false;
        }
        if let Stage::Bare(Some(donor)) = &self.stage
            && donor.from == member
            && !donor.is_done()
        {
            // With an empty watermark nothing was refused.
            if donor.watermark.hlc > 0 {
                self.shows.iter_mut().for_each(|shows| (shows.began, shows.done) = (false, false));
            }
            self.stage = Stage::Bare(None);
        }
    }
    pub(crate) fn on_told(&mut self, from: NodeId, told: Told) -> News {
        let Some(shows) = self.shows.get_mut(place(&self.ids, from)) else { return News::None };
        shows.sound = told.sound;
        if told.begins {
            shows.began = true;
        }
        if !(1..=usize::from(self.next_id)).contains(&told.watermark.incarnations.len()) {
            return News::None;
        }
        match &mut self.stage {
            Stage::Sound { .. } if told.watermark.hlc > self.watermark.hlc => {
                self.watermark = told.watermark;
                News::Higher
            }
            Stage::Bare(None) if told.sound && told.begins => {
                let Told { clock, watermark, .. } = told;
                let donor = Donor { from, clock, watermark, shown: false, cleaned: false };
                self.stage = Stage::Bare(Some(donor));
                News::Donor
            }
            Stage::Bare(_) | Stage::Sound { .. } => News::None,
        }
    }

    /// A repair pass of a member is over.
    pub(crate) fn on_shown(&mut self, from: NodeId) {
        let Some(shows) = self.shows.get_mut(place(&self.ids, from)) else { return };
        shows.complete = shows.began;
        shows.done |= shows.complete;
        let complete = shows.complete;
        shows.began = false;
        if let Stage::Bare(Some(donor)) = &mut self.stage
            && donor.from == from
        {
            donor.shown |= complete;
        }
    }

    /// This node's repair pass towards a member is over, which began after [`News::Donor`].
    pub(crate) fn on_cleaned(&mut self, by: NodeId) {
        if let Stage::Bare(Some(donor)) = &mut self.stage
            && donor.from == by
        {
            donor.cleaned = true;
        }
    }

    /// Returns `Some` once, when this node has become whole. If it was bare, it now has a watermark, and
    /// the result has the clock above which it must assign versions.
    pub(crate) fn poll_whole(&mut self) -> Option<Option<u64>> {
        let mut others = self.shows.iter().enumerate();
        let done = others.all(|(index, shows)| shows.done || index == place(&self.ids, self.me));
        if !done || self.is_whole() || !self.is_clean() {
            return None;
        }
        let before = std::mem::replace(&mut self.stage, Stage::Sound { whole: true });
        match before {
            Stage::Sound { .. } => Some(None),
            Stage::Bare(Some(Donor { clock, watermark, .. })) => {
                self.watermark = watermark;
                Some(Some(clock))
            }
            // No member has a watermark, so no tombstone was removed.
            Stage::Bare(None) => {
                self.watermark = Watermark { hlc: 0, incarnations: vec![0; self.rows.len()] };
                Some(Some(0))
            }
        }
    }

    /// All versions of an origin up to a mark are applied here, and durable after a batch.
    pub(crate) fn on_mark(&mut self, origin: NodeId, mark: Mark, wait: Option<Batch>) {
        let shown = self.shows.get(place(&self.ids, origin)).is_some_and(|shows| shows.complete);
        if !shown && origin != self.me {
            return;
        }
        match wait {
            None => self.set(origin, mark),
            Some(batch) => {
                self.pending.retain(|(other, of, _)| (*other, *of) != (batch, origin));
                self.pending.push_back((batch, origin, mark));
            }
        }
    }

    /// The log has everything up to a batch.
    pub(crate) fn on_durable(&mut self, durable: Batch) {
        while let Some((_, origin, mark)) =
            self.pending.pop_front_if(|(batch, ..)| *batch <= durable)
        {
            self.set(origin, mark);
        }
    }

    fn set(&mut self, origin: NodeId, mark: Mark) {
        let row = self.rows.get_mut(place(&self.ids, self.me));
        if let Some(held) = row.and_then(|row| row.marks.get_mut(place(&self.ids, origin))) {
            *held = (*held).max_of(mark);
        }
    }

    /// This node's marks by origin; none while it is bare.
    pub(crate) fn row(&self) -> &[Mark] {
        let row = self.rows.get(place(&self.ids, self.me)).filter(|_| self.is_sound());
        row.map_or(&[], |row| &row.marks)
    }

    /// A member tells its marks.
    pub(crate) fn on_row(&mut self, from: NodeId, incarnation: u64, marks: Vec<Mark>) {
        let members = self.rows.len();
        let row = self.rows.get_mut(place(&self.ids, from));
        if let Some(row) =
            row.filter(|row| row.incarnation <= incarnation && marks.len() == members)
        {
            *row = Row { incarnation, marks };
        }
    }

    /// How high the watermark may be raised. `is_over` tells whether an incarnation of a member is over.
    pub(crate) fn reach(&self, is_over: impl Fn(NodeId, u64) -> bool) -> Watermark {
        let nobody = Mark::default();
        let of_origin = |row: &Row, origin: usize| row.marks.get(origin).copied().unwrap_or(nobody);
        if self.incarnations_told().any(|(member, incarnation)| is_over(member, incarnation)) {
            return Watermark::default();
        }
        let least = self.rows.iter().map(|row| row.marks.iter().map(|mark| mark.hlc).min());
        let least = least.map(Option::unwrap_or_default);
        let least = least.skip(usize::from(planted(Mutant::WatermarkMajority)));
        let incarnation =
            |origin| self.rows.iter().map(|row| of_origin(row, origin).incarnation).min();
        // What any member had of those that are gone, it has shown to all before its mark.
        let covered = |id| self.ids.binary_search(&NodeId(id)).map_or(Some(u64::MAX), incarnation);
        let incarnations = (0..self.next_id).map(|id| covered(id).unwrap_or(0)).collect();
        Watermark { hlc: least.min().unwrap_or(0), incarnations }
    }

    /// The incarnations of the other members whose marks count.
    pub(crate) fn incarnations_told(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.ids
            .iter()
            .zip(&self.rows)
            .filter(|(id, _)| **id != self.me)
            .map(|(id, row)| (*id, row.incarnation))
    }

    /// The member that holds the watermark back: the one whose newest promise or newest mark is lowest.
    /// Nothing if all are equal.
    pub(crate) fn slowest(&self) -> Option<NodeId> {
        let of_member = |(index, row): (usize, &Row)| {
            let promised = self.rows.iter().filter_map(|row| row.marks.get(index));
            let promised = promised.map(|mark| mark.hlc).max().unwrap_or(0);
            let applied = row.marks.iter().map(|mark| mark.hlc).max().unwrap_or(0);
            promised.min(applied)
        };
        let all: Vec<u64> = self.rows.iter().enumerate().map(of_member).collect();
        let (least, most) = (all.iter().min()?, all.iter().max()?);
        let slowest = all.iter().position(|hlc| hlc == least)?;
        (least < most).then_some(self.ids[slowest])
    }

    /// Raises the watermark to a result of [`Watermarks::reach`]. Returns whether that is higher.
    pub(crate) fn raise(&mut self, reach: Watermark) -> bool {
        let higher = self.is_sound() && reach.hlc > self.watermark.hlc;
        if higher {
            self.watermark = reach;
        }
        higher
    }
}

/// The position of a member; beyond the end if it is none.
fn place(ids: &[NodeId], member: NodeId) -> usize {
    ids.binary_search(&member).unwrap_or(ids.len())
}

impl Mark {
    /// A later incarnation's promise also covers earlier ones, and promises of one incarnation rise.
    fn max_of(self, other: Self) -> Self {
        if (other.incarnation, other.hlc) > (self.incarnation, self.hlc) { other } else { self }
    }
}

#[cfg(test)]
mod tests;
