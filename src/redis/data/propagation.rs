//! Translates committed log entries into the commands that bring a Redis replica to the same state.
//!
//! Most changes describe themselves. An edit addresses elements by rank, so its commands come from the note that the
//! leader logs before it (`Options::propagates`). An edit without that note is an error, so a replica can't miss a
//! write. See `docs/internals/moving.md`.

use std::{collections::BTreeMap, fmt, iter::Peekable};

pub use crate::command::types::propagation::COMMANDS_NOTE;
use crate::{
    command::{
        propagated::Commands,
        types::propagation::{Edited, decode_note},
    },
    messages::{Message, Topic},
    rdb,
    store::{
        sequence::{Edit, Sequence},
        strong::{Change, Collection, Library, NoteKind, StrongDb},
    },
};
use base::{meter::Meter, record::Record};
use search::Definition;

const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
const EXEC: &[u8] = b"*1\r\n$4\r\nEXEC\r\n";
/// Precedes the commands of each entry that is part of a slot move. Redis ignores it.
const SLOTS_MOVED: &[u8] = b"*2\r\n$4\r\nPING\r\n$11\r\nslots-moved\r\n";
/// The notes by which such an entry is recognized.
const MOVE_NOTES: [u8; 4] = [
    NoteKind::Arriving as u8,
    NoteKind::Moved as u8,
    NoteKind::Released as u8,
    NoteKind::Succession as u8,
];
/// A single command of more bytes stays in its transaction, because removing the MULTI would move all of them.
const UNWRAPPED_SIZE_MAX: usize = 64 * 1024;

/// Translates the entries of one stream of commands, in their order.
#[derive(Clone, Debug, Default, Hash)]
pub struct Translator {
    /// The database that the replica has selected, if that is known.
    selected: Option<StrongDb>,
    expires_fields: bool,
}

/// Why no commands have the effect of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Untranslatable {
    /// An edit was logged without its commands.
    MissingCommands,
    /// FOLLOW SWITCH has replaced a database by keys that the replica never got.
    Switch,
}

impl fmt::Display for Untranslatable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MissingCommands => "a leader has written without knowing of it",
            Self::Switch => "a new copy of the source has replaced the keys",
        })
    }
}

impl Translator {
    /// Appends the commands for a whole entry to `out`. Several commands, or a large one, get MULTI and EXEC.
    ///
    /// # Errors
    /// If the entry can't be translated. Nothing is appended then, and the replica must copy all keys again.
    pub fn translate(&mut self, entry: &[u8], out: &mut Vec<u8>) -> Result<(), Untranslatable> {
        let start = out.len();
        out.extend_from_slice(MULTI);
        let mut writer = Writer {
            commands: Commands::new(out),
            selected: self.selected,
            expires_fields: false,
            moves_slots: false,
            indexes: Vec::new(),
        };
        if let Err(error) = writer.write_all(entry) {
            out.truncate(start);
            return Err(error);
        }
        (self.selected, self.expires_fields) = (writer.selected, writer.expires_fields);
        let (moves_slots, indexes) = (writer.moves_slots, writer.indexes);
        if writer.commands.count > 1 || out.len() - start > UNWRAPPED_SIZE_MAX {
            out.extend_from_slice(EXEC);
        } else {
            out.drain(start..start + MULTI.len());
        }
        self.append_index_commands(&indexes, out);
        if moves_slots {
            out.splice(start..start, SLOTS_MOVED.iter().copied());
        }
        Ok(())
    }

    /// Appends the commands that create these indexes at a replica that lacks them.
    pub fn create_indexes(&mut self, indexes: &[Definition], out: &mut Vec<u8>) {
        let mut commands = Vec::new();
        indexes.iter().for_each(|index| create_index(index, &mut commands));
        self.append_index_commands(&commands, out);
    }

    /// These commands get a transaction of their own, because a replica without the search module discards it.
    fn append_index_commands(&mut self, commands: &[u8], out: &mut Vec<u8>) {
        if !commands.is_empty() {
            self.selected = Some(StrongDb::FIRST);
            Commands::new(out).command(&[b"SELECT", b"0"]);
            out.extend([MULTI, commands, EXEC].concat());
        }
    }

