//! Fuzzes Lua with arbitrary bytes, as a script, as a library, and as the input of each parser that scripts can call.

use base::{
    limits::Limits,
    proto::{Style, Workspace},
    record::Version,
    rng::Rng,
    time::Clock,
};
use data::{
    command::Spec,
    lua::Engine,
    store::strong::{StrongDb, Tables},
    tx::{Context, Mode, Options, Replies, Requests, Stop, Tx},
};

/// Lua code that tests whether `b` equals `a`, allowing for encodings that round numbers and truncate deep tables.
const SAME: &str = "local function same(a, b, depth)
      if type(a) == 'number' then return a == b or a ~= a or math.abs(a - b) <= math.abs(a) * 1e-13 or b == 2 * b end
      if type(a) ~= 'table' then return a == b end
      if depth == 16 then return true end
      for key, value in pairs(a) do
        if type(key) ~= 'table' and not same(value, b[key], depth + 1) then return false end
      end
      return true
    end";
const JSON: &str =
    "cjson.encode_invalid_numbers(true) local ok, value = pcall(cjson.decode, ARGV[1])
    return not ok or same(value, cjson.decode(cjson.encode(value)), 0)";
const MSGPACK: &str = "local ok, value = pcall(cmsgpack.unpack, ARGV[1])
    return not ok or same(value, cmsgpack.unpack(cmsgpack.pack(value)), 0)";
const STRUCT: &str = "local values = {pcall(struct.unpack, ARGV[1], ARGV[2])}
    local packs, packed = pcall(struct.pack, ARGV[1], unpack(values, 2))
    local is_fixed, size = pcall(struct.size, ARGV[1])
    return not (values[1] and is_fixed) or packs and #packed == size and values[#values] == size + 1";
/// Lua code that calls each pattern-matching function and returns all results as one string.
const PATTERNS: &str = "local pattern, text = ... local all = ''
    local function note(ok, ...)
      for i = 1, ok and select('#', ...) or 0 do all = all .. tostring((select(i, ...))) .. ',' end
      all = all .. tostring(ok) .. ';'
    end
    note(pcall(string.find, text, pattern)) note(pcall(string.match, text, pattern, -3))
    note(pcall(string.gsub, text, pattern, '<%1%0%%>')) note(pcall(string.gsub, text, pattern, {a = 1}, 2))
    note(pcall(string.gsub, text, pattern, function(...) return select('#', ...) end))
    note(pcall(function() for a, b in text:gmatch(pattern) do note(true, a, b) end end))
    return all";

/// Runs one input. The first byte chooses how the rest is used. Nothing may crash or run forever, decoded values must
/// survive re-encoding, and patterns must match as in Lua's own library.
///
/// # Panics
///
/// If any of these checks fails.
pub fn lua(data: &[u8]) {
    let Some((choice, rest)) = data.split_first() else { return };
    let limits = Limits { script_steps_max: 2_500, script_memory_max: 1 << 20, ..Limits::DEFAULT };
    let run = |text: &[u8], words: &[&[u8]]| eval(&mut Engine::new(&limits), text, words);
    let mut lines = rest.splitn(2, |byte| *byte == b'\n');
    let two = [(); 2].map(|()| lines.next().unwrap_or_default());
    let is_over = |reply: &[u8]| reply.starts_with(b"-ERR the script exceeded");
    let holds = |script: &str, words: &[&[u8]]| {
        let reply = run(format!("{SAME} {script}").as_bytes(), words);
        assert!(reply == b":1\r\n" || is_over(&reply), "{}", reply.escape_ascii());
    };
    match choice % 8 {
        0 => holds(JSON, &[rest]),
        1 => holds(MSGPACK, &[rest]),
        2 => holds(STRUCT, &two),
        3 => {
            let script = format!("return (function(...) {PATTERNS} end)(unpack(ARGV))");
            let reply = run(script.as_bytes(), &two);
            // Lua's own library ends a pattern at a NUL byte, and has no depth limit.
            if !is_over(&reply) && !two[0].contains(&0) && two[0].len() < 200 {
                let (own, [pattern, text]) = (mlua::Lua::new(), two.map(mlua::BString::from));
                let all: mlua::BString =
                    own.load(PATTERNS).call((pattern, text)).expect("it catches errors");
                let expected = format!("${}\\r\\n{}\\r\\n", all.len(), all.escape_ascii());
                assert_eq!(reply.escape_ascii().to_string(), expected);
            }
        }
        7 => library(&mut Engine::new(&limits), rest),
        _ => assert!(run(rest, &[b"1"]).ends_with(b"\r\n")),
    }
}

