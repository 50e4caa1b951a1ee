//! The requests of a benchmark, drawn from a seed.

use clap::ValueEnum;
use client::append_request;
use rand::{
    RngExt as _, SeedableRng as _,
    rngs::{StdRng, Xoshiro256PlusPlus},
};
use rand_distr::{Distribution as _, Zipf};

/// Values are slices of one longer text. This is the number of offsets at which they can start.
const VALUE_OFFSETS: usize = 1024;
/// Number of digits at the end of a key.
const DIGITS: usize = 10;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Workload {
    /// The percentage of reads.
    pub(super) reads: f64,
    /// Number of keys in each MGET. With `None`, reads use GET.
    pub(super) mget: Option<u16>,
    pub(super) write: Write,
    pub(super) keys: u64,
    /// The exponent of Zipf's law. With `None`, keys are chosen uniformly.
    pub(super) skew: Option<f64>,
    /// The minimum and the maximum size of a value, in bytes.
    pub(super) sizes: (usize, usize),
    pub(super) prefix: String,
    pub(super) seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Write {
    /// Increment a counter with INCR
    Incr,
    /// Write a value with SET
    Set,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    Read,
    Write,
}

/// Generates the requests of one connection.
pub(super) struct Requests<'p> {
    workload: &'p Workload,
    rng: Xoshiro256PlusPlus,
    zipf: Option<Zipf<f64>>,
    text: Vec<u8>,
    /// The key of the last request. The buffer is reused.
    key: Vec<u8>,
    /// The arguments of the last MGET, including the command name. The buffers are reused.
    mget: Vec<Vec<u8>>,
}

impl<'p> Requests<'p> {
    /// Creates the generator for one connection in one round. All levels and servers that are measured get the same
    /// requests.
    pub(super) fn new(workload: &'p Workload, round: u64, connection: u64) -> Self {
        let mut seed = [0; 32];
        for (at, part) in [workload.seed, round, connection].into_iter().enumerate() {
            seed[at * 8..][..8].copy_from_slice(&part.to_le_bytes());
        }
        let mut rng = Xoshiro256PlusPlus::from_rng(&mut StdRng::from_seed(seed));
        let zipf = workload.skew.and_then(|skew| Zipf::new(workload.keys as f64, skew).ok());
        let letters = (0..workload.sizes.1 + VALUE_OFFSETS).map(|_| rng.random_range(b'a'..=b'z'));
        let text = letters.collect();
        let counter = if workload.write == Write::Incr { "n:" } else { "" };
        let key = format!("{}{counter}{:0DIGITS$}", workload.prefix, 0).into_bytes();
        let mut mget = vec![b"MGET".to_vec()];
        mget.resize(1 + usize::from(workload.mget.unwrap_or(0)), key.clone());
        Self { workload, rng, zipf, text, key, mget }
    }

    /// Appends the next request to `out`, and returns whether it is a read or a write.
    pub(super) fn next(&mut self, out: &mut Vec<u8>) -> RequestKind {
        let reads = self.rng.random_range(0.0..100.0) < self.workload.reads;
        if reads && self.workload.mget.is_some() {
            for at in 1..self.mget.len() {
                renumber(self.draw(), &mut self.mget[at]);
            }
            append_request(&self.mget, out);
            return RequestKind::Read;
        }
        renumber(self.draw(), &mut self.key);
        if reads {
            append_request(&[&b"GET"[..], &self.key], out);
            return RequestKind::Read;
        }
        match self.workload.write {
            Write::Incr => append_request(&[&b"INCR"[..], &self.key], out),
            Write::Set => self.set(out),
        }
        RequestKind::Write
    }

    /// Appends the request that writes the first value of a key.
    pub(super) fn fill(&mut self, number: u64, out: &mut Vec<u8>) {
        renumber(number, &mut self.key);
        match self.workload.write {
            Write::Incr => append_request(&[&b"SET"[..], &self.key, b"0"], out),
            Write::Set => self.set(out),
        }
    }

    fn set(&mut self, out: &mut Vec<u8>) {
        let (min, max) = self.workload.sizes;
        let size = self.rng.random_range(min..=max);
        let offset = self.rng.random_range(0..VALUE_OFFSETS);
        append_request(&[&b"SET"[..], &self.key, &self.text[offset..offset + size]], out);
    }

