//! What the audit trail stores in the Raft log: who has flushed or swapped a strong database
//! (`docs/reference/security.md#audit-trail`).
//!
//! ```text
//!   note     kind 40, what u8 (0 all, 1 one database, 2 a swap), database u8, other database u8,
//!            the leader's time in Unix milliseconds u64, author
//!   author   user, address and client name, each after its size u16
//! ```
//! The note comes directly before the changes of its command.

use std::{fmt, sync::Arc};

use crate::store::strong::{Change, NoteKind, StrongDb};
use base::record::fields::{Body, Fields};

/// The log target of the audit trail.
pub const TARGET: &str = "quorate::audit";
const FLUSH_NOTE: u8 = NoteKind::FlushAuthor as u8;
/// Maximum size of each field of an author, in bytes. Only the name of a user can be longer, and is cut.
const FIELD_SIZE_MAX: usize = 1024;

/// The client that has sent a request. The user and the name may contain any bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Author<'a> {
    pub user: &'a [u8],
    /// The client's address, as CLIENT LIST shows it.
    pub address: &'a [u8],
    /// The name from CLIENT SETNAME.
    pub name: &'a [u8],
}

/// An encoded [`Author`], which is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Signature(Arc<[u8]>);

/// A command that removes or replaces all keys of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushKind {
    All,
    Db(StrongDb),
    Swap(StrongDb, StrongDb),
}

/// The note on a FLUSHALL, FLUSHDB or SWAPDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flush<'a> {
    pub kind: FlushKind,
    /// When the leader ran the command, in Unix milliseconds.
    pub wall_ms: u64,
    pub author: Author<'a>,
}

impl<'a> Author<'a> {
    /// Returns the user, the address and the name as text.
    #[must_use]
    pub fn to_text(self) -> [std::borrow::Cow<'a, str>; 3] {
        [self.user, self.address, self.name].map(String::from_utf8_lossy)
    }

    fn encode(self, out: Body<'_>) {
        let fields = [self.user, self.address, self.name].into_iter();
        fields.fold(out, |out, field| out.sized(&field[..field.len().min(FIELD_SIZE_MAX)]));
    }

    fn decode(fields: &mut Fields<'a>) -> Option<Self> {
        Some(Self { user: fields.sized()?, address: fields.sized()?, name: fields.sized()? })
    }
}

impl Signature {
    #[must_use]
    pub fn new(author: Author<'_>) -> Self {
        let mut bytes = Vec::new();
        author.encode(Body::of(&mut bytes));
        Self(bytes.into())
    }

    #[must_use]
    pub fn author(&self) -> Author<'_> {
        Author::decode(&mut Fields::of(&self.0)).unwrap_or_default()
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Author::decode(&mut Fields::of(bytes)).map(|_| Self(bytes.into()))
    }
}

impl fmt::Display for FlushKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("FLUSHALL"),
            Self::Db(_) => f.write_str("FLUSHDB"),
            Self::Swap(db, other) => write!(f, "SWAPDB {} {}", db.number(), other.number()),
        }
    }
}

impl<'a> Flush<'a> {
    pub fn encode(&self, changes: &mut Vec<u8>) {
        let what = match self.kind {
            FlushKind::All => [0, 0, 0],
            FlushKind::Db(db) => [1, db.number(), 0],
            FlushKind::Swap(db, other) => [2, db.number(), other.number()],
        };
        let mut bytes = Vec::new();
        self.author.encode(Body::of(&mut bytes).rest(&what).u64(self.wall_ms));
        Change::encode_note(FLUSH_NOTE, &[&bytes], changes);
    }

    /// Decodes a note. Returns `None` if it is of another kind.
    #[inline]
    #[must_use]
    pub fn decode(note: &'a [u8]) -> Option<Self> {
        let mut fields = Fields::of(note.strip_prefix(&[FLUSH_NOTE])?);
        let kind = match (fields.u8()?, StrongDb::new(fields.u8()?)?, StrongDb::new(fields.u8()?)?)
        {
            (0, ..) => FlushKind::All,
            (1, db, _) => FlushKind::Db(db),
            (2, db, other) => FlushKind::Swap(db, other),
            _ => return None,
        };
        Some(Self { kind, wall_ms: fields.u64()?, author: Author::decode(&mut fields)? })
    }

    /// Writes the line of the audit trail for a flush that is committed with the entry at `index`.
    pub fn log(&self, index: u64) {
        let [user, address, name] = self.author.to_text();
        let db = if let FlushKind::Db(db) = self.kind { Some(db.number()) } else { None };
        // Both log formats quote and escape a field of the type `&str`.
        tracing::info!(
            target: TARGET,
            command = self.kind.to_string().as_str(),
            db,
            index,
            user = &*user,
            address = &*address,
            name = &*name,
            time_ms = self.wall_ms,
            "flush committed"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_reads_back_but_no_part_of_it_does() {
        let author = Author { user: b"al\xffce", address: b"[::1]:5", name: b"" };
        assert_eq!(Signature::new(author).author(), author);
        let (first, last) = (StrongDb::FIRST, StrongDb::new(15).unwrap());
        for kind in [FlushKind::All, FlushKind::Db(last), FlushKind::Swap(last, first)] {
            let (flush, mut changes) = (Flush { kind, wall_ms: 7, author }, Vec::new());
            flush.encode(&mut changes);
            let Some(Some(Change::Note(note))) = Change::all(&changes).next() else {
                panic!("{changes:?}")
            };
            assert_eq!(Flush::decode(note), Some(flush));
            assert!((0..note.len()).all(|size| Flush::decode(&note[..size]).is_none()));
        }
    }

    #[test]
    fn a_long_user_name_is_cut_and_hides_no_other_field() {
        let user = vec![b'u'; 100_000];
        let signature = Signature::new(Author { user: &user, address: b"a", name: b"n" });
        let expected = Author { user: &user[..FIELD_SIZE_MAX], address: b"a", name: b"n" };
        assert_eq!(signature.author(), expected);
    }
}
