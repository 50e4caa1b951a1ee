//! `quorate backup --from`: asks the nodes of a running cluster for what a copy of it takes
//! ([`node::backup`]).

use std::{
    hash::{BuildHasher as _, RandomState},
    io,
    time::Duration,
};

use base::{record::Db, slot::SLOTS_MAX};
use data::store::Store;
use log::Entry;
use node::backup::{ClusterCopy, MalformedAnswer, Next};

use super::{
    Failure,
    output::keys,
    progress::Progress,
    resp::{Access, Connection, Target, Targets, Value},
    top::Sample,
};

/// How long a node may take to answer.
const PATIENCE: Duration = Duration::from_secs(10);

/// A node that votes.
struct Source {
    name: String,
    connection: Connection,
    /// The database that the connection has chosen.
    db: Db,
}

/// All nodes of the cluster.
struct Nodes {
    sources: Vec<Source>,
    /// Those that can't be copied from, and why.
    missing: Vec<String>,
    /// How many there are.
    all: usize,
    quorum: usize,
    slots: u32,
    /// By database, as the first node counts them.
    keys: [u64; Db::COUNT],
}

/// Copies these databases from the cluster of the nodes at `from`.
pub(super) fn gather(
    from: &Targets,
    access: &Access,
    wanted: &[Db],
    mut visit: impl FnMut(Entry<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let access = access.to_all(from)?;
    let (target, _) = from.enter(&access, PATIENCE)?;
    // The others will want the same.
    let mut nodes = Nodes::find(&target, &access.to(&target)?)?;
    // Rather now than after the other databases are copied.
    if wanted.contains(&Db::EVENTUAL) && (nodes.quorum..nodes.all).contains(&nodes.sources.len()) {
        return Err(nodes.too_few(Db::EVENTUAL, nodes.all));
    }
    let total = wanted.iter().map(|db| nodes.keys[db.index()]).fold(0, u64::saturating_add);
    let (mut progress, mut copied) = (Progress::new("copying"), 0);
    let seed = RandomState::new().hash_one(nodes.slots);
    let empty = Store::new(nodes.slots, 0, seed);
    let sources = (0..nodes.sources.len()).collect();
    let mut copy = ClusterCopy::new(empty, seed, (nodes.all, nodes.quorum), sources, wanted);
    loop {
        match copy.next() {
            Next::Answer { node, db, at } => {
                if let Err(error) = nodes.ask(node, db, at, &mut copy) {
                    copy.lose(node);
                    let name = nodes.sources.get(node).map_or("", |source| &source.name);
                    nodes.missing.push(format!("{name}: {error}"));
                }
                copy.drain(|entry| {
                    copied += u64::from(matches!(entry, Entry::Record(one) if one.value.is_some()));
                    visit(entry)
                })?;
                progress.show(copied, total, || keys(copied));
            }
            Next::Nodes { db, needed } => return Err(nodes.too_few(db, needed)),
            Next::Nothing => return Ok(()),
        }
    }
}

impl Nodes {
    /// Connects to all nodes that one knows of.
    fn find(target: &Target, access: &Access) -> Result<Self, Failure> {
        let failed = |error| Failure::Remote(format!("can't talk to {target}: {error}"));
        let (_, sample) = meet(target, access).map_err(failed)?;
        let figure = |name| {
            let missing = || failed(io::Error::other(format!("INFO tells no {name}")));
            sample.number(name).ok_or_else(missing)
        };
        let (quorum, slots) = (figure("voters_needed")? as usize, figure("slots")? as u32);
        if !(1..=SLOTS_MAX).contains(&slots) {
            return Err(failed(io::Error::other(format!("INFO tells {slots} slots"))));
        }
        let keys =
            Db::ALL.map(|db| sample.part(&format!("db{}", db.number()), "keys").unwrap_or(0));
        let all = sample.members().len();
        // Learners may lack what a majority of the voters has.
        let quorum = if figure("members_changing").is_ok_and(|changing| changing > 0) {
            all
        } else {
            quorum
        };
        let mut nodes = Self { sources: Vec::new(), missing: Vec::new(), all, quorum, slots, keys };
        for member in sample.members() {
            let name = member.name.clone();
            let met = Target::parse(&name).map_err(|error| io::Error::other(error.to_string()));
            let met = met.and_then(|target| meet(&target, access));
            match met {
                Ok((connection, sample)) if sample.state() == Some("voting") => {
                    nodes.sources.push(Source { name, connection, db: Db::STRONG });
                }
                Ok((_, sample)) => {
                    let state = sample.state().unwrap_or("in an unknown state");
                    nodes.missing.push(format!("{name} is {state}, and may lack writes"));
                }
                Err(error) => nodes.missing.push(format!("{name}: {error}")),
            }
        }
        Ok(nodes)
    }

    /// Asks one of them for records, and gives them to the copy.
    fn ask(&mut self, node: usize, db: Db, at: [u64; 3], copy: &mut ClusterCopy) -> io::Result<()> {
        let source = self.sources.get_mut(node).ok_or(io::ErrorKind::NotFound)?;
        if source.db != db {
            source.ask(&["SELECT", &db.number().to_string()])?;
            source.db = db;
        }
        let [slot, layout, place] = at.map(|number| number.to_string());
        let reply = source.ask(&["RECORDS", &slot, &layout, &place])?;
        let (next, entries) =
            read_piece(&reply).ok_or_else(|| io::Error::other(MalformedAnswer))?;
        copy.take(next, entries).map_err(io::Error::other)
    }

    fn too_few(&self, db: Db, needed: usize) -> Failure {
        let (all, reached) = (self.all, self.all.saturating_sub(self.missing.len()));
        let (number, missing) = (db.number(), self.missing.join("; "));
        let advice = if db == Db::EVENTUAL && reached >= self.quorum {
            "; start the missing nodes, or leave that database out with --db 0,1"
        } else {
            ""
        };
        Failure::Remote(format!(
            "no backup was written: a complete copy of database {number} takes {needed} of {all} nodes, \
             reached {reached} ({missing}){advice}"
        ))
    }
}

fn meet(target: &Target, access: &Access) -> io::Result<(Connection, Sample)> {
    let mut connection = Connection::enter(target, access, PATIENCE)?;
    let sample = Sample::take(&mut connection)?;
    Ok((connection, sample))
}

impl Source {
    fn ask(&mut self, words: &[&str]) -> io::Result<Value> {
        let reply = self.connection.ask(words)?;
        match reply.error() {
            Some(error) => Err(io::Error::other(error.to_owned())),
            None => Ok(reply),
        }
    }
}

/// Where a walk goes on, and entries.
fn read_piece(reply: &Value) -> Option<([u64; 3], &[u8])> {
    let Value::Array(parts) = reply else { return None };
    let [slot, layout, place, entries] = parts.as_slice() else { return None };
    let number = |part: &Value| str::from_utf8(part.text()?).ok()?.parse().ok();
    Some(([number(slot)?, number(layout)?, number(place)?], entries.text()?))
}
