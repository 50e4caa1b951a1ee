//! A B-tree of packs that counts its elements.
//!
//! A copy shares all nodes but the root, and whoever changes a shared node copies it first. So an image or an undo step
//! keeps a collection of any size for the cost of a few nodes. No change moves more than the nodes on one or two paths,
//! and whole subtrees that are removed are left to the caller, who frees them bit by bit.

use std::{ops::Range, sync::Arc};

use super::pack::{self, ELEMENT_COST, Pack, prefix};

/// Bytes at which a leaf is split. An element that is larger has a leaf of its own.
const LEAF_SIZE: usize = 4096;
const CHILDREN_MAX: usize = 32;
/// A node is merged with a neighbour once it has less than one part in so many of what it can hold.
const SPARSE_PART: usize = 4;
/// A leaf that grows gets room for one part in so many more.
const SPARE_PART: usize = 8;
/// Nodes that are freed at a time: a fraction of a millisecond of work.
const FREED_MIN: usize = 512;

#[derive(Clone, Debug, Default)]
pub struct Tree {
    root: Node,
    /// Bytes of all leaves.
    size: usize,
}

/// All leaves have the same depth. Only the root can be empty.
#[derive(Clone, Debug)]
enum Node {
    Branch(Vec<Child>),
    Leaf(Vec<u8>),
}

#[derive(Clone, Debug)]
struct Child {
    /// How many elements it has, together with the children before it.
    end: usize,
    /// That of its first element.
    prefix: u64,
    node: Arc<Node>,
}

/// Nodes that their trees no longer need.
#[derive(Clone, Debug, Default)]
pub struct Pruned(Vec<Arc<Node>>);

impl Default for Node {
    fn default() -> Self {
        Self::Leaf(Vec::new())
    }
}

/// Reading.
impl Tree {
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.root.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes of its elements, as if they were in one pack.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.size
    }

    /// Its elements, if they are one pack.
    #[must_use]
    pub fn as_pack(&self) -> Option<&[u8]> {
        if let Node::Leaf(bytes) = &self.root { Some(bytes) } else { None }
    }

    /// The leaf that has a rank, and the rank of its first element.
    #[inline]
    pub(super) fn leaf(&self, rank: usize) -> (Pack<'_>, usize) {
        let (mut node, mut first) = (&self.root, 0);
        loop {
            match node {
                Node::Leaf(bytes) => return (Pack::of(bytes), first),
                Node::Branch(children) => {
                    let at = holder(children, rank - first);
                    (node, first) = (&children[at].node, first + start(children, at));
                }
            }
        }
    }

    /// The last leaf that begins with something less than `probe`, or else the first one.
    #[inline]
    pub(super) fn leaf_before(&self, probe: &[u8]) -> (Pack<'_>, usize) {
        let (mut node, mut first, wanted) = (&self.root, 0, prefix(probe));
        let is_less = |child: &Child| {
            child.prefix < wanted || (child.prefix == wanted && child.node.first() < probe)
        };
        loop {
            match node {
                Node::Leaf(bytes) => return (Pack::of(bytes), first),
                Node::Branch(children) => {
                    let at = children[1..].partition_point(is_less);
                    (node, first) = (&children[at].node, first + start(children, at));
                }
            }
        }
    }

    /// # Panics
    /// If a count, a size or a prefix is wrong, or the tree is not balanced.
    pub fn check(&self) {
        self.root.depth();
        assert_eq!(self.size, self.root.size());
    }
}

/// Changing. Ranks must be within the tree.
impl Tree {
    /// Replaces all elements by those of a pack, and keeps its memory.
    pub fn load(&mut self, pack: &[u8]) {
        match &mut self.root {
            Node::Leaf(bytes) => pack.clone_into(bytes),
            Node::Branch(_) => self.root = Node::Leaf(pack.to_vec()),
        }
        self.size = pack.len();
    }

    pub(super) fn insert(&mut self, at: usize, element: &[u8]) {
        let is_at_an_end = at == 0 || at == self.len();
        self.size += element.len() + ELEMENT_COST;
        let more = self.root.insert(at, element, is_at_an_end);
        if !more.is_empty() {
            let all = [std::mem::take(&mut self.root)].into_iter().chain(more);
            let mut children: Vec<_> = all.map(Child::of).collect();
            recount(&mut children);
            self.root = Node::Branch(children);
        }
    }

    pub(super) fn replace(&mut self, at: usize, element: &[u8], pruned: &mut Pruned) {
        if !self.root.overwrite(at, element) {
            self.remove(at..at + 1, pruned);
            self.insert(at, element);
        }
    }

    pub(super) fn remove(&mut self, some: Range<usize>, pruned: &mut Pruned) {
        self.size -= self.root.remove(some, pruned);
        while let Node::Branch(children) = &mut self.root
            && children.len() <= 1
        {
            self.root =
                children.pop().map(|only| Arc::unwrap_or_clone(only.node)).unwrap_or_default();
        }
    }
}

