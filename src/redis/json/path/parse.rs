//! Parses a path. Whitespace may surround each token.
//!
//! ```text
//!   segment   ( "." | ".." ) ( name | "*" | bracket )  |  bracket
//!   bracket   "[" ( "*" | "?" any | selector { "," selector } ) "]"
//!   selector  string  |  integer  |  [ integer ] ":" [ integer ] [ ":" [ integer ] ]
//!   any       all { "||" all }
//!   all       test { "&&" test }
//!   test      "(" any ")"  |  operand [ comparison operand ]
//!   operand   ( "@" | "$" ) [ name ] { segment }  |  string  |  number  |  "true" | "false" | "null"
//! ```

use super::syntax::{Comparison, Filter, Operand, Pattern, Segment, Selector};
use crate::{
    document::Document,
    error::Error,
    limits::{FILTER_NESTING_MAX, REGEXES_MAX},
    value::Value,
};

const COMPARISONS: [(&str, Comparison); 7] = [
    ("==", Comparison::Equal),
    ("!=", Comparison::NotEqual),
    ("=~", Comparison::Matches),
    ("<=", Comparison::LessOrEqual),
    (">=", Comparison::GreaterOrEqual),
    ("<", Comparison::Less),
    (">", Comparison::Greater),
];

/// Returns the segments, and whether Redis parses the path alike.
pub(super) fn path(text: &[u8], is_legacy: bool) -> Result<(Vec<Segment>, bool), Error> {
    let text = str::from_utf8(text)
        .map_err(|error| Error::Path { expected: "UTF-8", position: error.valid_up_to() })?;
    let rest = if is_legacy { text } else { &text[1..] };
    let is_portable = !text.bytes().any(|byte| byte == b'\\' || byte.is_ascii_control());
    let mut parser = Parser { rest, size: text.len(), depth: 0, regexes: 0, is_portable };
    let segments = parser.segments()?;
    if segments.is_empty() || !parser.rest.is_empty() {
        return Err(parser.expected("'.', '..' or '['"));
    }
    Ok((segments, parser.is_portable))
}

struct Parser<'a> {
    rest: &'a str,
    /// The size of the whole path.
    size: usize,
    /// Number of open filters and parentheses.
    depth: usize,
    regexes: usize,
    is_portable: bool,
}

impl<'a> Parser<'a> {
    const fn expected(&self, expected: &'static str) -> Error {
        Error::Path { expected, position: self.size - self.rest.len() }
    }

    /// Skips whitespace, and consumes `token` if it is next.
    #[inline]
    fn take(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_ascii_start();
        let Some(rest) = self.rest.strip_prefix(token) else { return false };
        self.rest = rest;
        true
    }

