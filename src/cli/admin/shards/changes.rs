//! Makes a change to the shards, and follows it by polling the list of shards, switching nodes if one fails.
//!
//! A node learns of a change shortly after it is committed. So each wait is for the effect of the change, and a list
//! that does not show it yet is ignored.

use std::time::Duration;

use base::shards::{ShardId, TargetAssignment};
use client::{
    ConnectOptions, Retry, Target,
    replies::{Phase, Shard, ShardList},
};
use serde::Deserialize as _;
use serde_json::Value;
use tool::Failure;

use super::{cross_slot::CrossSlotCounts, list::progress};
use crate::cli::admin::{
    request::{call, call_json},
    wait::{POLL_INTERVAL, ProgressPrinter, SILENCE_MAX},
};

pub(crate) struct ShardsClient {
    node: Target,
    options: ConnectOptions,
    /// The latest reply to SHARDS JSON, from `node` or from a node that was asked before it.
    pub(super) list: ShardList,
    /// The same reply with all its fields, for `--json`.
    json: Value,
    failures: usize,
}

impl ShardsClient {
    pub(crate) fn new(node: Target, options: ConnectOptions) -> Result<Self, Failure> {
        let (list, json) = fetch_list(&node, &options)?;
        Ok(Self { node, options, list, json, failures: 0 })
    }

    fn call(&self, request: &[&str]) -> Result<String, Failure> {
        call(&self.node, &self.options, request)
    }

    /// Adds the cluster of the node at `address` as a shard, and waits until it has joined. It may have no slots yet.
    pub(crate) fn add(&mut self, address: &str, yes: bool) -> Result<(), Failure> {
        let request = ["SHARDS", "ADD", address].into_iter().chain(yes.then_some("YES"));
        let id = self.call(&Vec::from_iter(request))?.parse().unwrap_or_default();
        if self.has_joined(id)? {
            return Ok(());
        }
        let refusal =
            self.list.refusal.as_deref().unwrap_or("the shard was removed meanwhile").to_owned();
        // An earlier run may have added the cluster, with its members listed under other names than `address`.
        match TargetAssignment::existing_shard_in(&refusal) {
            Some(ShardId(id @ 1..))
                if self.has_joined(id)? && self.list.state_of(id) == Some(Phase::Active) =>
            {
                Ok(())
            }
            Some(_) | None => Err(Failure::Refused(refusal)),
        }
    }

    /// Waits until a shard is no longer joining, and returns whether it is still listed.
    fn has_joined(&mut self, id: u16) -> Result<bool, Failure> {
        self.wait_until(|list| list.knows(id) && list.state_of(id) != Some(Phase::Joining))?;
        Ok(self.list.state_of(id).is_some())
    }

    /// Requests the removal of a shard, and waits until it has begun to leave.
    pub(super) fn remove(&mut self, id: u16) -> Result<(), Failure> {
        self.call(&["SHARDS", "REMOVE", &id.to_string()])?;
        self.wait_until(|list| {
            list.knows(id) && list.state_of(id).is_none_or(|state| state == Phase::Leaving)
        })
    }

    /// Lets a shard that was rolled back continue without its lost data, and waits until that rollback is resolved. The
    /// shard may report another one afterwards.
    pub(super) fn recover(&mut self, id: u16) -> Result<(), Failure> {
        let unknown = || Failure::refused("there is no such shard; quorate shards lists them");
        let listed = self.list.shard(id).ok_or_else(unknown)?.clone();
        if listed.behind.is_none() {
            return Ok(());
        }
        // Try each member: only the leader accepts this, and the list names no leader for a shard that has lost its
        // shard state.
        let mut failure = unknown();
        for member in &listed.members {
            match call(&Target::parse(member)?, &self.options, &["SHARDS", "RECOVER"]) {
                Ok(_) => {
                    let is_past = |now: &Shard| {
                        now.behind != listed.behind && now.behind.as_deref() != Some("comparing")
                    };
                    return self.wait_until(|list| list.shard(id).is_none_or(is_past));
                }
                Err(other) => failure = other,
            }
        }
        Err(failure)
    }

