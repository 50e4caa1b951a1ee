//! Writes the words of a request, and reads the lines of a reply.

use crate::case::Dialect;

pub(crate) fn words(dialect: Dialect, words: &[&str], out: &mut Vec<u8>) {
    match dialect {
        Dialect::Resp => {
            head(b'*', words.len(), out);
            for word in words {
                head(b'$', word.len(), out);
                out.extend_from_slice(word.as_bytes());
                out.extend_from_slice(b"\r\n");
            }
        }
        Dialect::Text => {
            out.extend_from_slice(words.join(" ").as_bytes());
            out.push(b'\n');
        }
    }
}

/// Appends the header line of a RESP array or bulk string.
fn head(mark: u8, count: usize, out: &mut Vec<u8>) {
    out.push(mark);
    out.extend_from_slice(count.to_string().as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// Returns the first line of `bytes`, and its size including the terminator `end`.
pub(super) fn line<'a>(bytes: &'a [u8], end: &[u8]) -> Option<(&'a str, usize)> {
    let size = bytes.windows(end.len()).position(|window| window == end)?;
    Some((
        std::str::from_utf8(&bytes[..size]).unwrap_or("bytes that are no text"),
        size + end.len(),
    ))
}
