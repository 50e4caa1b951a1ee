//! Makes a change to the shards, and follows it by polling the list of shards, switching nodes if one fails.
//!
//! A node learns of a change shortly after it is committed. So each wait is for the effect of the change, and a list
//! that does not show it yet is ignored.

use std::{thread, time::Instant};

use base::shards::{ShardId, TargetAssignment};
use serde_json::Value;

use super::{
    cross_slot::CrossSlotCounts,
    list::{knows_shard, nodes, progress, shard, shards, state_of},
};
use crate::cli::{
    admin::{
        request::{call, call_json},
        wait::{POLL_INTERVAL, ProgressPrinter, SILENCE_MAX},
    },
    client::{ConnectOptions, Target},
    failure::Failure,
};

const LIST: [&str; 2] = ["SHARDS", "JSON"];

pub(crate) struct ShardsClient {
    node: Target,
    options: ConnectOptions,
    /// The latest reply to SHARDS JSON, from `node` or from a node that was asked before it.
    pub(super) list: Value,
    failures: usize,
}

impl ShardsClient {
    pub(crate) fn new(node: Target, options: ConnectOptions) -> Result<Self, Failure> {
        let list = call_json(&node, &options, &LIST)?;
        Ok(Self { node, options, list, failures: 0 })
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
            self.list["refusal"].as_str().unwrap_or("the shard was removed meanwhile").to_owned();
        // An earlier run may have added the cluster, with its members listed under other names than `address`.
        match TargetAssignment::existing_shard_in(&refusal) {
            Some(ShardId(id @ 1..))
                if self.has_joined(id)? && state_of(&self.list, id) == Some("active") =>
            {
                Ok(())
            }
            Some(_) | None => Err(Failure::Refused(refusal)),
        }
    }

    /// Waits until a shard is no longer joining, and returns whether it is still listed.
    fn has_joined(&mut self, id: u16) -> Result<bool, Failure> {
        self.wait_until(|list| knows_shard(list, id) && state_of(list, id) != Some("joining"))?;
        Ok(state_of(&self.list, id).is_some())
    }

    /// Requests the removal of a shard, and waits until it has begun to leave.
    pub(super) fn remove(&mut self, id: u16) -> Result<(), Failure> {
        self.call(&["SHARDS", "REMOVE", &id.to_string()])?;
        self.wait_until(|list| {
            knows_shard(list, id) && state_of(list, id).is_none_or(|state| state == "leaving")
        })
    }

    /// Lets a shard that was rolled back continue without its lost data, and waits until that rollback is resolved. The
    /// shard may report another one afterwards.
    pub(super) fn recover(&mut self, id: u16) -> Result<(), Failure> {
        let unknown = || Failure::refused("there is no such shard; quorate shards lists them");
        let listed = shard(&self.list, id).ok_or_else(unknown)?.clone();
        if listed["behind"].is_null() {
            return Ok(());
        }
        // Try each member: only the leader accepts this, and the list names no leader for a shard that has lost its
        // shard state.
        let mut failure = unknown();
        for member in listed["members"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            match call(&Target::parse(member)?, &self.options, &["SHARDS", "RECOVER"]) {
                Ok(_) => {
                    let is_past = |now: &Value| {
                        now["behind"] != listed["behind"] && now["behind"] != "comparing"
                    };
                    return self.wait_until(|list| shard(list, id).is_none_or(is_past));
                }
                Err(other) => failure = other,
            }
        }
        Err(failure)
    }

    pub(super) fn stop(&mut self) -> Result<(), Failure> {
        self.call(&["SHARDS", "STOP"])?;
        self.wait_until(|list| list["stopped"] == true)
    }

    pub(super) fn balance(&mut self, rate: Option<u64>) -> Result<(), Failure> {
        let number = rate.map(|rate| rate.to_string());
        self.call(&Vec::from_iter(["SHARDS", "BALANCE"].into_iter().chain(number.as_deref())))?;
        self.wait_until(|list| {
            list["stopped"] == false && rate.is_none_or(|rate| list["rate"] == rate)
        })
    }

    /// Waits until each slot is at its target shard, and no shard is joining or leaving.
    pub(crate) fn finish(&mut self, is_quiet: bool) -> Result<(), Failure> {
        let mut printer = ProgressPrinter::new(is_quiet);
        loop {
            let list = &self.list;
            if list["moves"].is_null() && shards(list).all(|shard| shard["state"] == "active") {
                return Ok(());
            } else if list["moves"].is_object() && list["stopped"] == true {
                let left = &list["moves"]["slots_left"];
                let advice = "quorate shards balance resumes them";
                return Err(Failure::Refused(format!(
                    "moves are stopped with {left} slots left; {advice}"
                )));
            }
            printer.print(progress(list));
            thread::sleep(POLL_INTERVAL);
            self.refresh()?;
        }
    }

    /// Returns the list of shards, as text or as JSON.
    pub(super) fn render(&mut self, as_json: bool) -> Result<String, Failure> {
        if as_json {
            return Ok(self.list.to_string());
        }
        self.call(&["SHARDS"]).or_else(|_| self.refresh().and_then(|()| self.call(&["SHARDS"])))
    }

    pub(super) fn cross_slot(&self) -> Result<CrossSlotCounts, Failure> {
        CrossSlotCounts::fetch(&self.nodes(), &self.options)
    }

    /// Returns the addresses of all nodes. For a single node it keeps the current address, because the listed name may
    /// not work from this machine.
    fn nodes(&self) -> Vec<Target> {
        let all = Vec::from_iter(nodes(&self.list).filter_map(|name| Target::parse(name).ok()));
        if all.len() > 1 { all } else { vec![self.node.clone()] }
    }

    fn wait_until(&mut self, shows: impl Fn(&Value) -> bool) -> Result<(), Failure> {
        let begun = Instant::now();
        self.refresh()?;
        while !shows(&self.list) {
            if begun.elapsed() > SILENCE_MAX {
                let (node, why) = (&self.node, self.list["problems"][0].as_str());
                let why = why.unwrap_or("repeat the command at another node");
                return Err(Failure::Remote(format!(
                    "the change has begun, but {node} does not show it yet; {why}"
                )));
            }
            thread::sleep(POLL_INTERVAL);
            self.refresh()?;
        }
        Ok(())
    }

    /// Fetches a list that is at least as recent as the last one, from any node.
    fn refresh(&mut self) -> Result<(), Failure> {
        let begun = Instant::now();
        loop {
            let is_late = begun.elapsed() > SILENCE_MAX;
            match call_json(&self.node, &self.options, &LIST) {
                Ok(list) if list["plan"].as_u64() >= self.list["plan"].as_u64() || is_late => {
                    self.list = list;
                    return Ok(());
                }
                Err(failure) if is_late => return Err(failure),
                Ok(_) | Err(_) => {}
            }
            if let Some(next) = self.nodes().into_iter().cycle().nth(self.failures) {
                self.node = next;
            }
            self.failures += 1;
            thread::sleep(POLL_INTERVAL);
        }
    }
}
