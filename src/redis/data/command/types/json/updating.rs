//! The commands that change booleans, numbers, strings or arrays, and reply with a result for each match.

use super::{
    inspecting::{write_number, wrong_type},
    target::{NO_ARRAY, NO_FORMAT, Target, clamp, document, integer_or},
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        room::Room,
        types::words::{Checked, Done, Reply, is, word},
    },
    tx::Tx,
};
use base::proto::{Args, Style};
use json::{Document, Editor, Encoded, Format, Number, Value, Writer};

/// The result for one match.
enum Outcome {
    /// The array has no item to pop.
    Empty,
    Integer(usize),
    Number(Number),
    Text(Vec<u8>),
    WrongType,
}

#[derive(Clone, Copy)]
enum Operator {
    Add,
    Multiply,
    Power,
}

type Update<'f, 'a> =
    &'f mut dyn for<'d> FnMut(&mut Editor<'d>, Encoded<'d>) -> Checked<'a, Outcome>;

pub(super) fn toggle<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let target = Target::new(tx, args)?;
    let outcomes = update(tx, &target, "json.toggle", &mut |editor, value| {
        let Value::Bool(old) = value.value() else { return Ok(Outcome::WrongType) };
        editor.replace(value, Value::Bool(!old))?;
        Ok(if target.path.is_legacy() {
            Outcome::text(Value::Bool(!old))
        } else {
            Outcome::Integer(usize::from(!old))
        })
    })?;
    answer(&target, &outcomes, target.error("' does not exist or not a bool"), reply)
}

pub(super) fn numincrby<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    calculate(tx, args, "json.numincrby", Operator::Add, reply)
}

pub(super) fn nummultby<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    calculate(tx, args, "json.nummultby", Operator::Multiply, reply)
}

pub(super) fn numpowby<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    calculate(tx, args, "json.numpowby", Operator::Power, reply)
}

fn calculate<'a>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    name: &str,
    operator: Operator,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (target, operand) = (Target::new(tx, args)?, document(tx, args, 3));
    let outcomes = update(tx, &target, name, &mut |editor, value| {
        let Value::Number(old) = value.value() else { return Ok(Outcome::WrongType) };
        let Value::Number(operand) = operand.as_ref().map_err(|error| *error)?.root() else {
            return Err(Fixed("ERR bad input number"));
        };
        let new = operator.apply(old, operand)?;
        editor.replace(value, Value::Number(new))?;
        Ok(Outcome::Number(new))
    })?;
    if reply.style() == Style::Resp3 {
        write_all(&outcomes, reply);
        return Ok(());
    }
    let mut numbers = outcomes.iter().map(|outcome| {
        if let Outcome::Number(number) = outcome { Value::Number(*number) } else { Value::Null }
    });
    let mut text = Vec::new();
    if target.path.is_legacy() {
        let error = target.error("' does not exist or does not contains a number");
        numbers.rfind(|number| *number != Value::Null).ok_or(error)?.write(&mut text);
    } else {
        Writer::new(&mut text, Format::default(), usize::MAX).array(numbers);
    }
    reply.bulk(&text);
    Ok(())
}

pub(super) fn strappend<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (path, index) = if args.len() > 3 { (args.get(2), 3) } else { (None, 2) };
    let (target, suffix) = (Target::with_path(tx, args, path)?, document(tx, args, index));
    let outcomes = update(tx, &target, "json.strappend", &mut |editor, value| {
        let Value::String(old) = value.value() else { return Ok(Outcome::WrongType) };
        let Value::String(suffix) = suffix.as_ref().map_err(|error| *error)?.root() else {
            return Err(wrong_type("string", word(args, index)));
        };
        editor.append(value, suffix)?;
        Ok(Outcome::Integer(old.len() + suffix.len()))
    })?;
    answer(&target, &outcomes, target.error("' does not exist or not a string"), reply)
}

pub(super) fn arrappend<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let target = Target::new(tx, args)?;
    let outcomes = insert(tx, &target, "json.arrappend", None, args.from(3))?;
    answer(&target, &outcomes, target.verbatim_error(NO_ARRAY), reply)
}

pub(super) fn arrinsert<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (target, index) = (Target::new(tx, args)?, integer_or(args, 3, 0)?);
    let outcomes = insert(tx, &target, "json.arrinsert", Some(index), args.from(4))?;
    answer(&target, &outcomes, target.error(NO_ARRAY), reply)
}