    /// Skips whitespace, and consumes a run of bytes. `belongs` must treat all bytes beyond ASCII alike.
    fn take_while(&mut self, belongs: impl Fn(&u8) -> bool) -> &'a str {
        let text = self.rest.trim_ascii_start();
        let (run, rest) = text.split_at(text.bytes().take_while(belongs).count());
        self.rest = rest;
        run
    }

    /// Parses segments, of which the first needs no dot.
    fn segments(&mut self) -> Result<Vec<Segment>, Error> {
        let mut segments = Vec::new();
        loop {
            let descends = self.take("..");
            let has_dot = descends || self.take(".");
            let selector = if self.take("[") {
                Some(self.bracket()?)
            } else if has_dot || segments.is_empty() {
                self.name_or_wildcard()
            } else {
                None
            };
            match selector {
                Some(selector) => segments.push(Segment { descends, selector }),
                None if has_dot => return Err(self.expected("a name or '*'")),
                None => return Ok(segments),
            }
        }
    }

    fn name_or_wildcard(&mut self) -> Option<Selector> {
        if self.take("*") {
            return Some(Selector::Wildcard);
        }
        let name = self.take_while(|byte| {
            byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_-$:/#%^~+`;".contains(byte)
        });
        self.is_portable &= name.is_ascii();
        (!name.is_empty()).then(|| Selector::Name(name.into()))
    }

    fn bracket(&mut self) -> Result<Selector, Error> {
        let selector = if self.take("*") {
            Selector::Wildcard
        } else if self.take("?") {
            Selector::Filter(Box::new(self.any()?))
        } else {
            self.list(",", Self::selector, Selector::Union)?
        };
        if let Selector::Union(all) = &selector {
            self.is_portable &= all.iter().all(|one| matches!(one, Selector::Index(_)))
                || all.iter().all(|one| matches!(one, Selector::Name(_)));
        }
        if self.take("]") { Ok(selector) } else { Err(self.expected("']'")) }
    }

    /// Parses one item, or several that `join` combines.
    fn list<T>(
        &mut self,
        separator: &str,
        item: fn(&mut Self) -> Result<T, Error>,
        join: fn(Vec<T>) -> T,
    ) -> Result<T, Error> {
        let first = item(self)?;
        if !self.take(separator) {
            return Ok(first);
        }
        let mut items = vec![first, item(self)?];
        while self.take(separator) {
            items.push(item(self)?);
        }
        Ok(join(items))
    }

    fn selector(&mut self) -> Result<Selector, Error> {
        if let Some(name) = self.string(false)? {
            return Ok(Selector::Name(name.into()));
        }
        let start = self.integer()?;
        if !self.take(":") {
            return start
                .map(Selector::Index)
                .ok_or_else(|| self.expected("a string, an index, a slice or '*'"));
        }
        let end = self.integer()?.unwrap_or(i64::MAX);
        let step = if self.take(":") { self.integer()? } else { None };
        match usize::try_from(step.unwrap_or(1)) {
            Ok(step @ 1..) => Ok(Selector::Slice { start: start.unwrap_or(0), end, step }),
            _ => Err(self.expected("a positive step")),
        }
    }

    fn integer(&mut self) -> Result<Option<i64>, Error> {
        let invalid = self.expected("a 64-bit integer");
        match self.take_while(|byte| matches!(byte, b'-' | b'0'..=b'9')) {
            "" => Ok(None),
            digits if digits != "0" && digits.trim_start_matches('-').starts_with('0') => {
                Err(invalid)
            }
            digits => digits.parse().map(Some).map_err(|_| invalid),
        }
    }

    /// Parses a string if one is next. A backslash escapes the quote or a backslash. A pattern may have other escapes,
    /// which are left for the regular expression.
    fn string(&mut self, is_pattern: bool) -> Result<Option<String>, Error> {
        let mut characters = self.rest.trim_ascii_start().chars();
        let Some(quote @ ('"' | '\'')) = characters.next() else { return Ok(None) };
        let mut string = String::new();
        while let Some(character) = characters.next() {
            self.rest = characters.as_str();
            match character {
                _ if character == quote => return Ok(Some(string)),
                '\\' => match characters.next() {
                    Some(escaped) if escaped == quote || escaped == '\\' => string.push(escaped),
                    Some(escaped) if is_pattern => string.extend(['\\', escaped]),
                    _ => return Err(self.expected("the quote or a backslash after a backslash")),
                },
                _ => string.push(character),
            }
        }
        Err(self.expected("a closing quote"))
    }

    fn any(&mut self) -> Result<Filter, Error> {
        self.depth += 1;
        Error::check("nesting of the path's filters", self.depth, FILTER_NESTING_MAX)?;
        let filter =
            self.list("||", |parser| parser.list("&&", Self::test, Filter::All), Filter::Any);
        self.depth -= 1;
        filter
    }

    fn test(&mut self) -> Result<Filter, Error> {
        if self.take("(") {
            let filter = self.any()?;
            return if self.take(")") { Ok(filter) } else { Err(self.expected("')'")) };
        }
        let left = self.operand()?;
        for (token, comparison) in COMPARISONS {
            if self.take(token) {
                return self.comparison(left, comparison);
            }
        }
        Ok(Filter::Exists(left))
    }

    fn comparison(&mut self, left: Operand, comparison: Comparison) -> Result<Filter, Error> {
        let invalid = self
            .expected("a valid regular expression within the size limit, without Unicode classes");
        self.is_portable &= comparison != Comparison::Matches;
        if comparison == Comparison::Matches
            && let Some(pattern) = self.string(true)?
        {
            self.regexes += 1;
            Error::check("number of regular expressions in the path", self.regexes, REGEXES_MAX)?;
            return Ok(Filter::Matches(left, Pattern::new(&pattern).ok_or(invalid)?));
        }
        Ok(Filter::Compare(left, comparison, self.operand()?))
    }

    fn operand(&mut self) -> Result<Operand, Error> {
        if self.take("@") {
            return self.segments().map(Operand::Current);
        }
        if self.take("$") {
            return self.segments().map(Operand::Root);
        }
        if let Some(string) = self.string(false)? {
            return Ok(Operand::Literal(Document::of(Value::String(string.as_bytes()))));
        }
        let invalid = self.expected("'@', '$', a string, a number, true, false or null");
        let word = self.take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte));
        self.is_portable &= matches!(word, "false" | "true") || !word.contains(['e', 'E']);
        Document::parse(word.as_bytes()).map(Operand::Literal).map_err(|_| invalid)
    }
}
