//! Random commands to a node and to Redis must have the same replies, byte for byte.
//!
//! Some commands are not drawn because the difference is intended:
//! - OBJECT ENCODING depends only on the value here; in Redis also on its history (`raw` after
//!   APPEND).
//! - Bits and offsets beyond 16 MiB, the longest value here. Redis allows 512 MiB.
//! - INCRBYFLOAT with many digits: results are exact up to 20 digits before the point.
//! - Commands that the installed Redis may lack: IFEQ and similar options, DELEX, DIGEST.
//! - DBSIZE, which in Redis counts expired keys until the server finds them.
//! - PTTL and PEXPIRETIME of relative expiries, which no two servers set at the same time.
//!
//! [`documented`] lists differences that may occur, with their reasons.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, TcpStream},
    process::Command,
};

use base::rng::Rng;

use super::common::{Nodes, Process, free_ports, installed, wait_until};

/// The default number of commands. `QUORATE_DIFFERENTIAL` overrides it.
const COMMANDS: usize = 20_000;
/// Number of commands in each pipeline.
const PIPELINE: usize = 50;

const KEYS: [&str; 6] = ["a", "b", "c", "{a}x", "", "key with spaces"];
const VALUES: [&[u8]; 14] = [
    b"",
    b"a",
    b"10",
    b"-5",
    b"3.25",
    b"1e3",
    b" 5",
    b"007",
    b"hello world",
    b"\x00\xff\r\n",
    b"9223372036854775807",
    b"-9223372036854775808",
    b"9223372036854775808",
    b"a longer value of more than forty-four bytes, as it happens",
];
const NUMBERS: [&str; 15] = [
    "0",
    "1",
    "-1",
    "2",
    "5",
    "-3",
    "100",
    "-100",
    "x",
    "",
    "1.5",
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775808",
    "+1",
];
const FRACTIONS: [&str; 9] =
    ["0.1", "-0.1", "-3", "5.0e0", "1.25", "abc", "", "nan", "0.00000000001"];
/// Expiries in seconds and milliseconds. Each is either in the past or long after the test, because two servers would
/// not expire a key at the same moment.
const TTLS: [&str; 9] =
    ["90000", "100000", "0", "-1", "x", "9223372036854775807", "9223372036854775", "", "5000000"];
const EXPIRE_TIMES: [&str; 6] = ["4102444800", "4102444800000", "1", "0", "-7", "y"];

pub(super) struct Generator(pub(super) Rng);

