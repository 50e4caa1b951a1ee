//! The key and the path of a command: looking up the document, and storing a change of it.

use super::stored::{self, JSON};
use crate::{
    command::{
        error::CommandError::{self, Fixed, Word},
        room::Room,
        time_limit::OVERDUE,
        types::words::{self, Checked, Done},
    },
    messages::Events,
    tx::Tx,
};
use base::proto::{Args, integer};
use json::{Document, Editor, Encoded, Path};
use store::{Key, strong::Kind};

pub(super) const WRONG_TYPE: CommandError<'_> =
    Fixed("WRONGTYPE Existing key has wrong Redis type");
pub(super) const NO_KEY: CommandError<'_> =
    Fixed("ERR could not perform this operation on a key that doesn't exist");
pub(super) const NO_FORMAT: CommandError<'_> = Fixed("ERR the option FORMAT is not supported");
pub(super) const INCOMPLETE: CommandError<'_> = Fixed("ERR the stored document is incomplete");

// The ends of the errors about a path.
pub(super) const MISSING: &str = "' does not exist";
pub(super) const NO_ARRAY: &str = "' does not exist or not an array";
pub(super) const NO_OBJECT: &str = "' does not exist or not an object";

/// A function that changes a document. It gets the root and the matches of the path.
pub(super) type Change<'f, 'a> =
    &'f mut dyn for<'d> FnMut(&mut Editor<'d>, Encoded<'d>, &[Encoded<'d>]) -> Done<'a>;

pub(super) struct Target<'a> {
    pub(super) key: Key<'a>,
    pub(super) path: Path,
    pub(super) path_text: &'a [u8],
    /// The arguments from the key on.
    args: Args<'a>,
}

impl<'a> Target<'a> {
    /// Parses `key [path]` after a command's name.
    pub(super) fn new(tx: &Tx<'_>, args: Args<'a>) -> Checked<'a, Self> {
        Self::with_path(tx, args, args.get(2))
    }

    pub(super) fn with_path(
        tx: &Tx<'_>,
        args: Args<'a>,
        path: Option<&'a [u8]>,
    ) -> Checked<'a, Self> {
        let (key, path_text) = (words::key(tx, args, 1)?, path.unwrap_or(b"."));
        Ok(Self { key, path: Path::parse(path_text)?, path_text, args: args.from(1) })
    }

    /// Returns an error that quotes a legacy path as a JSONPath.
    pub(super) const fn error(&self, end: &'static str) -> CommandError<'a> {
        match self.path_text {
            b"." => Word("ERR Path '$", b"", end),
            [b'.', ..] => Word("ERR Path '$", self.path_text, end),
            _ => Word("ERR Path '$.", self.path_text, end),
        }
    }

    /// Returns an error that quotes the path as it was given.
    pub(super) const fn verbatim_error(&self, end: &'static str) -> CommandError<'a> {
        Word("ERR Path '", self.path_text, end)
    }

    /// Returns the matches, and takes room for a copy of the command's values at each but the first.
    pub(super) fn find_to_change<'d>(
        &self,
        root: Encoded<'d>,
        room: &mut Room,
    ) -> Checked<'a, Vec<Encoded<'d>>> {
        let matches = self.path.find(root)?;
        if matches.len() > 1 && self.args.len() > 2 {
            room.take((matches.len() - 1) * self.args.from(2).size())?;
        }
        Ok(matches)
    }

    /// Changes the document for the command `name`, which is also the keyspace event. Fails if there is no document.
    pub(super) fn change(&self, tx: &mut Tx<'_>, name: &str, change: Change<'_, 'a>) -> Done<'a> {
        let (size_max, mut room) = (tx.limits.value_size_max, Room::for_changes(tx));
        let collection = tx.collection(self.key, Kind::Json).map_err(|_| WRONG_TYPE)?;
        let elements = collection.ok_or(NO_KEY)?.elements;
        let old = stored::join(elements);
        let root = Encoded::new(&old).ok_or(INCOMPLETE)?;
        let matches = self.find_to_change(root, &mut room)?;
        let (size, count) = (old.len(), matches.len());
        let mut editor = Editor::new(root, size_max);
        change(&mut editor, root, &matches)?;
        if editor.is_empty() {
            tx.charge(count, size);
            return Ok(());
        }
        let edit = &mut stored::edit(elements, &old, &editor.finish()?);
        // Redis has other results for overlapping matches and for some powers, so it then gets the whole document.
        let is_portable = self.path.is_portable(root)
            && name != "json.numpowby"
            && Encoded::outermost(matches).len() == count;
        tx.charge(count, size);
        if edit.is_empty() {
            tx.edit_in_vain(self.key);
        } else if is_portable {
            tx.edit_by_command(
                self.key,
                JSON,
                edit,
                [name.as_bytes()].into_iter().chain(self.args.iter()),
            );
        } else {
            tx.edit(self.key, JSON, edit);
        }
        tx.notify((Events::MODULE, name), self.key);
        Ok(())
    }
}

/// Calls `visit` with the document of a key. Returns `None` if the key does not exist.
pub(super) fn read<'a, T>(
    tx: &mut Tx<'_>,
    key: Key<'_>,
    visit: impl FnOnce(Encoded<'_>) -> Checked<'a, T>,
) -> Checked<'a, Option<T>> {
    let Some(collection) = tx.read_collection(key, Kind::Json).map_err(|_| WRONG_TYPE)? else {
        return Ok(None);
    };
    let bytes = stored::join(collection.elements);
    let (size, result) = (bytes.len(), visit(Encoded::new(&bytes).ok_or(INCOMPLETE)?));
    tx.charge(0, size);
    result.map(Some)
}

/// Parses the argument at `index` as JSON.
pub(super) fn document<'a>(tx: &Tx<'_>, args: Args<'a>, index: usize) -> Checked<'a, Document> {
    let document = Document::parse(words::value(tx, args, index)?)?;
    let (size, limit) = (document.encoded().bytes().len(), tx.limits.value_size_max);
    if size > limit { Err(CommandError::ValueSize { size, limit }) } else { Ok(document) }
}

/// Parses the argument at `index` as an integer. Returns `default` if the request ends before it.
pub(super) fn integer_or(args: Args<'_>, index: usize, default: i64) -> Checked<'static, i64> {
    args.get(index).map_or(Some(default), integer).ok_or(Fixed("ERR Couldn't parse as integer"))
}

/// Resolves an index that counts from the end if it is negative. The result is from 0 to `len`.
pub(super) fn clamp(index: i64, len: usize) -> usize {
    (if index < 0 { index + len as i64 } else { index }).clamp(0, len as i64) as usize
}

/// Fails if the request has passed its deadline. For commands that evaluate any number of paths.
pub(super) fn check_time(tx: &mut Tx<'_>) -> Done<'static> {
    if tx.check_time() { Ok(()) } else { Err(OVERDUE) }
}
