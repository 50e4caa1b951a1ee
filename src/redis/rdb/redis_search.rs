//! Turns the definitions that Redis' search module saves in a file into arguments of FT.CREATE.
//!
//! The layout is not documented. It was derived from files that version 2.10 wrote, so no other encoding is read.
//!
//! ```text
//!   when it is loaded, number of indexes
//!   index:  name, flags, fields, key type, prefixes, filter?, language field?, score field?, payload field?,
//!           score, language, [stop words], [synonyms], timeout, aliases
//!   field:  name, path?, type, options, place among the sortable fields, what the type adds
//! ```
//! A list begins with its length, and a part with `?` with 0 or 1. Most strings end with a zero byte.

use crate::module::ModuleField;

pub(crate) const NAME: &str = "ft_index0";
pub(crate) const VERSION: u16 = 23;

/// The flags of an index that these options clear.
const CLEARED_BY: [(u64, &str); 4] =
    [(1, "NOOFFSETS"), (2, "NOFIELDS"), (16, "NOFREQS"), (64, "NOHL")];
const HAS_STOP_WORDS: u64 = 8;
const HAS_MANY_TEXT_FIELDS: u64 = 128;
const HAS_SYNONYMS: u64 = 256;
const IS_TEMPORARY: u64 = 512;

const TEXT: u64 = 1;
const NUMERIC: u64 = 2;
const GEO: u64 = 4;
const TAG: u64 = 8;
const VECTOR: u64 = 16;
const GEOSHAPE: u64 = 32;

/// The options of a field, in the order in which FT.CREATE takes them.
const FIELD_OPTIONS: [(u64, &str); 8] = [
    (2, "NOSTEM"),
    (8, "PHONETIC dm:en"),
    (64, "WITHSUFFIXTRIE"),
    (256, "INDEXEMPTY"),
    (512, "INDEXMISSING"),
    (1, "SORTABLE"),
    (1 | 32, "UNF"),
    (4, "NOINDEX"),
];
const LANGUAGES: &str = "english arabic basque catalan chinese danish dutch finnish french german greek hindi \
    hungarian italian indonesian irish lithuanian nepali norwegian portuguese romanian russian spanish swedish tamil \
    turkish armenian serbian yiddish";

pub(crate) struct SavedIndex<'a> {
    pub(crate) name: &'a [u8],
    /// What follows the name in FT.CREATE.
    pub(crate) arguments: Vec<Vec<u8>>,
    pub(crate) aliases: Vec<&'a [u8]>,
    pub(crate) has_synonyms: bool,
}

/// Returns `None` unless the fields have exactly the known layout.
pub(crate) fn decode(fields: &[ModuleField]) -> Option<Vec<SavedIndex<'_>>> {
    let mut parser = Parser { rest: fields, words: Vec::new() };
    parser.skip(1)?;
    let all = parser.list(Parser::index)?;
    parser.rest.is_empty().then_some(all)
}

struct Parser<'a> {
    rest: &'a [ModuleField],
    /// The arguments so far.
    words: Vec<Vec<u8>>,
}