impl Generator {
    pub(super) fn of<'a, T: ?Sized>(&mut self, choices: &[&'a T]) -> &'a T {
        choices[self.0.below(choices.len() as u64) as usize]
    }

    pub(super) fn key(&mut self) -> Vec<u8> {
        self.of(&KEYS).as_bytes().to_vec()
    }

    fn number(&mut self) -> Vec<u8> {
        self.of(&NUMBERS).as_bytes().to_vec()
    }

    pub(super) fn small(&mut self) -> Vec<u8> {
        (self.0.below(40) as i64 - 12).to_string().into_bytes()
    }

    pub(super) fn value(&mut self) -> Vec<u8> {
        self.of(&VALUES).to_vec()
    }

    pub(super) fn chance(&mut self, percent: u64) -> bool {
        self.0.below(100) < percent
    }

    /// Draws an expiry option with its operand.
    fn time(&mut self) -> Vec<Vec<u8>> {
        let option = self.of(&["EX", "px", "EXAT", "PXAT"]);
        let absolute = option.ends_with("AT");
        let time = if absolute { self.of(&EXPIRE_TIMES) } else { self.of(&TTLS) };
        vec![option.as_bytes().to_vec(), time.as_bytes().to_vec()]
    }

    fn set(&mut self) -> Vec<Vec<u8>> {
        let mut words = vec![b"SET".to_vec(), self.key(), self.value()];
        while self.chance(35) {
            match self.0.below(6) {
                0 => words.push(b"NX".to_vec()),
                1 => words.push(b"xx".to_vec()),
                2 => words.push(b"GET".to_vec()),
                3 => words.push(b"KEEPTTL".to_vec()),
                4 => words.extend(self.time()),
                _ => words.push(self.value()),
            }
        }
        words
    }

    fn expire(&mut self) -> Vec<Vec<u8>> {
        let name = self.of(&["EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT"]);
        let time = if name.ends_with("AT") { self.of(&EXPIRE_TIMES) } else { self.of(&TTLS) };
        let mut words = vec![name.into(), self.key(), time.into()];
        while self.chance(30) {
            words.push(self.of(&["NX", "XX", "GT", "lt", "maybe"]).into());
        }
        words
    }

    pub(super) fn several(&mut self) -> Vec<Vec<u8>> {
        let name = self.of(&["DEL", "UNLINK", "EXISTS", "TOUCH", "MGET", "MSET"]);
        let mut words = vec![name.into()];
        for _ in 0..1 + self.0.below(4) {
            words.push(self.key());
            if name == "MSET" {
                words.push(self.value());
            }
        }
        words
    }

    fn one_key(&mut self) -> Vec<Vec<u8>> {
        let name = self.of(&[
            "GET",
            "GETDEL",
            "STRLEN",
            "TYPE",
            "INCR",
            "DECR",
            "TTL",
            "EXPIRETIME",
            "PERSIST",
            "BITCOUNT",
        ]);
        vec![name.into(), self.key()]
    }

    fn command(&mut self) -> Vec<Vec<u8>> {
        let key = self.key();
        match self.0.below(19) {
            0 | 1 => self.one_key(),
            2 | 3 => self.set(),
            4 => self.expire(),
            5 => self.several(),
            6 => vec![self.of(&["INCRBY", "DECRBY"]).into(), key, self.number()],
            7 if self.chance(25) => {
                vec![b"SET".to_vec(), b"float".to_vec(), self.of(&FRACTIONS).into()]
            }
            7 => vec![b"INCRBYFLOAT".to_vec(), b"float".to_vec(), self.of(&FRACTIONS).into()],
            8 => vec![b"APPEND".to_vec(), key, self.value()],
            9 => vec![self.of(&["GETRANGE", "SUBSTR"]).into(), key, self.small(), self.small()],
            10 => vec![b"SETRANGE".to_vec(), key, self.small(), self.value()],
            11 => vec![b"SETBIT".to_vec(), key, self.small(), self.of(&["0", "1", "2"]).into()],
            12 => vec![b"GETBIT".to_vec(), key, self.small()],
            13 => {
                let unit = self.of(&["BIT", "byte", "bits"]);
                vec![b"BITCOUNT".to_vec(), key, self.small(), self.small(), unit.into()]
            }
            14 => {
                vec![self.of(&["SETEX", "PSETEX"]).into(), key, self.of(&TTLS).into(), self.value()]
            }
            15 => {
                let time = if self.chance(30) { vec![b"PERSIST".to_vec()] } else { self.time() };
                [vec![b"GETEX".to_vec(), key], time].concat()
            }
            16 => vec![self.of(&["SETNX", "GETSET"]).into(), key, self.value()],
            17 => vec![b"GETEX".to_vec(), key],
            _ => vec![self.of(&["PING", "ECHO", "NONSENSE"]).into()],
        }
    }

    /// Draws a command, sometimes with one argument too many or too few.
    fn words(&mut self) -> Vec<Vec<u8>> {
        let mut words = self.command();
        if self.chance(2) {
            words.push(self.value());
        } else if self.chance(2) && words.len() > 1 {
            words.pop();
        }
        words
    }
}

/// A connection and what it has received.
pub(super) struct Server {
    stream: BufReader<TcpStream>,
}

impl Server {
    pub(super) fn connect(port: u16) -> Self {
        Self::try_connect(port).expect("a server")
    }

    /// Fails if the server does not accept the connection.
    pub(super) fn try_connect(port: u16) -> io::Result<Self> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_read_timeout(Some(super::common::PATIENCE))?;
        Ok(Self { stream: BufReader::new(stream) })
    }

    pub(super) fn send(&mut self, bytes: &[u8]) {
        self.try_send(bytes).expect("an open connection");
    }

    /// Fails if the server has closed the connection.
    pub(super) fn try_send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes)
    }

    /// Returns the bytes of the next reply.
    pub(super) fn reply(&mut self) -> Vec<u8> {
        self.try_reply().expect("a reply")
    }

    /// Like `reply`, but fails if the server has closed the connection.
    pub(super) fn try_reply(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let mut missing = 1;
        while missing > 0 {
            missing -= 1;
            let start = bytes.len();
            if self.stream.read_until(b'\n', &mut bytes)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let head = String::from_utf8_lossy(&bytes[start..]).into_owned();
            let count: i64 = head.get(1..).unwrap_or_default().trim_end().parse().unwrap_or(-1);
            match bytes.get(start) {
                Some(b'$' | b'=') if count >= 0 => {
                    let mut body = vec![0; count as usize + 2];
                    self.stream.read_exact(&mut body)?;
                    bytes.extend(body);
                }
                Some(b'*' | b'~') => missing += count.max(0),
                Some(b'%') => missing += 2 * count.max(0),
                Some(_) | None => {}
            }
        }
        Ok(bytes)
    }
}

