//! The definition of an index: what FT.CREATE and FT.ALTER say, and the aliases.
//!
//! A definition is stored as the words of its FT.CREATE, so the parser must accept for ever what it accepted once.
//! The format is a version byte, the words, and the aliases. Each list begins with its count, and each word with its
//! size, both as a little-endian `u32`.

use std::collections::BTreeSet;

use base::{
    proto::{Args, Workspace},
    record::fields::{Body, Fields},
};

use crate::{
    aggregate::expression::Expression,
    document::Source,
    error::{Result, at_most, fault, shown},
    field::Field,
    limits::{DEFINITION_SIZE_MAX, FIELDS_MAX, REGEXES_MAX, TEXT_FIELDS_MAX},
    text::{Language, is_default_stop_word, lowercase},
    words::{Words, keyword},
};

const FORMAT: u8 = 1;
/// Options with which Redis saves memory by giving up features. They are kept, and have no effect here.
const HINTS: [&str; 5] = ["MAXTEXTFIELDS", "NOFIELDS", "NOFREQS", "NOHL", "NOOFFSETS"];
/// The bytes of an index without documents, of each of its fields, and of each prefix or stop word.
const INDEX_SIZE: usize = 1536;
const FIELD_SIZE: usize = 512;
const WORD_SIZE: usize = 48;
/// The bytes of the syntax tree for each byte of an expression.
const TREE_SIZE_PER_BYTE: usize = 32;

#[derive(Clone, Debug)]
pub struct Definition {
    pub aliases: BTreeSet<Box<[u8]>>,
    name: Vec<u8>,
    is_on_json: bool,
    /// Never empty. The empty prefix covers all keys.
    pub(crate) prefixes: Vec<Vec<u8>>,
    pub(crate) filter: Option<(Vec<u8>, Expression)>,
    pub(crate) language: Language,
    pub(crate) language_field: Option<Source>,
    pub(crate) score: f64,
    pub(crate) score_field: Option<Source>,
    pub(crate) payload_field: Option<Source>,
    pub(crate) hints: BTreeSet<String>,
    /// `None` stands for the default list.
    pub(crate) stop_words: Option<BTreeSet<Vec<u8>>>,
    pub(crate) fields: Vec<Field>,
}

impl Definition {
    /// Parses a whole FT.CREATE request.
    pub fn parse(args: Args<'_>) -> Result<Self> {
        check_size(args.iter().map(<[u8]>::len).sum())?;
        check_regexes(args.iter())?;
        Self::parse_words(args)?.checked()
    }

    /// Returns the definition after a whole FT.ALTER request. FT._ALTERIFNX skips the fields that exist.
    pub fn alter(&self, args: Args<'_>) -> Result<Self> {
        check_size(args.iter().map(<[u8]>::len).sum())?;
        check_regexes(args.iter().chain(self.sources().map(|source| &source.identifier[..])))?;
        let mut words = Words(args.from(2));
        if !words.eat("SCHEMA") {
            return Err(
                fault!("ALTER must be followed by SCHEMA").unless_missing(words.peek(0).as_bytes())
            );
        }
        if !words.eat("ADD") {
            return Err(fault!("Unknown action passed to ALTER SCHEMA"));
        }
        let mut altered = self.clone();
        altered.add_fields(words, Words(args).eat("FT._ALTERIFNX"))?;
        altered.checked()
    }

    pub fn name(&self) -> &[u8] {
        &self.name
    }

    pub const fn is_on_json(&self) -> bool {
        self.is_on_json
    }

    #[must_use]
    pub fn prefixes(&self) -> &[Vec<u8>] {
        &self.prefixes
    }

    /// Whether the key has one of the prefixes.
    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Returns the [`Paths`](crate::Paths) that indexing evaluates. A FILTER needs the whole document, because its
    /// limit depends on it.
    pub fn paths(&self) -> Vec<&json::Path> {
        let special = [&self.language_field, &self.score_field, &self.payload_field];
        let sources =
            self.fields.iter().map(|field| &field.source).chain(special.into_iter().flatten());
        sources
            .filter(|_| self.filter.is_none())
            .filter_map(|source| source.path.as_ref())
            .collect()
    }

