//! What a starting node does about its archive (`docs/reference/archive.md#empty-nodes`).
//!
//! A member restores only when every other member has said that it has no data: one that does not answer may have all
//! of it. The first member says so only after it has decided, so normally it alone restores, and the others get its
//! data. If it starts empty, as it does without an archive, the others decide for themselves. Any member whose archive
//! lacks most members' copies holds the others up.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    thread,
    time::Duration,
};

use base::{
    members::{ClusterIdentity, MemberAddress, Members},
    record::NodeId,
    shards::Phase,
};
use log::{Disk as _, header::Kind};
use node::{Node, discovery::State};
use os::{
    Admission, ArchiveReader, Directory, NodeError, Waiting, query_state,
    tls::{Tls, TlsOptions},
};
use tool::Failure;
use tracing::{info, warn};

use super::{ARCHIVE_PAUSE, Archive, Plan, Wanted, cluster::Cluster, owners::Owners};

/// The pause before the peers are asked again.
const PEERS_PAUSE: Duration = Duration::from_millis(200);
const RESTORE_BY_HAND: &str =
    "Then stop one node, run `quorate restore ARCHIVE --data DIR` for it, and start it again";

#[derive(Debug)]
pub struct NodeArchive {
    path: PathBuf,
    /// `None` if the node can't form a cluster, as when it joins one.
    founder: Option<Founder>,
    owners: Arc<OnceLock<Owners>>,
}

/// A node that may be about to form a cluster.
#[derive(Debug)]
pub struct Founder {
    pub data: PathBuf,
    pub members: Members,
    pub tls: Option<TlsOptions>,
    /// Whether `--standby-of` is set.
    pub is_standby: bool,
}

impl NodeArchive {
    pub fn new(path: PathBuf, founder: Option<Founder>) -> Self {
        Self { path, founder, owners: Arc::default() }
    }

    /// Whether the archive at `path` has nothing to restore. Fails if a part of it can't be read.
    pub fn is_empty(path: &Path) -> Result<bool, Failure> {
        let archive = Archive::open(path)?;
        archive.check_readable()?;
        let is_empty = archive.clusters.iter().all(Cluster::is_blank);
        archive.check_store().map(|()| is_empty)
    }
}

impl ArchiveReader for NodeArchive {
    fn prepare_directory(&self, waiting: &Waiting) -> Result<bool, String> {
        let restored = self.founder.as_ref().map(|it| it.restore_if_empty(&self.path, waiting));
        let was_empty = restored.unwrap_or(Ok(false)).map_err(|failure| failure.to_string())?;
        let (path, owners) = (self.path.clone(), Arc::clone(&self.owners));
        thread::Builder::new()
            .name("archived".to_owned())
            .spawn(move || _ = owners.set(Owners::read(&path)))
            .map(|_| was_empty)
            .map_err(|e| e.to_string())
    }

    fn oldest_cluster(&self) -> Option<ClusterIdentity> {
        self.owners.get()?.oldest()
    }

    fn admit(&self, node: &Node) -> Admission {
        self.owners.get().map_or(Admission::Undecided, |owners| owners.admit(node))
    }
}

impl Founder {
    /// Returns whether the directory was empty, and so has only what was restored.
    fn restore_if_empty(&self, path: &Path, waiting: &Waiting) -> Result<bool, Failure> {
        if !self.members.configuration().is_first() {
            return Ok(false);
        }
        let names = Directory::own_data(&self.data)?.names()?;
        if names.iter().any(|name| name == "identity" || Kind::of(name).is_some()) {
            return Ok(false);
        }
        let tls = self.tls.as_ref().map(|tls| Tls::read(tls, &self.members));
        let mut tls = tls.transpose().map_err(NodeError::Tls)?;
        waiting.set_state(State::Undecided, &self.members);
        self.wait_for_copies(path, &mut tls);
        if self.members.me() != NodeId(0) {
            waiting.set_state(State::Empty, &self.members);
        }
        while let Some(archive) = self.wait(path, &mut tls) {
            let outcome = self.restore(&archive, &mut tls);
            let Err(failure) = archive.check_store() else { return outcome.map(|()| true) };
            warn!("this node is empty, and tries again to restore from the archive: {failure}");
            thread::sleep(ARCHIVE_PAUSE);
        }
        Ok(true)
    }

