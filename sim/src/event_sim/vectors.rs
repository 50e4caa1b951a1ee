//! The oracle `vectors`: members with the same keys give the same answers to approximate searches, whatever their
//! indexes have been through.
//!
//! A client's search of so few vectors would be exact, so the oracle asks the indexes itself.

use base::{meter::Meter, proto::Stored};
use data::search::{Document, KeyTest, Keyspace, Paths, PausingMeter};
use node::Node;

use super::World;
use crate::{
    case::search::{EMBEDDINGS, embedding},
    oracle::{Failure, Kind},
};

const ORACLE: &str = "vectors";
const QUERIES: u64 = 16;
const QUERY: &str = "*=>[KNN 1 @vector $near EF_RUNTIME 1 AS distance]";

/// All keys of a node, for a search that reads none of them.
struct AllKeys<'a>(PausingMeter<'a>);

pub(super) fn check(world: &World<'_>) -> Result<(), Failure> {
    let answered =
        |id| world.node(id).and_then(|node| Some((id, node.tables().version(), answers(node)?)));
    let all = Vec::from_iter((0..world.hosts.len()).filter_map(answered));
    for (id, version, own) in &all {
        let peers = all.iter().filter(|(other, ..)| world.case.cluster_of(*id).contains(other));
        if let Some((other, ..)) = peers.into_iter().find(|it| it.1 == *version && it.2 != *own) {
            let detail =
                format!("n{id} and n{other} have the same keys, but find different vectors");
            return Err(Failure::new(Kind::Safety, ORACLE, &detail));
        }
    }
    Ok(())
}

/// Returns `None` unless the node's index is up to date.
fn answers(node: &Node) -> Option<Vec<Vec<u8>>> {
    let indexes = Some(&node.tables().indexes).filter(|indexes| !indexes.has_work())?;
    let index = indexes.get(EMBEDDINGS.as_bytes()).filter(|index| !index.has_failed())?;
    let (meter, mut requests) = (Meter::unlimited(), Stored::default());
    for revision in 0..QUERIES {
        let words =
            ["FT.SEARCH", EMBEDDINGS, QUERY, "RETURN", "1", "distance", "PARAMS", "2", "near"];
        words.iter().for_each(|word| requests.push_word(word.as_bytes()));
        requests.push_word(&embedding(revision));
        requests.end_request();
    }
    let keys = AllKeys(PausingMeter::never(&meter));
    let answer = |args| index.contents.run(args, &keys, 1.0).expect("a valid search").encode();
    Some(requests.iter().map(answer).collect())
}

impl Keyspace for AllKeys<'_> {
    fn is_restricted(&self) -> bool {
        false
    }

    fn is_visible(&self, _: &[u8]) -> bool {
        true
    }

    fn readable_keys(&self) -> Option<KeyTest<'_>> {
        None
    }

    fn read(&self, _: &[u8], _: Paths<'_>, _: &mut dyn FnMut(Document<'_>)) {}

    fn meter(&self) -> &PausingMeter<'_> {
        &self.0
    }

    fn size_max(&self) -> usize {
        usize::MAX
    }

    fn exact_max(&self) -> usize {
        0
    }
}