    /// Returns the number of a random key.
    fn draw(&mut self) -> u64 {
        match &self.zipf {
            // Ranks count from 1, and the first is the most frequent.
            Some(zipf) => zipf.sample(&mut self.rng) as u64 - 1,
            None => self.rng.random_range(0..self.workload.keys),
        }
    }
}

/// Replaces the number at the end of a key.
fn renumber(mut number: u64, key: &mut [u8]) {
    for digit in key.iter_mut().rev().take(DIGITS) {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn workload() -> Workload {
        Workload {
            reads: 70.0,
            mget: None,
            write: Write::Set,
            keys: 50,
            skew: None,
            sizes: (3, 9),
            prefix: "bench:".to_owned(),
            seed: 7,
        }
    }

    fn drawn(workload: &Workload, round: u64, connection: u64, count: usize) -> (Vec<u8>, usize) {
        let mut requests = Requests::new(workload, round, connection);
        let mut out = Vec::new();
        let reads = (0..count).filter(|_| requests.next(&mut out) == RequestKind::Read).count();
        (out, reads)
    }

    #[test]
    fn a_seed_repeats_the_requests_and_each_connection_has_its_own() {
        assert_eq!(drawn(&workload(), 1, 2, 100), drawn(&workload(), 1, 2, 100));
        assert_ne!(drawn(&workload(), 1, 2, 100), drawn(&workload(), 1, 3, 100));
        assert_ne!(drawn(&workload(), 1, 2, 100), drawn(&workload(), 2, 2, 100));
        let other = Workload { seed: 8, ..workload() };
        assert_ne!(drawn(&workload(), 1, 2, 100), drawn(&other, 1, 2, 100));
    }

    #[test]
    fn reads_and_keys_are_shared_out_as_asked() {
        let (_, reads) = drawn(&workload(), 1, 1, 10_000);
        assert!((6_800..7_200).contains(&reads), "{reads}");
        let counted = |skew| {
            let workload = Workload { reads: 100.0, skew, ..workload() };
            let mut requests = Requests::new(&workload, 1, 1);
            let mut counts = BTreeMap::new();
            (0..20_000).for_each(|_| *counts.entry(requests.draw()).or_insert(0_u32) += 1);
            counts
        };
        let uniform = counted(None);
        assert_eq!(uniform.len(), 50);
        assert!(uniform.values().all(|count| (250..550).contains(count)), "{uniform:?}");
        // With exponent 1 the first of 50 keys gets 1 / (1 + 1/2 + ... + 1/50) = 22 % of all.
        let skewed = counted(Some(1.0));
        assert!((4_100..4_800).contains(&skewed[&0]), "{skewed:?}");
        assert!(skewed.keys().all(|key| uniform.contains_key(key)));
    }

    #[test]
    fn an_mget_names_keys_that_were_filled() {
        let workload = Workload { reads: 100.0, mget: Some(2), keys: 1, ..workload() };
        let key = "$16\r\nbench:0000000000\r\n";
        assert_eq!(
            drawn(&workload, 1, 1, 1).0,
            format!("*3\r\n$4\r\nMGET\r\n{key}{key}").as_bytes()
        );
        let mut out = Vec::new();
        Requests::new(&workload, 0, 0).fill(1234, &mut out);
        assert!(out.starts_with(b"*3\r\n$3\r\nSET\r\n$16\r\nbench:0000001234\r\n"));
    }

    #[test]
    fn requests_are_whole_and_sized() {
        let workload = Workload { reads: 0.0, ..workload() };
        let mut requests = Requests::new(&workload, 1, 1);
        for _ in 0..1000 {
            let mut out = Vec::new();
            requests.next(&mut out);
            let text = String::from_utf8(out).expect("letters");
            let lines: Vec<&str> = text.split("\r\n").collect();
            assert_eq!((lines[0], lines[2], lines[3]), ("*3", "SET", "$16"));
            assert_eq!(lines[5], format!("${}", lines[6].len()));
            assert!((3..=9).contains(&lines[6].len()), "{text}");
        }
    }
}
