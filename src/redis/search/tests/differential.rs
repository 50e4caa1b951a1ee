//! Compares the replies to generated requests with those of Redis with its search module.
//!
//! By default the replies of Redis come from `recorded.txt`, which is from Redis Stack 7.4. If `QUORATE_REFERENCE` has
//! the address of a server, the test EMPTIES that server, and asks it instead. `UPDATE_RECORDED=1` then rewrites the
//! file, and `REFERENCE_SEEDS` sets the number of seeds. With many seeds, expect a difference in about one of 500
//! requests: Redis Stack 7.4 loses documents in some nested queries.

use std::{
    env, fs,
    io::{BufReader, Write},
    net::TcpStream,
};

use crate::{
    generate::Generator,
    server::{Server, read_reply, words},
};

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/recorded.txt");
const RECORDED_SEEDS: u64 = 6;

#[test]
fn replies_are_those_of_redis() {
    let connect = |address| BufReader::new(TcpStream::connect(address).unwrap());
    let mut reference = env::var("QUORATE_REFERENCE").ok().map(connect);
    let recorded = fs::read_to_string(RECORDED).unwrap();
    let (mut recorded, mut recording, mut differences) =
        (recorded.lines(), String::new(), Vec::new());
    let seeds = env::var("REFERENCE_SEEDS").map_or(RECORDED_SEEDS, |count| count.parse().unwrap());
    for seed in 0..seeds {
        let mut generator = Generator::new(seed);
        let is_resp3 = seed % 3 == 2;
        let create = generator.create();
        let mut server = Server::new(&words(&create)).unwrap();
        let writes = Vec::from_iter((0..30).map(|id| generator.write(id)));
        for write in &writes {
            server.call(&words(write));
        }
        if let Some(reference) = &mut reference {
            call(reference, &words(if is_resp3 { "HELLO 3" } else { "HELLO 2" }));
            call(reference, &words("FLUSHALL"));
            assert_eq!(call(reference, &server.index.definition().create_command()), "OK");
            for write in &writes {
                call(reference, &words(write));
            }
        }
        if is_resp3 {
            server.style = base::proto::Style::Resp3;
        }
        for round in 0..60 {
            let request = if round % 4 == 0 { generator.scored() } else { generator.unscored() };
            let expected = match &mut reference {
                Some(reference) => call(reference, &words(&request)),
                None => recorded.next().unwrap().to_owned(),
            };
            let actual = server.call(&words(&request));
            if !agree(&expected, &actual) {
                differences
                    .push(format!("seed {seed}: {request}\n  Redis {expected}\n  ours  {actual}"));
            }
            if seed < RECORDED_SEEDS {
                recording.extend([&expected, "\n"]);
            }
        }
    }
    if env::var_os("UPDATE_RECORDED").is_some() {
        fs::write(RECORDED, recording).unwrap();
    }
    assert!(
        differences.is_empty(),
        "{} differences:\n{}",
        differences.len(),
        differences.join("\n")
    );
}

fn call(reference: &mut BufReader<TcpStream>, request: &[Vec<u8>]) -> String {
    let mut bytes = format!("*{}\r\n", request.len()).into_bytes();
    for word in request {
        bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    reference.get_mut().write_all(&bytes).expect("an open connection");
    read_reply(reference)
}

/// Numbers may differ by the rounding of single precision.
fn agree(expected: &str, actual: &str) -> bool {
    let [expected, actual] =
        [expected, actual].map(|text| text.replace(']', " ]").replace('}', " }"));
    let is_same = |(a, b): (&str, &str)| match (a.parse::<f64>(), b.parse::<f64>()) {
        (Ok(x), Ok(y)) if a != b => (x - y).abs() <= 1e-6 * x.abs().max(1.0) && x.is_finite(),
        _ => a == b,
    };
    expected.split(' ').count() == actual.split(' ').count()
        && expected.split(' ').zip(actual.split(' ')).all(is_same)
}
