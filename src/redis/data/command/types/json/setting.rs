//! The commands that set, merge or remove values of any type.

use std::collections::BTreeMap;

use super::{
    stored::{self, JSON},
    target::{INCOMPLETE, NO_FORMAT, Target, WRONG_TYPE, document},
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        parse::wrong_count,
        room::Room,
        types::words::{Checked, Done, Reply, count, is},
    },
    messages::Events,
    tx::Tx,
};
use base::{meter::Meter, proto::Args};
use json::{Document, Editor, Encoded, Number, Value};
use store::strong::Kind;

const NOT_AT_ROOT: CommandError<'_> = Fixed("ERR new objects must be created at the root");

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Always,
    /// XX
    IfExists,
    /// NX
    IfNew,
    Merge,
}

/// The arguments `key path json`, and what to do with them.
struct Assignment<'a> {
    target: Target<'a>,
    value: Document,
    mode: Mode,
}

pub(super) fn set<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    assign(tx, args, "json.set", Mode::Always, reply)
}

pub(super) fn merge<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    assign(tx, args, "json.merge", Mode::Merge, reply)
}

fn assign<'a>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    name: &str,
    mut mode: Mode,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    for option in args.from(4).iter() {
        mode = match mode {
            Mode::Always if is(option, "nx") => Mode::IfNew,
            Mode::Always if is(option, "xx") => Mode::IfExists,
            _ if is(option, "format") => return Err(NO_FORMAT),
            _ if is(option, "fpha") => return Err(Fixed("ERR the option FPHA is not supported")),
            _ => return Err(CommandError::Syntax),
        };
    }
    if Assignment::new(tx, args, mode)?.store(tx, name)? {
        reply.ok();
    } else {
        reply.not_set();
    }
    Ok(())
}

pub(super) fn mset<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    if args.len() % 3 != 1 {
        return Err(wrong_count(args));
    }
    // All assignments are tried on copies first, so that a failure changes nothing.
    let (mut assignments, mut copies) = (Vec::new(), BTreeMap::new());
    let mut room = Room::for_changes(tx);
    for start in (0..args.len() - 1).step_by(3) {
        let assignment = Assignment::new(tx, args.from(start).first(4), Mode::Always)?;
        let key = assignment.target.key.bytes;
        let earlier: Option<Vec<u8>> = copies.remove(key);
        let base = tx.meter.size() - earlier.as_ref().map_or(0, Vec::len);
        let copy = assignment.try_on(tx, earlier, &mut room)?;
        tx.meter.release_to(base);
        tx.meter.allocate(copy.len())?;
        copies.insert(key, copy);
        assignments.push(assignment);
    }
    tx.meter
        .release_to(tx.meter.size() - copies.into_values().map(|copy| copy.len()).sum::<usize>());
    for assignment in assignments {
        let (base, logged) = (tx.meter.size(), tx.changes.len());
        assignment.store(tx, "json.mset")?;
        tx.meter.release_to(base);
        // The changes stay: in a log entry that doubles its capacity, and in the tables.
        tx.meter.allocate_each(tx.changes.len() - logged, 3)?;
    }
    reply.ok();
    Ok(())
}

pub(super) fn del<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (target, mut deleted) = (Target::new(tx, args)?, 0_usize);
    if tx.collection(target.key, Kind::Json).map_err(|_| WRONG_TYPE)?.is_none() {
        return count(deleted, reply);
    }
    if target.path.is_root() {
        let existed = tx.delete(target.key);
        tx.notify((Events::MODULE, "json.del"), target.key);
        return count(existed, reply);
    }
    target.change(tx, "json.del", &mut |editor, root, matches| {
        // A filter can match a root that is a scalar, which stays.
        if matches!(root.value(), Value::Array(_) | Value::Object(_)) {
            for value in Encoded::outermost(matches.to_vec()) {
                editor.remove(value);
                deleted += 1;
            }
        }
        Ok(())
    })?;
    count(deleted, reply)
}

