//! Arbitrary bytes as the payload of RESTORE.

use data::rdb;

const SIZE_MAX: u64 = 1 << 20;

/// A value that is read keeps its limit, and is the same when it is written and read again.
pub fn dump(data: &[u8]) {
    // A fuzzer finds no checksums, so the bytes are also sealed with a version of Redis and one of Valkey.
    let body = || data[..data.len().saturating_sub(10)].to_vec();
    for payload in [data.to_vec(), rdb::seal(body(), 12), rdb::seal(body(), 80)] {
        let Ok(Ok(value)) = rdb::load(&payload, SIZE_MAX) else { continue };
        assert!(value.size() as u64 <= 2 * SIZE_MAX);
        if !value.has_duplicates() {
            assert_eq!(rdb::load(&rdb::dump(&value), u64::MAX), Ok(Ok(value)));
        }
    }
}
