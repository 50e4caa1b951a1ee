//! One run with a source and two standbys. The operator first takes the steps of the case, however unwise. Then all
//! clusters are in contact, and the operator knows only their status, and follows the first advice of each.
//!
//! The oracles see what a client sees: after each step every cluster gets a write, with a value of its own.

use std::collections::BTreeMap;

use data::command::op::Answer;

use super::regions::{Ending, Regions};
use crate::{
    case::{Case, ChainStep, Feature, Following, Shards},
    event_sim::{World, shards::setup::MS},
    oracle::{Failure, Kind},
    report::Report,
};

const CLUSTERS: usize = ChainStep::CLUSTERS;
/// Clusters that can reach each other are in contact within this time. A feeder may just have begun to wait for a
/// probe, pauses after it, and may pass the news on through a third cluster.
const CONTACT_MS: u64 = 12_000;
/// How often the operator reads the statuses.
const ROUNDS_MAX: usize = 20;
/// A copy that is being fed is younger than this.
const AGE_MAX_MS: u64 = 3000;
/// Clocks that differ by less than this order any two promotions correctly.
const CLOCKS_APART_MAX: u64 = 100 * MS;

struct Chain<'a> {
    regions: Regions<'a>,
    /// For each cluster, the write that it has acknowledged after the last step, if it was open then.
    written: [Option<String>; CLUSTERS],
    /// The clusters that a step has detached, and that have been open since.
    is_detached: [bool; CLUSTERS],
    /// Whether cluster 0 has lost its disks. Such a run detaches none: the two could form a group of their own.
    is_wiped: bool,
    /// The cluster that was opened last, and must stay open until a command closes it.
    latest: Option<usize>,
    /// How often each thing worth counting has happened.
    seen: BTreeMap<String, u64>,
}

/// Runs a case whose part `following` has these `steps`. With `events` the trace keeps its events.
pub fn run_chain(
    case: &Case,
    shards: &Shards,
    following: &Following,
    steps: &[ChainStep],
    events: bool,
) -> Report {
    let regions = Regions::new(World::new(case, events, None), shards, following);
    let (written, is_detached, seen) = Default::default();
    let mut chain = Chain { regions, written, is_detached, is_wiped: false, latest: None, seen };
    let ended = chain.run(steps);
    let Regions { world, feeders, .. } = &mut chain.regions;
    feeders.kill(world);
    world.features.add(Feature::Standby);
    let mut report = world.report(ended.err());
    report.coverage.seen.extend(chain.seen);
    report
}

