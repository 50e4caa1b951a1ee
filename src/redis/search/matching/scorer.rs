//! The scoring functions, with the formulas and constants of Redis Stack 7.4.
//!
//! The score of a document is the sum over the conditions that it matches, which is then normalised.
//! The statistics are those of the [`Corpus`].

use super::corpus::Corpus;
use crate::{
    contents::{Contents, Doc},
    error::{Result, fault, shown},
    words::keyword,
};

/// The parameters of BM25. Redis has the first in single precision.
const K1: f64 = 1.2_f32 as f64;
const B: f64 = 0.5;
const TANH_FACTOR: f64 = 4.0;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Scorer {
    Bm25,
    Bm25Standard,
    Bm25Tanh,
    DisMax,
    DocScore,
    /// This scorer needs the option PAYLOAD, which is refused. So every score is 0, as in Redis without that option.
    Hamming,
    #[default]
    TfIdf,
    TfIdfDocNorm,
}

impl Scorer {
    pub(crate) fn parse(name: &[u8]) -> Result<Self> {
        Ok(match keyword(name).as_str() {
            "BM25" => Self::Bm25,
            "BM25STD" => Self::Bm25Standard,
            "BM25STD.TANH" => Self::Bm25Tanh,
            "DISMAX" => Self::DisMax,
            "DOCSCORE" => Self::DocScore,
            "HAMMING" => Self::Hamming,
            "TFIDF" => Self::TfIdf,
            "TFIDF.DOCNORM" => Self::TfIdfDocNorm,
            _ => return Err(fault!("No such scorer {}", shown(name)).unless_missing(name)),
        })
    }

    /// Whether the score is divided by the distance between the terms.
    pub(crate) const fn uses_distance(self) -> bool {
        matches!(self, Self::Bm25 | Self::TfIdf | Self::TfIdfDocNorm)
    }

    const fn is_standard(self) -> bool {
        matches!(self, Self::Bm25Standard | Self::Bm25Tanh)
    }

    #[inline]
    pub(crate) fn normalise(self, sum: f64, doc: &Doc) -> f64 {
        let score = sum * f64::from(doc.score);
        let divided = |norm: u32| if norm == 0 { 0.0 } else { score / f64::from(norm) };
        match self {
            Self::Bm25 | Self::Bm25Standard => score,
            Self::Bm25Tanh => (score / TANH_FACTOR).tanh(),
            Self::DisMax => sum,
            Self::DocScore => doc.score.into(),
            Self::Hamming => 0.0,
            Self::TfIdf => divided(doc.frequency_max),
            Self::TfIdfDocNorm => divided(doc.length),
        }
    }
}

/// A scorer with the statistics of a corpus.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scoring<'a> {
    pub(crate) scorer: Scorer,
    contents: &'a Contents,
    docs: usize,
    average_length: f64,
}

impl<'a> Scoring<'a> {
    pub(crate) fn new(scorer: Scorer, contents: &'a Contents, corpus: &Corpus) -> Self {
        Self {
            scorer,
            contents,
            docs: corpus.docs,
            average_length: corpus.length as f64 / corpus.docs.max(1) as f64,
        }
    }

    /// Returns the inverse document frequency of a term that `count` documents have.
    pub(crate) fn idf(&self, count: usize) -> f64 {
        let docs = self.docs;
        if self.scorer.is_standard() {
            return (1.0 + ((docs - count) as f64 + 0.5) / (count as f64 + 0.5)).ln();
        }
        (1 + (docs + 1) / count.max(1)).ilog2().into()
    }

    #[inline]
    pub(crate) fn of_term(&self, doc: u32, frequency: u32, idf: f64) -> f64 {
        let frequency = f64::from(frequency);
        match self.scorer {
            Scorer::Bm25 => {
                idf * frequency / (frequency + K1 * (1.0 - B + B * self.average_length))
            }
            Scorer::Bm25Standard | Scorer::Bm25Tanh => {
                let length = f64::from(self.contents.docs.value(doc).length);
                let relative =
                    if self.average_length > 0.0 { length / self.average_length } else { 1.0 };
                idf * frequency * (K1 + 1.0) / (frequency + K1 * (1.0 - B + B * relative))
            }
            Scorer::DisMax | Scorer::DocScore | Scorer::Hamming => frequency,
            Scorer::TfIdf | Scorer::TfIdfDocNorm => frequency * idf,
        }
    }

    /// Returns the score of a condition without terms, such as a range.
    pub(crate) fn of_condition(&self) -> f64 {
        if self.scorer.is_standard() { 0.0 } else { self.of_term(0, 1, 1.0) }
    }
}