/// Loads `text` as a library, as the code after a shebang line and as the body of a function, and calls `f` each time.
/// A follower must arrive at the same libraries from the changes alone.
fn library(engine: &mut Engine, text: &[u8]) {
    let (mut tables, mut copy) = (Tables::new(1, 0), Tables::new(1, 0));
    let function = b"#!lua name=a\nredis.register_function('f', function(KEYS, ARGV) ";
    let frames: [[&[u8]; 2]; 3] = [[b"", b""], [b"#!lua name=a\n", b""], [function, b"\nend)"]];
    for [head, tail] in frames {
        let (code, mut replies) = ([head, text, tail].concat(), Replies::default());
        let load = requests_of(&[b"FUNCTION", b"LOAD", b"REPLACE", &code]);
        let changes = carry_out(&load, (&mut tables, engine), &mut replies);
        assert_eq!(changes.is_empty(), replies.bytes(0, 1).starts_with(b"-"));
        assert!(copy.apply_all(&changes, |_, _| {}));
        assert_eq!(copy.metadata.libraries().encode(), tables.metadata.libraries().encode());
        let call = requests_of(&[b"FCALL", b"f", b"1", b"k", b"1"]);
        carry_out(&call, (&mut tables, engine), &mut replies);
        assert!(replies.bytes(1, 2).ends_with(b"\r\n"));
    }
}

/// Returns a batch of one request that is answered in RESP3.
fn requests_of(request: &[&[u8]]) -> Requests {
    let mut words = Workspace::new();
    for word in request {
        words.push(word);
    }
    let (db, style) = (StrongDb::FIRST, Style::Resp3);
    let mut requests = Requests::new(Context {
        db,
        style,
        all_are_strong: false,
        user: None,
        credentials: data::acl::Credentials::FINAL,
        shortage: None,
        reader: None,
        author: None,
        extent: Default::default(),
    });
    requests.push(Spec::of(words.pushed()).expect("a command"), words.pushed());
    requests
}

/// Runs a script whose only key is `k`, which does not exist. Returns the reply in RESP3.
pub fn eval(engine: &mut Engine, text: &[u8], arguments: &[&[u8]]) -> Vec<u8> {
    eval_by(None, engine, text, arguments)
}

/// Like [`eval`], but enforces the default time limit using `clock`.
pub fn eval_by(
    clock: Option<Clock>,
    engine: &mut Engine,
    text: &[u8],
    arguments: &[&[u8]],
) -> Vec<u8> {
    let requests = requests_of(&[&[b"EVAL", text, b"1", b"k"][..], arguments].concat());
    let mut replies = Replies::default();
    let (tables, changes, rng) = (&mut Tables::new(1, 0), &mut Vec::new(), &mut Rng::new(0));
    tables.old_values.keeps_undo = true;
    let options = Options { clock, ..Options::new(Mode::Leader { floor: Version::NONE }, 0) };
    let tx = &mut Tx::new(tables, changes, rng, options);
    assert_eq!(requests.run(0, tx, engine, &mut replies, |_, _, _| false), Stop::Done);
    replies.bytes(0, 1).to_vec()
}

/// Executes requests as a leader does, and appends their replies to `replies`. Returns the encoded changes.
pub fn carry_out(
    requests: &Requests,
    (tables, lua): (&mut Tables, &mut Engine),
    replies: &mut Replies,
) -> Vec<u8> {
    let (mut changes, mut rng, before) = (Vec::new(), Rng::new(0), replies.len());
    tables.old_values.keeps_undo = true;
    while replies.len() - before < requests.len() {
        let options = Options::new(Mode::Leader { floor: Version::NONE }, 0);
        let mut tx = Tx::new(tables, &mut changes, &mut rng, options);
        let stop = requests.run(replies.len() - before, &mut tx, lua, replies, |_, _, _| false);
        assert_eq!(stop, Stop::Done);
    }
    changes
}