    /// Whether the last translated entry has set the deadline of a hash. The first HPEXPIREAT for a hash is always in
    /// such an entry.
    #[must_use]
    pub const fn expires_fields(&self) -> bool {
        self.expires_fields
    }

    /// Has SELECT sent before the next command on a key, as a replica that joins the stream here needs it.
    pub const fn forget_database(&mut self) {
        self.selected = None;
    }
}

/// Appends the commands that create an index unless it exists, and that give it its aliases.
pub fn create_index(index: &Definition, out: &mut Vec<u8>) {
    let (words, mut commands) = (index.create_command(), Commands::new(out));
    commands.begin(&[b"FT._CREATEIFNX"], words.len() - 1);
    for word in &words[1..] {
        commands.word(word);
    }
    for alias in &index.aliases {
        commands.command(&[b"FT.ALIASUPDATE", alias, index.name()]);
    }
}

struct Writer<'a> {
    /// Its count leaves out SELECT, which needs no transaction.
    commands: Commands<'a>,
    selected: Option<StrongDb>,
    expires_fields: bool,
    moves_slots: bool,
    /// The commands for search indexes, which follow the others.
    indexes: Vec<u8>,
}

impl<'a> Writer<'a> {
    fn write_all(&mut self, entry: &[u8]) -> Result<(), Untranslatable> {
        let mut changes = Change::all(entry).peekable();
        while let Some(change) = changes.next() {
            match change.ok_or(Untranslatable::MissingCommands)? {
                Change::Swap { other, .. } if other.is_staging() => {
                    return Err(Untranslatable::Switch);
                }
                change if change.is_staged() => {}
                change => {
                    self.write(change, &mut changes).ok_or(Untranslatable::MissingCommands)?
                }
            }
        }
        Ok(())
    }

