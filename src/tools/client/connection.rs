//! A blocking connection to a node, or to another server that speaks RESP. It uses RESP3 if the server does, and logs
//! in before the first request. No request is sent twice, because after a lost connection it is unknown whether the
//! first attempt took effect. Every wait has a timeout.

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    net::SocketAddr,
    time::Duration,
};

use base::proto::{TOOL_NAME, append_header};
use tool::{
    output::{escape_controls, warn},
    runtime::Socket,
};

use crate::{
    options::ConnectOptions,
    stream::Stream,
    target::Target,
    timeout::{describe, is_timeout, timeout_error},
    value::Value,
};

/// How long a server may take to accept a connection and to answer the login, unless `--timeout` says otherwise.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The beginnings of the errors with which a server rejects a new connection.
const REJECTIONS: [&str; 3] =
    ["DENIED ", "ERR max number of clients", "ERR this node speaks TLS only"];

pub struct Connection {
    reader: BufReader<Stream<Box<dyn Socket>>>,
    /// The timeout of each read and write.
    timeout: Duration,
    /// The server's name, from its reply to HELLO.
    pub server: Option<String>,
    /// A message for the user, if the server refused the password or requires one.
    pub refusal: Option<String>,
    /// A message for the user, if the server did not check the password, for example because it was loading its data.
    /// The connection is then not logged in, and a later one may be.
    pub unavailable: Option<String>,
}

impl Connection {
    /// Connects and logs in. `timeout` applies to each later read and write, unless `options` has its own. It also
    /// applies to the login for a server that is [required](ConnectOptions::required).
    pub fn open(
        target: &Target,
        options: &ConnectOptions,
        resp3: bool,
        timeout: Duration,
    ) -> io::Result<Self> {
        let options = &*options.current(target)?;
        let first = options.timeout().unwrap_or_else(|| timeout.min(CONNECT_TIMEOUT));
        let socket = options.dial(target, first)?;
        let mut connection = match Self::log_in(socket, target, options, resp3, first) {
            Err(error)
                if is_timeout(&error) && options.is_required() && options.timeout().is_none() =>
            {
                let seconds = timeout.as_secs();
                warn(format_args!(
                    "{target}: {error}; it may be busy, so waiting for up to {seconds} s"
                ));
                Self::log_in(options.dial(target, first)?, target, options, resp3, timeout)?
            }
            connection => connection?,
        };
        connection.set_timeout(options.timeout().unwrap_or(timeout))?;
        Ok(connection)
    }

    fn log_in(
        socket: Box<dyn Socket>,
        target: &Target,
        options: &ConnectOptions,
        resp3: bool,
        timeout: Duration,
    ) -> io::Result<Self> {
        let mut connection = Self::handshake(socket, target, options, timeout)?;
        connection.authenticate(options, resp3).map_err(|error| match error.kind() {
            io::ErrorKind::ConnectionReset | io::ErrorKind::UnexpectedEof
                if options.tls().is_none() =>
            {
                let text = "the server closed the connection without an answer; if it speaks only TLS, use --tls";
                io::Error::new(error.kind(), text)
            }
            _ => error,
        })?;
        Ok(connection)
    }

    /// Like `open` with RESP3, but fails unless the client is logged in.
    pub fn connect(
        target: &Target,
        options: &ConnectOptions,
        timeout: Duration,
    ) -> io::Result<Self> {
        let mut connection = Self::open(target, options, true, timeout)?;
        match connection.refusal.take().or_else(|| connection.unavailable.take()) {
            Some(why) => Err(io::Error::other(why)),
            None => Ok(connection),
        }
    }

    fn handshake(
        socket: Box<dyn Socket>,
        target: &Target,
        options: &ConnectOptions,
        timeout: Duration,
    ) -> io::Result<Self> {
        // The TLS options are still needed for other nodes, which are reached over TCP.
        let tls = options.tls().filter(|_| target.unix_socket.is_none());
        let stream = Stream::new(socket, &target.host, tls)?;
        let reader = BufReader::new(stream);
        let mut connection =
            Self { reader, timeout, server: None, refusal: None, unavailable: None };
        connection.set_timeout(timeout)?;
        // An empty write performs the TLS handshake.
        connection.send(&[]).map_err(|error| match error.kind() {
            io::ErrorKind::TimedOut => {
                let advice = "if it has no TLS at this port, leave out --tls";
                io::Error::new(error.kind(), format!("{error} to the TLS handshake ({advice})"))
            }
            io::ErrorKind::ConnectionReset | io::ErrorKind::UnexpectedEof => io::Error::other(
                "it did not answer the TLS handshake; if it has no TLS at this port, leave out --tls",
            ),
            _ => error,
        })?;
        Ok(connection)
    }