    fn restore(&self, archive: &Archive, tls: &mut Option<Tls>) -> Result<(), Failure> {
        archive.check_readable()?;
        if archive.clusters.iter().all(Cluster::is_blank) {
            warn!(
                "nothing is restored, because {} has no data, so this is a new, empty cluster. If you expected data, \
                 stop the nodes, correct --archive, and empty their data directories",
                archive.name
            );
            return Ok(());
        }
        let shards = archive.choose(Wanted { accepts_moves: true, ..Wanted::default() })?;
        let own = shards.iter().rfind(|shard| self.is_among(&shard.members()));
        // The other shards may be back already. Nodes at other addresses may be meant as a further shard.
        let mut asked =
            own.map_or(&shards[..], std::slice::from_ref).iter().flat_map(|shard| shard.members());
        let mut listed =
            shards[0].shard_state().into_iter().flat_map(|state| &state.assignment.shards);
        let listed =
            listed.find(|shard| shard.phase != Phase::Joining && self.is_among(&shard.members));
        let is_needed = own.is_none() && listed.is_some();
        let was_here = |it: &Cluster| self.is_among(&it.members()) && !it.is_blank();
        if own.is_none() && !is_needed && archive.clusters.iter().any(was_here) {
            return Err(
                archive.refusal("has a cluster of these members, and a later one elsewhere")
            );
        }
        let is_other = |member: &MemberAddress| !self.is_among(std::slice::from_ref(member));
        if !is_needed
            && let Some(member) =
                asked.find(|it| is_other(it) && self.has_data(it, tls) == Ok(true))
        {
            warn!("nothing is restored, because {member} of the archive's cluster still runs");
            return Ok(());
        }
        let wanted = Wanted { accepts_moves: own.is_some(), ..Wanted::default() };
        let mut plan = Plan::new(archive, wanted, None, true)?;
        if self.is_standby && !plan.is_merged() && shards[0].followed().is_some() {
            warn!(
                "nothing is restored, because the archive is that of a standby: the source is copied anew"
            );
            archive.check_store()?;
            return plan.write_only_lineage(&self.data);
        }
        plan.refuses_standby = true;
        match (listed, own) {
            (Some(listed), _) => plan.keep_shard(listed.id)?,
            (None, Some(own)) if own.identity == shards[0].identity => {
                plan.keep_shard(own.shard())?
            }
            (None, Some(_)) => {
                info!("nothing is restored, because this shard was removed or had not joined yet");
                return Ok(());
            }
            (None, None) if plan.is_merged() => {
                return Err(Failure::refused(
                    "the archive has several shards, and none had the address of one of these members; use the old \
                     addresses, or `quorate restore`",
                ));
            }
            (None, None) => {}
        }
        if let Some(why) = plan.parts[0].cluster.missing_majority() {
            return Err(Failure::Refused(format!("{why}. {RESTORE_BY_HAND}")));
        }
        info!("all members are empty: restoring from {}", archive.name);
        plan.fill_directory(&self.data)?;
        warn!("restored from the archive: {}", plan.to_string().trim_end().replace("\n ", ","));
        Ok(())
    }

    /// Waits while no peer has data, and this node's archive lacks the copies of most members. The first member's
    /// archive may then be behind or empty, and it must not go on.
    fn wait_for_copies(&self, path: &Path, tls: &mut Option<Tls>) {
        let mut is_logged = false;
        while let Some(why) = self.missing_copies(path) {
            if !is_logged {
                warn!(
                    "this node is empty, and waits for a peer with data: {why}. {RESTORE_BY_HAND}"
                );
                is_logged = true;
            }
            let mut peers = self.members.peers().map(|peer| self.members.address(peer));
            if peers.any(|peer| self.has_data(peer, tls) == Ok(true)) {
                return;
            }
            thread::sleep(ARCHIVE_PAUSE);
        }
    }

    fn missing_copies(&self, path: &Path) -> Option<String> {
        if s3::Address::is_s3(path) {
            return None;
        }
        let archive = Archive::open(path).ok()?;
        let last =
            archive.clusters.iter().rfind(|it| self.is_among(&it.members()) && !it.is_unused())?;
        last.missing_majority().filter(|_| !self.is_standby || last.followed().is_none())
    }

    /// Waits until all peers have said that they are empty, and the archive is listed. Returns `None` as soon as a peer
    /// has data.
    fn wait(&self, path: &Path, tls: &mut Option<Tls>) -> Option<Archive> {
        let mut logged = String::new();
        loop {
            let mut silent = None;
            for peer in self.members.peers().map(|peer| self.members.address(peer)) {
                match self.has_data(peer, tls) {
                    Ok(true) => {
                        info!("nothing is restored from the archive, because {peer} has data");
                        return None;
                    }
                    Ok(false) => {}
                    Err(why) => {
                        silent = Some(format!("{peer} may have data, and does not answer: {why}"))
                    }
                }
            }
            let (why, pause) = match silent {
                Some(why) => (why, PEERS_PAUSE),
                None => match Archive::open(path) {
                    Ok(archive) => return Some(archive),
                    Err(failure) => (failure.to_string(), ARCHIVE_PAUSE),
                },
            };
            if why != logged {
                warn!("this node is empty, and waits before it restores from the archive: {why}");
                logged = why;
            }
            thread::sleep(pause);
        }
    }

    fn has_data(&self, member: &MemberAddress, tls: &mut Option<Tls>) -> Result<bool, String> {
        match query_state(member, &self.members.own().address, tls.as_mut())?.0 {
            State::Member | State::Fenced => Ok(true),
            State::Empty => Ok(false),
            State::Undecided | State::Removed => Err("it has not decided how to start".to_owned()),
        }
    }

    /// Whether this node or one of its peers has one of these addresses.
    fn is_among(&self, addresses: &[MemberAddress]) -> bool {
        self.members.addresses().any(|own| addresses.contains(own))
    }
}
