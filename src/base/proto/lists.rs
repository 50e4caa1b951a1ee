//! Finds the errors in a list that is written already, such as the reply to EXEC.

use super::{Style, reply::error_code};

/// The error code of each of the `count` elements, if it is an error. A plain list does not show where an inner one
/// begins, so it has no codes if it has such a list.
pub fn errors_in_list(
    list: &[u8],
    count: usize,
    style: Style,
) -> impl Iterator<Item = Option<&'static str>> {
    let mut rest = match style {
        Style::Plain => {
            Some(list).filter(|_| memchr::memchr_iter(b'\n', list).count() == count + 1)
        }
        Style::Resp | Style::Resp3 => split_line(list).map(|(_, rest)| rest),
    };
    (0..count).map(move |_| {
        let element = rest?;
        rest = match style {
            Style::Plain => split_line(element).map(|(_, rest)| rest),
            Style::Resp | Style::Resp3 => skip_reply(element),
        };
        error_code(element, style)
    })
}

/// The first line with its end, and the rest.
fn split_line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    Some(bytes.split_at(memchr::memchr(b'\n', bytes)? + 1))
}

/// What follows the first reply in RESP.
fn skip_reply(mut bytes: &[u8]) -> Option<&[u8]> {
    let mut missing = 1_usize;
    while missing > 0 {
        let (line, rest) = split_line(bytes)?;
        let (sigil, digits) = line.split_first()?;
        let size = || str::from_utf8(digits.trim_ascii_end()).ok()?.parse::<usize>().ok();
        (bytes, missing) = (rest, missing - 1);
        match sigil {
            b'$' | b'=' => bytes = rest.get(size().map_or(0, |size| size.saturating_add(2))..)?,
            b'*' | b'~' => missing = missing.checked_add(size().unwrap_or(0))?,
            b'%' => missing = missing.checked_add(size()?.checked_mul(2)?)?,
            _ => {}
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors(list: &str, count: usize, style: Style) -> Vec<Option<&'static str>> {
        errors_in_list(list.as_bytes(), count, style).collect()
    }

    #[test]
    fn only_elements_of_the_list_itself_count() {
        let list =
            "*5\r\n$7\r\n\n-ERR x\r\n*2\r\n-ERR y\r\n$-1\r\n%1\r\n:1\r\n*-1\r\n-ERR z\r\n+OK\r\n";
        assert_eq!(errors(list, 5, Style::Resp3), [None, None, None, Some("ERR"), None]);
        assert_eq!(errors("*2\r\n$9\r\nshort", 2, Style::Resp), [None, None]);
        assert_eq!(errors("OK\nERR z\nEND\n", 2, Style::Plain), [None, Some("ERR")]);
        assert_eq!(errors("a\nERR y\nEND\nOK\nEND\n", 2, Style::Plain), [None, None]);
    }
}