impl Node {
    #[inline(always)]
    fn len(&self) -> usize {
        match self {
            Self::Branch(children) => children.last().map_or(0, |last| last.end),
            Self::Leaf(bytes) => Pack::of(bytes).len(),
        }
    }

    fn first(&self) -> &[u8] {
        match self {
            Self::Branch(children) => children[0].node.first(),
            Self::Leaf(bytes) => Pack::of(bytes).get(0),
        }
    }

    #[inline]
    fn prefix(&self) -> u64 {
        match self {
            Self::Branch(children) => children[0].prefix,
            Self::Leaf(bytes) => prefix(Pack::of(bytes).get(0)),
        }
    }

    /// Bytes of its leaves. It visits each of them.
    fn size(&self) -> usize {
        match self {
            Self::Branch(children) => children.iter().map(|child| child.node.size()).sum(),
            Self::Leaf(bytes) => bytes.len(),
        }
    }

    /// How full it is, where [`LEAF_SIZE`] is full.
    #[inline]
    const fn fill(&self) -> usize {
        match self {
            Self::Branch(children) => children.len() * (LEAF_SIZE / CHILDREN_MAX),
            Self::Leaf(bytes) => bytes.len(),
        }
    }

    fn depth(&self) -> usize {
        let Self::Branch(children) = self else { return 0 };
        let depths: Vec<_> = children.iter().map(|child| child.node.depth()).collect();
        assert!(children.len() <= CHILDREN_MAX && depths.iter().all(|depth| *depth == depths[0]));
        for (at, child) in children.iter().enumerate() {
            assert_eq!(child.end, start(children, at) + child.node.len());
            assert_eq!(child.prefix, prefix(child.node.first()));
        }
        depths[0] + 1
    }

    /// Returns the nodes that follow this one if it was split. At an end of the tree the full node stays full, so that
    /// a list wastes no room.
    fn insert(&mut self, at: usize, element: &[u8], is_at_an_end: bool) -> Vec<Self> {
        let children = match self {
            Self::Branch(children) => children,
            Self::Leaf(bytes) => return insert_into_leaf(bytes, at, element, is_at_an_end),
        };
        let place = holder(children, at.saturating_sub(1));
        let (own, child) = (at - start(children, place), &mut children[place]);
        let node = Arc::make_mut(&mut child.node);
        let more = node.insert(own, element, is_at_an_end);
        if own == 0 {
            child.prefix = node.prefix();
        }
        if more.is_empty() {
            children[place..].iter_mut().for_each(|child| child.end += 1);
            return more;
        }
        let last = place + more.len();
        children.splice(place + 1..place + 1, more.into_iter().map(Child::of));
        recount(children);
        if !is_at_an_end {
            merge_if_sparse(children, last);
        }
        if children.len() <= CHILDREN_MAX {
            return Vec::new();
        }
        let kept = if !is_at_an_end {
            children.len() / 2
        } else if at == 0 {
            2
        } else {
            CHILDREN_MAX - 1
        };
        let mut rest = children.split_off(kept);
        recount(&mut rest);
        vec![Self::Branch(rest)]
    }

    /// Returns false if the old element has another size.
    fn overwrite(&mut self, at: usize, element: &[u8]) -> bool {
        match self {
            Self::Branch(children) => {
                let place = holder(children, at);
                let (own, child) = (at - start(children, place), &mut children[place]);
                let fits = Arc::make_mut(&mut child.node).overwrite(own, element);
                if own == 0 {
                    child.prefix = child.node.prefix();
                }
                fits
            }
            Self::Leaf(bytes) => {
                let span = Pack::of(bytes).span(at..at + 1);
                (span.len() == element.len())
                    .then(|| bytes[span].copy_from_slice(element))
                    .is_some()
            }
        }
    }

    /// Returns the bytes that its leaves have lost.
    fn remove(&mut self, some: Range<usize>, pruned: &mut Pruned) -> usize {
        let children = match self {
            Self::Branch(children) => children,
            Self::Leaf(bytes) => {
                let before = bytes.len();
                pack::remove(bytes, some);
                if bytes.capacity() > 2 * bytes.len().max(LEAF_SIZE / SPARSE_PART) {
                    bytes.shrink_to_fit();
                }
                return before - bytes.len();
            }
        };
        let (first, mut size) = (holder(children, some.start), 0);
        let (mut place, mut begins, mut removed) = (first, start(children, first), 0);
        while removed < some.len() {
            let child = &mut children[place];
            let (own, len) = (
                some.start.max(begins) - begins..some.end.min(child.end) - begins,
                child.end - begins,
            );
            (begins, removed) = (child.end, removed + own.len());
            if own.len() == len {
                size += child.node.size();
                let node = children.remove(place).node;
                pruned.0.extend(matches!(*node, Self::Branch(_)).then_some(node));
                continue;
            }
            size += Arc::make_mut(&mut child.node).remove(own.clone(), pruned);
            if own.start == 0 {
                child.prefix = child.node.prefix();
            }
            (child.end, place) = (child.end - removed, place + 1);
        }
        children[place..].iter_mut().for_each(|child| child.end -= removed);
        (first..place).rev().for_each(|place| merge_if_sparse(children, place));
        size
    }
}

