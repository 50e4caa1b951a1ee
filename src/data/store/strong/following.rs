//! The following state: the server whose writes this shard repeats, and how far it has got in each of that server's
//! streams (`docs/internals/following.md`). It is replicated like keys, but belongs to no database and no slot.

use std::collections::BTreeMap;

/// Maximum size of the text that describes the source.
pub const SOURCE_SIZE_MAX: usize = 512;
pub const STREAM_NAME_SIZE_MAX: usize = 128;
pub const POSITION_SIZE_MAX: usize = 256;
/// Maximum number of streams with a position. A Redis Cluster has one for each primary.
pub const STREAMS_MAX: usize = 4096;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Following {
    source: Option<Box<str>>,
    positions: BTreeMap<Box<[u8]>, Box<[u8]>>,
}

impl Following {
    #[inline]
    #[must_use]
    pub const fn is_on(&self) -> bool {
        self.source.is_some()
    }

    /// Returns the description of the source, as FOLLOW START got it. It is one line of a user's text.
    #[must_use]
    pub fn source(&self) -> Option<&str> {
        self.source.as_deref()
    }

    /// Returns the position in a stream, which is empty if none is stored.
    #[must_use]
    pub fn position(&self, stream: &[u8]) -> &[u8] {
        self.positions.get(stream).map_or(&[], |position| position)
    }

    /// Iterates over the streams and their positions, in the order of the names.
    pub fn positions(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> {
        self.positions.iter().map(|(stream, position)| (&**stream, &**position))
    }

    /// Whether a `Change::Following` may have these fields.
    pub(super) fn is_fit(stream: &[u8], value: &[u8]) -> bool {
        if stream.is_empty() {
            value.len() <= SOURCE_SIZE_MAX && str::from_utf8(value).is_ok()
        } else {
            stream.len() <= STREAM_NAME_SIZE_MAX && value.len() <= POSITION_SIZE_MAX
        }
    }

    /// Applies the fields of a `Change::Following`, and returns the value that they replace.
    pub(super) fn replace(&mut self, stream: &[u8], value: &[u8]) -> Box<[u8]> {
        let old = if stream.is_empty() {
            let source = (!value.is_empty()).then(|| String::from_utf8_lossy(value).into());
            std::mem::replace(&mut self.source, source).map(Box::from)
        } else if value.is_empty() {
            self.positions.remove(stream)
        } else {
            self.positions.insert(stream.into(), value.into())
        };
        old.unwrap_or_default()
    }

    /// Returns the fields of the `Change::Following`s that rebuild this state: a stream and a value for each.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let source = self.source().map(|source| (&[][..], source.as_bytes()));
        source.into_iter().chain(self.positions())
    }
}
