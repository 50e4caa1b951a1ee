//! Versions, which order the records of a key, and the ballots of releases before Raft.

use std::fmt;

/// A member's id. A founder's id is its position in the sorted list of founders; later members get higher ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u16);

impl NodeId {
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// Returns the member's bit position in a set of members, which is one 64-bit word.
    pub const fn bit(self) -> usize {
        self.index() % 64
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// The equivalent of a term in releases before Raft, as found in their directories and backups. Zero means none, and is
/// lower than any other ballot.
///
/// From the highest bit: counter (48), node (16). So no two nodes have the same ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ballot(u64);

impl Ballot {
    /// Lower than every ballot of a candidate.
    pub const NONE: Self = Self(0);
    pub const COUNTER_MAX: u64 = (1 << 48) - 1;

    /// # Panics
    /// If the counter is above [`Ballot::COUNTER_MAX`], because truncating it would break the order.
    pub const fn new(counter: u64, node: NodeId) -> Self {
        assert!(counter <= Self::COUNTER_MAX, "the ballot's counter has 48 bits");
        Self(counter << 16 | node.0 as u64)
    }

    /// Returns the ballot as an integer with the same order.
    pub const fn to_bits(self) -> u64 {
        self.0
    }

    pub const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }
}

/// Returns the wall-clock part of a hybrid logical clock, in Unix milliseconds.
#[must_use]
pub const fn hlc_ms(hlc: u64) -> u64 {
    hlc >> Version::COUNTER_BITS
}

/// Orders the records of a key. Zero is none, and older than any other.
///
/// In the weaker databases, from the highest bit: hybrid logical clock (48 bits of milliseconds, 16 of counter), node
/// (16), incarnation (its lowest 48 bits). The clock is that of Kulkarni et al., "Logical Physical Clocks", 2014, in
/// one integer.
///
/// In the strong databases: a base plus the leader's term (64), and a sequence number (64). A release
/// before Raft has a ballot in the high half.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(u128);

impl Version {
    /// Older than every other version.
    pub const NONE: Self = Self(0);
    /// The bits of a hybrid logical clock that follow the milliseconds.
    pub const COUNTER_BITS: u32 = 16;
    /// Selects the lowest 48 bits of an incarnation.
    const TAG_MASK: u64 = (1 << 48) - 1;

    /// The version that `node` assigns at `hlc` in the weaker databases.
    pub const fn at(hlc: u64, node: NodeId, incarnation: u64) -> Self {
        let low = (node.0 as u64) << 48 | (incarnation & Self::TAG_MASK);
        Self((hlc as u128) << 64 | low as u128)
    }

    /// The first version that `node` can assign in a millisecond.
    pub const fn at_unix_ms(ms: u64, node: NodeId) -> Self {
        Self::at(ms << Self::COUNTER_BITS, node, 0)
    }

    /// Returns the lowest 48 bits: the incarnation or, for a user in the log, the stamp of its last change.
    pub const fn tag(self) -> u64 {
        self.0 as u64 & Self::TAG_MASK
    }

    #[must_use]
    pub const fn with_tag(self, tag: u64) -> Self {
        Self::at(self.hlc(), self.node(), tag)
    }

    /// The version of a record that a release before Raft has accepted in database 0.
    pub const fn accepted(ballot: Ballot, seq: u64) -> Self {
        Self((ballot.0 as u128) << 64 | seq as u128)
    }

    /// Returns the hybrid logical clock. Meaningful only for versions of the weaker databases.
    pub const fn hlc(self) -> u64 {
        (self.0 >> 64) as u64
    }

    /// Returns the node that assigned the version. Meaningful only for versions of the weaker databases.
    pub const fn node(self) -> NodeId {
        NodeId((self.0 >> 48) as u16)
    }

    /// Whether the version was assigned by this incarnation of its node, or by an earlier one.
    pub const fn is_of_incarnation_until(self, incarnation: u64) -> bool {
        self.0 as u64 & Self::TAG_MASK <= incarnation & Self::TAG_MASK
    }

    /// Returns the version as an integer with the same order.
    pub const fn to_bits(self) -> u128 {
        self.0
    }

    pub const fn from_bits(bits: u128) -> Self {
        Self(bits)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hlc = self.hlc();
        let tag = self.0 as u64 & Self::TAG_MASK;
        write!(f, "{}.{}@{}/{:x}", hlc >> 16, hlc & 0xffff, self.node(), tag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_orders_by_clock_then_node_then_incarnation() {
        let version = |hlc, node, inc| Version::at(hlc, NodeId(node), inc);
        assert!(version(2, 0, 0) > version(1, 9, 9));
        assert!(version(2, 1, 0) > version(2, 0, 9));
        assert!(version(2, 1, 2) > version(2, 1, 1));
        assert_eq!(version(5, 6, 7).hlc(), 5);
        assert_eq!(version(5, 6, 7).node(), NodeId(6));
        assert_eq!(version(5 << 16 | 1, NodeId(6).0, 255).to_string(), "5.1@n6/ff");
    }

    #[test]
    fn ballots_order_by_counter_then_node() {
        let ballot = |counter, node| Ballot::new(counter, NodeId(node));
        assert!(ballot(2, 0) > ballot(1, u16::MAX));
        assert!(ballot(2, 1) > ballot(2, 0));
        assert!(ballot(1, 0) > Ballot::NONE);
        assert_eq!(Ballot::default(), Ballot::NONE);
        for held in [ballot(7, 1), ballot(Ballot::COUNTER_MAX, u16::MAX)] {
            assert_eq!(Ballot::from_bits(held.to_bits()), held);
        }
    }

    #[test]
    #[should_panic(expected = "48 bits")]
    fn ballots_never_wrap() {
        let _ = Ballot::new(Ballot::COUNTER_MAX + 1, NodeId(0));
    }

    #[test]
    fn accepted_versions_order_by_ballot_then_seq() {
        let (low, high) = (Ballot::new(7, NodeId(2)), Ballot::new(8, NodeId(0)));
        assert!(Version::accepted(high, 1) > Version::accepted(low, u64::MAX));
        assert!(Version::accepted(low, 2) > Version::accepted(low, 1));
        assert_eq!(Version::accepted(Ballot::NONE, 0), Version::NONE);
        let version = Version::accepted(low, 3);
        assert_eq!(Version::from_bits(version.to_bits()), version);
    }
}
