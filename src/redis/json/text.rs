//! Writes values as JSON text. A float gets the shortest digits that read back as the same float.

use std::fmt;

use crate::value::{Number, Value};

/// The size of the longest escape, such as `\u0001`.
const ESCAPE_SIZE_MAX: usize = 6;

/// The whitespace of JSON.GET. The default is none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Format<'a> {
    /// Written once for each level at the start of a line.
    pub indent: &'a [u8],
    pub newline: &'a [u8],
    /// Written after the colon of a member.
    pub space: &'a [u8],
}

/// Appends text to a buffer, and stops as soon as it is clear that the text exceeds a limit. The caller checks for that
/// with [`Writer::size`].
#[derive(Debug)]
pub struct Writer<'a> {
    out: &'a mut Vec<u8>,
    format: Format<'a>,
    size_max: usize,
    /// Bytes that were left out because they did not fit.
    omitted: usize,
    depth: usize,
    /// Whether the innermost open array or object is still empty.
    is_empty: bool,
}

impl<'a> Writer<'a> {
    pub const fn new(out: &'a mut Vec<u8>, format: Format<'a>, size_max: usize) -> Self {
        Self { out, format, size_max, omitted: 0, depth: 0, is_empty: true }
    }

    /// Returns the size of the text. If that exceeds the limit, the text is incomplete, and this is only a lower bound.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.out.len().saturating_add(self.omitted)
    }

    pub fn value(&mut self, value: Value<'_>) {
        if self.format.is_empty() || self.fits(self.format.size_of(value, self.depth)) {
            self.write(value);
        }
    }

    /// Writes an array of these items.
    #[inline]
    pub fn array<'v>(&mut self, items: impl Iterator<Item = Value<'v>> + Clone) {
        if !self.format.is_empty() {
            let mut size = 0_usize;
            for item in items.clone() {
                size = size.saturating_add(self.format.size_of_item(item, self.depth + 1));
                if !self.fits(size) {
                    return;
                }
            }
        }
        self.write_array(items);
    }

    fn write(&mut self, value: Value<'_>) {
        match value {
            _ if self.is_full() => {}
            Value::Null => self.out.extend_from_slice(b"null"),
            Value::Bool(false) => self.out.extend_from_slice(b"false"),
            Value::Bool(true) => self.out.extend_from_slice(b"true"),
            Value::Number(number) => write_number(number, self.out),
            Value::String(string) => self.string(string),
            Value::Array(array) => self.write_array(array.iter()),
            Value::Object(object) => {
                self.start_object();
                for (name, value) in object.iter() {
                    if self.is_full() {
                        break;
                    }
                    self.name(name);
                    self.write(value);
                }
                self.end_object();
            }
        }
    }

    #[inline]
    fn write_array<'v>(&mut self, items: impl Iterator<Item = Value<'v>>) {
        self.open(b'[');
        for item in items {
            if self.is_full() {
                break;
            }
            self.separate();
            self.write(item);
        }
        self.close(b']');
    }

    pub fn start_object(&mut self) {
        self.open(b'{');
    }

    /// Starts a member, whose value the caller writes next.
    #[inline]
    pub fn name(&mut self, name: &[u8]) {
        self.separate();
        self.string(name);
        self.out.push(b':');
        self.whitespace(self.format.space);
    }

    pub fn end_object(&mut self) {
        self.close(b'}');
    }

    const fn is_full(&self) -> bool {
        self.size() > self.size_max
    }

    /// Whether `size` more bytes fit. If not, they count as left out.
    #[inline]
    const fn fits(&mut self, size: usize) -> bool {
        let fits = self.size().saturating_add(size) <= self.size_max;
        if !fits {
            self.omitted = self.omitted.saturating_add(size);
        }
        fits
    }

    #[inline]
    fn string(&mut self, string: &[u8]) {
        let is_short = string.len().saturating_mul(ESCAPE_SIZE_MAX)
            <= self.size_max.saturating_sub(self.size());
        if is_short || self.fits(escaped_size(string)) {
            write_string(string, self.out);
        }
    }

    fn open(&mut self, bracket: u8) {
        self.out.push(bracket);
        self.depth += 1;
        self.is_empty = true;
    }

    #[inline]
    fn separate(&mut self) {
        if !self.is_empty {
            self.out.push(b',');
        }
        self.is_empty = false;
        self.start_line();
    }

    fn close(&mut self, bracket: u8) {
        self.depth -= 1;
        if !self.is_empty {
            self.start_line();
        }
        self.is_empty = false;
        self.out.push(bracket);
    }

    #[inline]
    fn start_line(&mut self) {
        self.whitespace(self.format.newline);
        if !self.format.indent.is_empty() {
            for _ in 0..self.depth {
                self.whitespace(self.format.indent);
            }
        }
    }

    #[inline]
    fn whitespace(&mut self, text: &[u8]) {
        if !text.is_empty() && self.fits(text.len()) {
            self.out.extend_from_slice(text);
        }
    }
}

