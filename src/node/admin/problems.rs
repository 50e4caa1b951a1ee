//! What is wrong with a node and what to do about it: one list for STATUS, pages, metrics and the log.

use crate::{
    Node,
    admin::expiry::expiry_warning,
    capacity::{self, disk::checkpoint_estimate},
    peers::Service,
};
use base::time::{Instant, Millis, Now};

/// A problem that comes back sooner is the same one.
const OVER_AFTER: Millis = Millis(5000);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Stuck,
    NoMajority,
    MemberDown,
    ClockWrong,
    DisasterStart,
    DiskLow,
    DiskFull,
    MemoryLow,
    MemoryFull,
    CertificateExpires,
    AuthorityExpires,
    Displaced,
    CatchingUp,
    NoLeader,
    DatabasesDiffer,
}

impl Kind {
    /// In the order of their declaration.
    pub(super) const NAMES: [&str; 15] = [
        "stuck",
        "no_majority",
        "member_down",
        "clock_wrong",
        "disaster_start",
        "disk_low",
        "disk_full",
        "memory_low",
        "memory_full",
        "certificate_expires",
        "authority_expires",
        "displaced",
        "catching_up",
        "no_leader",
        "databases_differ",
    ];

    pub(super) const fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    /// The first word of its line in STATUS. None if other lines show it.
    pub(super) const fn label(self) -> Option<&'static str> {
        match self {
            Self::NoMajority | Self::MemberDown => None,
            Self::Stuck => Some("stuck"),
            Self::Displaced => Some("displaced"),
            Self::CatchingUp => Some("copy"),
            Self::NoLeader => Some("outage"),
            Self::DatabasesDiffer => Some("databases"),
            Self::ClockWrong => Some("clock"),
            Self::DiskLow | Self::DiskFull => Some("disk"),
            Self::MemoryLow | Self::MemoryFull => Some("memory"),
            Self::DisasterStart | Self::CertificateExpires | Self::AuthorityExpires => {
                Some("warning")
            }
        }
    }

    /// Whether requests are refused because of it.
    pub(super) const fn is_critical(self) -> bool {
        matches!(
            self,
            Self::Stuck
                | Self::Displaced
                | Self::NoMajority
                | Self::NoLeader
                | Self::ClockWrong
                | Self::DiskFull
                | Self::MemoryFull
        )
    }
}

#[derive(Clone, Debug)]
pub(super) struct Problem {
    pub(super) kind: Kind,
    /// What is wrong, and what to do.
    pub(super) text: String,
}

/// Problems that were logged, and when each was last seen.
#[derive(Clone, Debug, Default)]
pub(super) struct ProblemLog(Vec<(Kind, Instant)>);

impl Node {
    pub(super) fn problems(&self, now: Now) -> Vec<Problem> {
        let displaced = self.displacement().map(|text| (Kind::Displaced, text.to_owned()));
        let stuck =
            displaced.or_else(|| Some((Kind::Stuck, self.voting.recovery.obstacle(&self.peers)?)));
        let clock = self.peers.clock.is_wrong().then(|| {
            let until = "until it is set right, this node avoids leading and refuses writes to databases 1 and 2";
            (Kind::ClockWrong, format!("{}; {until}", self.peers.clock.error()))
        });
        let disaster = (self.admin.stats.cold_starts > 0).then(|| {
            let text = "disaster recovery start since this node started: the last acknowledged writes may be lost";
            (Kind::DisasterStart, text.to_owned())
        });
        let behind = self.catch_up_problem().map(|text| (Kind::CatchingUp, text.to_owned()));
        let leader =
            self.leader_problem(now).filter(|_| stuck.is_none()).map(|text| (Kind::NoLeader, text));
        let all = [stuck.or_else(|| self.member_problem()), leader, clock, disaster, behind];
        let all = all.into_iter().flatten();
        all.chain(self.shortages(now)).map(|(kind, text)| Problem { kind, text }).collect()
    }

    /// Why clients should use another node, if so.
    pub(super) fn unready(&self, now: Now) -> Option<String> {
        if !self.members.own().stays() {
            return Some("leaving: this node is being removed from the cluster".to_owned());
        }
        // Where disk or memory are short, all nodes are alike, and must go on serving reads.
        let keeps_away = |problem: &Problem| match problem.kind {
            Kind::DiskFull => self.capacity.disk.is_cut_off && self.members.len() > 1,
            Kind::CatchingUp => true,
            kind => kind.is_critical() && kind != Kind::MemoryFull,
        };
        let problem = self.problems(now).into_iter().find(keeps_away);
        problem.map(|problem| format!("{}: {}", problem.kind.name(), problem.text))
    }

    /// Logs each shortage and a missing leader once, and their end. The other problems are logged where they are found.
    pub(super) fn log_problems(&mut self, now: Now) {
        let is_missed = self.strong.founding().is_done();
        let leader =
            self.leader_problem(now).filter(|_| is_missed).map(|text| (Kind::NoLeader, text));
        let shortages = self.shortages(now).chain(leader);
        let ProblemLog(logged) = &mut self.admin.stats.problem_log;
        for (kind, text) in shortages {
            if let Some((_, seen)) = logged.iter_mut().find(|(known, _)| *known == kind) {
                *seen = now.mono;
            } else {
                tracing::warn!(problem = kind.name(), "{text}");
                logged.push((kind, now.mono));
            }
        }
        for (kind, _) in logged.extract_if(.., |(_, seen)| *seen + OVER_AFTER <= now.mono) {
            tracing::info!(problem = kind.name(), "problem over");
        }
    }

    fn shortages(&self, now: Now) -> impl Iterator<Item = (Kind, String)> + use<> {
        let ([disk_full, disk_low], [full, low]) = (self.disk_problems(), self.memory_problems());
        [disk_full, disk_low, full, low, self.setting_problem()]
            .into_iter()
            .chain(self.certificate_problems(now))
            .flatten()
    }