pub(super) fn request(words: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n", word.len()).into_bytes());
        bytes.extend(word);
        bytes.extend(b"\r\n");
    }
    bytes
}

/// The errors that repeat a part of the request.
const QUOTING_ERRORS: [&[u8]; 2] = [b"-ERR unknown command", b"-ERR Unsupported option"];

/// Returns the reason why this reply may differ from that of Redis, if there is one.
fn documented(words: &[Vec<u8>], ours: &[u8], theirs: &[u8]) -> Option<&'static str> {
    let name = words.first().map(|name| name.to_ascii_lowercase()).unwrap_or_default();
    let refused = ours.starts_with(b"-ERR");
    let number = |reply: &[u8]| {
        str::from_utf8(reply).ok()?.trim_start_matches(':').trim_end().parse::<u64>().ok()
    };
    match &name[..] {
        b"expiretime" | b"ttl"
            if number(ours).zip(number(theirs)).is_some_and(|(a, b)| a.abs_diff(b) == 1) =>
        {
            Some("two servers read their clocks a moment apart, and may round differently")
        }
        b"bitcount" if refused && theirs == b":0\r\n" => {
            Some("arguments are checked even if there is no such key, as in Redis since 7.2")
        }
        b"nonsense" | b"expire" | b"expireat" | b"pexpire" | b"pexpireat"
            if refused && QUOTING_ERRORS.iter().any(|start| theirs.starts_with(start)) =>
        {
            Some("Redis shows words that are not text as they are, up to a zero")
        }
        _ => None,
    }
}

/// Requests about the server with fixed replies. `''` is an empty argument.
const ABOUT_SERVER: &str = include_str!("about_server.txt");
/// Requests about users with fixed replies. Each has the same effect in Redis.
const ABOUT_USERS: &str = include_str!("about_users.txt");

#[test]
fn server_commands_are_answered_like_in_redis() {
    answered_like_in_redis(ABOUT_SERVER);
}

/// Removes the parts of a reply that may differ: the wording of denials, which changes between versions of Redis, and a
/// refused password or hash, which Redis repeats and quorate hides.
fn without_varying_parts(reply: &[u8]) -> &[u8] {
    let after = |words: &[u8]| reply.windows(words.len()).position(|window| window == words);
    match after(b"has no permissions").or_else(|| after(b"': The password")) {
        _ if reply.starts_with(b"-NO") => reply.split(|byte| *byte == b' ').next().unwrap_or(reply),
        Some(at) => &reply[at..],
        None => reply,
    }
}

fn answered_like_in_redis(requests: &str) {
    if !installed("redis-server") {
        return;
    }
    let (nodes, port, _redis) = node_and_redis();
    for version in ["2", "3"] {
        let mut servers = [Server::connect(nodes.ports[0]), Server::connect(port)];
        for server in &mut servers {
            server.send(&request(&[b"HELLO".to_vec(), version.into()]));
            server.reply();
            server.send(&request(&["SET".into(), "a".into(), "1".into()]));
            server.reply();
        }
        let mut differ = Vec::new();
        // The list ends with requests that have no reply.
        let mut silence = 0;
        for line in requests.lines() {
            let word = |word: &str| if word == "''" { Vec::new() } else { word.into() };
            let words: Vec<Vec<u8>> = line.split(' ').map(word).collect();
            servers.iter_mut().for_each(|server| server.send(&request(&words)));
            silence = match line {
                "CLIENT REPLY SKIP" => 2,
                "CLIENT REPLY OFF" => usize::MAX,
                "CLIENT REPLY ON" => 0,
                _ => silence,
            };
            if silence > 0 {
                silence -= 1;
                continue;
            }
            let [ours, theirs] = servers.each_mut().map(Server::reply);
            // Redis 7.0 lists the rules about single commands in an order that changes with each start, and lacks
            // the classes of subkey notifications.
            let sorted = |reply: &[u8]| {
                without_varying_parts(reply)
                    .escape_ascii()
                    .to_string()
                    .replace("+select|0 -get", "-get +select|0")
                    .replace("KEtmdnocSTV", "KEtmdn")
            };
            if sorted(&ours) != sorted(&theirs) {
                let (ours, theirs) = (ours.escape_ascii(), theirs.escape_ascii());
                differ.push(format!("{line}\n    ours  {ours}\n    Redis {theirs}"));
            }
        }
        assert!(differ.is_empty(), "RESP{version}: replies differ:\n{}", differ.join("\n"));
    }
}

