//! Counts cross-slot requests ("crossings"), with an example of each kind. Such requests work with one shard and fail
//! with two, so an operator must know about them before adding a second shard.

/// Maximum number of kinds that are listed. Further kinds only add to the total.
const KINDS_MAX: usize = 16;
/// Keys in an example are truncated to this many bytes.
const KEY_KEPT_MAX: usize = 100;

#[derive(Clone, Debug, Default)]
pub struct Crossings {
    count: u64,
    kinds: Vec<Kind>,
}

/// The cross-slot requests that have the same `command` and the same `is_undeclared`.
#[derive(Clone, Debug)]
pub struct Kind {
    pub command: &'static str,
    /// Whether the requests name keys of at most one slot in their arguments, but used a key of another slot.
    pub is_undeclared: bool,
    pub count: u64,
    /// The first request of this kind.
    pub example: Example,
}

#[derive(Clone, Debug, Default)]
pub struct Example {
    /// The command inside a script or transaction that needed another slot.
    pub inner: Option<&'static str>,
    /// At most two keys, as escaped text.
    pub keys: Vec<String>,
}

impl Example {
    pub(crate) fn of<'k>(
        inner: Option<&'static str>,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> Self {
        let text = |key: &[u8]| {
            let more = if key.len() > KEY_KEPT_MAX { "..." } else { "" };
            format!("{}{more}", key.get(..KEY_KEPT_MAX).unwrap_or(key).escape_ascii())
        };
        Self { inner, keys: keys.take(2).map(text).collect() }
    }
}

impl Crossings {
    #[must_use]
    pub const fn new() -> Self {
        Self { count: 0, kinds: Vec::new() }
    }

    #[must_use]
    pub const fn count(&self) -> u64 {
        self.count
    }

    #[must_use]
    pub fn kinds(&self) -> &[Kind] {
        &self.kinds
    }

    pub fn merge(&mut self, other: &Self) {
        let count = self.count + other.count;
        for kind in &other.kinds {
            self.add((kind.command, kind.is_undeclared), kind.count, || kind.example.clone());
        }
        self.count = count;
    }

    pub(crate) fn add(
        &mut self,
        (command, is_undeclared): (&'static str, bool),
        count: u64,
        example: impl FnOnce() -> Example,
    ) {
        self.count += count;
        let is_same =
            |kind: &&mut Kind| (kind.command, kind.is_undeclared) == (command, is_undeclared);
        if let Some(kind) = self.kinds.iter_mut().find(is_same) {
            kind.count += count;
        } else if self.kinds.len() < KINDS_MAX {
            self.kinds.push(Kind { command, is_undeclared, count, example: example() });
        }
    }
}