    /// Returns an estimate of the bytes that an index with this definition takes without documents.
    #[must_use]
    pub fn memory(&self) -> usize {
        let words = self.prefixes.iter().chain(self.stop_words.iter().flatten());
        let paths = self.sources().filter_map(|source| source.path.as_ref());
        let filter_size =
            self.filter.as_ref().map_or(0, |(text, _)| text.len() * TREE_SIZE_PER_BYTE);
        let field_size =
            |field: &Field| FIELD_SIZE + field.name.len() + field.source.identifier.len();
        INDEX_SIZE
            + self.fields.iter().map(field_size).sum::<usize>()
            + words.map(|word| WORD_SIZE + word.len()).sum::<usize>()
            + paths.map(json::Path::memory).sum::<usize>()
            + filter_size
    }

    /// Whether the definitions are equal but for their aliases.
    pub fn has_same_schema(&self, other: &Self) -> bool {
        self.create_command() == other.create_command()
    }

    /// Returns the FT.CREATE request for this definition, in a canonical form that Redis accepts too.
    pub fn create_command(&self) -> Vec<Vec<u8>> {
        let mut out = vec!["FT.CREATE".into(), self.name.clone()];
        out.extend(
            ["ON", self.key_type(), "PREFIX", &self.prefixes.len().to_string()].map(Vec::from),
        );
        out.extend(self.prefixes.iter().cloned());
        if let Some((text, _)) = &self.filter {
            out.extend(["FILTER".into(), text.clone()]);
        }
        if self.language != Language::ENGLISH {
            out.extend(["LANGUAGE", self.language.name].map(Vec::from));
        }
        if self.score != 1.0 {
            out.extend(["SCORE", &self.score.to_string()].map(Vec::from));
        }
        let sources = [&self.language_field, &self.score_field, &self.payload_field];
        for (option, source) in
            ["LANGUAGE_FIELD", "SCORE_FIELD", "PAYLOAD_FIELD"].into_iter().zip(sources)
        {
            if let Some(source) = source {
                out.extend([option.into(), source.identifier.clone()]);
            }
        }
        out.extend(self.hints.iter().cloned().map(Vec::from));
        if let Some(stop_words) = &self.stop_words {
            out.extend(["STOPWORDS", &stop_words.len().to_string()].map(Vec::from));
            out.extend(stop_words.iter().cloned());
        }
        out.push("SCHEMA".into());
        for field in &self.fields {
            field.write(&mut out);
        }
        out
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        for list in
            [self.create_command(), self.aliases.iter().map(|alias| alias.to_vec()).collect()]
        {
            Body::of(&mut out).u32(list.len() as u32);
            for word in list {
                Body::of(&mut out).long(&word);
            }
        }
        out
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields::of(bytes.strip_prefix(&[FORMAT])?);
        let mut request = Workspace::new();
        for _ in 0..fields.u32()? {
            request.push(fields.long()?);
        }
        let mut definition = Self::parse_words(request.pushed()).ok()?;
        for _ in 0..fields.u32()? {
            definition.aliases.insert(fields.long()?.into());
        }
        fields.is_empty().then_some(definition)
    }

