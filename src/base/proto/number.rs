//! Numbers in RESP.

/// A number's line must end within this many bytes. The longest valid one has 21.
const NUMBER_LINE_MAX: usize = 32;

/// Parses an integer as strictly as Redis does in its protocol: no plus, no spaces, no leading
/// zeros.
#[inline]
pub fn integer(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] => {}
        _ => return None,
    }
    // Accumulate as a negative number, because `i64::MIN` has no positive counterpart.
    let mut value: i64 = 0;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        value = value.checked_mul(10)?.checked_sub(i64::from(digit - b'0'))?;
    }
    if negative { Some(value) } else { value.checked_neg() }
}

/// Appends a line with a count or length. Nearly all have one digit or two.
#[inline]
pub fn append_header(sigil: u8, count: u64, out: &mut Vec<u8>) {
    let digit = |value: u64| b'0' + (value % 10) as u8;
    match count {
        0..10 => out.extend_from_slice(&[sigil, digit(count), b'\r', b'\n']),
        10..100 => out.extend_from_slice(&[sigil, digit(count / 10), digit(count), b'\r', b'\n']),
        _ => append_long_header(sigil, count, out),
    }
}

fn append_long_header(sigil: u8, count: u64, out: &mut Vec<u8>) {
    out.push(sigil);
    out.extend_from_slice(itoa::Buffer::new().format(count).as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// The result of parsing a line that should contain a number.
pub(super) enum Number {
    Incomplete,
    Invalid,
    Overlong,
    Valid { value: i64, next: usize },
}

/// Reads the number and the CRLF at `at`. Nearly all numbers have one digit or two.
#[inline(always)]
pub(super) fn number_line(buf: &[u8], at: usize) -> Number {
    match buf.get(at..).unwrap_or_default() {
        [ones @ b'0'..=b'9', b'\r', b'\n', ..] => {
            Number::Valid { value: i64::from(ones - b'0'), next: at + 3 }
        }
        [tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', ..] => {
            let value = i64::from(tens - b'0') * 10 + i64::from(ones - b'0');
            Number::Valid { value, next: at + 4 }
        }
        line => long_number_line(line, at),
    }
}

fn long_number_line(line: &[u8], at: usize) -> Number {
    let line = line.get(..NUMBER_LINE_MAX).unwrap_or(line);
    let Some(size) = line.iter().position(|&byte| byte == b'\r') else {
        return if line.len() < NUMBER_LINE_MAX { Number::Incomplete } else { Number::Overlong };
    };
    let (digits, end) = line.split_at(size);
    match (end, integer(digits)) {
        ([_], _) if line.len() < NUMBER_LINE_MAX => Number::Incomplete,
        ([_, b'\n', ..], Some(value)) => Number::Valid { value, next: at + size + 2 },
        _ => Number::Invalid,
    }
}
