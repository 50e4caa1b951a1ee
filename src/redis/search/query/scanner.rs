//! Reads the pieces of a query: words, quoted strings, parameters and symbols.
//!
//! Punctuation without a meaning separates words, as white space does. The value of a parameter is always one piece,
//! and is never parsed as part of the query.

use super::tree::Options;
use crate::{
    error::{Error, Result, at_most, fault, shown},
    limits::{PATTERN_SIZE_MAX, QUERY_SIZE_MAX},
    text::{Pattern, closing_quote, is_word_byte, number_size, unescape, word_size},
};

const SYMBOLS: &[u8] = b"\"$%()*-:;@[\\]{|}~";

/// A word, parameter or quoted string, with the wildcards around it. Its escapes are still in the text.
#[derive(Clone, Copy, Debug)]
pub(super) struct Literal<'a> {
    pub(super) text: &'a [u8],
    pub(super) pattern: Pattern,
    pub(super) is_quoted: bool,
}

impl Literal<'_> {
    pub(super) fn is_plain(self) -> bool {
        self.pattern == Pattern::Exact && !self.is_quoted
    }

    pub(super) fn unescaped(self) -> Vec<u8> {
        if self.pattern == Pattern::Wildcard { self.text.to_vec() } else { unescape(self.text) }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Scanner<'a> {
    options: &'a Options<'a>,
    is_dialect_1: bool,
    pub(super) rest: &'a [u8],
    last_word: &'a [u8],
    /// The size of the query, and of the parameters that it has used so far.
    size: usize,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(options: &'a Options<'a>, is_dialect_1: bool) -> Result<Self> {
        at_most(options.text.len(), QUERY_SIZE_MAX, "bytes in a query")?;
        Ok(Self {
            options,
            is_dialect_1,
            rest: options.text,
            last_word: b"",
            size: options.text.len(),
        })
    }

    pub(super) const fn is_dialect_1(&self) -> bool {
        self.is_dialect_1
    }

    pub(super) fn error(&self) -> Error {
        let is_knn = self.is_dialect_1()
            && self
                .rest
                .strip_prefix(b"=>")
                .is_some_and(|rest| rest.trim_ascii_start().starts_with(b"["));
        let hint = if is_knn { "=>; KNN needs DIALECT 2" } else { "" };
        fault!("Syntax error at offset {} near {}{hint}", self.offset(), shown(self.last_word))
    }

    /// Skips separators, and returns the next byte.
    pub(super) fn peek(&mut self) -> Option<u8> {
        loop {
            let byte = *self.rest.first()?;
            if is_word_byte(byte)
                || SYMBOLS.contains(&byte)
                || self.rest.starts_with(b"=>")
                || self.is_at_single_quote()
            {
                return Some(byte);
            }
            self.take(1);
        }
    }

    /// Skips separators, and then `symbol` if it comes next.
    pub(super) fn eat(&mut self, symbol: &str) -> bool {
        self.peek();
        self.eat_adjacent(symbol)
    }

    pub(super) fn eat_adjacent(&mut self, symbol: &str) -> bool {
        let is_next = self
            .rest
            .get(..symbol.len())
            .is_some_and(|next| next.eq_ignore_ascii_case(symbol.as_bytes()));
        if is_next {
            self.take(symbol.len());
        }
        is_next
    }

    /// Skips two symbols if both come next.
    pub(super) fn eat_both(&mut self, first: &str, second: &str) -> bool {
        let mut ahead = *self;
        let are_next = ahead.eat(first) && ahead.eat(second);
        if are_next {
            *self = ahead;
        }
        are_next
    }

    pub(super) fn expect(&mut self, symbol: &str) -> Result<()> {
        if self.eat(symbol) { Ok(()) } else { Err(self.error()) }
    }

    /// Reads the word or number that starts here.
    pub(super) fn word(&mut self) -> Result<&'a [u8]> {
        let size = word_size(self.rest);
        if size == 0 {
            return Err(self.error());
        }
        self.last_word = self.take(size);
        Ok(self.last_word)
    }

    /// Reads `@name`.
    pub(super) fn field(&mut self) -> Result<Vec<u8>> {
        self.expect("@")?;
        Ok(unescape(self.word()?))
    }

    /// Reads a word, or the value of a parameter.
    pub(super) fn value(&mut self) -> Result<&'a [u8]> {
        let start = *self;
        if !self.eat("$") {
            return self.word();
        }
        let name = self.word()?;
        if self.is_dialect_1() {
            return Err(Self { last_word: name, ..start }.error());
        }
        let value = self
            .options
            .parameters
            .get(name)
            .ok_or_else(|| fault!("No such parameter `{}`", shown(name)))?;
        self.size += value.len();
        at_most(self.size, QUERY_SIZE_MAX, "bytes in a query with its parameters")?;
        Ok(value)
    }

    /// Reads a number, or another argument in brackets. It may begin with `(` and a sign, also before a parameter.
    pub(super) fn argument(&mut self) -> Result<Vec<u8>> {
        let mut argument = Vec::new();
        self.take(
            self.rest
                .iter()
                .take_while(|byte| byte.is_ascii_whitespace() || **byte == b',')
                .count(),
        );
        if self.eat_adjacent("(") {
            argument.push(b'(');
            self.rest = self.rest.trim_ascii_start();
        }
        let is_negated = self.eat_adjacent("-");
        self.eat_adjacent("+");
        let value = match self
            .rest
            .iter()
            .take_while(|byte| is_word_byte(**byte) || b".+-".contains(byte))
            .count()
        {
            0 => self.value()?,
            size => self.take(size),
        };
        match value.strip_prefix(b"-") {
            Some(magnitude) if is_negated => argument.extend(magnitude),
            None if is_negated => argument.extend(b"-".iter().chain(value)),
            _ => argument.extend(value),
        }
        Ok(argument)
    }

    pub(super) fn literal(&mut self) -> Result<Literal<'a>> {
        self.peek();
        if !self.is_dialect_1()
            && self.rest.starts_with(b"w'")
            && closing_quote(&self.rest[2..], b'\'').is_some()
        {
            self.take(1);
            let mut text = self.quoted()?;
            if let Some(value) =
                text.strip_prefix(b"$").and_then(|name| self.options.parameters.get(name))
            {
                text = value;
            }
            at_most(text.len(), PATTERN_SIZE_MAX, "bytes in a pattern")?;
            return Ok(Literal { text, pattern: Pattern::Wildcard, is_quoted: true });
        }
        let has_open_start = self.eat_adjacent("*");
        let (text, is_quoted) = match self.rest.first() {
            Some(b'"' | b'\'') => (self.quoted()?, true),
            Some(b'$') => (self.value()?, false),
            _ => (self.word()?, false),
        };
        let pattern = match (has_open_start, self.eat_adjacent("*")) {
            (false, false) => Pattern::Exact,
            (false, true) => Pattern::Prefix,
            (true, false) => Pattern::Suffix,
            (true, true) => Pattern::Infix,
        };
        Ok(Literal { text, pattern, is_quoted })
    }

    /// Reads the next literal if it has neither quotes nor wildcards.
    pub(super) fn maybe_plain(&mut self) -> Option<Literal<'a>> {
        if self.peek().is_none_or(|byte| b"()@|}".contains(&byte)) {
            return None;
        }
        let mut ahead = *self;
        let literal = ahead.literal().ok().filter(|literal| literal.is_plain())?;
        *self = ahead;
        Some(literal)
    }

    /// Reads `=>{$name: value; ...}`, if it comes next.
    pub(super) fn attributes(&mut self) -> Result<Vec<(&'a [u8], &'a [u8])>> {
        let mut attributes = Vec::new();
        if self.eat_both("=>", "{") {
            while !self.eat("}") {
                self.expect("$")?;
                let name = self.word()?;
                self.expect(":")?;
                self.rest = self.rest.trim_ascii_start();
                let value = match self.rest {
                    [b'.', digits @ ..] => self.take(1 + number_size(digits)),
                    _ => self.value()?,
                };
                attributes.push((name, value));
                self.eat(";");
            }
        }
        Ok(attributes)
    }

    fn quoted(&mut self) -> Result<&'a [u8]> {
        let quote = self.take(1)[0];
        let size = closing_quote(self.rest, quote).ok_or_else(|| self.error())?;
        Ok(&self.take(size + 1)[..size])
    }

    /// Whether a string in single quotes starts here. An apostrophe after a word only separates.
    fn is_at_single_quote(&self) -> bool {
        let [b'\'', rest @ ..] = self.rest else { return false };
        let follows_word =
            self.options.text[..self.offset()].last().is_some_and(|byte| is_word_byte(*byte));
        !self.is_dialect_1() && !follows_word && closing_quote(rest, b'\'').is_some()
    }

    const fn offset(&self) -> usize {
        self.options.text.len() - self.rest.len()
    }

    const fn take(&mut self, size: usize) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(size);
        self.rest = rest;
        taken
    }
}