pub(super) fn clear<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let mut cleared = 0_usize;
    Target::new(tx, args)?.change(tx, "json.clear", &mut |editor, _, matches| {
        for value in Encoded::outermost(matches.to_vec()) {
            match value.value() {
                Value::Array(array) if !array.is_empty() => editor.trim(value, 0..0),
                Value::Object(object) if !object.is_empty() => editor.trim(value, 0..0),
                Value::Number(number) if number.to_f64() != 0.0 => {
                    editor.replace(value, Value::Number(Number::Integer(0)))?;
                }
                _ => continue,
            }
            cleared += 1;
        }
        Ok(())
    })?;
    count(cleared, reply)
}

impl<'a> Assignment<'a> {
    fn new(tx: &Tx<'_>, args: Args<'a>, mode: Mode) -> Checked<'a, Self> {
        Ok(Self { target: Target::new(tx, args)?, value: document(tx, args, 3)?, mode })
    }

    /// Carries out the assignment for the command `name`. Returns whether it has set anything.
    fn store(&self, tx: &mut Tx<'_>, name: &str) -> Checked<'a, bool> {
        let (key, is_root) = (self.target.key, self.target.path.is_root());
        let expires_at_ms = match tx.meet(key) {
            None if self.mode == Mode::IfExists => return Ok(false),
            None if is_root => None,
            None => return Err(NOT_AT_ROOT),
            Some(header) if header.kind() != Some(Kind::Json) => return Err(WRONG_TYPE),
            Some(_) if is_root && self.mode == Mode::IfNew => return Ok(false),
            Some(header) if is_root && self.mode != Mode::Merge => header.expires_at_ms(),
            Some(_) => {
                let mut is_set = false;
                self.target.change(tx, name, &mut |editor, root, matches| {
                    self.edit(editor, root, matches)?;
                    is_set = !editor.is_empty();
                    Ok(())
                })?;
                return Ok(is_set);
            }
        };
        tx.put_collection(key, (JSON, expires_at_ms), &mut stored::build(&self.value));
        tx.notify((Events::MODULE, name), key);
        Ok(true)
    }

    /// Returns the document that [`Assignment::store`] would leave, or its error. `earlier` is the result of the
    /// previous assignment to the same key.
    fn try_on(
        &self,
        tx: &mut Tx<'_>,
        earlier: Option<Vec<u8>>,
        room: &mut Room,
    ) -> Checked<'a, Vec<u8>> {
        let size_max = tx.options.limits.value_size_max;
        let (collection, meter) =
            tx.metered_collection(self.target.key, Kind::Json, false).map_err(|_| WRONG_TYPE)?;
        if self.target.path.is_root() {
            return Ok(self.value.encoded().bytes().to_vec());
        }
        let size = earlier
            .as_ref()
            .map(Vec::len)
            .or_else(|| Some(collection?.elements.size()))
            .unwrap_or(0);
        meter.allocate_each(size, 2)?;
        meter.spend_on_bytes(2 * size)?;
        let old = earlier
            .or_else(|| Some(Vec::from_iter(collection?.elements.iter()).concat()))
            .ok_or(NOT_AT_ROOT)?;

        let root = Encoded::new(&old).ok_or(INCOMPLETE)?;
        let mut editor = Editor::new(root, size_max);
        self.edit(&mut editor, root, &self.target.find_to_change(root, room, meter)?)?;
        Ok(editor.finish()?.apply(&old))
    }

    /// Changes the matches. If there are none, adds the last name of the path to its object.
    fn edit<'d>(
        &self,
        editor: &mut Editor<'d>,
        root: Encoded<'d>,
        matches: &[Encoded<'d>],
    ) -> Done<'a> {
        let path = &self.target.path;
        if self.mode == Mode::IfExists || (self.mode != Mode::IfNew && !matches.is_empty()) {
            for old in matches {
                if self.mode == Mode::Merge {
                    editor.merge(*old, self.value.encoded())?;
                } else {
                    editor.replace(*old, self.value.root())?;
                }
            }
        } else if !path.is_single() {
            return Err(Fixed("ERR wrong static path"));
        } else if matches.is_empty() {
            let name = path.last_name().ok_or(Fixed("ERR array index out of range"))?;
            // The search for the matches has been charged for the same steps.
            if let [parent] = path.find_parents(root, &Meter::unlimited())?[..]
                && let Value::Object(_) = parent.value()
            {
                editor.add_member(parent, name, self.value.root())?;
            }
        }
        Ok(())
    }
}
