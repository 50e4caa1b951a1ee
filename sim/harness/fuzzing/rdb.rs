//! Fuzzes the RDB file reader with arbitrary bytes.

use std::io::BufReader;

use data::rdb;

/// Checks that the keys, libraries and errors do not depend on the chunk size in which the file is read.
pub fn rdb(data: &[u8]) {
    let read = |part_size| {
        let mut keys = Vec::new();
        let end =
            rdb::Reader::new(BufReader::with_capacity(part_size, data)).and_then(|mut reader| {
                while let Some(key) = reader.next_key()? {
                    keys.push(format!("{key:?}"));
                }
                Ok((reader.verified, reader.libraries))
            });
        (keys, end.map_err(|error| error.to_string()))
    };
    assert_eq!(read(3), read(data.len() + 1));
}
