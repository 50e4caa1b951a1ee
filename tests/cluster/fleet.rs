//! A cluster whose members change. Nodes are identified by their ports.

use std::{collections::BTreeMap, fs, path::PathBuf};

use serde_json::Value;
use tempfile::TempDir;

use super::common::{
    Client, Outcome, Process, answers, free_ports, quorate, serve_args, wait_for, wait_for_strong,
    wait_until,
};

pub(crate) struct Fleet {
    /// The ports of the initial members, followed by those for nodes that join later.
    pub(crate) ports: Vec<u16>,
    pub(crate) running: BTreeMap<u16, Process>,
    flags: Vec<String>,
    /// The arguments with which each node was last started.
    args: BTreeMap<u16, Vec<String>>,
    data: TempDir,
}

pub(crate) fn name(port: u16) -> String {
    format!("localhost:{port}")
}

pub(crate) fn names(ports: &[u16]) -> String {
    ports.iter().map(|port| name(*port)).collect::<Vec<_>>().join(",")
}

/// Runs `quorate members` with these words.
pub(crate) fn members(at: u16, words: &str) -> Outcome {
    quorate(&format!("members {words} --at {}", name(at)).split_whitespace().collect::<Vec<_>>())
}

/// Returns a node's list of the members, or `None` if it does not answer.
pub(crate) fn list(at: u16) -> Option<Value> {
    serde_json::from_str(&Client::try_connect(at)?.try_ask("MEMBERS JSON").ok()?).ok()
}

pub(crate) fn id_of(port: u16, at: u16) -> u64 {
    wait_for("a member", || {
        list(at)?["members"].as_array()?.iter().find(|m| m["address"] == name(port))?["id"].as_u64()
    })
}

/// Repeats a `members` command until it is accepted, as an operator would.
pub(crate) fn change(at: u16, words: &str) {
    wait_until(words, || members(at, words).code == Some(0));
}

/// Waits until exactly these nodes are members, and each of them knows all as voters.
pub(crate) fn wait_for_members(ports: &[u16]) {
    let is_as_wanted = |list: Value| {
        let all = list["members"].as_array().expect("a list");
        let votes = |port: &u16| {
            all.iter().any(|member| member["address"] == name(*port) && member["votes"] == true)
        };
        list["change"].is_null() && all.len() == ports.len() && ports.iter().all(votes)
    };
    wait_until(&format!("the members {ports:?}"), || {
        ports.iter().all(|at| list(*at).is_some_and(is_as_wanted))
    });
}

impl Fleet {
    pub(crate) fn found(count: usize, flags: &[&str]) -> Self {
        let (ports, data) = (free_ports(6), tempfile::tempdir().expect("a place for tests"));
        let (founders, flags) =
            (ports[..count].to_vec(), flags.iter().map(ToString::to_string).collect());
        let mut fleet =
            Self { ports, running: BTreeMap::new(), flags, args: BTreeMap::new(), data };
        founders.iter().for_each(|port| fleet.start(*port, &["--peers", &names(&founders)]));
        wait_for_members(&founders);
        founders.iter().for_each(|port| wait_for_strong(*port));
        fleet
    }

    pub(crate) fn directory(&self, port: u16) -> PathBuf {
        self.data.path().join(port.to_string())
    }

    pub(crate) fn command(&self, port: u16, flags: &[&str]) -> Vec<String> {
        let flags = flags.iter().map(ToString::to_string).chain(self.flags.clone());
        serve_args(port, &[], self.data.path()).into_iter().chain(flags).collect()
    }

    pub(crate) fn start(&mut self, port: u16, flags: &[&str]) {
        self.args.insert(port, self.command(port, flags));
        self.restart(port);
    }

    /// Starts a node with an empty directory.
    pub(crate) fn join(&mut self, port: u16, at: &[u16]) {
        self.wipe(port);
        self.start(port, &["--join", &names(at)]);
    }

    /// Starts a node on port `to` with the directory of port `from`.
    pub(crate) fn relocate(&mut self, from: u16, to: u16, flags: &[&str]) {
        self.kill(from);
        fs::rename(self.directory(from), self.directory(to)).expect("it is ours");
        self.start(to, &[&["--advertise", &name(to)], flags].concat());
        wait_until("a node that answers", || answers(to));
    }

    /// Starts a node again. If it is still running, it is killed first.
    pub(crate) fn restart(&mut self, port: u16) {
        self.kill(port);
        self.running.insert(port, Process::start(&self.args[&port]));
    }

    pub(crate) fn kill(&mut self, port: u16) {
        self.running.remove(&port);
    }

    pub(crate) fn wipe(&mut self, port: u16) {
        self.kill(port);
        if self.directory(port).exists() {
            fs::remove_dir_all(self.directory(port)).expect("it is ours");
        }
    }

    /// Waits until a node ends by itself, and returns its exit code.
    pub(crate) fn wait_for_exit(&mut self, port: u16) -> Option<i32> {
        self.running.remove(&port).expect("it was started").wait().code()
    }
}