fn insert_into_leaf(
    bytes: &mut Vec<u8>,
    at: usize,
    element: &[u8],
    is_at_an_end: bool,
) -> Vec<Node> {
    let (pack, cost) = (Pack::of(bytes), element.len() + ELEMENT_COST);
    if bytes.is_empty() || bytes.len() + cost <= LEAF_SIZE {
        if bytes.len() + cost > bytes.capacity() {
            // At an end the leaf is going to fill up, and elsewhere it may never.
            let spare = bytes.len() / if is_at_an_end { 1 } else { SPARE_PART };
            bytes.reserve_exact(cost.max(spare.min(LEAF_SIZE - bytes.len())));
        }
        pack::insert(bytes, at, element);
        return Vec::new();
    }
    let (len, half) = (pack.len(), pack.len() / 2);
    let part = |some| pack::joined(&[(pack, some)]);
    let mut leaves = if is_at_an_end || len == 1 || cost > LEAF_SIZE / SPARSE_PART {
        let mut own = Vec::with_capacity(cost);
        pack::insert(&mut own, 0, element);
        match at {
            0 => vec![own, std::mem::take(bytes)],
            _ if at == len => vec![std::mem::take(bytes), own],
            _ => vec![part(0..at), own, part(at..len)],
        }
    } else {
        let mut halves = vec![part(0..half), part(half..len)];
        let (leaf, own) =
            if at <= half { (&mut halves[0], at) } else { (&mut halves[1], at - half) };
        leaf.reserve_exact(cost);
        pack::insert(leaf, own, element);
        halves
    };
    *bytes = leaves.remove(0);
    leaves.into_iter().map(Node::Leaf).collect()
}

impl Child {
    /// Its end is yet to be counted.
    fn of(node: Node) -> Self {
        Self { end: 0, prefix: node.prefix(), node: Arc::new(node) }
    }
}

/// The child that has a rank. Lists are used at their ends, so these are tried first.
#[inline(always)]
fn holder(children: &[Child], rank: usize) -> usize {
    match children {
        [first, ..] if rank < first.end => 0,
        [.., before, _] if rank >= before.end => children.len() - 1,
        _ => children.partition_point(|child| child.end <= rank),
    }
}

/// The rank of the first element of a child.
#[inline(always)]
fn start(children: &[Child], at: usize) -> usize {
    at.checked_sub(1).map_or(0, |before| children[before].end)
}

fn recount(children: &mut [Child]) {
    children.iter_mut().fold(0, |before, child| {
        child.end = before + child.node.len();
        child.end
    });
}

#[inline]
fn merge_if_sparse(children: &mut Vec<Child>, at: usize) {
    let fill = |at: usize| children.get(at).map_or(LEAF_SIZE, |child| child.node.fill());
    if fill(at) < LEAF_SIZE / SPARSE_PART {
        // Not quite full, or the next insertion would split it again.
        let fits =
            |left: &usize| fill(*left) + fill(left + 1) <= LEAF_SIZE - LEAF_SIZE / SPARE_PART;
        at.checked_sub(1)
            .into_iter()
            .chain([at])
            .find(fits)
            .into_iter()
            .for_each(|left| merge(children, left));
    }
}

/// Joins a child and the next one.
fn merge(children: &mut Vec<Child>, left: usize) {
    let Child { end, node: right, .. } = children.remove(left + 1);
    children[left].end = end;
    match (Arc::make_mut(&mut children[left].node), &*right) {
        (Node::Leaf(own), Node::Leaf(more)) => {
            *own = pack::joined(&[Pack::of(own), Pack::of(more)].map(|pack| (pack, 0..pack.len())));
        }
        (Node::Branch(own), Node::Branch(more)) => {
            own.extend(more.iter().cloned());
            recount(own);
        }
        _ => unreachable!("all leaves have the same depth"),
    }
}

impl Pruned {
    pub fn add(&mut self, tree: Tree) {
        if let Node::Branch(children) = tree.root {
            self.0.extend(children.into_iter().map(|child| child.node));
        }
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The more nodes wait, the more it frees, so that no client can be faster.
    pub fn free_some(&mut self) {
        for _ in 0..FREED_MIN.max(self.0.len() / SPARE_PART) {
            let Some(node) = self.0.pop() else { return self.0.shrink_to_fit() };
            if let Some(root) = Arc::into_inner(node) {
                self.add(Tree { root, size: 0 });
            }
        }
    }
}
