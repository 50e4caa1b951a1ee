//! A matcher for Lua's patterns (reference manual, 5.4.1). It replaces Lua's own matcher, which can't be interrupted
//! while it backtracks, and recurses without a limit.

use std::ops::Range;

use mlua::{Lua, Result};

use crate::lua::{
    budget,
    native::{fail, until_zero},
};

/// Maximum number of captures, as in Lua.
const CAPTURES_MAX: usize = 32;
/// Maximum depth of nested backtracking points, as in Lua 5.2.
const DEPTH_MAX: usize = 200;
/// Comparisons are charged in batches of this many. Two comparisons cost one step.
const CHARGED_TOGETHER: usize = 1024;

#[derive(Clone)]
pub(super) enum Capture {
    Open(usize),
    Position(usize),
    Text(Range<usize>),
}

pub(super) struct Matcher<'a> {
    lua: &'a Lua,
    pub(super) text: &'a [u8],
    pattern: &'a [u8],
    pub(super) is_anchored: bool,
    /// The captures of the last match.
    pub(super) captures: Vec<Capture>,
    comparisons: usize,
}

impl<'a> Matcher<'a> {
    /// `may_anchor` says whether a `^` at the start is special. A pattern ends at a zero byte, as in Lua 5.1.
    pub(super) fn new(lua: &'a Lua, text: &'a [u8], pattern: &'a [u8], may_anchor: bool) -> Self {
        let pattern = until_zero(pattern);
        let rest = pattern.strip_prefix(b"^").filter(|_| may_anchor);
        let (pattern, is_anchored) = (rest.unwrap_or(pattern), rest.is_some());
        Self { lua, text, pattern, is_anchored, captures: Vec::new(), comparisons: 0 }
    }

    /// Returns the first match that starts at `from` or later.
    pub(super) fn find(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        let mut found = None;
        for start in from..=self.text.len() {
            self.captures.clear();
            found = self.end_of(self.pattern, start, 0)?.map(|end| start..end);
            if found.is_some() || self.is_anchored {
                break;
            }
        }
        self.charge().map(|()| found)
    }

    fn count(&mut self, comparisons: usize) -> Result<()> {
        self.comparisons += comparisons;
        if self.comparisons > CHARGED_TOGETHER { self.charge() } else { Ok(()) }
    }

    fn charge(&mut self) -> Result<()> {
        budget::charge(self.lua, std::mem::take(&mut self.comparisons).div_ceil(2))
    }

