//! Finds the keys that a cluster has acknowledged and then evicted.
//!
//! If a node has an eviction policy, the names of the written keys are recorded. If a node has then evicted anything,
//! or does not tell, each name is looked up at the end. Neither step is enough alone: the nodes' counters include other
//! keys, and a missing key may be a job that a client has taken.

use std::{
    io::{self, BufRead as _, BufReader, BufWriter, Read, Seek as _, Write as _},
    thread,
    time::Duration,
};

use tempfile::SpooledTempFile;
use tool::{
    Failure,
    output::{display_key, now_ms, warn},
};

use super::{
    Destination,
    pipeline::{CHECKED_KEYS_MAX, Pipeline},
};
use crate::{ConnectOptions, Connection, Retry, Target, Value, members_by_shard};

/// How long another node may take to answer INFO.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The names of a database move to a temporary file once they take this many bytes.
const MEMORY_MAX: usize = 4 << 20;
/// How often, and at what interval, the nodes are asked again while one is above its limit, and so is still evicting.
const WAITS_MAX: usize = 10;
const WAIT: Duration = Duration::from_millis(200);
/// A missing key counts as expired this long before its time, because a node's clock may be ahead.
const CLOCK_SKEW_MS: u64 = 2000;
/// Maximum number of missing keys that are named.
const EXAMPLES_MAX: usize = 3;

pub(super) struct EvictionCheck {
    /// The nodes besides that of the pipeline. `None` if it does not list them.
    others: Option<Vec<Target>>,
    options: ConnectOptions,
    /// What each node reported before the first write.
    before: Vec<Option<NodeState>>,
    /// For each key: its end in Unix milliseconds and the length of its name, as 64 bits each, and the name.
    names: Vec<(Destination, BufWriter<SpooledTempFile>)>,
}

/// The written keys that are missing.
#[derive(Default)]
pub(super) struct Evicted {
    pub(super) count: u64,
    pub(super) examples: Vec<String>,
}

#[derive(PartialEq, Eq)]
struct NodeState {
    /// Changes with a restart, which resets the counter.
    run_id: String,
    evicted_keys: u64,
    may_evict: bool,
    is_evicting: bool,
}

impl EvictionCheck {
    /// Asks the nodes for their policies and counters. Returns `None` if the cluster does not evict, unless it
    /// `could_evict` during the run that is resumed.
    pub(super) fn begin(
        pipeline: &mut Pipeline,
        options: &ConnectOptions,
        could_evict: bool,
    ) -> Result<Option<Self>, Failure> {
        let node = pipeline.node.clone();
        let options = options.for_target(&node)?.required(false).with_timeout(Some(TIMEOUT));
        let others = match pipeline.run(|connection| Ok(connection.server.clone()))?.as_deref() {
            Some("redis" | "valkey") if !is_quorate(pipeline)? => Some(Vec::new()),
            Some(_) => pipeline.run(|connection| other_nodes(connection, &node))?,
            // quorate and all supported versions of Redis name themselves in their reply to HELLO.
            None => return Ok(None),
        };
        let mut check = Self { others, options, before: Vec::new(), names: Vec::new() };
        check.before = check.states(pipeline)?;
        let is_unknown = check.before.iter().all(Option::is_none);
        let may_evict = check.before.iter().flatten().any(|node| node.may_evict);
        Ok((is_unknown || may_evict || could_evict).then_some(check))
    }

    /// Records a key that must exist until `ends_at_ms`.
    pub(super) fn record(
        &mut self,
        db: Destination,
        key: &[u8],
        ends_at_ms: Option<u64>,
    ) -> Result<(), Failure> {
        let at = self.names.iter().position(|(own, _)| *own == db).unwrap_or(self.names.len());
        if at == self.names.len() {
            self.names.push((db, BufWriter::new(SpooledTempFile::new(MEMORY_MAX))));
        }
        let head = [ends_at_ms.unwrap_or(u64::MAX), key.len() as u64].map(u64::to_le_bytes);
        let file = &mut self.names[at].1;
        let written = file.write_all(head.as_flattened()).and_then(|()| file.write_all(key));
        written.map_err(|error| file_failure(&error))
    }

    /// Returns the recorded keys that are gone. If the run `is_resumed`, the counters don't cover all of them.
    pub(super) fn finish(
        self,
        pipeline: &mut Pipeline,
        is_resumed: bool,
    ) -> Result<Evicted, Failure> {
        let mut after = self.states(pipeline)?;
        let mut retry = Retry::times(WAITS_MAX, WAIT);
        while after.iter().flatten().any(|node| node.is_evicting) && retry.pause() {
            after = self.states(pipeline)?;
        }
        let is_known = self.others.is_some() && after.iter().all(Option::is_some) && !is_resumed;
        let (has_changed, mut evicted) = (after != self.before, Evicted::default());
        if is_known && !has_changed {
            return Ok(evicted);
        }
        for (db, file) in self.names {
            let file = file.into_inner().map_err(|error| file_failure(error.error()))?;
            let Err(refusal) = evicted.look_up(pipeline, db, file)? else { continue };
            let text = format!(
                "keys may have been evicted, and {} refuses EXISTS: {refusal}",
                pipeline.node
            );
            // A user who may only write can still import, as long as nothing points to evictions.
            if has_changed || !refusal.starts_with("NOPERM") {
                return Err(Failure::Remote(text));
            }
            warn(format_args!("{text}"));
            break;
        }
        Ok(evicted)
    }

