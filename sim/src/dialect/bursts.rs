//! The requests of a [`Burst`] of large writes.

use crate::case::{Burst, Grouping, LargeWrite};

/// Returns the requests of a burst in RESP. Its keys have `tag` as their hash tag.
pub fn encode(burst: &Burst, tag: usize) -> Vec<u8> {
    let key = |number: u64| format!("{{large{tag}}}{number}");
    let writes = (0..burst.count).map(|number| write(burst, &key(number), &key(0)));
    let mut requests = vec![format!("SELECT {}", harness::select_number(burst.db))];
    match burst.grouping {
        Grouping::Pipeline => requests.extend(writes),
        Grouping::Script => {
            let calls =
                writes.map(|write| format!("redis.pcall('{}');", write.replace(' ', "','")));
            requests.push(format!("EVAL {} 1 {}", String::from_iter(calls), key(0)));
        }
        Grouping::Transaction => {
            requests.push("MULTI".to_owned());
            requests.extend(writes);
            requests.push("EXEC".to_owned());
        }
    }
    encode_requests(&requests)
}

/// Returns requests in RESP. Spaces separate their words.
pub fn encode_requests(requests: &[String]) -> Vec<u8> {
    let mut bytes = String::new();
    for request in requests {
        bytes += &format!("*{}\r\n", request.split(' ').count());
        request.split(' ').for_each(|word| bytes += &format!("${}\r\n{word}\r\n", word.len()));
    }
    bytes.into_bytes()
}

/// Returns the words of the command that creates `key`. `first` is the first key of the burst.
fn write(&Burst { write, size, .. }: &Burst, key: &str, first: &str) -> String {
    let value = || "v".repeat(size as usize);
    match write {
        LargeWrite::BitOp if key != first => format!("BITOP NOT {key} {first}"),
        LargeWrite::Copy if key != first => format!("COPY {first} {key}"),
        LargeWrite::UnionStore if key != first => format!("SUNIONSTORE {key} {first}"),
        LargeWrite::Read if key != first => format!("GETRANGE {first} 1 -1"),
        LargeWrite::Overwrite => format!("SET {first} {}", value()),
        LargeWrite::BitOp | LargeWrite::Copy | LargeWrite::Read | LargeWrite::SetRange => {
            format!("SETRANGE {key} {size} v")
        }
        LargeWrite::Set => format!("SET {key} {}", value()),
        LargeWrite::SetBit => format!("SETBIT {key} {} 1", 8 * size),
        LargeWrite::UnionStore => format!("SADD {key} {}", value()),
    }
}
