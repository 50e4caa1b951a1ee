//! Asks the seed nodes named by `--join` for their addresses, for as long as a member is unreachable.
//!
//! After all addresses have changed, the seeds are the only nodes that this node can find, and they may start later
//! than it does. Their configuration also names the current members if all those that this node knew were replaced
//! while it was away.

use std::{
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, Receiver, SyncSender},
    },
    thread,
    time::Duration,
};

use super::join::{JoinResponse, send_join_request};
use crate::{
    process::stop::Stopper,
    tls::{Tls, TlsOptions},
};
use base::{
    members::{Configuration, MEMBERS_MAX, MemberAddress, Members},
    record::NodeId,
};
use node::discovery::State;

/// The pause between two rounds of requests.
const PAUSE: Duration = Duration::from_millis(250);

/// The id and address of a member that has responded, and its cluster configuration.
type SeedResponse = ((NodeId, MemberAddress), Configuration);

/// The handle to the thread that asks the seeds. The thread ends when this is dropped.
pub(crate) struct Seeds {
    is_wanted: Arc<AtomicBool>,
    found: Receiver<SeedResponse>,
}

struct SeedWorker {
    seeds: Vec<MemberAddress>,
    members: Members,
    tls: Option<TlsOptions>,
    is_wanted: Weak<AtomicBool>,
    found: SyncSender<SeedResponse>,
    waker: Stopper,
}

impl Seeds {
    /// Starts the thread. Returns `None` if `seeds` names no other node.
    pub(crate) fn start(
        seeds: &[MemberAddress],
        members: &Members,
        tls: Option<TlsOptions>,
        waker: &Stopper,
    ) -> io::Result<Option<Self>> {
        let own = members.address(members.me());
        let seeds: Vec<MemberAddress> = seeds.iter().filter(|seed| *seed != own).cloned().collect();
        if seeds.is_empty() {
            return Ok(None);
        }
        let (is_wanted, (sender, found)) = (Arc::default(), mpsc::sync_channel(MEMBERS_MAX));
        let (members, waker) = (members.clone(), waker.clone());
        let worker = SeedWorker {
            seeds,
            members,
            tls,
            is_wanted: Arc::downgrade(&is_wanted),
            found: sender,
            waker,
        };
        thread::Builder::new().name("seeds".to_owned()).spawn(move || worker.run())?;
        Ok(Some(Self { is_wanted, found }))
    }

    pub(crate) fn set_wanted(&self, is_wanted: bool) {
        self.is_wanted.store(is_wanted, Ordering::Relaxed);
    }

    pub(crate) fn poll(&self) -> Option<SeedResponse> {
        self.found.try_recv().ok()
    }
}

impl SeedWorker {
    fn run(&self) {
        // Read the TLS files again for each search, because they may have been replaced. The reactor reports unusable
        // ones.
        let read =
            || self.tls.as_ref().map(|options| Tls::read(options, &self.members)).transpose().ok();
        let mut search = None;
        while let Some(is_wanted) =
            self.is_wanted.upgrade().map(|flag| flag.load(Ordering::Relaxed))
        {
            search = if is_wanted { search.or_else(read) } else { None };
            if let Some(tls) = &mut search {
                self.query_all(tls);
            }
            thread::sleep(PAUSE);
        }
    }

    fn query_all(&self, tls: &mut Option<Tls>) {
        let own = self.members.address(self.members.me());
        for seed in &self.seeds {
            if let Ok(JoinResponse::Configuration { configuration, from, delay }) =
                send_join_request(seed, own, false, tls.as_mut())
                && !State::parse(&delay).is_waiting()
                && configuration.cluster == self.members.cluster_id()
                && self.found.try_send((from, configuration)).is_ok()
            {
                self.waker.wake();
            }
        }
    }
}