    /// Sets the timeout of each later read and write.
    pub fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.timeout = timeout;
        self.reader.get_mut().socket().set_timeout(timeout)
    }

    fn authenticate(&mut self, options: &ConnectOptions, resp3: bool) -> io::Result<()> {
        if let Some(words) = options.auth_request()
            && let Value::Error(error) = self.call_first(&words)?
        {
            if !is_about_password(&error) {
                let why = describe_unavailable(&error, words.last().copied().unwrap_or_default());
                // A server that rejects the connection has closed it by now.
                self.hello(resp3).map_err(|_| io::Error::other(why.clone()))?;
                self.unavailable = Some(why);
                return Ok(());
            }
            // An "unknown command" error quotes the arguments, which include the password.
            let is_unknown = error.starts_with("ERR unknown command");
            let error = if is_unknown { "the server has no command AUTH" } else { &error };
            self.refusal = Some(format!("the password was refused: {error}"));
        }
        let hello = self.hello(resp3)?;
        if self.refusal.is_none() && hello.error().is_some_and(|error| error.starts_with("NOAUTH"))
        {
            self.refusal = Some(
                "the server asks for a password; give it with --askpass, --password-file or the variable \
                 QUORATE_PASSWORD, and a user with --user"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Negotiates the protocol version with HELLO, and returns the reply.
    pub fn hello(&mut self, resp3: bool) -> io::Result<Value> {
        let version: &[u8] = if resp3 { b"3" } else { b"2" };
        // Old servers answer HELLO with an error, and then speak RESP2.
        let hello = self.call_first(&[&b"HELLO"[..], version, b"SETNAME", TOOL_NAME.as_bytes()])?;
        let server = hello.field("server").and_then(Value::text);
        self.server = server.map(|name| String::from_utf8_lossy(name).into_owned());
        Ok(hello)
    }

    /// The server's address.
    pub fn address(&mut self) -> io::Result<SocketAddr> {
        self.reader.get_mut().socket().peer_address()
    }

    /// Sends one of the opening requests, AUTH or HELLO. Fails if the reply rejects the connection.
    fn call_first<W: AsRef<[u8]>>(&mut self, words: &[W]) -> io::Result<Value> {
        let reply = self.call(words)?;
        let why = reply.error().filter(|why| REJECTIONS.iter().any(|start| why.starts_with(start)));
        why.map_or(Ok(()), |why| Err(io::Error::other(why.to_owned())))?;
        Ok(reply)
    }

    /// Sends a request and waits for the answer.
    ///
    /// # Errors
    /// If the connection fails. Then the request may have taken effect.
    pub fn call<W: AsRef<[u8]>>(&mut self, words: &[W]) -> io::Result<Value> {
        let mut request = Vec::new();
        append_request(words, &mut request);
        // A server may refuse a request with an error and close before all of it is sent.
        let sent = self.send(&request);
        if sent.as_ref().is_err_and(is_timeout) {
            return Err(timeout_error(self.timeout));
        }
        let reply = self.read_reply();
        if reply.is_ok() { reply } else { sent.and(reply) }
    }

    /// Like `call`, but an error reply is a failure too.
    pub fn call_checked<W: AsRef<[u8]>>(&mut self, words: &[W]) -> io::Result<Value> {
        match self.call(words)? {
            Value::Error(why) => Err(io::Error::other(why)),
            reply => Ok(reply),
        }
    }

    /// Sends encoded requests.
    pub fn send(&mut self, requests: &[u8]) -> io::Result<()> {
        let stream = self.reader.get_mut();
        let sent = stream.write_all(requests).and_then(|()| stream.flush());
        sent.map_err(|error| describe(error, self.timeout))
    }

    /// Reads the next reply. Skips push messages, except the confirmations of SUBSCRIBE and related commands.
    pub fn read_reply(&mut self) -> io::Result<Value> {
        let is_confirmation =
            |kind: &Value| kind.text().is_some_and(|kind| kind.ends_with(b"subscribe"));
        loop {
            match self.read_message()? {
                Value::Push(words) if !words.first().is_some_and(is_confirmation) => {}
                value => return self.check_login(value),
            }
        }
    }

    /// Fails if a request was denied because the server had not checked the password. The caller then connects again,
    /// or reports that reason, and does not blame the password or the user's permissions.
    fn check_login(&self, reply: Value) -> io::Result<Value> {
        let is_denial = |error: &str| error.starts_with("NOAUTH") || error.starts_with("NOPERM");
        match &self.unavailable {
            Some(why) if reply.error().is_some_and(is_denial) => Err(io::Error::other(why.clone())),
            _ => Ok(reply),
        }
    }

    /// Reads the next reply in RESP2, which may be a string of any size.
    pub fn read_reply_of_any_size(&mut self) -> io::Result<Value> {
        Value::read_any_size(&mut self.reader).map_err(|error| describe(error, self.timeout))
    }

    /// Reads the next reply or push message.
    pub fn read_message(&mut self) -> io::Result<Value> {
        Value::read(&mut self.reader).map_err(|error| describe(error, self.timeout))
    }

    /// Returns the server's bytes, for a connection that carries something other than replies.
    pub fn input(&mut self) -> &mut impl io::BufRead {
        &mut self.reader
    }

    /// Waits until the server starts sending. After each timeout, `keep_waiting` decides whether to keep waiting.
    pub fn wait_while(&mut self, keep_waiting: impl Fn() -> bool) -> io::Result<()> {
        loop {
            match self.reader.fill_buf() {
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if is_timeout(&error) && keep_waiting() => {}
                Err(error) => return Err(describe(error, self.timeout)),
            }
        }
    }
}

/// Appends a request as RESP.
pub fn append_request<W: AsRef<[u8]>>(words: &[W], out: &mut Vec<u8>) {
    append_header(b'*', words.len() as u64, out);
    for word in words {
        let word = word.as_ref();
        append_header(b'$', word.len() as u64, out);
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// Whether an error reply to AUTH is about the credentials, so that the same login would fail again. Before WRONGPASS,
/// Redis said so in the text of an ERR, as proxies still do.
fn is_about_password(error: &str) -> bool {
    let error = error.to_ascii_lowercase();
    match error.split_once(' ').unwrap_or((&error, "")) {
        ("noauth" | "noperm" | "wrongpass", _) => true,
        ("err", text) => {
            ["auth", "credential", "password", "unknown command"].iter().any(|it| text.contains(it))
        }
        _ => false,
    }
}

/// Describes any other error reply to AUTH. Of one that quotes the password, only the code is shown.
fn describe_unavailable(error: &str, password: &str) -> String {
    let code = error.split(' ').next().unwrap_or_default();
    let shown = if error.contains(password) { code } else { error };
    format!("the server accepts no login now: {}", escape_controls(shown))
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, net::TcpListener, thread};

    use super::*;

    #[test]
    fn it_logs_in_and_skips_pushes() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("some port is free");
        let port = listener.local_addr().expect("it is bound").port();
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a client");
            let mut received = Vec::new();
            let replies: [&[u8]; 3] = [
                b"-ERR no password is set\r\n",
                b"%1\r\n$6\r\nserver\r\n$7\r\nquorate\r\n",
                b">1\r\n+news\r\n+PONG\r\n",
            ];
            let sizes = [b"*3\r\n$4\r\nAUTH\r\n$1\r\nu\r\n$1\r\np\r\n".len(), 54, 14];
            for (reply, size) in replies.into_iter().zip(sizes) {
                let mut request = vec![0; size];
                stream.read_exact(&mut request).expect("a request");
                received.extend(request);
                stream.write_all(reply).expect("it reads");
            }
            String::from_utf8(received).expect("requests are text here")
        });
        let target = Target::parse(&format!("127.0.0.1:{port}")).expect("an address");
        let options = ConnectOptions::with_password(Some("u".to_owned()), "p".to_owned());
        let timeout = Duration::from_secs(20);
        let mut connection =
            Connection::open(&target, &options, true, timeout).expect("it answers");
        assert_eq!(connection.server.as_deref(), Some("quorate"));
        assert_eq!(
            connection.refusal.as_deref(),
            Some("the password was refused: ERR no password is set")
        );
        assert_eq!(
            connection.call(&["PING"]).expect("an answer"),
            Value::Simple("PONG".to_owned())
        );
        let received = server.join().expect("it ends");
        let hello = "$5\r\nHELLO\r\n$1\r\n3\r\n$7\r\nSETNAME\r\n$12\r\nquorate-tool\r\n";
        assert!(received.ends_with(&format!("{hello}*1\r\n$4\r\nPING\r\n")), "{received}");
        connection.call(&["PING"]).expect_err("it has gone");
    }
}