impl Format<'_> {
    const fn is_empty(&self) -> bool {
        self.indent.is_empty() && self.newline.is_empty() && self.space.is_empty()
    }

    /// Returns the bytes of whitespace inside a value at this depth, without the line of its closing bracket.
    fn size_of(&self, value: Value<'_>, depth: usize) -> usize {
        let add = |sum: usize, item| sum.saturating_add(self.size_of_item(item, depth + 1));
        match value {
            Value::Array(array) => array.iter().fold(0, add),
            Value::Object(object) => {
                let spaces = object.len().saturating_mul(self.space.len());
                object.iter().map(|(_, value)| value).fold(spaces, add)
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
        }
    }

    /// Like `size_of`, for a value on a line of its own.
    fn size_of_item(&self, item: Value<'_>, depth: usize) -> usize {
        (self.newline.len() + depth * self.indent.len()).saturating_add(self.size_of(item, depth))
    }
}

impl Value<'_> {
    /// Appends the value as JSON text without whitespace.
    pub fn write(self, out: &mut Vec<u8>) {
        Writer::new(out, Format::default(), usize::MAX).value(self);
    }
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = Vec::new();
        self.write(&mut text);
        f.write_str(&String::from_utf8_lossy(&text))
    }
}

fn write_number(number: Number, out: &mut Vec<u8>) {
    match number {
        Number::Integer(integer) => {
            out.extend_from_slice(itoa::Buffer::new().format(integer).as_bytes())
        }
        Number::Unsigned(integer) => {
            out.extend_from_slice(itoa::Buffer::new().format(integer).as_bytes())
        }
        Number::Float(float) => {
            let mut buffer = zmij::Buffer::new();
            let text = buffer.format(float);
            if float.abs() < 1e16 {
                out.extend_from_slice(text.as_bytes());
            } else {
                // Redis writes no sign before a positive exponent.
                out.extend(text.bytes().filter(|byte| *byte != b'+'));
            }
        }
    }
}

#[cold]
fn escaped_size(string: &[u8]) -> usize {
    let size = |byte: &u8| match byte {
        b'"' | b'\\' | 0x08 | 0x0c | b'\n' | b'\r' | b'\t' => 2,
        ..0x20 => ESCAPE_SIZE_MAX,
        _ => 1,
    };
    string.iter().map(size).sum()
}

#[inline]
fn write_string(mut string: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    loop {
        let (plain, rest) = string.split_at(unescaped_size(string));
        out.extend_from_slice(plain);
        let Some((byte, rest)) = rest.split_first() else { break };
        match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', *byte]),
            0x08 => out.extend_from_slice(b"\\b"),
            0x0c => out.extend_from_slice(b"\\f"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            _ => {
                out.extend_from_slice(b"\\u00");
                out.extend(
                    [byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]),
                );
            }
        }
        string = rest;
    }
    out.push(b'"');
}

/// Returns the number of bytes before the first quote, backslash or control character. Tests eight bytes at once.
#[inline(always)]
pub(crate) fn unescaped_size(text: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 0xff;
    // The lowest set bit of the result is in the first byte that is less than `bound`.
    let below = |word: u64, bound: u64| word.wrapping_sub(ONES * bound) & !word & (ONES << 7);
    let equal = |word: u64, byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
    let (words, tail) = text.as_chunks();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let found = below(word, 0x20) | equal(word, b'"') | equal(word, b'\\');
        if found != 0 {
            return 8 * index + found.trailing_zeros() as usize / 8;
        }
    }
    8 * words.len() + tail.iter().take_while(|byte| !matches!(byte, ..0x20 | b'"' | b'\\')).count()
}