    /// Returns how many keys the nodes report to have evicted since the first write, whoever wrote those keys.
    pub(super) fn count_all(&self, pipeline: &mut Pipeline) -> u64 {
        let states = self.before.iter().zip(self.states(pipeline).unwrap_or_default());
        let both = states.filter_map(|(before, after)| before.as_ref().zip(after));
        both.map(|(before, after)| after.evicted_keys.saturating_sub(before.evicted_keys)).sum()
    }

    /// Returns the state of each node, or `None` for a node that does not tell.
    fn states(&self, pipeline: &mut Pipeline) -> Result<Vec<Option<NodeState>>, Failure> {
        let own = pipeline.call(&[b"INFO"])?;
        let ask = |node| {
            let mut connection = Connection::connect(node, &self.options, TIMEOUT).ok()?;
            NodeState::read(&connection.call(&["INFO"]).ok()?)
        };
        let mut states = vec![NodeState::read(&own)];
        thread::scope(|scope| {
            let others = self.others.iter().flatten();
            let threads = Vec::from_iter(others.map(|node| scope.spawn(move || ask(node))));
            states.extend(threads.into_iter().map(|it| it.join().expect("asking does not panic")));
        });
        Ok(states)
    }
}

impl Evicted {
    /// Adds the keys in `names` that `db` lacks. The inner error is the node's reply to EXISTS.
    fn look_up(
        &mut self,
        pipeline: &mut Pipeline,
        db: Destination,
        names: SpooledTempFile,
    ) -> Result<Result<(), String>, Failure> {
        let mut names = BufReader::new(names);
        names.rewind().map_err(|error| file_failure(&error))?;
        loop {
            let (keys, ends_ms) = read_batch(&mut names).map_err(|error| file_failure(&error))?;
            if keys.is_empty() {
                return Ok(Ok(()));
            }
            let found = pipeline.exist(db, &keys)?;
            for ((key, end_ms), exists) in keys.iter().zip(ends_ms).zip(found) {
                match exists {
                    Ok(false) if end_ms > now_ms() + CLOCK_SKEW_MS => self.add(db, key),
                    Ok(_) => {}
                    Err(refusal) => return Ok(Err(refusal)),
                }
            }
        }
    }

    fn add(&mut self, db: Destination, key: &[u8]) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(format!("database {}, key {}", db.number(), display_key(key)));
        }
    }
}

impl NodeState {
    fn read(info: &Value) -> Option<Self> {
        let number = |name| info.info_field(name)?.parse::<u64>().ok();
        let limit = number("maxmemory")?;
        let may_evict = limit > 0 && info.info_field("maxmemory_policy")? != "noeviction";
        Some(Self {
            run_id: info.info_field("run_id")?.to_owned(),
            evicted_keys: number("evicted_keys")?,
            may_evict,
            is_evicting: may_evict && number("used_memory")? > limit,
        })
    }
}

/// Whether a server that calls itself Redis is a node of quorate.
fn is_quorate(pipeline: &mut Pipeline) -> Result<bool, Failure> {
    Ok(pipeline.call(&[b"INFO", b"server"])?.info_field("quorate_version").is_some())
}

/// Returns the other nodes of all shards, or `None` if the server does not list them.
fn other_nodes(connection: &mut Connection, own: &Target) -> io::Result<Option<Vec<Target>>> {
    let names = match members_by_shard(connection, own) {
        Ok(shards) => shards.into_values().flatten(),
        // An error reply has this kind, and leaves the connection usable.
        Err(error) if error.kind() == io::ErrorKind::Other => return Ok(None),
        Err(error) => return Err(error),
    };
    Ok(names
        .filter(|name| *name != own.to_string())
        .map(|name| Target::parse(&name).ok())
        .collect())
}

/// Returns the next recorded names, and the time at which each key ends.
fn read_batch(names: &mut BufReader<impl Read>) -> io::Result<(Vec<Vec<u8>>, Vec<u64>)> {
    let (mut keys, mut ends_ms) = (Vec::new(), Vec::new());
    while keys.len() < CHECKED_KEYS_MAX && !names.fill_buf()?.is_empty() {
        let mut head = [[0; 8]; 2];
        names.read_exact(head.as_flattened_mut())?;
        let [end_ms, length] = head.map(u64::from_le_bytes);
        let mut key = vec![0; length as usize];
        names.read_exact(&mut key)?;
        keys.push(key);
        ends_ms.push(end_ms);
    }
    Ok((keys, ends_ms))
}

fn file_failure(error: &io::Error) -> Failure {
    Failure::disk("keep a temporary file in", std::env::temp_dir().display(), error)
}
