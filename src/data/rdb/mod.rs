//! The RDB format of Redis and Valkey: files, which are read in one pass, and the payloads of DUMP and RESTORE.
//!
//! New versions of the format add type codes and keep the old ones. So a file is not refused for its
//! version, but at the first code that is unknown.
//!
//! | module | what it owns |
//! |---|---|
//! | `value` | what a key holds, apart from any encoding |
//! | `input` | numbers, strings and the checksum |
//! | `packed` | listpack, ziplist, zipmap and intset |
//! | `decoder` | the limits of one value |
//! | `decode`, `streams` | reading each type code |
//! | `layout` | skipping what does not exist here |
//! | `encode` | writing a value |
//! | `payload` | a value with a version and a checksum |

mod decode;
mod decoder;
mod encode;
mod input;
mod layout;
mod packed;
mod payload;
mod streams;
mod value;

pub use decode::Decoded;
pub use decoder::Unfit;
pub use payload::{BadPayload, dump, load, seal};
pub use value::{Consumer, Group, Id, Pending, Stream, Strings, Value};

use std::io::{self, BufRead, Read as _};

use base::record::KEY_SIZE_MAX;
use input::Input;
use layout::{Part, skip};

/// What files begin with.
pub const MAGICS: [&[u8]; 2] = [b"REDIS", b"VALKEY"];
/// The first version that ends with a checksum.
const CHECKED_SINCE: u16 = 5;
/// Hex digits with which a server ends a transfer. `redis-cli --rdb -` passes them on.
const END_MARK_SIZE: usize = 40;

/// Bytes that are kept of the name and the value of a property.
const PROPERTY_SIZE_MAX: usize = 32;

const KEY_METADATA: u8 = 243;
const SLOT_SIZES: u8 = 244;
const FUNCTIONS: u8 = 245;
const MODULE_DATA: u8 = 247;
const IDLE_TIME: u8 = 248;
const FREQUENCY: u8 = 249;
const PROPERTY: u8 = 250;
const DB_SIZES: u8 = 251;
const EXPIRY_MS: u8 = 252;
const EXPIRY_SECONDS: u8 = 253;
const SELECT: u8 = 254;
const END: u8 = 255;

/// A key of Redis.
#[derive(Clone, Debug, PartialEq)]
pub struct Key<'a> {
    pub db: u64,
    /// Perhaps only its start, if it is longer than [`KEY_SIZE_MAX`].
    pub name: &'a [u8],
    pub expires_at_ms: Option<u64>,
    /// It has no duplicates.
    pub content: Decoded,
}

/// Its errors about the content have the kind [`io::ErrorKind::InvalidData`], and name the byte.
pub struct Reader<R> {
    input: Input<R>,
    valkey: bool,
    version: u16,
    db: u64,
    name: Vec<u8>,
    /// Libraries of Lua functions that were skipped.
    pub libraries: u64,
    /// The file has ended with the right checksum. Servers can be told to write none.
    pub verified: bool,
    /// The file says that it is the base of an append-only folder, whose later writes are in other files.
    pub is_aof_base: bool,
}

impl<R: BufRead> Reader<R> {
    pub fn new(bytes: R) -> io::Result<Self> {
        let mut input = Input::new(bytes);
        let header = input.array::<9>()?;
        let digits = MAGICS.iter().find_map(|magic| header.strip_prefix(*magic));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        let version = version.ok_or_else(|| input.invalid("it is no RDB file"))?;
        let (valkey, name) = (header.starts_with(MAGICS[1]), Vec::new());
        Ok(Self {
            input,
            valkey,
            version,
            db: 0,
            name,
            libraries: 0,
            verified: false,
            is_aof_base: false,
        })
    }

    /// Bytes that were read.
    pub const fn offset(&self) -> u64 {
        self.input.offset
    }

    /// That of all bytes that were read.
    pub fn checksum(&self) -> u64 {
        self.input.checksum()
    }

    /// The next key. None says that the file was complete; no key is to be trusted before that.
    pub fn next_key(&mut self) -> io::Result<Option<Key<'_>>> {
        let mut expiry = None;
        loop {
            let input = &mut self.input;
            match input.byte()? {
                END => return self.end().map(|()| None),
                SELECT => self.db = input.number()?,
                EXPIRY_MS => expiry = Some(i64::from_le_bytes(input.array()?)),
                EXPIRY_SECONDS => {
                    expiry = Some(1000 * i64::from(i32::from_le_bytes(input.array()?)))
                }
                DB_SIZES => skip(input, &[Part::Numbers(2)])?,
                PROPERTY => {
                    let mut value = Vec::new();
                    input.string(PROPERTY_SIZE_MAX, &mut self.name)?;
                    input.string(PROPERTY_SIZE_MAX, &mut value)?;
                    self.is_aof_base |= self.name == b"aof-base" && value != b"0";
                }
                FREQUENCY => input.skip(1)?,
                IDLE_TIME => skip(input, &[Part::Numbers(1)])?,
                MODULE_DATA => skip(input, &[Part::Numbers(1), Part::Module])?,
                SLOT_SIZES => skip(input, &[Part::Numbers(3)])?,
                FUNCTIONS => {
                    self.libraries += 1;
                    skip(input, &[Part::Text])?;
                }
                KEY_METADATA if !self.valkey => {
                    skip(input, &[Part::Each(&[Part::Bytes(4), Part::Module])])?;
                }
                code => return self.key(code, expiry.map(|ms| ms.max(0) as u64)).map(Some),
            }
        }
    }

    fn key(&mut self, code: u8, expires_at_ms: Option<u64>) -> io::Result<Key<'_>> {
        let is_known = decode::is_known(code, self.valkey);
        let fits = is_known && self.input.string(KEY_SIZE_MAX, &mut self.name)?;
        let Some(content) = decode::value(&mut self.input, (code, self.valkey), u64::MAX)? else {
            return Err(self.input.invalid(format_args!(
                "unknown type {code} in RDB version {}: the file is damaged, or so new that only its \
                 running server can be imported",
                self.version
            )));
        };
        if content.as_ref().is_ok_and(Value::has_duplicates) {
            return Err(self.input.invalid("damaged: a value has a member twice"));
        }
        let content = content.and_then(|value| if fits { Ok(value) } else { Err(Unfit::TooLarge) });
        Ok(Key { db: self.db, name: &self.name, expires_at_ms, content })
    }

    fn end(&mut self) -> io::Result<()> {
        if self.version >= CHECKED_SINCE {
            let computed = self.input.checksum();
            let stored = u64::from_le_bytes(self.input.array()?);
            self.verified = stored == computed;
            if !self.verified && stored != 0 {
                return Err(self.input.invalid("damaged: the checksum does not match"));
            }
        }
        let mut rest = Vec::new();
        self.input.bytes.by_ref().take(END_MARK_SIZE as u64 + 1).read_to_end(&mut rest)?;
        if [0, END_MARK_SIZE].contains(&rest.len()) && rest.iter().all(u8::is_ascii_hexdigit) {
            return Ok(());
        }
        Err(self.input.invalid("more follows the end: it is damaged, or an append-only file"))
    }
}