    /// Writes the commands for a change, and takes the changes from `rest` that these commands cover too.
    fn write<'c>(
        &mut self,
        change: Change<'c>,
        rest: &mut Peekable<impl Iterator<Item = Option<Change<'c>>>>,
    ) -> Option<()> {
        match change {
            Change::Copy { db, key, from: (other, source, _), .. } => {
                let is_move = |next: &Option<Change<'_>>| {
                    (db == other) != (key == source)
                        && matches!(*next, Some(Change::Delete { db, key, .. }) if (db, key) == (other, source))
                };
                self.copy((other, source), (db, key), rest.next_if(is_move).is_some());
            }
            Change::Delete { db, key, .. } => self.in_db(db).command(&[b"DEL", key]),
            Change::Edit { .. } => return None,
            Change::Expire { db, key, at_ms, .. } => self.in_db(db).expiry(key, at_ms),
            Change::Flush { db, .. } => self.in_db(db).command(&[b"FLUSHDB", b"ASYNC"]),
            Change::Library { name: [], .. } => {}
            Change::Library { name, bytes, .. } if Library::index_name(name).is_some() => {
                Commands::new(&mut self.indexes)
                    .command(&[b"FT._DROPINDEXIFX", Library::index_name(name)?]);
                if !bytes.is_empty() {
                    create_index(&Library::decode(bytes)?.index()?, &mut self.indexes);
                }
            }
            Change::Library { name, bytes: [], .. } => {
                self.commands.command(&[b"FUNCTION", b"DELETE", name]);
            }
            Change::Library { name, bytes, .. } => {
                let mut libraries = BTreeMap::from([(name, Library::decode(bytes)?)]);
                while let Some(Some(Change::Library { name, bytes: bytes @ [_, ..], .. })) =
                    rest.peek()
                    && Library::index_name(name).is_none()
                {
                    libraries.insert(name, Library::decode(bytes)?);
                    rest.next();
                }
                // A function may move from one library to another, so the libraries are replaced in one step.
                let payload = rdb::dump_libraries(libraries.values().map(|it| &*it.code));
                self.commands.command(&[b"FUNCTION", b"RESTORE", &payload, b"REPLACE"]);
            }
            Change::Note([kind, ..]) if MOVE_NOTES.contains(kind) => self.moves_slots = true,
            Change::Note(note) => match decode_note(note) {
                Some((count, commands)) => {
                    let Change::Edit { db, .. } = rest.next()?? else { return None };
                    if count > 0 {
                        self.in_db(db).written(count, commands);
                    }
                }
                None => Message::decode(note).into_iter().for_each(|it| self.publish(it)),
            },
            Change::Put { db, record } => {
                self.expires_fields |= record.is_collection
                    && Collection::packed(&record)
                        .is_some_and(|it| it.head.deadline.is_some() && !it.head.is_extended);
                put(&record, self.in_db(db))?;
            }
            Change::Splice { db, key, offset, bytes, .. } => {
                splice(key, (offset, bytes), self.in_db(db));
            }
            Change::Swap { db, other, .. } => {
                self.commands.begin(&[b"SWAPDB"], 2).number(db.number()).number(other.number());
            }
            // A deadline only schedules the edits that remove what has expired.
            Change::Deadline { is_of_stream, .. } => self.expires_fields |= !is_of_stream,
            Change::Following { .. } | Change::ShardState { .. } | Change::User { .. } => {}
        }
        Some(())
    }

    /// Selects a database, and returns the writer of the commands in it.
    fn in_db(&mut self, db: StrongDb) -> &mut Commands<'a> {
        if self.selected.replace(db) != Some(db) {
            self.commands.begin(&[b"SELECT"], 1).number(db.number()).count -= 1;
        }
        &mut self.commands
    }

    /// Copies a key. If `is_move` is set, it renames the key or moves it instead, so that Redis copies no elements.
    fn copy(&mut self, from: (StrongDb, &[u8]), (db, key): (StrongDb, &[u8]), is_move: bool) {
        let (other, source) = from;
        if !is_move {
            let commands = self.in_db(other).begin(&[b"COPY", source, key, b"DB"], 2);
            commands.number(db.number()).word(b"REPLACE");
        } else if db == other {
            self.in_db(db).command(&[b"RENAME", source, key]);
        } else {
            self.in_db(db).command(&[b"DEL", key]);
            self.in_db(other).begin(&[b"MOVE", key], 1).number(db.number());
        }
    }

    /// Publishes a message, unless it is a keyspace notification. A replica makes its own.
    fn publish(&mut self, message: Message<'_>) {
        let name = if message.topic == Topic::Shard { "SPUBLISH" } else { "PUBLISH" };
        if !message.is_keyspace_event() {
            self.commands.command(&[name.as_bytes(), message.channel, message.payload]);
        }
    }
}

fn put(record: &Record<'_>, commands: &mut Commands<'_>) -> Option<()> {
    let Record { key, value, expires_at_ms, is_collection, .. } = *record;
    if !is_collection {
        match expires_at_ms {
            Some(at_ms) => _ = commands.begin(&[b"SET", key, value?, b"PXAT"], 1).number(at_ms),
            None => commands.command(&[b"SET", key, value?]),
        }
        return Some(());
    }
    let (collection, mut edit) = (Collection::packed(record)?, Edit::new());
    commands.command(&[b"DEL", key]);
    // A large collection is stored empty, and the edits that follow fill it.
    if !collection.elements.is_empty() {
        collection.elements.iter().for_each(|element| edit.push(&[element]));
        let before = Collection { elements: Sequence::default(), ..collection };
        Edited { key, before, steps: edit.steps(), expiry: [None, expires_at_ms], is_moved: false }
            .write(commands, &Meter::unlimited());
    }
    Some(())
}

/// A splice without bytes still creates its string and pads it to the offset, which SETRANGE would not.
fn splice(key: &[u8], (offset, bytes): (u32, &[u8]), commands: &mut Commands<'_>) {
    match (offset, bytes) {
        (0, []) => commands.command(&[b"APPEND", key, b""]),
        (_, []) => {
            let last_byte = format!("#{}", offset - 1);
            commands.command(&[b"BITFIELD", key, b"INCRBY", b"u8", last_byte.as_bytes(), b"0"]);
        }
        _ => _ = commands.begin(&[b"SETRANGE", key], 2).number(offset).word(bytes),
    }
}
