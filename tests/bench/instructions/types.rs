//! The commands of collections, on keys that have grown for a while.

use base::{rng::Rng, slot::SLOTS, time::Millis};
use quorate_harness::cluster::{Cluster, Setup};

use super::{REQUESTS, VALUE, counted};

/// Number of requests that fill a key before anything is counted.
const FILLED: usize = 8 * REQUESTS;
const DEPTH: usize = 128;

pub(super) const LPUSH: &str = "LPUSH key VALUE";
pub(super) const HSET: &str = "HSET key MEMBER VALUE";
pub(super) const HSETEX: &str = "HSETEX key EX 1000 FIELDS 1 MEMBER VALUE";
pub(super) const SADD: &str = "SADD key MEMBER";
pub(super) const ZADD: &str = "ZADD key NUMBER MEMBER";
pub(super) const XADD: &str = "XADD key * field VALUE";

/// Counts `request` at the leader after `fill` has run. About half of the members that it names exist.
pub(super) fn serve(nodes: usize, fill: &str, request: &str) {
    let mut cluster = Cluster::new(Setup { nodes, slots: SLOTS, ..Setup::default() });
    cluster.advance(Millis(3000));
    let leader = if nodes == 1 { 0 } else { cluster.leader().expect("one was elected") };
    let (client, rng) = (cluster.connect(leader), &mut Rng::new(1));
    let mut send = |pipelines: &[String]| {
        for bytes in pipelines {
            assert!(!cluster.ask(client, bytes.as_bytes()).starts_with(b"-"), "{bytes}");
        }
    };
    send(&pipelines(fill, FILLED, rng));
    let pipelines = pipelines(request, REQUESTS, rng);
    counted(&mut || send(&pipelines));
}

fn pipelines(request: &str, count: usize, rng: &mut Rng) -> Vec<String> {
    let mut encoded = || {
        let words = request.split(' ').map(|word| {
            let number = rng.below(3 * FILLED as u64 / 2);
            let word = match word {
                "MEMBER" => format!("key:{number:012}"),
                "NUMBER" => format!("{number:012}"),
                "VALUE" => VALUE.into(),
                _ => word.into(),
            };
            format!("${}\r\n{word}\r\n", word.len())
        });
        format!("*{}\r\n{}", request.split(' ').count(), words.collect::<String>())
    };
    (0..count / DEPTH).map(|_| (0..DEPTH).map(|_| encoded()).collect()).collect()
}