    pub(crate) const fn key_type(&self) -> &'static str {
        if self.is_on_json { "JSON" } else { "HASH" }
    }

    /// Returns a field and its position in the schema.
    pub(crate) fn field(&self, name: &[u8]) -> Option<(usize, &Field)> {
        self.fields.iter().enumerate().find(|(_, field)| *field.name == *name)
    }

    pub(crate) fn text_fields(&self) -> impl Iterator<Item = &Field> {
        self.fields.iter().filter(|field| field.is_text())
    }

    /// Returns a bit for each TEXT field that is wanted, by its position among the TEXT fields.
    pub(crate) fn text_mask(&self, is_wanted: &dyn Fn(&Field) -> bool) -> u128 {
        self.text_fields().enumerate().map(|(bit, field)| u128::from(is_wanted(field)) << bit).sum()
    }

    pub(crate) fn is_stop_word(&self, word: &[u8]) -> bool {
        self.stop_words
            .as_ref()
            .map_or_else(|| is_default_stop_word(word), |list| list.contains(word))
    }

    fn sources(&self) -> impl Iterator<Item = &Source> {
        let options = [&self.language_field, &self.score_field, &self.payload_field];
        self.fields.iter().map(|field| &field.source).chain(options.into_iter().flatten())
    }

    fn parse_words(args: Args<'_>) -> Result<Self> {
        let mut words = Words(args.from(1));
        let mut definition = Self {
            aliases: BTreeSet::new(),
            name: words.word("FT.CREATE")?.to_vec(),
            is_on_json: false,
            prefixes: Vec::new(),
            filter: None,
            language: Language::ENGLISH,
            language_field: None,
            score: 1.0,
            score_field: None,
            payload_field: None,
            hints: BTreeSet::new(),
            stop_words: None,
            fields: Vec::new(),
        };
        while !words.eat("SCHEMA") {
            definition.parse_option(&mut words)?;
        }
        if definition.prefixes.is_empty() {
            definition.prefixes.push(Vec::new());
        }
        definition.add_fields(words, false)?;
        Ok(definition)
    }

    fn parse_option(&mut self, words: &mut Words<'_>) -> Result<()> {
        let word = words.next().ok_or_else(|| fault!("No schema found"))?;
        let option = keyword(word);
        // ON may come later, so a source gets its path in any case.
        let source = |identifier| Some(Source::new(identifier, true));
        match option.as_str() {
            "FILTER" => {
                let text = words.word(&option)?;
                self.filter = Some((text.to_vec(), Expression::parse(text)?));
            }
            "LANGUAGE" => self.language = Language::parse(words.word(&option)?)?,
            "LANGUAGE_FIELD" => self.language_field = source(words.word(&option)?),
            "ON" => match keyword(words.word(&option)?).as_str() {
                "HASH" => self.is_on_json = false,
                "JSON" => self.is_on_json = true,
                _ => return Err(fault!("Invalid rule type: expected HASH or JSON")),
            },
            "PAYLOAD_FIELD" => self.payload_field = source(words.word(&option)?),
            "PREFIX" => self.prefixes = words.list(&option)?.iter().map(Vec::from).collect(),
            "SCORE" => match words.number(&option)? {
                score @ 0.0..=1.0 => self.score = score,
                _ => return Err(fault!("Invalid score")),
            },
            "SCORE_FIELD" => self.score_field = source(words.word(&option)?),
            "STOPWORDS" => {
                let list = words.list(&option)?.iter().map(|word| lowercase(word.to_vec()));
                self.stop_words.insert(BTreeSet::new()).extend(list);
            }
            hint if HINTS.contains(&hint) => {
                self.hints.insert(option);
            }
            _ => return Err(fault!("Unknown argument `{}`", shown(word)).unless_missing(word)),
        }
        Ok(())
    }

    fn add_fields(&mut self, mut words: Words<'_>, may_exist: bool) -> Result<()> {
        if words.0.is_empty() {
            return Err(fault!("Fields arguments are missing"));
        }
        while !words.0.is_empty() {
            let field = Field::parse(&mut words, self.is_on_json)?;
            if self.field(&field.name).is_none() {
                self.fields.push(field);
            } else if !may_exist {
                return Err(fault!("Duplicate field in schema - {}", shown(&field.name)));
            }
            at_most(self.fields.len(), FIELDS_MAX, "fields in an index")?;
        }
        at_most(self.text_fields().count(), TEXT_FIELDS_MAX, "TEXT fields in an index")
    }

    /// Refuses a definition that would be read back differently, as when fields are named like keywords.
    fn checked(self) -> Result<Self> {
        let encoded = self.encode();
        check_size(encoded.len())?;
        match Self::decode(&encoded) {
            Some(decoded) if decoded == self && decoded.fields.len() == self.fields.len() => {
                Ok(self)
            }
            _ => Err(fault!("The schema is ambiguous: a field is named like an option")),
        }
    }
}

impl PartialEq for Definition {
    fn eq(&self, other: &Self) -> bool {
        self.aliases == other.aliases && self.has_same_schema(other)
    }
}

impl Eq for Definition {}

/// Counts the operators `=~` without parsing, because parsing compiles their patterns.
fn count_regexes(word: &[u8]) -> usize {
    word.windows(2).filter(|pair| pair == b"=~").count()
}

fn check_regexes<'a>(words: impl Iterator<Item = &'a [u8]>) -> Result<()> {
    at_most(words.map(count_regexes).sum(), REGEXES_MAX, "regular expressions in a definition")
}

fn check_size(size: usize) -> Result<()> {
    at_most(size, DEFINITION_SIZE_MAX, "bytes in a definition")
}