    fn setting_problem(&self) -> Option<(Kind, String)> {
        let own = self.strong.all_are_strong;
        let others = self.peers.iter().filter(|peer| peer.live && peer.all_are_strong != own);
        let others = others.map(|peer| self.members.name(peer.id)).collect::<Vec<_>>().join(", ");
        let (with, without) = if own { ("this node", &*others) } else { (&*others, "this node") };
        let text = format!(
            "--strong-databases all is set at {with} and not at {without}, so the numbers 1 and 2 name different \
             databases there; restart nodes until all have the same setting"
        );
        (!others.is_empty()).then_some((Kind::DatabasesDiffer, text))
    }

    fn member_problem(&self) -> Option<(Kind, String)> {
        let down = self.peers.iter().filter(|peer| !peer.live);
        let down = down.map(|peer| self.members.name(peer.id)).collect::<Vec<_>>().join(", ");
        if self.capacity.disk.is_cut_off {
            None
        } else if self.peers.service == Service::Relayed && down.is_empty() {
            let text = "this node is joining the cluster, and passes requests to the others; wait";
            Some((Kind::NoMajority, text.to_owned()))
        } else if !self.voting.recovery.votes() || !self.peers.have_quorum() {
            let why = self.voting.recovery.refusal(&self.peers, "this node does not vote");
            let advice = if down.is_empty() {
                "wait".to_owned()
            } else {
                format!("start {down}, or check the network")
            };
            Some((
                Kind::NoMajority,
                format!("{why}; the levels strong and quorum refuse requests here; {advice}"),
            ))
        } else {
            let mut text = format!("can't reach {down}; start what is down, or check the network");
            for peer in self.peers.iter().filter(|peer| !peer.live && peer.is_outdated) {
                text += &format!(
                    "; {} ran an earlier release when last heard: upgrade it",
                    self.members.name(peer.id)
                );
            }
            (!down.is_empty()).then_some((Kind::MemberDown, text))
        }
    }

    fn disk_problems(&self) -> [Option<(Kind, String)>; 2] {
        let disk = &self.capacity.disk;
        let is_full = disk.is_full(&self.replica.store);
        let is_low = disk.is_low(&self.replica.store) || self.checkpoint.has_no_room;
        let low = disk.space.bytes.filter(|_| is_low).map(|(free, total)| {
            let [free, total, needed] =
                [free, total, checkpoint_estimate(&self.replica.store)].map(size);
            let left = format!("{free} of {total} are left, and a checkpoint needs {needed}");
            (Kind::DiskLow, format!("the disk is filling up: {left}; free some space"))
        });
        let full = is_full.then(|| {
            let is_apart = disk.is_cut_off && self.members.len() > 1;
            let apart = if is_apart { " and has disconnected from its peers" } else { "" };
            let advice = "free some space or delete keys, and it goes on by itself";
            (
                Kind::DiskFull,
                format!("the disk is full, so this node refuses writes{apart}; {advice}"),
            )
        });
        [full, low]
    }

    fn memory_problems(&self) -> [Option<(Kind, String)>; 2] {
        let (store, settings) = (&self.replica.store, &self.admin.observer.settings);
        let (counted, limit) = (capacity::counted(store), settings.memory_max);
        let is_near = |used: u64, limit: u64| limit > 0 && used > limit / 10 * 9;
        let full = self.capacity.is_out_of_memory(store, settings).then(|| {
            if counted > store.memory().0 {
                let text = "tombstones fill max-memory, so writes are refused; they wait for members that are \
                            down: start these, or raise the limit";
                return (Kind::MemoryFull, text.to_owned());
            }
            let text = format!(
                "the data exceed max-memory, so writes are refused; delete keys, raise the limit, or change \
                 max-memory-policy ({}) or max-memory-databases ({})",
                settings.policy, settings.caches
            );
            (Kind::MemoryFull, text)
        });
        let measured = self.admin.stats.load.measured.unwrap_or_default();
        let low = match measured.resident_bytes.zip(measured.allowed_bytes) {
            Some((resident, allowed)) if is_near(resident, allowed) => Some(format!(
                "the process uses {} of the {} that the system allows; add memory, or lower max-memory",
                size(resident),
                size(allowed)
            )),
            _ if is_near(counted, limit) && settings.policy.order.is_none() => Some(format!(
                "the data take {}, and max-memory is {}; delete keys, or raise the limit",
                size(counted),
                size(limit)
            )),
            _ => None,
        };
        [full, low.map(|text| (Kind::MemoryLow, text))]
    }

    fn certificate_problems(&self, now: Now) -> [Option<(Kind, String)>; 2] {
        let ends = self
            .admin
            .stats
            .load
            .measured
            .map(|measured| measured.certificate_ends)
            .unwrap_or_default();
        let when = |end_s: Option<u64>| expiry_warning(end_s?, now.wall_ms / 1000);
        let own = when(ends.own_s).map(|when| {
            let advice = "replace the files of tls-cert and tls-key, and send SIGHUP";
            (Kind::CertificateExpires, format!("the certificate of this node {when}; {advice}"))
        });
        let authority = when(ends.authority_s).map(|when| {
            let advice =
                "renew it, also at the clients, or remove it if it is not used; then send SIGHUP";
            (Kind::AuthorityExpires, format!("an authority in the file of tls-ca {when}; {advice}"))
        });
        [own, authority]
    }
}

pub(crate) fn size(bytes: u64) -> String {
    let mib = bytes as f64 / f64::from(1 << 20);
    if mib < 1024.0 { format!("{mib:.1} MiB") } else { format!("{:.1} GiB", mib / 1024.0) }
}