impl<'a> Parser<'a> {
    fn index(&mut self) -> Option<SavedIndex<'a>> {
        let (name, flags) = (self.text()?, self.number()?);
        self.push("SCHEMA");
        self.list(Self::field)?;
        let schema = std::mem::take(&mut self.words);
        self.push_next("ON")?;
        self.push_list("PREFIX", Self::text)?;
        for option in ["FILTER", "LANGUAGE_FIELD", "SCORE_FIELD", "PAYLOAD_FIELD"] {
            if self.number()? != 0 {
                self.push_next(option)?;
            }
        }
        let (score, language) = (self.double()?, self.one_of(LANGUAGES)?);
        self.push(&format!("SCORE {score}"));
        if language != "english" {
            self.push(&format!("LANGUAGE {language}"));
        }
        if flags & HAS_STOP_WORDS != 0 {
            self.push_list("STOPWORDS", Self::bytes)?;
        }
        let has_synonyms = flags & HAS_SYNONYMS != 0;
        if has_synonyms {
            self.list(|term| {
                term.text()?;
                term.list(Self::text)
            })?;
        }
        let timeout_ms = self.number()?;
        if flags & IS_TEMPORARY != 0 {
            self.push(&format!("TEMPORARY {}", timeout_ms / 1000));
        }
        if flags & HAS_MANY_TEXT_FIELDS != 0 {
            self.push("MAXTEXTFIELDS");
        }
        for (flag, option) in CLEARED_BY {
            if flags & flag == 0 {
                self.push(option);
            }
        }
        let arguments = self.words.drain(..).chain(schema).collect();
        Some(SavedIndex { name, arguments, aliases: self.list(Self::text)?, has_synonyms })
    }

    fn field(&mut self) -> Option<()> {
        let name = self.text()?;
        if self.number()? != 0 {
            let path = self.text()?;
            self.words.extend([path.to_vec(), b"AS".to_vec()]);
        }
        self.words.push(name.to_vec());
        let (kind, options) = (self.number()?, self.number()?);
        self.skip(1)?;
        match kind {
            GEO => self.push("GEO"),
            GEOSHAPE => {
                self.skip(1)?;
                self.push("GEOSHAPE");
            }
            NUMERIC => self.push("NUMERIC"),
            TAG => {
                let (is_case_sensitive, separator) = (self.number()? & 1 != 0, self.bytes()?);
                self.push("TAG");
                if separator != [0] {
                    self.words.extend([b"SEPARATOR".to_vec(), separator.to_vec()]);
                }
                if is_case_sensitive {
                    self.push("CASESENSITIVE");
                }
            }
            TEXT => {
                self.skip(1)?;
                let weight = self.double()?;
                self.push(&format!("TEXT WEIGHT {weight}"));
            }
            VECTOR => self.vector()?,
            _ => return None,
        }
        for (bits, option) in FIELD_OPTIONS {
            if options & bits == bits {
                self.push(option);
            }
        }
        Some(())
    }

    /// The skipped numbers are sizes of allocations, or follow from the rest.
    fn vector(&mut self) -> Option<()> {
        self.skip(1)?;
        let is_flat = match self.number()? {
            0 => true,
            2 => false,
            _ => return None,
        };
        self.skip(if is_flat { 0 } else { 2 })?;
        let (kind, size) = (self.one_of("FLOAT32 FLOAT64 BFLOAT16 FLOAT16")?, self.number()?);
        let common =
            format!("TYPE {kind} DIM {size} DISTANCE_METRIC {}", self.one_of("L2 IP COSINE")?);
        if is_flat {
            self.push(&format!("VECTOR FLAT 6 {common}"));
            return self.skip(3);
        }
        self.skip(2)?;
        let (edges, construction, runtime) = (self.number()?, self.number()?, self.number()?);
        self.push(&format!(
            "VECTOR HNSW 12 {common} M {edges} EF_CONSTRUCTION {construction} EF_RUNTIME {runtime}"
        ));
        Some(())
    }

    fn push(&mut self, words: &str) {
        self.words.extend(words.split(' ').map(Vec::from));
    }

    fn push_next(&mut self, option: &str) -> Option<()> {
        let value = self.text()?;
        self.words.extend([option.into(), value.to_vec()]);
        Some(())
    }

    fn push_list(&mut self, option: &str, read: fn(&mut Self) -> Option<&'a [u8]>) -> Option<()> {
        let all = self.list(read)?;
        self.push(&format!("{option} {}", all.len()));
        self.words.extend(all.into_iter().map(Vec::from));
        Some(())
    }

    fn list<T>(&mut self, read: fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.number()?).map(|_| read(self)).collect()
    }

    fn one_of(&mut self, names: &'static str) -> Option<&'static str> {
        names.split(' ').nth(usize::try_from(self.number()?).ok()?)
    }

    fn skip(&mut self, numbers: usize) -> Option<()> {
        (0..numbers).try_for_each(|_| self.number().map(drop))
    }

    fn number(&mut self) -> Option<u64> {
        match self.rest.split_off_first()? {
            ModuleField::Signed(number) => Some(*number as u64),
            ModuleField::Unsigned(number) => Some(*number),
            _ => None,
        }
    }

    fn double(&mut self) -> Option<f64> {
        let ModuleField::Double(number) = self.rest.split_off_first()? else { return None };
        Some(*number)
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let ModuleField::String(bytes) = self.rest.split_off_first()? else { return None };
        Some(bytes)
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        self.bytes()?.strip_suffix(&[0])
    }
}
