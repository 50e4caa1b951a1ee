//! A dump of the state that all replicas must agree on.

use node::Node;

/// Returns the encoded records and versions that all replicas must agree on, sorted.
pub(super) fn image(node: &Node) -> Vec<Vec<u8>> {
    let databases = node.databases();
    databases.check();
    let mut all = Vec::new();
    for db in base::record::Db::ALL {
        all.push(databases.store.flushed(db).to_bits().to_be_bytes().to_vec());
        let records = databases.store.records(db).map(|record| {
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            bytes
        });
        all.extend(records);
    }
    all.push(databases.strong.version().to_bits().to_be_bytes().to_vec());
    all.extend(databases.strong.keys.records().map(|(db, record)| {
        let mut bytes = vec![db.number()];
        record.encode(&mut bytes);
        bytes
    }));
    all.sort();
    all
}
