//! Parses JSON text (RFC 8259) straight into the encoding.
//!
//! As in Redis, an integer that does not fit 64 bits becomes a float, and a repeated name keeps its first position and
//! its last value. The errors have Redis' wording.

use std::collections::BTreeMap;

use crate::{
    encoding::{self, ARRAY, FALSE, HEADER_SIZE_MAX, NULL, OBJECT, STRING, TRUE},
    error::Error,
    limits::{DOCUMENT_SIZE_MAX, NESTING_MAX},
    text::unescaped_size,
    value::{Encoded, Parts, Value},
};

const EOF_IN_VALUE: &str = "EOF while parsing a value";
const EOF_IN_STRING: &str = "EOF while parsing a string";
const EOF_IN_ARRAY: &str = "EOF while parsing a list";
const EOF_IN_OBJECT: &str = "EOF while parsing an object";
const INVALID_NUMBER: &str = "invalid number";
const INVALID_ESCAPE: &str = "invalid escape";
const LONE_SURROGATE: &str = "lone leading surrogate in hex escape";

/// An encoded document that owns its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document(Vec<u8>);

impl Document {
    /// # Errors
    /// If `text` is not exactly one JSON value, or exceeds a limit.
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        let valid = str::from_utf8(text)
            .map_err(|error| locate("invalid unicode code point", &text[..=error.valid_up_to()]))?;
        let out = Vec::with_capacity(text.len() + 4 * HEADER_SIZE_MAX);
        let mut parser =
            Parser { text: valid, at: 0, out, unescaped: String::new(), hashes: Vec::new() };
        parser.document().map_err(|problem| locate(problem, &text[..parser.at]))?;
        Error::check_size(parser.out.len(), DOCUMENT_SIZE_MAX)?;
        Ok(Self(parser.out))
    }

    /// Returns a document with a copy of `value`.
    #[must_use]
    pub fn of(value: Value<'_>) -> Self {
        let mut bytes = Vec::new();
        value.encode(&mut bytes);
        Self(bytes)
    }

    #[inline]
    #[must_use]
    pub fn root(&self) -> Value<'_> {
        self.encoded().value()
    }

    #[inline]
    #[must_use]
    pub fn encoded(&self) -> Encoded<'_> {
        Encoded { bytes: &self.0, depth: 0 }
    }
}

/// Returns the error for a problem at the last byte of `read`.
#[cold]
fn locate(problem: &'static str, read: &[u8]) -> Error {
    let mut lines = read.rsplit(|byte| *byte == b'\n');
    let column = lines.next().map_or(0, <[u8]>::len) as u32;
    Error::Text { problem, line: 1 + lines.count() as u32, column }
}

/// An error is about the last byte that was consumed.
type Parsed<T = ()> = Result<T, &'static str>;

struct Parser<'a> {
    text: &'a str,
    at: usize,
    out: Vec<u8>,
    /// A buffer for strings with escapes.
    unescaped: String,
    /// The hashes of the names in the open objects.
    hashes: Vec<u32>,
}

impl<'a> Parser<'a> {
    fn document(&mut self) -> Parsed {
        let first = self.token().ok_or(EOF_IN_VALUE)?;
        self.value(first, 0)?;
        if self.token().is_some() { Err("trailing characters") } else { Ok(()) }
    }

    #[inline(always)]
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    #[inline(always)]
    fn byte(&mut self) -> Option<u8> {
        let byte = self.peek()?;
        self.at += 1;
        Some(byte)
    }