    pub(super) fn stop(&mut self) -> Result<(), Failure> {
        self.call(&["SHARDS", "STOP"])?;
        self.wait_until(|list| list.stopped)
    }

    pub(super) fn balance(&mut self, rate: Option<u64>) -> Result<(), Failure> {
        let number = rate.map(|rate| rate.to_string());
        self.call(&Vec::from_iter(["SHARDS", "BALANCE"].into_iter().chain(number.as_deref())))?;
        self.wait_until(|list| !list.stopped && rate.is_none_or(|rate| list.rate == rate))
    }

    /// Waits until each slot is at its target shard, and no shard is joining or leaving.
    pub(crate) fn finish(&mut self, is_quiet: bool) -> Result<(), Failure> {
        let mut printer = ProgressPrinter::new(is_quiet);
        let mut retry = Retry::within(Duration::MAX, POLL_INTERVAL);
        loop {
            let list = &self.list;
            if list.moves.is_none() && list.shards.iter().all(|shard| shard.state == Phase::Active)
            {
                return Ok(());
            } else if let Some(moves) = list.moves
                && list.stopped
            {
                let left = moves.slots_left;
                let advice = "quorate shards balance resumes them";
                return Err(Failure::Refused(format!(
                    "moves are stopped with {left} slots left; {advice}"
                )));
            }
            printer.print(progress(list));
            retry.pause();
            self.refresh()?;
        }
    }

    /// Returns the list of shards, as text or as JSON.
    pub(super) fn render(&mut self, as_json: bool) -> Result<String, Failure> {
        if as_json {
            return Ok(self.json.to_string());
        }
        self.call(&["SHARDS"]).or_else(|_| self.refresh().and_then(|()| self.call(&["SHARDS"])))
    }

    pub(super) fn cross_slot(&self) -> Result<CrossSlotCounts, Failure> {
        CrossSlotCounts::fetch(&self.nodes(), &self.options)
    }

    /// Returns the addresses of all nodes. For a single node it keeps the current address, because the listed name may
    /// not work from this machine.
    fn nodes(&self) -> Vec<Target> {
        let all = Vec::from_iter(self.list.nodes().filter_map(|name| Target::parse(name).ok()));
        if all.len() > 1 { all } else { vec![self.node.clone()] }
    }

    fn wait_until(&mut self, shows: impl Fn(&ShardList) -> bool) -> Result<(), Failure> {
        let mut retry = Retry::within(SILENCE_MAX, POLL_INTERVAL);
        self.refresh()?;
        while !shows(&self.list) {
            if !retry.pause() {
                let (node, why) = (&self.node, self.list.problems.first().map(String::as_str));
                let why = why.unwrap_or("repeat the command at another node");
                return Err(Failure::Remote(format!(
                    "the change has begun, but {node} does not show it yet; {why}"
                )));
            }
            self.refresh()?;
        }
        Ok(())
    }

    /// Fetches a list that is at least as recent as the last one, from any node.
    fn refresh(&mut self) -> Result<(), Failure> {
        let mut retry = Retry::within(SILENCE_MAX, POLL_INTERVAL);
        loop {
            let is_late = retry.is_over();
            match fetch_list(&self.node, &self.options) {
                Ok((list, json)) if list.plan >= self.list.plan || is_late => {
                    (self.list, self.json) = (list, json);
                    return Ok(());
                }
                Err(failure) if is_late => return Err(failure),
                Ok(_) | Err(_) => {}
            }
            if let Some(next) = self.nodes().into_iter().cycle().nth(self.failures) {
                self.node = next;
            }
            self.failures += 1;
            retry.pause();
        }
    }
}

fn fetch_list(node: &Target, options: &ConnectOptions) -> Result<(ShardList, Value), Failure> {
    let json: Value = call_json(node, options, &["SHARDS", "JSON"])?;
    let unreadable = |_| Failure::Remote(format!("{node} sent an unexpected reply to SHARDS JSON"));
    Ok((ShardList::deserialize(&json).map_err(unreadable)?, json))
}
