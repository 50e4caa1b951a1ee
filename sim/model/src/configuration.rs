//! Nodes, sets of nodes, and cluster configurations (`Configuration`) with their quorums
//! (`docs/internals/membership.md#the-cluster-configuration`).

use std::ops::{BitAnd, BitOr, Index, IndexMut, Sub};

const NODES: [Node; 6] = [Node::A, Node::B, Node::C, Node::D, Node::E, Node::F];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Node {
    #[default]
    A,
    B,
    C,
    D,
    E,
    F,
}

#[derive(Clone, Copy, Default, Hash)]
pub(crate) struct ByNode<T>(pub(crate) [T; NODES.len()]);

impl<T> ByNode<T> {
    pub(crate) fn new(of: impl FnMut(Node) -> T) -> Self {
        Self(NODES.map(of))
    }
}

impl<T> Index<Node> for ByNode<T> {
    type Output = T;

    #[inline]
    fn index(&self, node: Node) -> &T {
        &self.0[node as usize]
    }
}

impl<T> IndexMut<Node> for ByNode<T> {
    #[inline]
    fn index_mut(&mut self, node: Node) -> &mut T {
        &mut self.0[node as usize]
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Set(pub(crate) u8);

impl Set {
    pub(crate) const NONE: Self = Self(0);
    pub(crate) const ALL: Self = Self((1 << NODES.len()) - 1);

    pub(crate) const fn only(node: Node) -> Self {
        Self(1 << node as u8)
    }

    /// The nodes whose capital letters are in `text`.
    pub(crate) fn named(text: &str) -> Self {
        Self::ALL.filter(|node| text.contains(char::from(b'A' + node as u8)))
    }

    #[inline]
    pub(crate) fn add(&mut self, node: Node) {
        *self = *self | Self::only(node);
    }

    #[inline]
    pub(crate) fn has(self, node: Node) -> bool {
        self.has_all(Self::only(node))
    }

    #[inline]
    pub(crate) fn has_all(self, others: Self) -> bool {
        others - self == Self::NONE
    }

    #[inline]
    pub(crate) fn is_majority_of(self, all: Self) -> bool {
        2 * (self & all).0.count_ones() > all.0.count_ones()
    }

    #[inline]
    pub(crate) fn iter(mut self) -> impl Iterator<Item = Node> {
        std::iter::from_fn(move || {
            let node = *NODES.get(self.0.trailing_zeros() as usize)?;
            self = self - Self::only(node);
            Some(node)
        })
    }

    #[inline]
    pub(crate) fn filter(self, keep: impl Fn(Node) -> bool) -> Self {
        self.iter().filter(|node| keep(*node)).map(Self::only).fold(Self::NONE, Self::bitor)
    }
}

impl BitAnd for Set {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl BitOr for Set {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Sub for Set {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

/// The index of a configuration in a scenario's list, from 0.
pub(crate) type Epoch = u8;

#[derive(Clone, Copy)]
pub(crate) struct Configuration {
    pub(crate) listed: Set,
    pub(crate) voters: Set,
    /// In a joint configuration, the members that stay, which must form the second majority. Otherwise the same as
    /// `voters`.
    pub(crate) staying: Set,
    /// In a joint configuration, the members that leave.
    pub(crate) leaving: Set,
    /// The members that are declared dead. They may still be running.
    pub(crate) dead: Set,
}

impl Configuration {
    /// Parses a configuration. `ABC` lists voters, `ABC+D` adds a learner, `ABC>ABD` is joint, and in `ABc>ABD` C is
    /// dead.
    pub(crate) fn parse(text: &str) -> Self {
        let capitals = text.to_uppercase();
        let listed = Set::named(&capitals);
        let voters = capitals.split_once(['+', '>']).map_or(listed, |(left, _)| Set::named(left));
        let staying = capitals.split_once('>').map_or(voters, |(_, right)| Set::named(right));
        let leaving = if text.contains('>') { listed - staying } else { Set::NONE };
        Self { listed, voters, staying, leaving, dead: listed - Set::named(text) }
    }

    #[inline]
    pub(crate) fn is_quorum(self, nodes: Set) -> bool {
        nodes.is_majority_of(self.voters) && nodes.is_majority_of(self.staying)
    }
}
