//! Turns text into terms: splitting, case, stop words and stems. Also the patterns that match terms.
//!
//! Text need not be UTF-8. If it is not, only its ASCII letters have a case, and its words have no stems.

use frostem::{Algorithm, Stemmer};

use crate::error::{Result, fault, shown};

/// The first byte of a stem in the dictionary. No word contains it.
pub(crate) const STEM_MARK: u8 = 0;
/// The most edits of a fuzzy term.
pub(crate) const FUZZY_DISTANCE_MAX: usize = 3;
/// The sizes of the words that are stemmed in documents. The minimum is that of Redis.
pub(crate) const STEMMED_SIZES: std::ops::Range<usize> = 4..256;

const LANGUAGES: [(&str, Algorithm); 16] = [
    ("danish", Algorithm::Danish),
    ("dutch", Algorithm::DutchPorter),
    ("english", Algorithm::English),
    ("finnish", Algorithm::Finnish),
    ("french", Algorithm::French),
    ("german", Algorithm::German),
    ("greek", Algorithm::Greek),
    ("hungarian", Algorithm::Hungarian),
    ("indonesian", Algorithm::Indonesian),
    ("italian", Algorithm::Italian),
    ("norwegian", Algorithm::Norwegian),
    ("portuguese", Algorithm::Portuguese),
    ("romanian", Algorithm::Romanian),
    ("russian", Algorithm::Russian),
    ("spanish", Algorithm::Spanish),
    ("swedish", Algorithm::Swedish),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Language {
    pub(crate) name: &'static str,
    algorithm: Algorithm,
}

impl Language {
    pub(crate) const ENGLISH: Self = Self { name: "english", algorithm: Algorithm::English };

    pub(crate) fn parse(word: &[u8]) -> Result<Self> {
        match LANGUAGES.iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes())) {
            Some(&(name, algorithm)) => Ok(Self { name, algorithm }),
            None => Err(fault!("Invalid language: `{}` is not supported", shown(word))),
        }
    }

    /// Returns [`STEM_MARK`] and the stem, unless the word is its own stem.
    pub(crate) fn marked_stem(self, word: &[u8]) -> Option<Vec<u8>> {
        let word = str::from_utf8(word).ok().filter(|word| word.len() < STEMMED_SIZES.end)?;
        let stem = Stemmer::new(self.algorithm).stem(word);
        (stem != word && !stem.is_empty()).then(|| [&[STEM_MARK], stem.as_bytes()].concat())
    }
}

/// How the text of a query is compared with a term or a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pattern {
    Exact,
    /// Within this Levenshtein distance.
    Fuzzy(usize),
    Infix,
    Prefix,
    Suffix,
    /// With `*`, `?` and backslash escapes.
    Wildcard,
}

impl Pattern {
    /// Returns the bytes with which every match begins.
    pub(crate) fn fixed_start(self, text: &[u8]) -> &[u8] {
        match self {
            Self::Exact | Self::Prefix => text,
            Self::Fuzzy(_) | Self::Infix | Self::Suffix => &[],
            Self::Wildcard => text.split(|byte| b"*?\\".contains(byte)).next().unwrap_or_default(),
        }
    }

    pub(crate) fn matches(self, text: &[u8], term: &[u8]) -> bool {
        match self {
            Self::Exact => term == text,
            Self::Fuzzy(distance) => is_similar(text, term, distance),
            Self::Infix => memchr::memmem::find(term, text).is_some(),
            Self::Prefix => term.starts_with(text),
            Self::Suffix => term.ends_with(text),
            Self::Wildcard => matches_wildcard(text, term),
        }
    }
}

