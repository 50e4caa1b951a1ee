//! The links between nodes: a queue of pieces in each direction, and which sides are open.
//!
//! A piece is what one turn of a node wrote to the link. A link never reorders, duplicates or drops
//! a single piece. But it can end with everything in flight on it, and one side notices that before
//! the other.

use std::{collections::VecDeque, rc::Rc};

use node::LinkId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Side {
    /// The one that dialed. It sends its stream and questions.
    Dialer,
    /// The one that only answers.
    Accepter,
}

impl Side {
    pub(super) const fn other(self) -> Self {
        match self {
            Self::Dialer => Self::Accepter,
            Self::Accepter => Self::Dialer,
        }
    }
}

/// One side's end of a link.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct End {
    pub(super) host: usize,
    pub(super) link: LinkId,
    /// It has not closed the link, nor been told that the other side has.
    pub(super) open: bool,
    /// In flight to this side.
    pub(super) pieces: VecDeque<Rc<[u8]>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Wire {
    ends: [End; 2],
}

impl Wire {
    pub(super) const fn end(&self, side: Side) -> &End {
        &self.ends[side as usize]
    }

    const fn end_mut(&mut self, side: Side) -> &mut End {
        &mut self.ends[side as usize]
    }

    /// Whether something can arrive at a side: a piece, or the news that the link is closed.
    pub(super) fn can_arrive(&self, side: Side) -> bool {
        let end = self.end(side);
        end.open && (!end.pieces.is_empty() || !self.end(side.other()).open)
    }
}

/// All links, sorted by dialer, accepter and age.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Wires {
    all: Vec<Rc<Wire>>,
}

impl Wires {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn get(&self, index: usize) -> &Wire {
        &self.all[index]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Wire> {
        self.all.iter().map(Rc::as_ref)
    }

    pub(super) fn open(&mut self, dialer: (usize, LinkId), accepter: (usize, LinkId)) -> usize {
        let end = |(host, link)| End { host, link, open: true, pieces: VecDeque::new() };
        let wire = Wire { ends: [end(dialer), end(accepter)] };
        let names = |wire: &Wire| (wire.ends[0].host, wire.ends[1].host);
        let at = self.all.partition_point(|known| names(known) <= names(&wire));
        self.all.insert(at, Rc::new(wire));
        at
    }

    /// The open end that a host knows by this id.
    pub(super) fn find(&self, host: usize, link: LinkId) -> Option<(usize, Side)> {
        let is_it = |wire: &Wire, side| {
            let end = wire.end(side);
            end.open && end.host == host && end.link == link
        };
        self.iter().enumerate().find_map(|(index, wire)| {
            let side = [Side::Dialer, Side::Accepter].into_iter().find(|side| is_it(wire, *side));
            side.map(|side| (index, side))
        })
    }

    /// Sends a piece to the other side, unless that has closed.
    pub(super) fn send(&mut self, (index, from): (usize, Side), piece: &Rc<[u8]>) {
        let end = Rc::make_mut(&mut self.all[index]).end_mut(from.other());
        if end.open {
            end.pieces.push_back(Rc::clone(piece));
        }
    }

    pub(super) fn take(&mut self, index: usize, side: Side) -> Option<Rc<[u8]>> {
        Rc::make_mut(&mut self.all[index]).end_mut(side).pieces.pop_front()
    }

    /// Closes an end. What is in flight to it is lost, and what it has sent may still arrive.
    pub(super) fn close(&mut self, index: usize, side: Side) {
        let end = Rc::make_mut(&mut self.all[index]).end_mut(side);
        end.open = false;
        end.pieces.clear();
    }

    /// Removes links of which both ends are closed.
    pub(super) fn sweep(&mut self) {
        self.all.retain(|wire| wire.ends.iter().any(|end| end.open));
    }

    pub(super) fn has(&self, host: usize, link: LinkId) -> bool {
        self.find(host, link).is_some()
    }
}
