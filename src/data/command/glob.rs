//! The patterns of KEYS, SCAN and CONFIG GET.
//!
//! `*` matches any bytes, `?` one byte, `[abc]`, `[a-z]` and `[^a]` one of a set, and `\\` escapes the next byte. The
//! time is at most proportional to the size of the pattern times that of the text.

const SET_BYTES_PER_STEP: usize = 16;

/// Whether `pattern` matches all of `text`.
#[must_use]
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_while(pattern, text, |_| true) == Some(true)
}

/// The same in at most so many steps, which it counts down. None if they are not enough.
#[inline]
pub fn matches_within(pattern: &[u8], text: &[u8], steps: &mut usize) -> Option<bool> {
    matches_while(pattern, text, |cost| steps.checked_sub(cost).map(|left| *steps = left).is_some())
}

/// Asks `allows` before each step, with the cost of that step. Returns None if it refuses.
#[inline(always)]
pub(super) fn matches_while(
    pattern: &[u8],
    text: &[u8],
    mut allows: impl FnMut(usize) -> bool,
) -> Option<bool> {
    let (mut pattern, mut text) = (pattern, text);
    // The pattern after the last star, and the text that the star does not cover yet.
    let mut star: Option<(&[u8], &[u8])> = None;
    loop {
        // A set may be as long as the pattern.
        let cost =
            if pattern.first() == Some(&b'[') { 1 + pattern.len() / SET_BYTES_PER_STEP } else { 1 };
        allows(cost).then_some(())?;
        if let Some((b'*', rest)) = pattern.split_first() {
            star = Some((rest, text));
            pattern = rest;
        } else if let Some((byte, after)) = text.split_first()
            && let Some(rest) = one(pattern, *byte)
        {
            (pattern, text) = (rest, after);
        } else if pattern.is_empty() && text.is_empty() {
            return Some(true);
        } else if let Some((rest, [_, after @ ..])) = star {
            star = Some((rest, after));
            (pattern, text) = (rest, after);
        } else {
            return Some(false);
        }
    }
}

/// Matches one byte, and returns the rest of the pattern.
fn one(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'[', rest @ ..] => set(rest, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte).then_some(rest),
    }
}

/// The same for a set, after its opening bracket. Without a closing bracket it ends with the pattern.
fn set(mut pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let negative = pattern.first() == Some(&b'^');
    if negative {
        pattern = pattern.get(1..).unwrap_or_default();
    }
    let mut found = false;
    loop {
        match pattern {
            [] => break,
            [b']', rest @ ..] => {
                pattern = rest;
                break;
            }
            [b'\\', literal, rest @ ..] => {
                found |= *literal == byte;
                pattern = rest;
            }
            [low, b'-', high, rest @ ..] => {
                found |= (*low.min(high)..=*low.max(high)).contains(&byte);
                pattern = rest;
            }
            [literal, rest @ ..] => {
                found |= *literal == byte;
                pattern = rest;
            }
        }
    }
    (found != negative).then_some(pattern)
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn patterns_match_as_in_redis() {
        let cases: [(&str, &str, bool); 26] = [
            ("", "", true),
            ("", "a", false),
            ("*", "", true),
            ("*", "anything", true),
            ("**", "a", true),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h*llo", "heeeello", true),
            ("h*llo", "hell", false),
            ("*a*b", "xaybzab", true),
            ("*a*b", "xaybzac", false),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-c]llo", "hbllo", true),
            ("h[c-a]llo", "hbllo", true),
            ("h[a-c]llo", "hdllo", false),
            ("[a", "a", true),
            ("[", "a", false),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("[\\]]", "]", true),
            ("a\\", "a\\", true),
            ("[]", "a", false),
            ("[^]", "a", true),
        ];
        for (pattern, text, wanted) in cases {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), wanted, "{pattern} {text}");
        }
    }

    #[test]
    fn many_stars_take_no_time() {
        let text = vec![b'a'; 20_000];
        let pattern = [b"*a".repeat(200), b"b".to_vec()].concat();
        assert!(!matches(&pattern, &text));
    }
}
