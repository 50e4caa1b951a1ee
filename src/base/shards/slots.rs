//! Sets of slots, as ranges.

use crate::{
    record::fields::{Body, Fields},
    slot::SLOTS_MAX,
};

/// A range of consecutive slots.
pub type Slots = std::ops::Range<u32>;

pub fn encode_slots<'o>(slots: &Slots, out: Body<'o>) -> Body<'o> {
    out.u32(slots.start).u32(slots.end)
}

/// Decodes a range of slots, which must not be empty.
pub fn decode_slots(fields: &mut Fields<'_>) -> Option<Slots> {
    Some(fields.u32()?..fields.u32()?).filter(|slots| !slots.is_empty() && slots.end <= SLOTS_MAX)
}

/// A set of slots, as ascending ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SlotSet(Vec<Slots>);

impl SlotSet {
    #[must_use]
    pub fn of(slots: Slots) -> Self {
        Self::from_iter([slots])
    }

    #[must_use]
    pub fn ranges(&self) -> &[Slots] {
        &self.0
    }

    pub fn iter(&self) -> impl Iterator<Item = u32> {
        self.0.iter().cloned().flatten()
    }

    #[must_use]
    pub fn len(&self) -> u32 {
        self.0.iter().map(|slots| slots.end - slots.start).sum()
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn contains(&self, slot: u32) -> bool {
        let at = self.0.partition_point(|slots| slots.end <= slot);
        self.0.get(at).is_some_and(|slots| slots.start <= slot)
    }

    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        other.without(self).is_empty()
    }

    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut left = Self::default();
        for Slots { mut start, end } in self.0.iter().cloned() {
            let first = other.0.partition_point(|gap| gap.end <= start);
            for gap in other.0[first..].iter().take_while(|gap| gap.start < end) {
                left.push(start..gap.start);
                start = gap.end;
            }
            left.push(start..end);
        }
        left
    }

    /// Returns the intersection of the two sets.
    #[must_use]
    pub fn among(&self, other: &Self) -> Self {
        self.without(&self.without(other))
    }

    /// Adds a range, which must be above all slots in the set.
    pub fn push(&mut self, slots: Slots) {
        match self.0.last_mut() {
            _ if slots.is_empty() => {}
            Some(last) if last.end == slots.start => last.end = slots.end,
            _ => self.0.push(slots),
        }
    }

    pub fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        self.0.iter().fold(out.u32(self.0.len() as u32), |out, slots| encode_slots(slots, out))
    }

    pub fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let all: Vec<_> =
            (0..fields.u32()?).map(|_| decode_slots(fields)).collect::<Option<_>>()?;
        all.is_sorted_by(|first, second| first.end < second.start).then_some(Self(all))
    }
}

/// The ranges must be in ascending order.
impl FromIterator<Slots> for SlotSet {
    fn from_iter<I: IntoIterator<Item = Slots>>(ranges: I) -> Self {
        let mut set = Self::default();
        ranges.into_iter().for_each(|slots| set.push(slots));
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_bits(bits: u32) -> SlotSet {
        (0..6).filter(|slot| bits >> slot & 1 == 1).map(|slot| slot..slot + 1).collect()
    }

    #[test]
    fn all_sets_of_six_slots_behave_like_bits() {
        for (a, b) in (0..64).flat_map(|a| (0..64).map(move |b| (a, b))) {
            let (first, second) = (of_bits(a), of_bits(b));
            assert_eq!(first.without(&second), of_bits(a & !b));
            assert_eq!(first.among(&second), of_bits(a & b));
            assert_eq!(first.covers(&second), a & b == b);
            assert_eq!(
                (first.len(), first.contains(b % 7)),
                (a.count_ones(), a >> (b % 7) & 1 == 1)
            );
            let mut bytes = Vec::new();
            first.encode(Body::of(&mut bytes));
            assert_eq!(SlotSet::decode(&mut Fields::of(&bytes)), Some(first));
        }
    }
}
