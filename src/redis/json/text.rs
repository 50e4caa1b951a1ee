//! Writes values as JSON text. A float gets the shortest digits that read back as the same float.

use std::fmt;

use crate::value::{Number, Value};

/// The whitespace of JSON.GET. The default is none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Format<'a> {
    /// Written once for each level at the start of a line.
    pub indent: &'a [u8],
    pub newline: &'a [u8],
    /// Written after the colon of a member.
    pub space: &'a [u8],
}

/// Appends text to a buffer, and stops soon after the buffer has exceeded a limit. The caller checks for that.
#[derive(Debug)]
pub struct Writer<'a> {
    out: &'a mut Vec<u8>,
    format: Format<'a>,
    size_max: usize,
    depth: usize,
    /// Whether the innermost open array or object is still empty.
    is_empty: bool,
}

impl<'a> Writer<'a> {
    pub const fn new(out: &'a mut Vec<u8>, format: Format<'a>, size_max: usize) -> Self {
        Self { out, format, size_max, depth: 0, is_empty: true }
    }

    pub fn value(&mut self, value: Value<'_>) {
        match value {
            _ if self.is_full() => {}
            Value::Null => self.out.extend_from_slice(b"null"),
            Value::Bool(false) => self.out.extend_from_slice(b"false"),
            Value::Bool(true) => self.out.extend_from_slice(b"true"),
            Value::Number(number) => write_number(number, self.out),
            Value::String(string) => write_string(string, self.out),
            Value::Array(array) => self.array(array.iter()),
            Value::Object(object) => {
                self.start_object();
                for (name, value) in object.iter() {
                    self.name(name);
                    self.value(value);
                }
                self.end_object();
            }
        }
    }

    #[inline]
    pub fn array<'v>(&mut self, items: impl Iterator<Item = Value<'v>>) {
        self.open(b'[');
        for item in items {
            self.separate();
            self.value(item);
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
        write_string(name, self.out);
        self.out.push(b':');
        self.whitespace(self.format.space);
    }

    pub fn end_object(&mut self) {
        self.close(b'}');
    }

    const fn is_full(&self) -> bool {
        self.out.len() > self.size_max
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
        if !text.is_empty() && !self.is_full() {
            self.out.extend_from_slice(text);
        }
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
