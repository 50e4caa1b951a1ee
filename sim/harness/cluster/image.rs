//! A dump of the state that all replicas must agree on.

use node::Node;

/// Returns the encoded records and versions that all replicas must agree on, sorted.
pub(super) fn image(node: &Node) -> Vec<Vec<u8>> {
    let store = node.store();
    store.check();
    let mut all = Vec::new();
    for db in base::record::Db::ALL {
        all.push(store.flushed(db).to_bits().to_be_bytes().to_vec());
        let records = store.records(db).map(|record| {
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            bytes
        });
        all.extend(records);
    }
    store.strong.check();
    all.push(store.strong.version().to_bits().to_be_bytes().to_vec());
    all.extend(store.strong.records().map(|(db, record)| {
        let mut bytes = vec![db.number()];
        record.encode(&mut bytes);
        bytes
    }));
    all.sort();
    all
}
