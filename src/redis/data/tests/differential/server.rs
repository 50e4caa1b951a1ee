//! A private `redis-server` for the test, on a Unix socket, and replies parsed into trees.

use std::{
    fmt, fs,
    io::{BufRead, BufReader, ErrorKind, Write as _},
    os::unix::net::UnixStream,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use crate::{host::Words, skip::skip};

pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reply {
    /// The reply's first line, followed by the body if it is a bulk string.
    pub(crate) bytes: Vec<u8>,
    pub(crate) items: Vec<Self>,
}

impl Reply {
    pub(crate) fn read(from: &mut impl BufRead) -> Self {
        let mut bytes = Vec::new();
        from.read_until(b'\n', &mut bytes).expect("a reply");
        let mut reply = Self { bytes, items: Vec::new() };
        match (reply.bytes[0], reply.number().and_then(|count| usize::try_from(count).ok())) {
            (b'$', Some(size)) => {
                let mut body = vec![0; size + 2];
                from.read_exact(&mut body).expect("a bulk string");
                reply.bytes.extend(body);
            }
            (b'*' | b'~', Some(count)) => reply.items.resize_with(count, || Self::read(from)),
            (b'%', Some(count)) => reply.items.resize_with(2 * count, || Self::read(from)),
            _ => {}
        }
        reply
    }

    pub(crate) fn number(&self) -> Option<i64> {
        str::from_utf8(&self.bytes[1..]).ok()?.trim_end().parse().ok()
    }

    /// Returns the contents of a bulk string, and nothing for other replies.
    pub(crate) fn body(&self) -> &[u8] {
        let body = self.bytes.splitn(2, |byte| *byte == b'\n').nth(1);
        body.and_then(|body| body.strip_suffix(b"\r\n")).unwrap_or_default()
    }

    pub(crate) fn starts_with(&self, text: &str) -> bool {
        self.bytes.starts_with(text.as_bytes())
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.150}", self.bytes.escape_ascii().to_string())?;
        self.items.iter().try_for_each(|item| item.fmt(f))
    }
}

/// A child process that is killed, and whose folder is removed, when this value is dropped.
struct Process {
    child: Child,
    folder: PathBuf,
}

impl Drop for Process {
    fn drop(&mut self) {
        drop((self.child.kill(), self.child.wait(), fs::remove_dir_all(&self.folder)));
    }
}

pub(crate) struct Server {
    stream: BufReader<UnixStream>,
    _process: Process,
}

impl Server {
    /// Starts a server. Returns `None` if Redis is not installed.
    pub(crate) fn start(name: &str) -> Option<Self> {
        Self::start_as("redis-server", name)
    }

    /// Like `start`, but requires Redis 8.8 or later.
    pub(crate) fn start_recent(name: &str) -> Option<Self> {
        let program =
            std::env::var("QUORATE_REDIS_SERVER").unwrap_or_else(|_| "redis-server".into());
        let mut server = Self::start_as(&program, name)?;
        let is_recent = !server.ask(&[crate::words("INCREX key UBOUND 0")]).starts_with("-");
        if !is_recent {
            skip(&format!("{program} is older than Redis 8.8"));
        }
        is_recent.then_some(server)
    }

    pub(crate) fn start_as(program: &str, name: &str) -> Option<Self> {
        let folder = std::env::temp_dir().join(format!("quorate-{}-{name}", std::process::id()));
        let (socket, mut command) = (folder.join("socket"), Command::new(program));
        fs::create_dir(&folder).expect("a new folder");
        command.args(["--port", "0", "--save", "", "--unixsocket"]).arg(&socket);
        let process = match command.current_dir(&folder).stdout(Stdio::null()).spawn() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                fs::remove_dir(folder).expect("an empty folder");
                skip(&format!("{program} is not installed"));
                return None;
            }
            child => Process { child: child.expect("a Redis"), folder },
        };
        let start = Instant::now();
        let stream = loop {
            match UnixStream::connect(&socket) {
                Ok(stream) => break stream,
                Err(error) => assert!(start.elapsed() < PATIENCE, "no Redis: {error}"),
            }
            std::thread::sleep(Duration::from_millis(5));
        };
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        Some(Self { stream: BufReader::new(stream), _process: process })
    }

    /// Sends requests, and returns the reply to the last one.
    pub(crate) fn ask(&mut self, requests: &[Words]) -> Reply {
        let mut bytes = Vec::new();
        for words in requests {
            bytes.extend(format!("*{}\r\n", words.len()).bytes());
            for word in words {
                bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
            }
        }
        self.stream.get_mut().write_all(&bytes).expect("an open connection");
        let mut replies: Vec<_> = requests.iter().map(|_| Reply::read(&mut self.stream)).collect();
        replies.pop().expect("a request")
    }
}