/// Inserts items before `index`, or at the end.
fn insert<'a>(
    tx: &mut Tx<'_>,
    target: &Target<'a>,
    name: &str,
    index: Option<i64>,
    items: Args<'a>,
) -> Checked<'a, Vec<Outcome>> {
    let documents: Vec<_> =
        (0..items.len()).map(|at| document(tx, items, at)).collect::<Result<_, _>>()?;
    let items = Vec::from_iter(documents.iter().map(Document::root));
    update(tx, target, name, &mut |editor, value| {
        let Value::Array(array) = value.value() else { return Ok(Outcome::WrongType) };
        let len = array.len();
        let index = index.unwrap_or(len as i64);
        if index.unsigned_abs() > len as u64 {
            return Err(Fixed("ERR index out of bounds"));
        }
        editor.insert(value, clamp(index, len), &items)?;
        Ok(Outcome::Integer(len + items.len()))
    })
}

pub(super) fn arrpop<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    if args.len() > 3 && is(word(args, 2), "format") {
        return Err(NO_FORMAT);
    }
    let (target, index) = (Target::new(tx, args)?, integer_or(args, 3, -1)?);
    // The text of an item is written before its size is known.
    let (mut room, size_max) = (Room::for_reply(tx), Room::for_reply(tx).left());
    let outcomes = update(tx, &target, "json.arrpop", &mut |editor, value| {
        let Value::Array(array) = value.value() else { return Ok(Outcome::WrongType) };
        let index = clamp(index, array.len()).min(array.len().saturating_sub(1));
        let Some(item) = editor.pop(value, index) else { return Ok(Outcome::Empty) };
        let mut text = Vec::new();
        let writer = &mut Writer::new(&mut text, Format::default(), size_max);
        writer.value(item);
        room.take(writer.size())?;
        Ok(Outcome::Text(text))
    })?;
    answer(&target, &outcomes, target.error(NO_ARRAY), reply)
}

pub(super) fn arrtrim<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (target, start, stop) =
        (Target::new(tx, args)?, integer_or(args, 3, 0)?, integer_or(args, 4, 0)?);
    let outcomes = update(tx, &target, "json.arrtrim", &mut |editor, value| {
        let Value::Array(array) = value.value() else { return Ok(Outcome::WrongType) };
        let kept = clamp(start, array.len())..array.len().min(clamp(stop, array.len()) + 1);
        editor.trim(value, kept.clone());
        Ok(Outcome::Integer(kept.len()))
    })?;
    answer(&target, &outcomes, target.error(NO_ARRAY), reply)
}

/// Calls `update` for each match, and stores the changes unless one call fails.
fn update<'a>(
    tx: &mut Tx<'_>,
    target: &Target<'a>,
    name: &str,
    update: Update<'_, 'a>,
) -> Checked<'a, Vec<Outcome>> {
    let mut outcomes = Vec::new();
    target.change(tx, name, &mut |editor, _, matches| {
        for value in matches {
            outcomes.push(update(editor, *value)?);
        }
        Ok(())
    })?;
    Ok(outcomes)
}

/// Writes the reply. A legacy path fails with `error` if no match has the right type.
fn answer<'a>(
    target: &Target<'_>,
    outcomes: &[Outcome],
    error: CommandError<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    if target.path.is_legacy() {
        outcomes
            .iter()
            .rfind(|outcome| !matches!(outcome, Outcome::WrongType))
            .ok_or(error)?
            .write(reply);
    } else {
        write_all(outcomes, reply);
    }
    Ok(())
}

fn write_all(outcomes: &[Outcome], reply: Reply<'_, '_>) {
    reply.array(outcomes.len());
    outcomes.iter().for_each(|outcome| outcome.write(reply));
}

impl Outcome {
    fn text(value: Value<'_>) -> Self {
        let mut text = Vec::new();
        value.write(&mut text);
        Self::Text(text)
    }

    fn write(&self, reply: Reply<'_, '_>) {
        match self {
            Self::Empty | Self::WrongType => reply.null(),
            Self::Integer(integer) => reply.integer(*integer as i64),
            Self::Number(number) => write_number(*number, reply),
            Self::Text(text) => reply.bulk(text),
        }
    }
}

impl Operator {
    /// Two integers give an integer, except with a negative exponent.
    fn apply(self, left: Number, right: Number) -> Checked<'static, Number> {
        use Number::Integer;
        let integer = match (self, left, right) {
            (Self::Add, Integer(left), Integer(right)) => left.checked_add(right),
            (Self::Multiply, Integer(left), Integer(right)) => left.checked_mul(right),
            (Self::Power, Integer(left), Integer(right @ 0..)) => {
                u32::try_from(right).ok().and_then(|right| left.checked_pow(right))
            }
            _ => return self.apply_to_floats(left.to_f64(), right.to_f64()),
        };
        integer.map(Integer).ok_or(Fixed("ERR numeric overflow"))
    }

    fn apply_to_floats(self, left: f64, right: f64) -> Checked<'static, Number> {
        let float = match self {
            Self::Add => left + right,
            Self::Multiply => left * right,
            Self::Power => left.powf(right),
        };
        if float.is_finite() {
            Ok(Number::Float(float))
        } else {
            Err(Fixed("ERR result is not a number"))
        }
    }
}