    /// Matches `pattern` at position `at`, and returns where the match ends.
    fn end_of(&mut self, mut pattern: &[u8], mut at: usize, depth: usize) -> Result<Option<usize>> {
        if depth > DEPTH_MAX {
            return fail("pattern too complex");
        }
        loop {
            self.count(1)?;
            let (end, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', rest @ ..] => {
                    return self.open(Capture::Position(at), rest, at, depth);
                }
                [b'(', rest @ ..] => return self.open(Capture::Open(at), rest, at, depth),
                [b')', rest @ ..] => return self.close(rest, at, depth),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(*open, *close, at)?, rest),
                [b'%', b'b', ..] => return fail("unbalanced pattern"),
                [b'%', b'f', b'[', ..] => {
                    let (set, rest) = split_class(&pattern[2..])?;
                    self.count(set.len())?;
                    let has = |at| contains(set, self.text.get(at).copied().unwrap_or(0));
                    ((!has(at.wrapping_sub(1)) && has(at)).then_some(at), rest)
                }
                [b'%', b'f', ..] => return fail("missing '[' after '%f' in pattern"),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.again(*digit, at)?, rest),
                _ => match split_class(pattern)? {
                    (class, [times @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        if self.is_at(class, at)? {
                            return self.repeated((class, *times), rest, at, depth);
                        }
                        ((*times != b'+').then_some(at), rest)
                    }
                    (class, rest) => (self.is_at(class, at)?.then_some(at + 1), rest),
                },
            };
            let Some(end) = end else { return Ok(None) };
            (pattern, at) = (rest, end);
        }
    }

    fn is_at(&mut self, class: &[u8], at: usize) -> Result<bool> {
        self.count(1 + class.len() / 4)?;
        Ok(self.text.get(at).is_some_and(|byte| contains(class, *byte)))
    }

    /// Matches `class` with the quantifier `times` (`?`, `*`, `+` or `-`), followed by `rest`. The caller has checked
    /// that `class` matches at `at`.
    fn repeated(
        &mut self,
        (class, times): (&[u8], u8),
        rest: &[u8],
        mut at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        if times == b'-' {
            loop {
                let end = self.end_of(rest, at, depth + 1)?;
                if end.is_some() || !self.is_at(class, at)? {
                    return Ok(end);
                }
                at += 1;
            }
        }
        let mut longest = at + 1;
        while times != b'?' && self.is_at(class, longest)? {
            longest += 1;
        }
        for next in (at + usize::from(times == b'+')..=longest).rev() {
            if let Some(end) = self.end_of(rest, next, depth + 1)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn open(
        &mut self,
        new: Capture,
        rest: &[u8],
        at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        if self.captures.len() == CAPTURES_MAX {
            return fail("too many captures");
        }
        self.captures.push(new);
        let end = self.end_of(rest, at, depth + 1)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close(&mut self, rest: &[u8], at: usize, depth: usize) -> Result<Option<usize>> {
        let open =
            self.captures.iter().enumerate().rfind(|(_, one)| matches!(one, Capture::Open(_)));
        let Some((index, &Capture::Open(start))) = open else {
            return fail("invalid pattern capture");
        };
        self.captures[index] = Capture::Text(start..at);
        let end = self.end_of(rest, at, depth + 1)?;
        if end.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(end)
    }

    /// Matches `%b`, a balanced pair of `open` and `close`. Returns where the match ends.
    fn balanced(&mut self, open: u8, close: u8, at: usize) -> Result<Option<usize>> {
        let Some(inside) = self.text[at..].strip_prefix(&[open]) else { return Ok(None) };
        let mut depth = 1;
        let size = inside.iter().position(|byte| {
            depth += if *byte == close { -1 } else { i32::from(*byte == open) };
            depth == 0
        });
        self.count(size.unwrap_or(inside.len()))?;
        Ok(size.map(|size| at + size + 2))
    }

    /// Matches a back reference, `%1` to `%9`. Returns where the match ends.
    fn again(&mut self, digit: u8, at: usize) -> Result<Option<usize>> {
        let captured = match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(Capture::Text(range)) => &self.text[range.clone()],
            Some(Capture::Position(_)) => return Ok(None),
            Some(Capture::Open(_)) | None => return fail("invalid capture index"),
        };
        self.count(budget::steps_of(captured.len()))?;
        Ok(self.text[at..].starts_with(captured).then_some(at + captured.len()))
    }
}

/// Splits off the leading character class, which matches one byte: a literal, `.`, `%a` or `[set]`.
fn split_class(pattern: &[u8]) -> Result<(&[u8], &[u8])> {
    let mut end = match pattern {
        [b'%'] => return fail("malformed pattern (ends with '%')"),
        [b'%', ..] => return Ok(pattern.split_at(2)),
        [b'[', b'^', ..] => 2,
        [b'[', ..] => 1,
        _ => return Ok(pattern.split_at(1)),
    };
    // The first member of a set may be a bracket.
    while let Some(member) = pattern.get(end) {
        end += if *member == b'%' { 2 } else { 1 };
        if pattern.get(end) == Some(&b']') {
            return Ok(pattern.split_at(end + 1));
        }
    }
    fail("malformed pattern (missing ']')")
}

fn contains(class: &[u8], byte: u8) -> bool {
    match class {
        [only] => *only == b'.' || *only == byte,
        [b'%', letter] => is_of(*letter, byte),
        [_, b'^', set @ .., _] => !is_in(set, byte),
        [_, set @ .., _] => is_in(set, byte),
        [] => false,
    }
}

fn is_in(mut set: &[u8], byte: u8) -> bool {
    loop {
        let found;
        (found, set) = match set {
            [] => return false,
            [b'%', letter, rest @ ..] => (is_of(*letter, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [only, rest @ ..] => (*only == byte, rest),
        };
        if found {
            return true;
        }
    }
}

const fn is_of(letter: u8, byte: u8) -> bool {
    let is = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b'\t'..=b'\r' | b' '),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is != letter.is_ascii_uppercase()
}
