//! Reads the lines of a file in UTF-8 or UTF-16, with or without a byte-order mark, with LF or CRLF. The line length is
//! limited, so that a wrong file does not fill the memory.
//!
//! A file without any LF is taken to have CR line ends. It is read as one line and then split, so the limit for one
//! line applies to the whole file.

use std::{
    char,
    io::{self, BufRead as _, BufReader, Cursor, Read},
};

use super::words::LINE_SIZE_MAX;

/// Number of bytes that are read at a time, which is the capacity of a pipe.
const CHUNK: usize = 64 * 1024;

pub(super) struct Lines<R> {
    input: BufReader<R>,
    /// The byte order of UTF-16 input; `None` for UTF-8.
    wide: Option<ByteOrder>,
    number: u64,
    /// The unread rest of a file with CR line ends, in UTF-8.
    rest: Option<Cursor<Vec<u8>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ByteOrder {
    Big,
    Little,
}

pub(super) struct Line {
    pub(super) number: u64,
    /// The line in UTF-8, including its terminator, or why it can't be read.
    pub(super) text: Result<Vec<u8>, &'static str>,
}

impl<R: Read> Lines<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input: BufReader::with_capacity(CHUNK, input), wide: None, number: 0, rest: None }
    }

    /// Returns the next line, or `None` at the end of the input.
    pub(super) fn next(&mut self) -> io::Result<Option<Line>> {
        if let Some(rest) = &mut self.rest {
            let mut line = Vec::new();
            self.number += 1;
            let size = rest.read_until(b'\r', &mut line)?;
            return Ok((size > 0).then_some(Line { number: self.number, text: Ok(line) }));
        }
        if self.number == 0 {
            self.wide = byte_order(self.input.fill_buf()?);
        }
        let mut line = Vec::new();
        loop {
            let before = line.len();
            let room = (LINE_SIZE_MAX + 1).saturating_sub(before) as u64;
            self.input.by_ref().take(room).read_until(b'\n', &mut line)?;
            if self.wide.is_some() && line.len() % 2 == 1 {
                self.input.by_ref().take(1).read_to_end(&mut line)?;
            }
            let is_whole = match self.wide {
                None => true,
                Some(ByteOrder::Big) => line.ends_with(b"\0\n"),
                Some(ByteOrder::Little) => line.ends_with(b"\n\0"),
            };
            if is_whole || line.len() == before || line.len() > LINE_SIZE_MAX {
                break;
            }
        }
        if line.is_empty() {
            return Ok(None);
        }
        let text = match self.wide {
            _ if line.len() > LINE_SIZE_MAX => Err("the line is too long"),
            None => Ok(line),
            Some(order) => decode(&line, order).ok_or("invalid UTF-16, in which the file begins"),
        };
        match text {
            Ok(all) if self.number == 0 && !all.ends_with(b"\n") && all.contains(&b'\r') => {
                self.rest = Some(Cursor::new(all));
                self.next()
            }
            text => {
                self.number += 1;
                Ok(Some(Line { number: self.number, text }))
            }
        }
    }

    /// Returns whether the next line is already buffered.
    pub(super) fn has_more(&self) -> bool {
        self.rest.is_some() || self.input.buffer().contains(&b'\n')
    }
}

/// Detects UTF-16 and its byte order from the byte-order mark, or from zero bytes in the first characters.
const fn byte_order(start: &[u8]) -> Option<ByteOrder> {
    match start {
        [0xfe, 0xff, ..] | [0, 1..=255, 0, 1..=255, ..] => Some(ByteOrder::Big),
        [0xff, 0xfe, ..] | [1..=255, 0, 1..=255, 0, ..] => Some(ByteOrder::Little),
        _ => None,
    }
}

fn decode(line: &[u8], order: ByteOrder) -> Option<Vec<u8>> {
    let (units, rest) = line.as_chunks::<2>();
    let units = units.iter().map(|unit| match order {
        ByteOrder::Big => u16::from_be_bytes(*unit),
        ByteOrder::Little => u16::from_le_bytes(*unit),
    });
    let text: String = char::decode_utf16(units).collect::<Result<_, _>>().ok()?;
    rest.is_empty().then(|| text.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(bytes: &[u8]) -> Vec<Option<String>> {
        let mut lines = Lines::new(bytes);
        let mut all = Vec::new();
        while let Some(line) = lines.next().expect("memory can be read") {
            assert_eq!(line.number, all.len() as u64 + 1);
            all.push(line.text.ok().map(|text| String::from_utf8(text).expect("text")));
        }
        all
    }

    fn some(text: &str) -> Option<String> {
        Some(text.to_owned())
    }

    #[test]
    fn both_encodings_give_the_same_lines() {
        // In UTF-16, each of the last two characters contains the byte 0x0a, a line feed in UTF-8.
        let text = "SET a \u{fc}\r\n\nSET b \u{1f600}\nSET c \u{a15}\u{150a}";
        let expected: Vec<_> = text.split_inclusive('\n').map(some).collect();
        assert_eq!(lines(text.as_bytes()), expected);
        for mark in ["", "\u{feff}"] {
            let marked = format!("{mark}{text}");
            let mut expected = expected.clone();
            expected[0] = some(&format!("{mark}SET a \u{fc}\r\n"));
            let units = || marked.encode_utf16();
            let little: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
            assert_eq!(lines(&little), expected);
            assert_eq!(lines(&big), expected);
        }
    }

    #[test]
    fn a_cr_ends_lines_only_in_a_file_without_lf() {
        assert_eq!(lines(b"# a\rb\r\rc"), [some("# a\r"), some("b\r"), some("\r"), some("c")]);
        assert_eq!(lines(b"\xff\xfea\0\r\0b\0"), [some("\u{feff}a\r"), some("b")]);
        assert_eq!(lines(b"a\rb\nc\rd"), [some("a\rb\n"), some("c\rd")]);
    }

    #[test]
    fn invalid_text_is_an_error_of_its_line() {
        assert_eq!(
            lines(b"\xff\xfea\0\n\0\x00\xd8\n\0b\0"),
            [some("\u{feff}a\n"), None, some("b")]
        );
        assert_eq!(lines(b"\xff\xfea\0b"), [None]);
        assert_eq!(lines(b""), []);
        let endless = Lines::new(io::repeat(b'a')).next().expect("it can be read");
        assert!(endless.is_some_and(|line| line.text.is_err()));
    }
}
