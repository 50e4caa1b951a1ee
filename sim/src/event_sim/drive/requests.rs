//! The requests that are queued for a simulated disk.

use base::members::Configuration;
use log::Batch;
use node::LogRead;

#[derive(Debug)]
pub(super) struct Job {
    pub(super) batch: Batch,
    pub(super) entries: Vec<u8>,
    pub(super) sync: bool,
    pub(super) rotate: bool,
}

#[derive(Debug)]
pub(super) enum Part {
    Begin,
    Entries(Vec<u8>),
    End,
    Milestone(log::Reached),
    Recovered,
    Configuration(Configuration),
    Incarnation(u64),
    ReadLog(LogRead),
}
