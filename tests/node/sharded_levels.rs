//! Databases 1 and 2 with several shards.

use crate::shards::Shards;

#[test]
fn only_the_first_shard_serves_databases_1_and_2() {
    let mut shards = Shards::new(2);
    for db in [1, 2] {
        assert_eq!(shards.ask(1, &format!("SELECT {db}\r\nSET k v")), "+OK +OK");
        for request in ["GET k", "SET k w", "MGET k l", "DBSIZE", "SCAN 0", "FLUSHDB", "FLUSHALL"] {
            let replies = shards.ask(4, &format!("SELECT {db}\r\n{request}"));
            assert!(replies.starts_with("+OK -ERR databases 1 and 2 are at shard 0"), "{replies}");
        }
        assert_eq!(shards.ask(2, &format!("SELECT {db}\r\nGET k")), "+OK v");
    }
}
