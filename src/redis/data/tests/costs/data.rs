//! The keys that the costly requests work on.

use crate::runner::{Runner, words};

/// Number of elements of a large collection.
pub(crate) const LEN: usize = 16_000;
/// Bytes of a large value.
pub(crate) const SIZE: usize = 1 << 20;
/// Number of documents in the index, and of groups in the stream `groups`.
const COUNT: usize = 2000;

/// What some requests need to know about the data.
#[derive(Default)]
pub(crate) struct Payloads {
    /// What DUMP returns for a collection of each type.
    pub(crate) dumps: Vec<Vec<u8>>,
    pub(crate) cursor: u64,
}

/// Joins the texts for the numbers below `count`.
pub(crate) fn each(count: usize, separator: &str, text: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(text)).join(separator)
}

pub(crate) fn member(number: usize) -> String {
    format!("{number:032}")
}

pub(crate) fn fill(runner: &mut Runner) -> Payloads {
    fill_collections(runner);
    fill_streams(runner);
    fill_documents(runner);
    let mut dump = |key| {
        let reply = runner.run(&format!("DUMP {key}"));
        let start = reply.iter().position(|byte| *byte == b'\n').expect("a header") + 1;
        reply[start..reply.len() - 2].to_vec()
    };
    let dumps = ["list", "set", "hash", "zset", "stream", "array", "filter"].map(&mut dump).into();
    let reply = String::from_utf8(
        runner.run("FT.AGGREGATE index * LOAD * LIMIT 0 9999 WITHCURSOR COUNT 1"),
    )
    .expect("text");
    let cursor = reply.trim_end().rsplit(':').next().and_then(|id| id.parse().ok());
    Payloads { dumps, cursor: cursor.expect("a cursor") }
}

fn fill_collections(runner: &mut Runner) {
    let (large, members) = ("x".repeat(SIZE), each(LEN, " ", member));
    let name = "a".repeat(60_000);
    for line in [
        format!(
            "MSET string {large} short {} {}",
            "x".repeat(8000),
            each(40, " ", |n| format!("{name}{n} 1"))
        ),
        format!("RPUSH list {members}"),
        format!("RPUSH equal {}", "1 ".repeat(4 * LEN)),
        format!("SADD set {members}"),
        format!("HSET hash {}", each(LEN, " ", |n| format!("{0} {0}", member(n)))),
        format!("ZADD zset {}", each(LEN, " ", |n| format!("0 {}", member(n)))),
        format!("GEOADD places {}", each(LEN, " ", |n| format!("0.{n} 0 {}", member(n)))),
        "COPY zset other".to_owned(),
        // Each of these has one large element.
        format!("RPUSH list1 {large}"),
        format!("SADD set1 {large}"),
        format!("HSET hash1 f {large}"),
        format!("ZADD zset1 0 {large}"),
        format!("HSET expiring f {large}"),
        "HEXPIRE expiring 999 FIELDS 1 f".to_owned(),
        // These make a pattern backtrack.
        format!("SADD names {name}"),
        format!("HSET fields {name} 1"),
        format!("ZADD scores 1 {name}"),
        "BF.RESERVE filter 1e-200 10000".to_owned(),
        "BF.ADD filter item".to_owned(),
    ] {
        runner.run(&line);
    }
    let function =
        "function(_, args) local text = args[1] while true do text = text .. args[2] end end";
    let options = format!("function_name='run', flags={{'no-writes'}}, callback={function}");
    let code = format!("#!lua name={name}\n--{large}\nredis.register_function{{{options}}}");
    runner.run_words(&[words("FUNCTION LOAD"), vec![code.into()]].concat());
    // Both interpreters keep what they allocate for their first use.
    runner.run("EVAL return(1) 0");
}

fn fill_streams(runner: &mut Runner) {
    let mut repeat = |count: usize, calls: &str| {
        let script = format!("local c = redis.call for n = 1, {count} do {calls} end return 1");
        runner.run_words(&vec!["EVAL".into(), script.into(), "0".into()]);
    };
    repeat(LEN, "c('XADD', 'stream', n, 'field', ('v'):rep(32))");
    repeat(LEN, "c('XADD', 'producers', 'IDMP', n % 1000, n, 'MAXLEN', 1, '*', 'f', 'v')");
    repeat(
        1,
        "for _, name in ipairs{'new', 'pending'} do c('XGROUP', 'CREATE', 'stream', name, 0) end",
    );
    repeat(
        1,
        "c('XREADGROUP', 'GROUP', 'pending', 'c', 'STREAMS', 'stream', '>') c('COPY', 'stream', 'groups')",
    );
    repeat(
        1,
        "c('XGROUP', 'SETID', 'groups', 'new', '$') c('XADD', 'stream1', 1, 'f', redis.call('GET', 'string'))",
    );
    repeat(
        1,
        "c('XGROUP', 'CREATE', 'stream1', 'g', 0) c('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', 'stream1', '>')",
    );
    repeat(COUNT, "c('XGROUP', 'CREATE', 'groups', ('g'):rep(200) .. n, '$')");
    repeat(COUNT, "c('XGROUP', 'CREATECONSUMER', 'groups', 'new', ('c'):rep(200) .. n)");
    // Each entry is pending in the last group only, which is the worst case for ACKED.
    repeat(
        1,
        "c('XGROUP', 'DESTROY', 'groups', 'pending') c('XGROUP', 'CREATE', 'groups', 'z', 0)",
    );
    repeat(1, "c('XREADGROUP', 'GROUP', 'z', 'c', 'STREAMS', 'groups', '>')");
}

fn fill_documents(runner: &mut Runner) {
    let item = |n| format!(r#"{{"n":{n},"s":"text","b":true,"a":[1,2],"o":{{"k":1}}}}"#);
    runner.run(&format!("JSON.SET array $ [{}]", each(LEN / 2, ",", item)));
    runner.run(&format!("JSON.SET small $ [{}]", each(300, ",", |n| n.to_string())));
    runner.run(&format!(
        r#"JSON.SET json:1 $ {{"a":[{}],"s":"{}"}}"#,
        "1,".repeat(999) + "1",
        "x".repeat(20_000)
    ));
    runner.run("FT.CREATE documents ON JSON PREFIX 1 json: SCHEMA $.s AS s TAG");
    runner.run("FT.CREATE index PREFIX 1 doc: SCHEMA n NUMERIC SORTABLE t TEXT g TAG");
    for n in 0..COUNT {
        runner.run(&format!("HSET doc:{n} n {n} t word{n} g {n:0200}"));
    }
    runner.run("FT.CREATE texts PREFIX 1 text: SCHEMA t TEXT");
    runner.run(&format!("HSET text:1 t {}", "hello,".repeat(LEN / 4)));
    for index in ["documents", "index", "texts"] {
        runner.run(&format!("FT.SEARCH {index} * LIMIT 0 0"));
    }
}
