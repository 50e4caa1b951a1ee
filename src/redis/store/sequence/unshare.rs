//! Avoids fragmentation after a snapshot.
//!
//! Writes copy the leaves that a tree shares with a snapshot. The originals are freed with the snapshot, but one
//! unchanged leaf among them keeps a whole page of the allocator resident. So where many leaves were copied, the rest
//! is copied too before the snapshot is freed.

use std::sync::Arc;

use super::{
    leaf::LEAF_SIZE,
    tree::{Child, Node, Tree, child_with, start},
};

/// The leaves of a branch are copied if writes have copied at least one in this many.
const COPIED_ONE_IN: usize = 4;

impl Tree {
    /// Works on the lowest branch that contains `rank`. Returns the rank to continue at, and the cost in bytes.
    pub(crate) fn unshare(&mut self, rank: usize) -> (usize, usize) {
        let mut ranks = 0..self.len();
        let mut node = &mut self.root;
        while let Node::Branch(children, _) = node
            && let Some(children) = Arc::get_mut(children)
        {
            let at = child_with(children, rank - ranks.start);
            if !matches!(children[at].node, Node::Branch(..)) {
                return (ranks.end, LEAF_SIZE * (1 + unshare_leaves(children)));
            }
            ranks = ranks.start + start(children, at)..ranks.start + children[at].end;
            node = &mut children[at].node;
        }
        (ranks.end, LEAF_SIZE)
    }
}

/// Returns the number of leaves that it has copied.
fn unshare_leaves(children: &mut [Child]) -> usize {
    let is_shared = |child: &&Child| matches!(&child.node, Node::Leaf(leaf) if leaf.is_shared());
    let shared = children.iter().filter(is_shared).count();
    let hot = children.iter().filter(|child| matches!(child.node, Node::Leaf(_))).count();
    if (hot - shared) * COPIED_ONE_IN < hot {
        return 0;
    }
    for child in children {
        if let Node::Leaf(leaf) = &mut child.node {
            leaf.unshare();
        }
    }
    shared
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        sequence::{Pruned, Sequence},
        spill::Reader,
    };

    const LEN: usize = 20_000;

    /// Changes one element in `step` during a snapshot. Returns how many elements are shared before and after
    /// `unshare`.
    fn shared_elements(step: usize) -> (usize, usize) {
        let mut tree = Tree::default();
        (0..LEN).for_each(|rank| tree.insert(rank, &[rank as u8; 100]));
        let snapshot = tree.clone();
        for rank in (0..LEN).step_by(step) {
            tree.replace(rank, &[rank as u8; 100], &mut Pruned::default());
        }
        let count = |tree: &Tree| {
            let reader = &Reader::default();
            let [old, new] = [&snapshot, tree].map(|tree| Sequence::Tree(tree, reader).iter());
            let pairs = old.zip(new).inspect(|(old, new)| assert_eq!(old, new));
            pairs.filter(|(old, new)| old.as_ptr() == new.as_ptr()).count()
        };
        let (before, mut rank) = (count(&tree), 0);
        while rank < LEN {
            (rank, _) = tree.unshare(rank);
        }
        tree.check();
        (before, count(&tree))
    }

    #[test]
    fn many_writes_leave_nothing_shared() {
        let (before, after) = shared_elements(80);
        assert!(before > LEN / 3 && after == 0, "{before} {after}");
    }

    #[test]
    fn few_writes_cause_no_further_copies() {
        let (before, after) = shared_elements(1000);
        assert_eq!(before, after);
    }
}