#[test]
fn client_list_has_the_fields_in_the_order_of_redis() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, port, _redis) = node_and_redis();
    let [ours, theirs] = [nodes.ports[0], port].map(|port| {
        let mut server = Server::connect(port);
        server.send(&request(&["CLIENT".into(), "INFO".into()]));
        let line = String::from_utf8(server.reply()).expect("text");
        let fields = line.split_ascii_whitespace().filter_map(|field| field.split_once('='));
        fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect::<Vec<_>>()
    });
    let name = |(name, _): &(String, String)| name.clone();
    let names: Vec<String> = ours.iter().map(name).take(theirs.len()).collect();
    assert_eq!(names, theirs.iter().map(name).collect::<Vec<_>>());
    let value = |fields: &[(String, String)], wanted| {
        fields.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.clone())
    };
    for name in ["flags", "db", "multi", "qbuf", "events", "cmd", "user", "redir", "resp"] {
        assert_eq!(value(&ours, name), value(&theirs, name), "{name}");
    }
}

/// Starts a node and a Redis server, both without data.
pub(super) fn node_and_redis() -> (Nodes, u16, Process) {
    let nodes = Nodes::start(1);
    let port = free_ports(1)[0];
    let mut redis = Command::new("redis-server");
    redis.args(["--port", &port.to_string(), "--save", "", "--appendonly", "no"]);
    redis.args(["--enable-debug-command", "local"]);
    redis.current_dir(nodes.data.path());
    let redis = Process::spawn(redis);
    wait_until("a Redis", || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok());
    (nodes, port, redis)
}

#[test]
fn random_commands_are_answered_like_in_redis() {
    if !installed("redis-server") {
        return;
    }
    let count = std::env::var("QUORATE_DIFFERENTIAL").ok();
    let count = count.map_or(COMMANDS, |text| text.parse().expect("a number of commands"));
    let (nodes, port, _redis) = node_and_redis();
    let (mut differ, mut asked, mut explained) = (Vec::new(), 0, 0);
    for (seed, version) in [(1, "2"), (2, "3")] {
        let mut servers = [Server::connect(nodes.ports[0]), Server::connect(port)];
        for server in &mut servers {
            server.send(&request(&[b"HELLO".to_vec(), version.into()]));
            server.reply();
        }
        let mut generator = Generator(Rng::new(seed));
        for _ in 0..count / 2 / PIPELINE {
            let commands: Vec<_> = (0..PIPELINE).map(|_| generator.words()).collect();
            let bytes = commands.iter().flat_map(|words| request(words)).collect::<Vec<u8>>();
            servers.iter_mut().for_each(|server| server.send(&bytes));
            for words in &commands {
                asked += 1;
                let [ours, theirs] = servers.each_mut().map(Server::reply);
                if ours != theirs && documented(words, &ours, &theirs).is_some() {
                    explained += 1;
                } else if ours != theirs {
                    let words: Vec<String> =
                        words.iter().map(|w| w.escape_ascii().to_string()).collect();
                    let (ours, theirs) = (ours.escape_ascii(), theirs.escape_ascii());
                    differ.push(format!("{words:?}\n    ours  {ours}\n    Redis {theirs}"));
                }
            }
        }
    }
    let shown = differ.iter().take(20).cloned().collect::<Vec<String>>().join("\n");
    assert!(differ.is_empty(), "{} of {asked} replies differ:\n{shown}", differ.len());
    println!("{asked} replies, {explained} of which differ for a documented reason");
    assert!(explained * 20 < asked, "differences are the exception");
}

mod slow {
    use super::*;

    #[test]
    fn users_are_changed_and_their_rules_enforced_like_in_redis() {
        answered_like_in_redis(ABOUT_USERS);
    }
}
