//! Counts of the cross-slot requests that would fail with a second shard, summed over all members.

use std::time::Duration;

use client::{
    ConnectOptions, Target,
    replies::{CrossSlot, CrossSlotKind},
};
use serde_json::{Value, json};
use tool::{
    Failure,
    output::{count, duration, escape_controls, warn},
};

use crate::cli::admin::request::call_json;

pub(super) struct CrossSlotCounts {
    pub(super) count: u64,
    /// The shortest time for which any of the answering members has been counting.
    seconds: u64,
    /// The kinds of requests, the most frequent first.
    kinds: Vec<CrossSlotKind>,
    /// The members that have not answered.
    missing: Vec<String>,
}

impl CrossSlotCounts {
    /// Asks each member for its counts and adds them up. Fails if no member answers.
    pub(super) fn fetch(members: &[Target], options: &ConnectOptions) -> Result<Self, Failure> {
        let mut all = Self { count: 0, seconds: u64::MAX, kinds: Vec::new(), missing: Vec::new() };
        for member in members {
            match call_json(member, options, &["SHARDS", "CROSSSLOT", "JSON"]) {
                Ok(reported) => all.add(reported),
                Err(failure) if all.missing.len() + 1 == members.len() => return Err(failure),
                Err(failure) => {
                    warn(format_args!("one member is not counted: {failure}"));
                    all.missing.push(member.to_string());
                }
            }
        }
        all.kinds.sort_by_key(|kind| std::cmp::Reverse(kind.count));
        Ok(all)
    }

    fn add(&mut self, reported: CrossSlot) {
        self.count += reported.count;
        self.seconds = self.seconds.min(reported.seconds);
        for kind in reported.kinds {
            match self.kinds.iter_mut().find(|known| known.what == kind.what) {
                Some(known) => known.count += kind.count,
                None => self.kinds.push(kind),
            }
        }
    }

    /// Describes the members whose requests are not counted.
    pub(super) fn skipped(&self) -> impl Iterator<Item = String> {
        self.missing.iter().map(|member| format!("{member} is not counted"))
    }

    pub(super) fn text(&self) -> String {
        let (all, time) = (count(self.count), duration(Duration::from_secs(self.seconds)));
        let head =
            format!("requests that needed several slots: {all}, counted for at least {time}\n");
        self.kinds.iter().fold(head, |text, kind| {
            let (what, keys) = (kind.what.clone(), kind.keys.iter());
            let example = escape_controls(keys.fold(what, |all, key| all + " \"" + key + "\""));
            text + &format!("{:>10}  {example}\n", count(kind.count))
        })
    }

    pub(super) fn json(&self) -> Value {
        json!({ "count": self.count, "seconds": self.seconds, "kinds": self.kinds, "missing": self.missing })
    }
}