impl Chain<'_> {
    fn run(&mut self, steps: &[ChainStep]) -> Result<(), Failure> {
        self.regions.run_until("a standby gets no copy", |regions| {
            (1..CLUSTERS).all(|cluster| has_young_copy(regions, cluster))
        })?;
        self.write()?;
        steps.iter().try_for_each(|step| self.take(*step))?;
        self.regions.end_faults()?;
        self.await_one_open()?;
        let mut problems = Vec::new();
        for _ in 0..ROUNDS_MAX {
            // A copy that is young after this is being fed.
            self.regions.advance(AGE_MAX_MS * MS)?;
            problems.clear();
            for cluster in 0..CLUSTERS {
                problems.extend(self.follow_advice(cluster)?);
            }
            let is_open = |cluster: &usize| self.written[*cluster].is_some();
            if problems.is_empty()
                && (0..CLUSTERS).all(|it| is_open(&it) || has_young_copy(&self.regions, it))
            {
                self.await_one_open()?;
                return self.check_one_is_open();
            }
        }
        let detail = format!("following the advice does not end these problems: {problems:?}");
        Err(Failure::new(Kind::Liveness, "one-open", &detail))
    }

    fn take(&mut self, step: ChainStep) -> Result<(), Failure> {
        self.check_open_ones_stay(None)?;
        self.regions.world.log(format_args!("next is {step:?}"));
        match step {
            ChainStep::CutOff(one, other) => self.regions.set_cut_off(one, other, true),
            // The oracles don't know whether a standby has learned that its source is detached.
            ChainStep::Demote { source, .. } if self.is_detached[source] => {}
            ChainStep::Demote { cluster, source } => self.demote(cluster, source)?,
            ChainStep::Detach(cluster) if self.is_wiped || self.is_followed(cluster) => {}
            ChainStep::Detach(cluster) => self.detach(cluster)?,
            ChainStep::Force(cluster) => self.promote(cluster, &["--force"])?,
            ChainStep::Promote(cluster) => self.promote(cluster, &[])?,
            ChainStep::Reconnect(one, other) => self.regions.set_cut_off(one, other, false),
            ChainStep::Wait { ms } => self.regions.advance(ms * MS)?,
            ChainStep::Wipe if self.is_detached.contains(&true) || !self.regions.maybe_wipe(0) => {}
            ChainStep::Wipe => {
                self.count("sources wiped in a chain");
                self.is_wiped = true;
                self.latest.take_if(|latest| *latest == 0);
                self.write()?;
            }
        }
        Ok(())
    }

    fn promote(&mut self, cluster: usize, flags: &[&str]) -> Result<(), Failure> {
        let Ending { report, was_disturbed } = self.regions.promote(cluster, flags)?;
        let outcome = report.as_ref().and_then(|it| it["outcome"].as_str()).unwrap_or("failed");
        self.count(&format!("promotions in a chain: {outcome}"));
        if outcome == "switched" {
            // The command can't know of an open cluster that it does not reach.
            let is_known = |it: &usize| !was_disturbed && !self.regions.is_cut_off(cluster, *it);
            let named =
                report.as_ref().and_then(|it| self.regions.cluster_at(it["source"].as_str()?));
            let source = self.latest.filter(is_known).or(named);
            if let Some((source, value)) =
                source.and_then(|it| Some((it, self.written[it].clone()?)))
                && self.regions.ask(cluster, "GET k")? != Answer::Bulk(value.into_bytes().into())
            {
                let detail = format!(
                    "cluster {cluster} is said to have lost no write, and lacks one of {source}"
                );
                return Err(Failure::new(Kind::Safety, "cut-over", &detail));
            }
        }
        let was_open = self.written[cluster].is_some();
        self.write()?;
        let is_opened = ["forced", "switched"].contains(&outcome);
        if self.are_clocks_close() && (is_opened || (!was_open && self.written[cluster].is_some()))
        {
            self.latest = Some(cluster);
        }
        Ok(())
    }

    fn demote(&mut self, cluster: usize, source: usize) -> Result<(), Failure> {
        self.regions.demote(cluster, source)?;
        self.check_open_ones_stay(Some(cluster))
    }

    fn detach(&mut self, cluster: usize) -> Result<(), Failure> {
        let was_open = self.written[cluster].is_some();
        let mut ending = self.regions.promote(cluster, &["--detach"])?;
        // The faults of a case are finite.
        while ending.report.is_none() && ending.was_disturbed {
            ending = self.regions.promote(cluster, &["--detach"])?;
        }
        self.latest.take_if(|latest| *latest == cluster);
        self.check_open_ones_stay(None)?;
        if ending.report.is_some() || (!was_open && self.written[cluster].is_some()) {
            self.count("clusters detached in a chain");
            self.is_detached[cluster] = true;
        }
        Ok(())
    }

    /// Runs the first command that the cluster's problems advise. Returns their texts.
    fn follow_advice(&mut self, cluster: usize) -> Result<Vec<String>, Failure> {
        let status = match self.regions.ask(cluster, "STATUSJSON")? {
            Answer::Bulk(text) => serde_json::from_slice(&text).unwrap_or_default(),
            _ => serde_json::Value::Null,
        };
        let problems = status["problems"].as_array().ok_or_else(|| wrong("there is no status"))?;
        let texts =
            Vec::from_iter(problems.iter().filter_map(|it| Some(it["text"].as_str()?.to_owned())));
        let advice = texts.iter().find_map(|text| Some((text, text.split_once("`quorate ")?.1)));
        let Some((text, rest)) = advice else { return Ok(texts) };
        let words = Vec::from_iter(rest.split('`').next().unwrap_or_default().split(' '));
        let named = Vec::from_iter(words.iter().filter_map(|it| self.regions.cluster_at(it)));
        self.check_open_ones_stay(None)?;
        self.regions.world.log(format_args!("cluster {cluster} advises {words:?}"));
        self.count("advice followed in a chain");
        match (words[0], &named[..]) {
            ("demote", _) if !text.contains("discards") => {
                return Err(wrong(&format!("advice does not say that it discards writes: {text}")));
            }
            ("demote", &[cluster, source]) => self.demote(cluster, source)?,
            // The source has lost its data, and has since been promoted. So the operator takes the second choice.
            ("promote", _) if let Some(source) = self.latest_as_foreign_source(text) => {
                self.demote(cluster, source)?;
            }
            // That would give up the writes of the latest cluster. The run fails if the advice stays.
            ("promote", _) if self.latest.is_some_and(|latest| latest != cluster) => {}
            ("promote", named) => self.promote(*named.first().unwrap_or(&cluster), &words)?,
            _ => return Err(wrong(&format!("the operator can't follow this advice: {text}"))),
        }
        Ok(texts)
    }

    /// Returns the latest cluster, if a standby's problem says that this is its source and has other data, and offers
    /// to discard the copy.
    fn latest_as_foreign_source(&self, problem: &str) -> Option<usize> {
        let (before, advice) = problem.split_once(" is not the cluster that was copied")?;
        let source = self.regions.cluster_at(before.rsplit(' ').next()?)?;
        (self.latest == Some(source) && advice.contains("`quorate demote`")).then_some(source)
    }

    /// Waits until at most one cluster is open that was not detached. All must be able to reach each other.
    fn await_one_open(&mut self) -> Result<(), Failure> {
        let end = self.regions.world.now_us() + CONTACT_MS * MS;
        loop {
            self.check_open_ones_stay(None)?;
            let is_rival = |it: &usize| self.written[*it].is_some() && !self.is_detached[*it];
            let open = Vec::from_iter((0..CLUSTERS).filter(is_rival));
            if open.len() <= 1 {
                return Ok(());
            } else if self.regions.world.now_us() >= end {
                return Err(wrong(&format!(
                    "the clusters {open:?} are in contact, and take writes"
                )));
            }
            self.count("waits for a fence in a chain");
            self.regions.advance(1000 * MS)?;
        }
    }

    fn check_one_is_open(&self) -> Result<(), Failure> {
        if self.written.iter().all(Option::is_none) {
            return Err(wrong("no cluster takes writes, and none reports a problem"));
        }
        Ok(())
    }

    /// Fails if the latest cluster, or a detached one, has been closed since the last write, unless it is `demoted`.
    fn check_open_ones_stay(&mut self, demoted: Option<usize>) -> Result<(), Failure> {
        let must_stay = |it: &usize| self.is_detached[*it] || self.latest == Some(*it);
        let kept =
            Vec::from_iter((0..CLUSTERS).filter(must_stay).filter(|it| demoted != Some(*it)));
        self.write()?;
        match kept.iter().find(|cluster| self.written[**cluster].is_none()) {
            Some(it) => {
                Err(wrong(&format!("cluster {it} is the latest or detached, and refuses writes")))
            }
            None => Ok(()),
        }
    }

    /// Writes to each cluster, and forgets the rights of those that are closed.
    fn write(&mut self) -> Result<(), Failure> {
        for cluster in 0..CLUSTERS {
            let value = format!("{cluster}-{}", self.regions.world.now_us());
            let is_open = self.regions.ask(cluster, &format!("SET k {value}"))? == Answer::Ok;
            self.written[cluster] = is_open.then_some(value);
            self.is_detached[cluster] &= is_open;
            if self.latest == Some(cluster) && !is_open {
                self.latest = None;
            }
        }
        Ok(())
    }

    fn is_followed(&self, source: usize) -> bool {
        let mut nodes = (0..self.regions.world.hosts.len()).map(|id| self.regions.world.node(id));
        // A node that is down may follow any cluster.
        nodes.any(|node| {
            node.is_none_or(|node| {
                let addresses = node.tables().metadata.following().standby_source();
                let first = addresses.and_then(|it| it.split(',').next());
                first.and_then(|it| self.regions.cluster_at(it)) == Some(source)
            })
        })
    }

    fn are_clocks_close(&self) -> bool {
        self.regions.world.case.clocks_apart_us(self.regions.world.now_us()) < CLOCKS_APART_MAX
    }

    fn count(&mut self, what: &str) {
        *self.seen.entry(what.to_owned()).or_default() += 1;
    }
}

fn has_young_copy(regions: &Regions<'_>, cluster: usize) -> bool {
    let world = &regions.world;
    regions.nodes(cluster).all(|id| {
        let following = world.node(id).map(|node| node.tables().metadata.following());
        following.and_then(|it| it.age_ms(world.now(id).wall_ms)).is_some_and(|it| it < AGE_MAX_MS)
    })
}

fn wrong(detail: &str) -> Failure {
    Failure::new(Kind::Safety, "one-open", detail)
}
