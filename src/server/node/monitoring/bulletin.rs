//! What nodes tell each other for the status page (`docs/reference/monitoring.md#the-status-page`). No decision of a
//! node depends on it.

use super::histogram::Histogram;
use base::members::{MEMBERS_MAX, MemberAddress};
use net::encoding::{Counted, Plain, Repeated, Utf8};

/// Maximum number of problems that a node reports, and maximum bytes of the text of each.
pub(crate) const PROBLEMS_MAX: usize = 8;
pub(crate) const TEXT_SIZE_MAX: usize = 1024;

net::messages! {
    /// A node's report to its peers about itself, or to the nodes of other shards about its whole shard.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub(crate) struct Bulletin {
        /// The latencies of the requests that these nodes have answered since the previous bulletin.
        pub(crate) latencies: Histogram,
        pub(crate) nodes: Vec<Vitals> as Repeated<Plain, MEMBERS_MAX>,
    }

    /// The load and the health of one node.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub(crate) struct Vitals {
        pub(crate) address: MemberAddress,
        /// The address of its HTTP port, if that port is open to those who can reach `address`.
        pub(crate) http: Option<MemberAddress>,
        pub(crate) per_second: u64,
        pub(crate) p99_us: Option<u64>,
        pub(crate) clients: u64,
        pub(crate) problems: Vec<ReportedProblem> as Counted,
    }

    /// A problem of the reporting node itself. Its name is text, so that a newer release can report new kinds.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub(crate) struct ReportedProblem {
        pub(crate) name: String as Utf8<TEXT_SIZE_MAX>,
        pub(crate) is_critical: bool,
        pub(crate) text: String as Utf8<TEXT_SIZE_MAX>,
    }
}

#[cfg(test)]
impl Bulletin {
    /// Returns a bulletin about a node on this port that has answered `per_second` requests, each in `micros`.
    pub(crate) fn sample(port: u16, per_second: u64, micros: u64) -> Self {
        let address = MemberAddress::parse("db:1").expect("valid").with_port(port);
        let problem = ReportedProblem { name: "a".into(), is_critical: true, text: "b".into() };
        let (http, p99_us, problems) = (Some(address.clone()), Some(micros), vec![problem]);
        let mut latencies = Histogram::default();
        latencies.record(micros, per_second);
        let nodes = vec![Vitals { address, http, per_second, p99_us, clients: 4, problems }];
        Self { latencies: latencies.since(&Histogram::default()), nodes }
    }
}
