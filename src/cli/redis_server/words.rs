//! Splits a line of redis.conf into words, and quotes words again.
//!
//! As in Redis, double quotes know the escapes of C and `\xHH`, and single quotes only `\'`. A quote may begin inside a
//! word, but must end it. Errors never quote the line, which may hold a password.

const UNBALANCED: &str = "a quote is not closed, or no space follows it";
pub(super) const NOT_TEXT: &str = "a value is not UTF-8";

pub(super) fn split(line: &str) -> Result<Vec<String>, &'static str> {
    let (mut words, mut rest) = (Vec::new(), line.as_bytes().trim_ascii_start());
    while !rest.is_empty() {
        let is_plain = |byte: &&u8| !byte.is_ascii_whitespace() && !matches!(byte, b'"' | b'\'');
        let mut word: Vec<u8> = rest.iter().take_while(is_plain).copied().collect();
        rest = &rest[word.len()..];
        if let [quote @ (b'"' | b'\''), inside @ ..] = rest {
            rest = unquote(*quote, inside, &mut word).ok_or(UNBALANCED)?;
        }
        words.push(String::from_utf8(word).map_err(|_| NOT_TEXT)?);
        rest = rest.trim_ascii_start();
    }
    Ok(words)
}

/// Returns printable ASCII that [`split`] reads as this one word.
pub(super) fn quote(word: &str) -> String {
    format!("\"{}\"", word.as_bytes().escape_ascii())
}

/// Appends the text before the closing `quote` to `word`, and returns what follows it.
fn unquote<'a>(quote: u8, mut rest: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (byte, after) = match rest {
            [] => return None,
            [b'\\', after @ ..] if quote == b'"' => unescape(after)?,
            [b'\\', b'\'', after @ ..] => (b'\'', after),
            [byte, after @ ..] if *byte == quote => {
                return after.first().is_none_or(u8::is_ascii_whitespace).then_some(after);
            }
            [byte, after @ ..] => (*byte, after),
        };
        word.push(byte);
        rest = after;
    }
}

/// Decodes what follows a backslash.
fn unescape(text: &[u8]) -> Option<(u8, &[u8])> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    if let [b'x', high, low, rest @ ..] = text
        && let Some((high, low)) = digit(high).zip(digit(low))
    {
        return Some(((high * 16 + low) as u8, rest));
    }
    let (first, rest) = text.split_first()?;
    let byte = match first {
        b'a' => 7,
        b'b' => 8,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        other => *other,
    };
    Some((byte, rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn words_are_split_as_in_redis() {
        for (line, words) in [
            (" a\tb  c\r", &["a", "b", "c"][..]),
            (r#"save "" ''"#, &["save", "", ""]),
            (r#""\x41\n\"\q\xg" 'a\n\'' b\n"#, &["A\n\"qxg", "a\\n'", "b\\n"]),
            (r#">"a b" #c"#, &[">a b", "#c"]),
        ] {
            assert_eq!(split(line).expect(line), words);
        }
        for line in ["\"a", "it's", "'a'b", "\"a\\", "\"\\xff\""] {
            assert!(split(line).is_err(), "{line}");
        }
    }

    proptest! {
        #[test]
        fn quoted_words_are_read_back(words in prop::collection::vec("(?s).{0,9}|[\"'\\\\x4 \n]{0,9}", 0..5)) {
            let line = Vec::from_iter(words.iter().map(|word| quote(word))).join(" ");
            prop_assert_eq!(split(&line), Ok(words));
        }
    }
}
