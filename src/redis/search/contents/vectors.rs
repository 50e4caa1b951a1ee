//! The vectors of one field, side by side in pages.
//!
//! There are no holes: the last vector takes the place of a removed one.

use fearless_simd::{Level, dispatch};

use super::{
    bounds::{Bounds, LANES},
    codes::Codes,
};
use crate::{
    distance::{Origin, Space, Stored},
    pausing::PausingMeter,
    tables::column::Column,
};

const PAGE_SIZE: usize = 256 << 10;
/// How many vectors ahead a scan prefetches.
pub(crate) const VECTORS_AHEAD: usize = 4;

#[derive(Clone, Debug)]
pub(crate) struct Vectors {
    pub(crate) space: Space,
    /// A full page has 2^`page_bits` vectors.
    page_bits: u32,
    /// The bytes of the upper half of a vector.
    upper_size: usize,
    pages: Vec<Page>,
    /// The positions of each document's vectors, counted from 1.
    pub(super) positions: Column,
    len: usize,
    /// For approximate searches, in the order of the vectors.
    pub(crate) codes: Option<Codes>,
}

#[derive(Clone, Debug, Default)]
struct Page {
    upper: Vec<u8>,
    lower: Vec<u8>,
    owners: Vec<Owner>,
}

#[derive(Clone, Copy, Debug)]
struct Owner {
    doc: u32,
    /// Which of the document's vectors this is.
    ordinal: u32,
    square: f64,
}

impl Vectors {
    pub(crate) fn new(space: Space, is_approximate: bool) -> Self {
        let page_bits = (PAGE_SIZE / (space.size() + size_of::<Owner>())).max(1).ilog2();
        Self {
            space,
            page_bits,
            upper_size: 0,
            pages: Vec::new(),
            positions: Column::default(),
            len: 0,
            codes: Codes::new(space).filter(|_| is_approximate),
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the document of a vector, which is counted from 0.
    pub(crate) fn doc(&self, at: usize) -> u32 {
        let (page, at) = self.locate(at as u64 + 1);
        self.pages[page].owners[at].doc
    }

    pub(crate) fn memory(&self) -> usize {
        let codes = self.codes.as_ref().map_or(0, Codes::memory);
        self.len * (self.space.size() + size_of::<Owner>()) + self.positions.lists_size() + codes
    }

    pub(crate) fn push(&mut self, doc: u32, blob: &[u8]) {
        let (upper, lower) = self.space.split(blob);
        let (page, _) = self.locate(self.len as u64 + 1);
        if page == self.pages.len() {
            // The first page grows by doubling, so that a small index stays small.
            let room = |size: usize| {
                Vec::with_capacity(if page == 0 { 0 } else { size << self.page_bits })
            };
            self.pages.push(Page {
                upper: room(upper.len()),
                lower: room(lower.len()),
                owners: Vec::new(),
            });
        }
        let (page, vector) = (&mut self.pages[page], Origin::new(self.space, &upper, &lower));
        if let Some(codes) = &mut self.codes {
            codes.push(&vector);
        }
        page.owners.push(Owner {
            doc,
            ordinal: self.positions.get(doc).len() as u32,
            square: vector.square,
        });
        page.upper.extend_from_slice(&upper);
        page.lower.extend_from_slice(&lower);
        self.upper_size = upper.len();
        self.len += 1;
        self.positions.push(doc, self.len as u64);
    }

    /// Removes the last vector of a document. Returns false if it has none.
    pub(crate) fn pop(&mut self, doc: u32) -> bool {
        let Some(position) = self.positions.pop(doc) else { return false };
        if let Some(codes) = &mut self.codes {
            codes.swap_remove(position as usize - 1);
        }
        let is_last = position == self.len as u64;
        let (last, at) = self.locate(self.len as u64);
        let page = &mut self.pages[last];
        let owner = page.owners.remove(at);
        let upper = page.upper.split_off(at * self.upper_size);
        let lower = page.lower.split_off(at * (self.space.size() - self.upper_size));
        if at == 0 {
            self.pages.pop();
        }
        self.len -= 1;
        if !is_last {
            let (page, at) = self.locate(position);
            let page = &mut self.pages[page];
            page.owners[at] = owner;
            page.upper[at * upper.len()..][..upper.len()].copy_from_slice(&upper);
            page.lower[at * lower.len()..][..lower.len()].copy_from_slice(&lower);
            self.positions.get_mut(owner.doc)[owner.ordinal as usize] = position;
        }
        true
    }

    /// Returns the distance of a document's nearest vector, unless it has none or that distance is above `limit`.
    /// An undefined distance counts as infinite. The vector of the document `ahead` may be prefetched.
    #[inline]
    pub(crate) fn distance(
        &self,
        doc: u32,
        ahead: u32,
        origin: &Origin,
        limit: f64,
        scratch: &mut Vec<f32>,
    ) -> Option<f64> {
        let ahead = self.positions.get(ahead).first().map_or(&[][..], |at| self.upper(*at));
        let mut nearest = None;
        for position in self.positions.get(doc) {
            let vector = self.stored(*position);
            if !origin.is_beyond(vector, limit, ahead) {
                nearest =
                    Some(origin.distance(vector, scratch).min(nearest.unwrap_or(f64::INFINITY)));
            }
        }
        nearest.filter(|nearest| *nearest <= limit)
    }

    /// Returns a distance that each vector is certain not to be below, if its upper half gives one.
    pub(crate) fn lower_bounds(&self, origin: &Origin, meter: &PausingMeter<'_>) -> Option<Bounds> {
        let mut bounds = origin.has_lower_bounds().then(|| Bounds::new(self.len))?;
        for first in (1..=self.len).step_by(LANES) {
            dispatch!(Level::new(), simd => {
                let mut block = [f32::INFINITY; LANES];
                for (bound, position) in block.iter_mut().zip(first..self.len + 1) {
                    let (page, at) = self.locate(position as u64);
                    let ahead = self.upper(self.len.min(position + VECTORS_AHEAD) as u64);
                    let square = self.pages[page].owners[at].square;
                    *bound = origin.lower_bound(simd, self.upper(position as u64), square, ahead);
                }
                bounds.push(simd, block);
            });
            meter.spend(LANES * (1 + self.space.dimensions / 64)).ok()?;
        }
        Some(bounds)
    }

    /// Frees the last page, and returns whether any is left. The vectors are unusable afterwards.
    pub(crate) fn free_some(&mut self) -> bool {
        self.pages.pop();
        if let Some(codes) = &mut self.codes {
            codes.free_from(self.pages.len() << self.page_bits);
        }
        !self.pages.is_empty()
    }

    #[inline(always)]
    fn upper(&self, position: u64) -> &[u8] {
        let (page, at) = self.locate(position);
        &self.pages[page].upper[at * self.upper_size..][..self.upper_size]
    }

    #[inline(always)]
    fn stored(&self, position: u64) -> Stored<'_> {
        let (page, at) = self.locate(position);
        let (page, lower_size) = (&self.pages[page], self.space.size() - self.upper_size);
        Stored {
            upper: self.upper(position),
            lower: &page.lower[at * lower_size..][..lower_size],
            square: page.owners[at].square,
        }
    }

    /// Returns the page of a position, and the place in that page.
    const fn locate(&self, position: u64) -> (usize, usize) {
        let at = position as usize - 1;
        (at >> self.page_bits, at & ((1 << self.page_bits) - 1))
    }
}
