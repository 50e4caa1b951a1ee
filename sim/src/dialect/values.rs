//! Decodes RESP2 and RESP3 replies of any shape, and the numbered elements that the workloads use as values.

use super::wire::line;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Error(String),
    /// An array, a push, or the keys and values of a map.
    List(Vec<Self>),
    Null,
    Number(i64),
    Text(String),
}

/// Returns the text of an element. The text contains the element's number and the length of its padding, so that a
/// reader can identify it and check that it is intact.
pub(super) fn element(number: u64, padding: usize) -> String {
    let letter = char::from(b'a' + (number % 26) as u8);
    format!("e{number}-{padding}-{}", letter.to_string().repeat(padding))
}

pub fn number(reply: &Reply) -> Option<u64> {
    let Reply::Text(text) = reply else { return None };
    let mut parts = text.strip_prefix('e')?.split('-');
    let (number, padding) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    (padding < text.len() && *text == element(number, padding)).then_some(number)
}

pub fn several(bytes: &[u8], count: usize) -> Option<(Vec<Reply>, usize)> {
    let (mut replies, mut at) = (Vec::new(), 0);
    for _ in 0..count {
        let (reply, size) = one(&bytes[at..])?;
        replies.push(reply);
        at += size;
    }
    Some((replies, at))
}

pub(super) fn one(bytes: &[u8]) -> Option<(Reply, usize)> {
    let (head, size) = line(bytes, b"\r\n")?;
    let rest = head.get(1..).unwrap_or_default();
    Some(match (head.as_bytes().first(), rest.parse::<i64>()) {
        (Some(b'$' | b'*'), Ok(-1)) | (Some(b'_'), _) => (Reply::Null, size),
        (Some(b'$'), Ok(length @ 0..)) => {
            let end = size + length as usize;
            let text = String::from_utf8_lossy(&bytes.get(..end + 2)?[size..end]);
            (Reply::Text(text.into_owned()), end + 2)
        }
        (Some(mark @ (b'%' | b'*' | b'>')), Ok(count @ 0..)) => {
            let count = if *mark == b'%' { 2 * count } else { count };
            let (all, more) = several(&bytes[size..], count as usize)?;
            (Reply::List(all), size + more)
        }
        (Some(b':'), Ok(number)) => (Reply::Number(number), size),
        (Some(b'+'), _) => (Reply::Text(rest.to_owned()), size),
        _ => (Reply::Error(rest.to_owned()), size),
    })
}
