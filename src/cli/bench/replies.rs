//! An incremental parser that finds complete replies in the input, and whether they are errors or nulls.

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Error(String),
    /// A value, a number or OK.
    Done,
    /// The key does not exist, or at least one of several keys does not.
    Null,
}

/// Returns the first reply in `bytes` and its size, or `None` if it is incomplete. Fails if the bytes are not a valid
/// reply.
pub(super) fn next(bytes: &[u8]) -> Result<Option<(Reply, usize)>, ()> {
    if bytes.first() != Some(&b'*') {
        return single(bytes);
    }
    let Some((line, mut size)) = line(bytes)? else { return Ok(None) };
    let mut all = Reply::Done;
    for _ in 0..number(&line[1..])? {
        let Some((reply, more)) = single(&bytes[size..])? else { return Ok(None) };
        size += more;
        if reply != Reply::Done && !matches!(all, Reply::Error(_)) {
            all = reply;
        }
    }
    Ok(Some((all, size)))
}

/// Like `next`, for a reply that is not an array.
fn single(bytes: &[u8]) -> Result<Option<(Reply, usize)>, ()> {
    let Some((line, size)) = line(bytes)? else { return Ok(None) };
    let reply = match line {
        [b'+' | b':', ..] => Reply::Done,
        [b'-', error @ ..] => Reply::Error(String::from_utf8_lossy(error).into_owned()),
        b"_" | b"$-1" => Reply::Null,
        [b'$', digits @ ..] => {
            let whole = size + number(digits)? + 2;
            return Ok((bytes.len() >= whole).then_some((Reply::Done, whole)));
        }
        _ => return Err(()),
    };
    Ok(Some((reply, size)))
}

/// Returns the first line without its CRLF, and its length including the CRLF.
fn line(bytes: &[u8]) -> Result<Option<(&[u8], usize)>, ()> {
    let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
    Ok(Some((bytes[..end].strip_suffix(b"\r").ok_or(())?, end + 1)))
}

fn number(digits: &[u8]) -> Result<usize, ()> {
    if !(1..=9).contains(&digits.len()) || !digits.iter().all(u8::is_ascii_digit) {
        return Err(());
    }
    Ok(digits.iter().fold(0, |number, digit| number * 10 + usize::from(digit - b'0')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_found_however_they_are_cut() {
        let stream = b"+OK\r\n$3\r\na\r\n\r\n:12\r\n$-1\r\n_\r\n-ERR no\r\n$0\r\n\r\n*2\r\n$-1\r\n$1\r\na\r\n";
        let expected = [
            Reply::Done,
            Reply::Done,
            Reply::Done,
            Reply::Null,
            Reply::Null,
            Reply::Error("ERR no".to_owned()),
            Reply::Done,
            Reply::Null,
        ];
        for step in 1..stream.len() {
            let (mut stored, mut replies) = (Vec::new(), Vec::new());
            for piece in stream.chunks(step) {
                stored.extend_from_slice(piece);
                while let Some((reply, size)) = next(&stored).expect("replies") {
                    replies.push(reply);
                    stored.drain(..size);
                }
            }
            assert_eq!(replies, expected, "cut every {step} bytes");
            assert!(stored.is_empty());
        }
    }

    #[test]
    fn invalid_replies_are_refused() {
        for bytes in [
            "\r\n",
            "OK\n",
            "HTTP/1.1 400\r\n",
            "$x\r\n",
            "*1\r\n*1\r\n",
            "$99999999999999999999\r\n",
        ] {
            assert_eq!(next(bytes.as_bytes()), Err(()), "{bytes:?}");
        }
    }
}