pub(crate) const fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// Visits the words of a text, in lower case. A backslash makes the next byte part of the word.
pub(crate) fn for_each_word(text: &[u8], visit: &mut dyn FnMut(&[u8])) {
    let mut word = Vec::new();
    let mut is_escaped = false;
    for &byte in text.iter().chain(&[STEM_MARK]) {
        if is_word_byte(byte) || (is_escaped && byte != STEM_MARK) {
            word.push(byte);
        } else if byte != b'\\' && !word.is_empty() {
            word = lowercase(word);
            visit(&word);
            word.clear();
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
}

/// Returns the position of the first byte from `size_min` on that separates words, or else the size of the text.
pub(crate) fn words_size(text: &[u8], size_min: usize) -> usize {
    if text.len() <= size_min {
        return text.len();
    }
    let mut is_escaped = false;
    for (at, &byte) in text.iter().enumerate() {
        let is_in_word = is_word_byte(byte) || byte == b'\\' || (is_escaped && byte != STEM_MARK);
        if at >= size_min && !is_in_word {
            return at;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    text.len()
}

pub(crate) fn lowercase(mut text: Vec<u8>) -> Vec<u8> {
    if !text.is_ascii()
        && let Ok(unicode) = str::from_utf8(&text)
    {
        return unicode.chars().flat_map(char::to_lowercase).collect::<String>().into_bytes();
    }
    text.make_ascii_lowercase();
    text
}

/// Removes the backslashes before punctuation and white space.
pub(crate) fn unescape(mut text: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(text.len());
    loop {
        let (byte, rest) = match text {
            [b'\\', byte, rest @ ..] if byte.is_ascii() && !byte.is_ascii_alphanumeric() => {
                (byte, rest)
            }
            [byte, rest @ ..] => (byte, rest),
            [] => return plain,
        };
        plain.push(*byte);
        text = rest;
    }
}

/// Returns the offset of the first `quote` that is not escaped.
pub(crate) fn closing_quote(text: &[u8], quote: u8) -> Option<usize> {
    let mut at = 0;
    while *text.get(at)? != quote {
        at += if text[at] == b'\\' { 2 } else { 1 };
    }
    Some(at)
}

/// Returns the size of the word or number at the start of a query or expression, with its escapes.
pub(crate) fn word_size(text: &[u8]) -> usize {
    let mut size = 0;
    loop {
        size += match text[size..] {
            [b'\\', _, ..] => 2,
            [byte, ..] if is_word_byte(byte) => 1,
            _ => return size.max(number_size(text)),
        };
    }
}

/// Returns the size of the decimal number at the start of `text`, or 0.
pub(crate) fn number_size(text: &[u8]) -> usize {
    let digits_after = |at: usize, signs: &[u8]| {
        let start = at + usize::from(signs.contains(text.get(at)?));
        let count = text[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        (count > 0).then_some(start + count)
    };
    let Some(mut end) = digits_after(0, b"-") else { return 0 };
    if text.get(end) == Some(&b'.') {
        end = digits_after(end + 1, b"").unwrap_or(end);
    }
    if matches!(text.get(end), Some(b'e' | b'E')) {
        end = digits_after(end + 1, b"+-").unwrap_or(end);
    }
    end
}

#[rustfmt::skip]
pub(crate) const fn is_default_stop_word(word: &[u8]) -> bool {
    matches!(
        word,
        b"a" | b"an" | b"and" | b"are" | b"as" | b"at" | b"be" | b"but" | b"by" | b"for" | b"if" | b"in" | b"into"
            | b"is" | b"it" | b"no" | b"not" | b"of" | b"on" | b"or" | b"such" | b"that" | b"the" | b"their"
            | b"then" | b"there" | b"these" | b"they" | b"this" | b"to" | b"was" | b"will" | b"with"
    )
}

/// The terms that begin with `prefix`, up to those that continue with `end`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TermRun<'t> {
    prefix: &'t [u8],
    end: Option<char>,
}

impl<'t> TermRun<'t> {
    /// Returns a run from `term` on in which no word is within a Levenshtein distance of `word`, if there is one.
    pub(crate) fn distant(word: &[char], term: &'t [u8], distance: usize) -> Option<Self> {
        if term.first() == Some(&STEM_MARK) {
            return Some(Self { prefix: &term[..1], end: None });
        } else if word.contains(&char::REPLACEMENT_CHARACTER) {
            return None;
        }
        let all = 1_u64.checked_shl(word.len() as u32 + 1)? - 1;
        // Bit `i` of `within[edits]` says that so many edits turn the prefix into the first `i` characters of the word.
        let after = |before: [u64; FUZZY_DISTANCE_MAX + 1], next: char| {
            let equal = word.iter().rfold(0, |bits, own| (bits | u64::from(*own == next)) << 1);
            let mut within = before.map(|bits| bits << 1 & equal);
            for edits in 1..=distance {
                within[edits] |= before[edits - 1] | (before[edits - 1] | within[edits - 1]) << 1;
            }
            (within[distance] & all != 0).then_some(within)
        };
        let mut within = std::array::from_fn(|edits| (2 << edits) - 1);
        for (at, next) in term.utf8_chunks().next()?.valid().char_indices() {
            let Some(longer) = after(within, next) else {
                // Only a character of the word can do better.
                let later = word.iter().copied().filter(|own| *own > next);
                let end = later.filter(|own| after(within, *own).is_some()).min();
                return Some(Self { prefix: &term[..at], end });
            };
            within = longer;
        }
        None
    }

    /// Whether a term belongs to the run. It must not sort before the term with which the run begins.
    pub(crate) fn has(self, term: &[u8]) -> bool {
        let Some(rest) = term.strip_prefix(self.prefix) else { return false };
        self.end.is_none_or(|end| rest < end.encode_utf8(&mut [0; 4]).as_bytes())
    }
}

fn is_similar(a: &[u8], b: &[u8], distance: usize) -> bool {
    // Each edit accounts for at most one letter that the other word lacks. This rules out most terms cheaply.
    if a.iter().filter(|byte| byte.is_ascii() && !b.contains(byte)).nth(distance).is_some() {
        return false;
    }
    let (a, b) = (String::from_utf8_lossy(a), String::from_utf8_lossy(b));
    a.chars().count().abs_diff(b.chars().count()) <= distance
        && strsim::levenshtein(&a, &b) <= distance
}

fn matches_wildcard(mut pattern: &[u8], mut term: &[u8]) -> bool {
    fn after_character(text: &[u8]) -> &[u8] {
        &text[1 + text[1..].iter().take_while(|byte| *byte & 0xc0 == 0x80).count()..]
    }
    // The pattern after the last `*`, and the text that the `*` has not taken.
    let mut retry = None;
    loop {
        (pattern, term) = match (pattern, term) {
            ([], []) => return true,
            ([b'*', rest @ ..], _) => *retry.insert((rest, term)),
            ([b'?', rest @ ..], [_, ..]) => (rest, after_character(term)),
            ([b'\\', wanted, rest @ ..], [byte, tail @ ..]) if wanted == byte => (rest, tail),
            ([wanted, rest @ ..], [byte, tail @ ..]) if wanted == byte && *byte != b'\\' => {
                (rest, tail)
            }
            _ => match retry {
                Some((rest, left @ [_, ..])) => *retry.insert((rest, after_character(left))),
                _ => return false,
            },
        };
    }
}
