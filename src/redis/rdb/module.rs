//! The value of a type that Redis has in a module: an ID, and tagged fields up to an end marker.
//!
//! The ID has the nine characters of the type's name in six bits each, followed by ten bits for the version of its
//! encoding. What the fields mean is up to the type.

use std::io::{self, BufRead};

use crate::input::Input;
use crate::output::{Output, number, string};
use store::strong::Kind;

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const VERSION_BITS: u32 = 10;

const END: u8 = 0;
const SIGNED: u8 = 1;
const UNSIGNED: u8 = 2;
const FLOAT: u8 = 3;
const DOUBLE: u8 = 4;
const STRING: u8 = 5;

#[derive(Clone, Debug, PartialEq)]
pub struct ModuleValue {
    pub kind: Kind,
    /// The version of the type's encoding.
    pub version: u16,
    /// Empty for a collection that a slot move has built only in part.
    pub fields: Vec<ModuleField>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ModuleField {
    Double(f64),
    Float(f32),
    Signed(i64),
    String(Vec<u8>),
    Unsigned(u64),
}

impl ModuleValue {
    /// Returns a value without fields, or `None` if the ID is of a type that does not exist here.
    pub(crate) fn with_id(id: u64) -> Option<Self> {
        let is_named = |kind: &Kind| kind.is_of_module() && name_bits(*kind) == id >> VERSION_BITS;
        let kind = Kind::ALL.into_iter().find(is_named)?;
        Some(Self { kind, version: (id % (1 << VERSION_BITS)) as u16, fields: Vec::new() })
    }

    pub(crate) fn size(&self) -> usize {
        let size = |field: &ModuleField| match field {
            ModuleField::String(bytes) => bytes.len(),
            _ => size_of::<u64>(),
        };
        self.fields.iter().map(size).sum()
    }

    /// Writes what follows the type code, or in a file the key's name.
    pub fn write(&self, out: &mut impl Output) {
        number(name_bits(self.kind) << VERSION_BITS | u64::from(self.version), out);
        for field in &self.fields {
            match field {
                ModuleField::Double(value) => {
                    out.put(&[DOUBLE]);
                    out.put(&value.to_le_bytes());
                }
                ModuleField::Float(value) => {
                    out.put(&[FLOAT]);
                    out.put(&value.to_le_bytes());
                }
                ModuleField::Signed(value) => {
                    out.put(&[SIGNED]);
                    number(*value as u64, out);
                }
                ModuleField::String(bytes) => {
                    out.put(&[STRING]);
                    string(bytes, out);
                }
                ModuleField::Unsigned(value) => {
                    out.put(&[UNSIGNED]);
                    number(*value, out);
                }
            }
        }
        out.put(&[END]);
    }
}

impl ModuleField {
    /// Reads the next field, or the end marker. A string is returned empty, and its contents are next in the input.
    pub(crate) fn read<R: BufRead>(input: &mut Input<R>) -> io::Result<Option<Self>> {
        Ok(Some(match u8::try_from(input.number()?) {
            Ok(END) => return Ok(None),
            Ok(SIGNED) => Self::Signed(input.number()? as i64),
            Ok(UNSIGNED) => Self::Unsigned(input.number()?),
            Ok(FLOAT) => Self::Float(f32::from_le_bytes(input.array()?)),
            Ok(DOUBLE) => Self::Double(f64::from_le_bytes(input.array()?)),
            Ok(STRING) => Self::String(Vec::new()),
            _ => return Err(input.invalid("damaged: a module's data is malformed")),
        }))
    }
}

pub(crate) fn name_and_version(id: u64) -> (String, u16) {
    let letter = |at: u32| char::from(ALPHABET[(id >> (VERSION_BITS + 6 * at)) as usize % 64]);
    ((0..9).rev().map(letter).collect(), (id % (1 << VERSION_BITS)) as u16)
}

fn name_bits(kind: Kind) -> u64 {
    let digit = |byte| ALPHABET.iter().position(|known| *known == byte).unwrap_or_default();
    Kind::name(Some(kind)).bytes().fold(0, |bits, byte| bits << 6 | digit(byte) as u64)
}