    /// Consumes whitespace and the byte after it.
    #[inline(always)]
    fn token(&mut self) -> Option<u8> {
        loop {
            let byte = self.byte()?;
            if !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return Some(byte);
            }
        }
    }

    /// Parses the value whose `first` byte was just consumed.
    #[inline(always)]
    fn value(&mut self, first: u8, depth: usize) -> Parsed {
        match first {
            b'"' => self.string(),
            b'-' | b'0'..=b'9' => self.number(first),
            b'[' | b'{' if depth == NESTING_MAX => Err("recursion limit exceeded"),
            b'[' => self.array(depth + 1),
            b'{' => self.object(depth + 1),
            b'f' => self.keyword(b"false", FALSE),
            b'n' => self.keyword(b"null", NULL),
            b't' => self.keyword(b"true", TRUE),
            _ => Err("expected value"),
        }
    }

    fn keyword(&mut self, keyword: &[u8], kind: u8) -> Parsed {
        for expected in &keyword[1..] {
            if self.byte().ok_or(EOF_IN_VALUE)? != *expected {
                return Err("expected ident");
            }
        }
        encoding::write_scalar(kind, &[], &mut self.out);
        Ok(())
    }

    /// Consumes the first byte of the next item or member, or else the bracket `end`.
    #[inline(always)]
    fn next_until(&mut self, end: u8, is_first: bool) -> Parsed<Option<u8>> {
        match self.token().ok_or(if end == b']' { EOF_IN_ARRAY } else { EOF_IN_OBJECT })? {
            byte if byte == end => Ok(None),
            byte if is_first => Ok(Some(byte)),
            b',' => match self.token().ok_or(EOF_IN_VALUE)? {
                byte if byte == end => Err("trailing comma"),
                byte => Ok(Some(byte)),
            },
            _ if end == b']' => Err("expected `,` or `]`"),
            _ => Err("expected `,` or `}`"),
        }
    }

    fn array(&mut self, depth: usize) -> Parsed {
        let (start, mut count) = (encoding::open(&mut self.out), 0);
        while let Some(first) = self.next_until(b']', count == 0)? {
            self.value(first, depth)?;
            count += 1;
        }
        encoding::close(ARRAY, count, start, &mut self.out);
        Ok(())
    }

    fn object(&mut self, depth: usize) -> Parsed {
        let (start, outer) = (encoding::open(&mut self.out), self.hashes.len());
        self.hashes.reserve(32);
        while let Some(first) = self.next_until(b'}', self.hashes.len() == outer)? {
            if first != b'"' {
                return Err("key must be a string");
            }
            let name_at = self.out.len();
            self.string()?;
            let mix = |hash: u32, byte: &u8| hash.wrapping_mul(257).wrapping_add(u32::from(*byte));
            self.hashes.push(self.out[name_at..].iter().fold(0, mix));
            if self.token().ok_or(EOF_IN_OBJECT)? != b':' {
                return Err("expected `:`");
            }
            let first = self.token().ok_or(EOF_IN_VALUE)?;
            self.value(first, depth)?;
        }
        let hashes = &mut self.hashes[outer..];
        hashes.sort_unstable();
        let are_distinct = hashes.is_sorted_by(|a, b| a < b);
        let count = if are_distinct { hashes.len() } else { self.remove_repeated(start) };
        self.hashes.truncate(outer);
        encoding::close(OBJECT, count, start, &mut self.out);
        Ok(())
    }

    /// Leaves one member for each name in the object that was opened at `start`. Returns their number.
    #[cold]
    fn remove_repeated(&mut self, start: usize) -> usize {
        let payload = self.out.split_off(start + HEADER_SIZE_MAX);
        let members = Parts { rest: &payload, depth: 0 }.pairs();
        let mut last = BTreeMap::new();
        last.extend(members.clone());
        let count = last.len();
        for (name, _) in members {
            if let Some(value) = last.remove(name) {
                encoding::write_scalar(STRING, name, &mut self.out);
                self.out.extend_from_slice(value.bytes);
            }
        }
        count
    }

    fn number(&mut self, first: u8) -> Parsed {
        let start = self.at - 1;
        if first != b'-' {
            self.at = start;
        }
        if let [b'0', b'0'..=b'9', ..] = self.text.as_bytes()[self.at..] {
            self.at += 2;
            return Err(INVALID_NUMBER);
        }
        self.digits()?;
        let integer_end = self.at;
        if self.peek() == Some(b'.') {
            self.at += 1;
            self.digits()?;
        }
        if matches!(self.peek(), Some(b'e' | b'E')) {
            self.at += 1;
            self.at += usize::from(matches!(self.peek(), Some(b'+' | b'-')));
            self.digits()?;
        }
        let text = &self.text[start..self.at];
        let integer = match first {
            _ if self.at != integer_end || text == "-0" => None,
            b'-' => text.parse::<i64>().ok().map(i128::from),
            _ => text.parse::<u64>().ok().map(i128::from),
        };
        if let Some(integer) = integer {
            encoding::write_integer(integer, &mut self.out);
        } else {
            let float = text.parse::<f64>().ok().filter(|float| float.is_finite());
            encoding::write_float(float.ok_or("number out of range")?, &mut self.out);
        }
        Ok(())
    }

    #[inline(always)]
    fn digits(&mut self) -> Parsed {
        if !self.byte().ok_or(EOF_IN_VALUE)?.is_ascii_digit() {
            return Err(INVALID_NUMBER);
        }
        self.at +=
            self.text.as_bytes()[self.at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        Ok(())
    }

    /// Consumes the characters of a string up to an escape or the string's end.
    #[inline(always)]
    fn plain(&mut self) -> &'a str {
        let start = self.at;
        self.at += unescaped_size(&self.text.as_bytes()[start..]);
        &self.text[start..self.at]
    }

    fn string(&mut self) -> Parsed {
        let mut plain = self.plain();
        if self.peek() == Some(b'"') {
            self.at += 1;
            encoding::write_scalar(STRING, plain.as_bytes(), &mut self.out);
            return Ok(());
        }
        self.unescaped.clear();
        loop {
            self.unescaped.push_str(plain);
            let character = match self.byte().ok_or(EOF_IN_STRING)? {
                b'"' => break,
                b'\\' => self.escape()?,
                _ => {
                    return Err("control character (\\u0000-\\u001F) found while parsing a string");
                }
            };
            self.unescaped.push(character);
            plain = self.plain();
        }
        encoding::write_scalar(STRING, self.unescaped.as_bytes(), &mut self.out);
        Ok(())
    }

    fn escape(&mut self) -> Parsed<char> {
        match self.byte().ok_or(EOF_IN_STRING)? {
            byte @ (b'"' | b'\\' | b'/') => Ok(char::from(byte)),
            b'b' => Ok('\x08'),
            b'f' => Ok('\x0c'),
            b'n' => Ok('\n'),
            b'r' => Ok('\r'),
            b't' => Ok('\t'),
            b'u' => self.unicode_escape(),
            _ => Err(INVALID_ESCAPE),
        }
    }

    fn unicode_escape(&mut self) -> Parsed<char> {
        let mut units = [self.code_unit()?, 0];
        if (0xd800..0xdc00).contains(&units[0]) {
            for expected in *b"\\u" {
                if self.byte().ok_or(EOF_IN_STRING)? != expected {
                    return Err("unexpected end of hex escape");
                }
            }
            units[1] = self.code_unit()?;
        }
        char::decode_utf16(units).next().and_then(Result::ok).ok_or(LONE_SURROGATE)
    }

    fn code_unit(&mut self) -> Parsed<u16> {
        let mut unit = 0;
        for _ in 0..4 {
            let digit = char::from(self.byte().ok_or(EOF_IN_STRING)?).to_digit(16);
            unit = unit << 4 | digit.ok_or(INVALID_ESCAPE)? as u16;
        }
        Ok(unit)
    }
}
