//! The key and the path of a command: looking up the document, and storing a change of it.

use super::stored::{self, JSON, Stored};
use crate::{
    command::{
        error::CommandError::{self, Fixed, Word},
        room::Room,
        types::words::{self, Checked, Done},
    },
    messages::Events,
    tx::Tx,
};
use base::{
    meter::Meter,
    proto::{Args, integer},
};
use json::{Document, Editor, Encoded, Excerpt, Path};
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

/// The memory that the change of one match takes in the editor, in the patch and in the reply.
const MEMORY_PER_MATCH: usize = 384;
/// The memory that the chunks around one change take: rewritten, in the edit, in the log entry and in the tables.
const MEMORY_PER_SPLICE: usize = 8 * 1024;
/// Number of those copies of a chunk.
const COPIES: usize = 5;
/// A path without a regular expression is not charged if it has at most this many bytes.
const SHORT_PATH_MAX: usize = 64;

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
        Ok(Self { key, path: parse_path(path_text, &tx.meter)?, path_text, args: args.from(1) })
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
        meter: &Meter,
    ) -> Checked<'a, Vec<Encoded<'d>>> {
        let matches = self.path.find(root, meter)?;
        if matches.len() > 1 {
            meter.allocate_each(matches.len(), MEMORY_PER_MATCH)?;
            // A change may have to pass over all values inside its match.
            matches.iter().try_for_each(|value| meter.spend_on_bytes(value.bytes().len()))?;
        }
        if matches.len() > 1 && self.args.len() > 2 {
            room.take((matches.len() - 1) * self.args.from(2).size())?;
        }
        Ok(matches)
    }

    /// Changes the document for the command `name`, which is also the keyspace event. Fails if there is no document.
    pub(super) fn change(&self, tx: &mut Tx<'_>, name: &str, change: Change<'_, 'a>) -> Done<'a> {
        let (size_max, mut room) = (tx.options.limits.value_size_max, Room::for_changes(tx));
        let (collection, meter) =
            tx.metered_collection(self.key, Kind::Json, false).map_err(|_| WRONG_TYPE)?;
        let (stored, unlimited) = (Stored(collection.ok_or(NO_KEY)?.elements), Meter::unlimited());
        // The deletion of a value works however little memory is left.
        let is_charged = name != "json.del" || !self.path.is_single();
        let excerpt = excerpt(&stored, &[&self.path], if is_charged { meter } else { &unlimited })?;
        let root = excerpt.root();
        let matches = self.find_to_change(root, &mut room, meter)?;
        let (size, count) = (root.bytes().len(), matches.len());
        let mut editor = Editor::new(root, size_max);
        change(&mut editor, root, &matches)?;
        if editor.is_empty() {
            tx.outcome.charge(count, size);
            return Ok(());
        }
        if count > 1 {
            meter.allocate((count * MEMORY_PER_SPLICE).min(size * COPIES))?;
        }
        let edit = &mut stored::edit(stored, &excerpt.widen(editor.finish()?, size_max)?);
        // Redis has other results for overlapping matches and for some powers, so it then gets the whole document.
        let is_portable = self.path.is_portable(root, meter)
            && name != "json.numpowby"
            && Encoded::outermost(matches).len() == count;
        tx.outcome.charge(count, size);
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

pub(super) fn excerpt<'s>(
    stored: &'s Stored<'_>,
    paths: &[&Path],
    meter: &Meter,
) -> Checked<'static, Excerpt<'s>> {
    let excerpt = Excerpt::new(stored, paths, meter);
    meter.result()?;
    excerpt.ok_or(INCOMPLETE)
}

/// Returns the bytes that [`read`] allocates for a target.
pub(super) fn copied_size(tx: &Tx<'_>, Target { key, path, .. }: &Target<'_>) -> usize {
    let meter = &Meter::unlimited().with_size_max(tx.meter.size_left());
    if let Some(document) = tx.peek(*key).filter(|collection| collection.head.kind == Kind::Json) {
        Excerpt::new(&Stored(document.elements), &[path], meter);
    }
    meter.size()
}

/// Calls `visit` with what the paths need of the document of a key. Returns `None` if the key does not exist.
pub(super) fn read<'a, T>(
    tx: &mut Tx<'_>,
    key: Key<'_>,
    paths: &[&Path],
    visit: impl FnOnce(Encoded<'_>, &Meter) -> Checked<'a, T>,
) -> Checked<'a, Option<T>> {
    let (Some(collection), meter) =
        tx.metered_collection(key, Kind::Json, true).map_err(|_| WRONG_TYPE)?
    else {
        return Ok(None);
    };
    let (base, stored) = (meter.size(), Stored(collection.elements));
    let excerpt = excerpt(&stored, paths, meter)?;
    let (size, result) = (excerpt.root().bytes().len(), visit(excerpt.root(), meter));
    meter.release_to(base);
    tx.outcome.charge(0, size);
    result.map(Some)
}

/// Parses the argument at `index` as JSON.
pub(super) fn document<'a>(tx: &Tx<'_>, args: Args<'a>, index: usize) -> Checked<'a, Document> {
    let document = Document::parse(words::value(tx, args, index)?)?;
    let (size, limit) = (document.encoded().bytes().len(), tx.options.limits.value_size_max);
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

/// Parses a path that needs no charge.
pub(super) fn parse_short_path(text: &[u8]) -> Option<Path> {
    is_short(text).then(|| Path::parse(text).ok())?
}

fn is_short(path: &[u8]) -> bool {
    path.len() <= SHORT_PATH_MAX && !path.contains(&b'~')
}

/// Parses a path, and charges for it if it is large.
pub(super) fn parse_path(text: &[u8], meter: &Meter) -> Checked<'static, Path> {
    if !is_short(text) {
        let memory = Path::memory_for(text);
        meter.allocate(memory)?;
        meter.spend_on_bytes(memory)?;
    }
    Ok(Path::parse(text)?)
}
