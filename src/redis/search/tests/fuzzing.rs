//! The body of the fuzz target `search`.
//!
//! The input is lines: a definition, and then writes and requests. After a byte 0xff comes the encoding of a part or
//! a definition.

use quorate_search::{Definition, Part};

use crate::server::{Server, Whole, words, workspace};

pub(crate) fn check(data: &[u8]) {
    let mut halves = data.splitn(2, |byte| *byte == 0xff);
    let mut requests = halves.next().unwrap_or_default().split(|byte| *byte == b'\n').map(words);
    let encoded = halves.next().unwrap_or_default();
    if let Some(definition) = Definition::decode(encoded) {
        assert_eq!(definition.create_command()[1], definition.name());
    }
    let Some(Ok(mut server)) = requests.next().map(|create| Server::new(&create)) else { return };
    server.shards = 2;
    server.client.size_max = 1 << 20;
    for request in requests {
        if let Ok(altered) = server.index.definition().alter(workspace(&request).pushed()) {
            assert_eq!(Definition::decode(&altered.encode()), Some(altered));
        }
        server.call(&request);
        if let Some(part) = Part::decode(encoded) {
            server.ask(&request, Some(part));
        }
    }
    for key in server.documents.keys() {
        server.index.remove(key);
    }
    assert_eq!(server.index.memory(), 0);
}
