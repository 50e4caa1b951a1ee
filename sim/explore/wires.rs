//! The links between nodes: a queue in each direction, and which sides are open.
//!
//! Each queue item ("piece") is the bytes that one turn of a node wrote to the link. A link never reorders, duplicates
//! or drops an individual piece. But it can break and lose everything in flight, and one side notices that before the
//! other.

use std::{collections::VecDeque, rc::Rc};

use node::LinkId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Side {
    /// The side that dialed. It sends its replication stream and its requests.
    Dialer,
    /// The side that accepted the connection. It only sends responses.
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
    /// Whether this side has neither closed the link nor learned that the other side has.
    pub(super) open: bool,
    /// The pieces that are in flight to this side.
    pub(super) chunks: VecDeque<Rc<[u8]>>,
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

    /// Whether `side` has something to receive: a piece, or the notice that the link is closed.
    pub(super) fn can_arrive(&self, side: Side) -> bool {
        let end = self.end(side);
        end.open && (!end.chunks.is_empty() || !self.end(side.other()).open)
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
        let end = |(host, link)| End { host, link, open: true, chunks: VecDeque::new() };
        let wire = Wire { ends: [end(dialer), end(accepter)] };
        let names = |wire: &Wire| (wire.ends[0].host, wire.ends[1].host);
        let at = self.all.partition_point(|known| names(known) <= names(&wire));
        self.all.insert(at, Rc::new(wire));
        at
    }

    /// Finds the open end that `host` knows as `link`. Returns the index of the link and the side.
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

    /// Sends a piece to the other side, unless that side is closed.
    pub(super) fn send(&mut self, (index, from): (usize, Side), chunk: &Rc<[u8]>) {
        let end = Rc::make_mut(&mut self.all[index]).end_mut(from.other());
        if end.open {
            end.chunks.push_back(Rc::clone(chunk));
        }
    }

    pub(super) fn take(&mut self, index: usize, side: Side) -> Option<Rc<[u8]>> {
        Rc::make_mut(&mut self.all[index]).end_mut(side).chunks.pop_front()
    }

    /// Closes an end. Data in flight to it is lost, but data that it has sent may still arrive.
    pub(super) fn close(&mut self, index: usize, side: Side) {
        let end = Rc::make_mut(&mut self.all[index]).end_mut(side);
        end.open = false;
        end.chunks.clear();
    }

    /// Removes links of which both ends are closed.
    pub(super) fn remove_closed(&mut self) {
        self.all.retain(|wire| wire.ends.iter().any(|end| end.open));
    }

    pub(super) fn has(&self, host: usize, link: LinkId) -> bool {
        self.find(host, link).is_some()
    }
}
