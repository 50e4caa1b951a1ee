//! The commands of collections, on keys that have grown for a while.

use base::{rng::Rng, slot::SLOTS, time::Millis};
use quorate_harness::cluster::{Cluster, Setup};

use super::{REQUESTS, VALUE, counted};

/// Number of requests that fill a key before anything is counted.
const FILLED: usize = 8 * REQUESTS;
const DEPTH: usize = 128;

pub(super) const SET: &str = "SET MEMBER VALUE";
pub(super) const LPUSH: &str = "LPUSH key VALUE";
pub(super) const HSET: &str = "HSET key MEMBER VALUE";
pub(super) const HSETEX: &str = "HSETEX key EX 1000 FIELDS 1 MEMBER VALUE";
pub(super) const SADD: &str = "SADD key MEMBER";
pub(super) const ZADD: &str = "ZADD key NUMBER MEMBER";
pub(super) const XADD: &str = "XADD key * field VALUE";
/// Each request names one of `PRODUCERS` producers.
pub(super) const XADD_IDMP: &str = "XADD key IDMP PRODUCER MEMBER * field VALUE";
const PRODUCERS: u64 = 100;

/// Counts `request` at the leader after `fill` has run. About half of the members that it names exist.
pub(super) fn serve(nodes: usize, fill: &str, request: &str) {
    count(nodes, (fill, request), false);
}

/// Like [`serve`] on three nodes, while a Redis replica follows the leader.
pub(super) fn serve_with_replica(request: &str) {
    count(3, (request, request), true);
}

fn count(nodes: usize, (fill, request): (&str, &str), has_replica: bool) {
    let mut cluster = Cluster::new(Setup { nodes, slots: SLOTS, ..Setup::default() });
    cluster.advance(Millis(3000));
    let leader = if nodes == 1 { 0 } else { cluster.leader().expect("one was elected") };
    let (client, rng) = (cluster.connect(leader), &mut Rng::new(1));
    let replica = has_replica.then(|| cluster.connect(leader));
    if let Some(replica) = replica {
        cluster.ask(replica, b"REPLCONF capa eof\r\nPSYNC ? -1\r\n");
        cluster.advance(Millis(1000));
        cluster.ask(replica, b"REPLCONF ACK 0\r\n");
    }
    let mut send = |pipelines: &[String]| {
        for bytes in pipelines {
            assert!(!cluster.ask(client, bytes.as_bytes()).starts_with(b"-"), "{bytes}");
            assert!(
                replica.is_none_or(|replica| cluster.take_received(replica).len() > DEPTH * 20)
            );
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
                "PRODUCER" => format!("producer:{}", number % PRODUCERS),
                "VALUE" => VALUE.into(),
                _ => word.into(),
            };
            format!("${}\r\n{word}\r\n", word.len())
        });
        format!("*{}\r\n{}", request.split(' ').count(), words.collect::<String>())
    };
    (0..count / DEPTH).map(|_| (0..DEPTH).map(|_| encoded()).collect()).collect()
}
