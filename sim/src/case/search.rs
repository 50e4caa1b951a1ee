//! The requests of the sessions that write documents, search them, and use a Bloom filter. Only database 0 has indexes,
//! so these sessions share it with the other clients.
//!
//! A request does not list the fields that it writes. They follow from its *revision*, a number that it gets when it is
//! sent, so a session can be repeated.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

pub const BLOOM_KEY: &str = "search:bloom";
/// The name of the index of embeddings, which is also the prefix of its keys.
pub const EMBEDDINGS: &str = "search:vector";
/// The fewest dimensions for which a search is approximate.
pub const DIMENSIONS: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SearchOp {
    /// A script that writes the document, searches its index, and then fails.
    Abort(DocumentKey),
    /// Adds the field that [`Filter::Word`] needs to the index.
    Alter(Format),
    /// Adds an item, and creates the filter with this capacity if there is none.
    BloomAdd {
        item: u8,
        capacity: u32,
    },
    BloomExists {
        item: u8,
    },
    Create(Format),
    Delete(DocumentKey),
    Drop {
        format: Format,
        deletes_documents: bool,
    },
    /// Writes only the indexed fields. The document must not be one that is ever written with an expiry.
    Edit(DocumentKey),
    /// A request for the index of embeddings, which the oracle `vectors` checks.
    Embedding(EmbeddingOp),
    /// Logs in as a user who may read only [some documents](DocumentKey::is_shared), tries to inspect and change the
    /// index, and queries it. It must be the last request of its pipeline.
    LimitedQuery(Format, Filter, Shape),
    Query(Format, Filter, Shape),
    /// Writes the indexed fields, and `padding` bytes in another field.
    Write {
        key: DocumentKey,
        padding: usize,
        expiry: Option<Expiry>,
    },
}

/// The numbers are those of keys. A vector follows from the revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EmbeddingOp {
    /// A script that writes a vector, searches the index, and then fails.
    Abort(u8),
    Create,
    Delete(u8),
    Write(u8),
}

/// How a document is stored. Each format has one index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Format {
    Hash,
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DocumentKey(pub Format, pub u8);

/// What expires, and after how many milliseconds. All writes of a key must use the same variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// Only the field `color` of a hash.
    Color(u64),
    Key(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Filter {
    All,
    Color(u64),
    NotColor(u64),
    RankBelow(u64),
    Word(u64),
}

/// What a query returns of the documents that match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shape {
    /// FT.SEARCH: all of them.
    Documents,
    /// FT.AGGREGATE: for each color, their number and the sum of their revisions.
    Groups,
    /// FT.SEARCH: this many with the lowest ranks.
    Lowest(usize),
    /// FT.SEARCH: this many whose vectors are nearest to the origin.
    Nearest(usize),
    /// FT.AGGREGATE: all of them.
    Rows,
}

/// The indexed fields of a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Document {
    pub revision: u64,
    /// A TAG field, unless it has expired.
    pub color: Option<u64>,
    /// A NUMERIC field.
    pub rank: u64,
    /// A TEXT field.
    pub word: u64,
    pub vector: [u64; 2],
}

impl SearchOp {
    /// Returns the approximate number of bytes that the request stores.
    pub const fn size(self) -> u64 {
        match self {
            Self::Abort(_) | Self::BloomExists { .. } | Self::Query(..) => 0,
            Self::BloomAdd { capacity, .. } => 100 + 4 * capacity as u64,
            Self::Write { padding, .. } => 200 + padding as u64,
            _ => 200,
        }
    }

    /// Returns the key that the request may create.
    pub fn created_key(self) -> Option<String> {
        match self {
            Self::BloomAdd { .. } => Some(BLOOM_KEY.to_owned()),
            Self::Edit(key) | Self::Write { key, .. } => Some(key.name()),
            Self::Embedding(EmbeddingOp::Write(number)) => Some(format!("{EMBEDDINGS}{number}")),
            _ => None,
        }
    }
}

impl Format {
    pub const ALL: [Self; 2] = [Self::Hash, Self::Json];

    /// The name of the index, which is also the prefix of its keys.
    pub const fn index(self) -> &'static str {
        match self {
            Self::Hash => "search:hash",
            Self::Json => "search:json",
        }
    }
}

impl DocumentKey {
    /// The key pattern of the user of [`SearchOp::LimitedQuery`].
    pub const SHARED: &str = "search:*[02468]";

    /// Whether the key matches [`DocumentKey::SHARED`].
    pub const fn is_shared(self) -> bool {
        self.1.is_multiple_of(2)
    }

    pub fn name(self) -> String {
        format!("{}{}", self.0.index(), self.1)
    }
}

impl Document {
    pub const COLORS: u64 = 3;
    pub const RANKS: u64 = 101;
    pub const WORDS: u64 = 2;

    pub const fn of(revision: u64) -> Self {
        Self {
            revision,
            color: Some(revision % Self::COLORS),
            rank: revision * 37 % Self::RANKS,
            word: revision % Self::WORDS,
            vector: [revision * 5 % 13, revision * 7 % 17],
        }
    }
}

/// Returns the INT8 vector of a revision. It is near one of four centres, so that the codes rule out the other three.
pub fn embedding(revision: u64) -> [u8; DIMENSIONS] {
    let [centre, noise] = [revision % 4, 4 + revision].map(|seed| xxh3_64(&seed.to_le_bytes()));
    let number = |at: usize| 100 * (centre >> at & 1) as i8 - 50 + 20 * (noise >> at & 1) as i8;
    std::array::from_fn(|at| number(at).cast_unsigned())
}
