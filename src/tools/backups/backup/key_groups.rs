//! Groups of keys that must be replayed together, because a large value was copied or renamed from one to another.
//!
//! Keys are identified by a hash of their name, whatever their database. A key that was never joined with another is a
//! group of its own.

use std::collections::{HashMap, HashSet};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A union-find structure.
pub(super) struct KeyGroups {
    seed: u64,
    members: HashMap<u64, Member>,
    /// The members that were copied to another name.
    sources: HashSet<u64>,
}

#[derive(Clone, Copy)]
struct Member {
    /// The hash of the parent key. The root of a group is its own parent.
    parent: u64,
    /// For a root, the number of keys in its group. The smaller group joins the larger one, so paths stay short.
    size: u64,
}

impl KeyGroups {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, members: HashMap::new(), sources: HashSet::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether a key was joined with another one.
    pub(super) fn has(&self, key: &[u8]) -> bool {
        !self.is_empty() && self.members.contains_key(&xxh3_64_with_seed(key, self.seed))
    }

    /// Whether a key was only the destination of copies, so that no other key depends on it.
    pub(super) fn is_sink(&self, key: &[u8]) -> bool {
        self.has(key) && !self.sources.contains(&xxh3_64_with_seed(key, self.seed))
    }

    /// Returns the id of the key's group, which all its keys share.
    pub(super) fn of(&self, key: &[u8]) -> u64 {
        self.root(key).parent
    }

    /// Records that `source` was copied to `key`, which is another name.
    pub(super) fn join(&mut self, key: &[u8], source: &[u8]) {
        self.sources.insert(xxh3_64_with_seed(source, self.seed));
        let mut roots = [self.root(key), self.root(source)];
        roots.sort_by_key(|root| root.size);
        let [small, large] = roots;
        if small.parent != large.parent {
            let joined = Member { size: small.size + large.size, ..large };
            self.members.extend([(small.parent, joined), (large.parent, joined)]);
        }
    }

    fn root(&self, key: &[u8]) -> Member {
        let mut hash = xxh3_64_with_seed(key, self.seed);
        loop {
            match self.members.get(&hash) {
                Some(member) if member.parent != hash => hash = member.parent,
                Some(root) => return *root,
                None => return Member { parent: hash, size: 1 },
            }
        }
    }
}
