//! The load generator: one thread with an event loop and many connections.
//!
//! Closed loop: each connection keeps its pipeline full. A slow reply delays the requests after it, and latency is
//! measured from the write to the socket. Open loop: request i is due at i / rate, whatever happened before, and
//! latency is measured from then, even if the request is sent later. Requests that were due but never sent are counted.
//!
//! No request is retried. A lost connection is replaced, after a short pause, by one to the next node.

use std::{
    collections::VecDeque,
    io::{self, Read as _, Write as _},
    time::{Duration, Instant},
};

use client::{Stream, append_request};
use mio::{Events, Interest, Poll, Token, event::Event, net::TcpStream};

use super::{
    replies::{self, Reply},
    stats::Stats,
    subject::Subject,
    workload::{RequestKind, Requests, Workload},
};

/// How long a request may wait for its answer, unless `--timeout` says otherwise.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A round with a fixed number of requests ends early after this long without a success.
const GIVE_UP_AFTER: Duration = Duration::from_secs(10);
/// The pause before a connection is replaced.
const RECONNECT_AFTER: Duration = Duration::from_millis(100);
/// The longest that the event loop sleeps, and the interval between progress updates.
const TICK: Duration = Duration::from_millis(50);
/// epoll rounds up to milliseconds, so the last millisecond before a request is due is slept in steps.
const STEP: Duration = Duration::from_micros(50);
/// Maximum number of connections that are opened at once. It is below a server's listen backlog, beyond which
/// connecting takes a second.
const DIALS_MAX: usize = 100;
/// How long a round waits for a batch of connections to open before it begins anyway.
const DIAL_WAIT: Duration = Duration::from_secs(1);
const EVENTS_MAX: usize = 1024;
const READ_SIZE: usize = 64 * 1024;

#[derive(Clone, Copy, Debug)]
pub(super) struct LoadOptions {
    pub(super) clients: u64,
    /// Maximum number of unanswered requests on one connection.
    pub(super) pipeline: usize,
    /// Requests per second of all connections together. `None` means a closed loop.
    pub(super) rate: Option<f64>,
    /// If set, each batch of requests is followed by WAIT for this many replicas, and counts as done when WAIT is
    /// answered.
    pub(super) wait: Option<u8>,
    pub(super) end: End,
}

/// When a round ends.
#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    After(Duration),
    /// When every key has been given its initial value.
    Filled,
    Requests(u64),
}

/// Runs one round. `progress` is called about every [`TICK`].
pub(super) fn run(
    workload: &Workload,
    load_options: LoadOptions,
    round: u64,
    subject: &Subject,
    progress: &mut dyn FnMut(&Stats, Duration),
) -> io::Result<Stats> {
    let begin = Instant::now();
    let connections = (0..load_options.clients).map(|number| Connection {
        number,
        node: number as usize % subject.nodes.len(),
        stream: None,
        dial_at: begin,
        ready: false,
        requests: Requests::new(workload, round, number),
        sent: 0,
        out: Vec::new(),
        input: Vec::new(),
        waiting: VecDeque::new(),
        answered: Vec::new(),
    });
    let mut load = Load {
        workload,
        load_options,
        subject,
        poll: Poll::new()?,
        connections: connections.collect(),
        stats: Stats::new(),
        begin,
        last: begin,
        buffer: vec![0; READ_SIZE],
    };
    load.connect()?;
    load.run(progress)?;
    Ok(load.stats)
}

struct Load<'p> {
    workload: &'p Workload,
    load_options: LoadOptions,
    subject: &'p Subject,
    poll: Poll,
    connections: Vec<Connection<'p>>,
    stats: Stats,
    begin: Instant,
    /// When the last request succeeded.
    last: Instant,
    buffer: Vec<u8>,
}

struct Connection<'p> {
    number: u64,
    /// The index in `Subject::nodes` of the node to connect to.
    node: usize,
    stream: Option<Stream<TcpStream>>,
    dial_at: Instant,
    /// Whether any AUTH, SELECT and WAIT have been answered, so that more requests may be sent.
    ready: bool,
    requests: Requests<'p>,
    sent: u64,
    out: Vec<u8>,
    input: Vec<u8>,
    /// Requests without an answer, in order.
    waiting: VecDeque<PendingRequest>,
    /// The kind and start time of each successful request that is not in the statistics yet.
    answered: Vec<(RequestKind, Instant)>,
}

#[derive(Clone, Copy)]
struct PendingRequest {
    /// `None` for AUTH, SELECT and WAIT, which are not measured.
    kind: Option<RequestKind>,
    /// The time from which the latency is measured.
    since: Instant,
    sent: Instant,
}

impl Load<'_> {
    /// Opens the connections before the round's clock starts. Those that fail or hang are handled during the round.
    fn connect(&mut self) -> io::Result<()> {
        let mut events = Events::with_capacity(EVENTS_MAX);
        for first in (0..self.connections.len()).step_by(DIALS_MAX) {
            let (some, now) =
                (first..self.connections.len().min(first + DIALS_MAX), Instant::now());
            some.clone().for_each(|at| self.dial(at, now));
            let is_opening = |connections: &[Connection<'_>]| {
                connections[some.clone()].iter().any(Connection::is_opening)
            };
            while is_opening(&self.connections) && now.elapsed() < DIAL_WAIT {
                self.sleep(&mut events, true)?;
                for event in &events {
                    self.on_event(event);
                    self.flush(event.token().0);
                }
            }
            if is_opening(&self.connections) {
                break;
            }
        }
        self.begin = Instant::now();
        self.last = self.begin;
        Ok(())
    }

    fn run(&mut self, progress: &mut dyn FnMut(&Stats, Duration)) -> io::Result<()> {
        let mut events = Events::with_capacity(EVENTS_MAX);
        let mut tick_at = self.begin;
        loop {
            let now = Instant::now();
            let is_finished = self.is_finished(now);
            if is_finished
                && self.connections.iter().all(|connection| connection.waiting.is_empty())
            {
                break;
            }
            // In a closed loop only an answer makes room for a request.
            if self.load_options.rate.is_some() || now >= tick_at {
                (0..self.connections.len()).for_each(|at| self.issue(at, now, is_finished));
            }
            if now >= tick_at {
                progress(&self.stats, now - self.begin);
                tick_at = now + TICK;
                self.time_out(now);
            }
            self.sleep(&mut events, is_finished)?;
            for event in &events {
                self.on_event(event);
                self.issue(event.token().0, Instant::now(), is_finished);
            }
        }
        self.finish();
        Ok(())
    }

    fn is_finished(&self, now: Instant) -> bool {
        match self.load_options.end {
            End::After(time) => now >= self.begin + time,
            End::Filled | End::Requests(_) => {
                // Without this timeout the round would never end if the server is gone.
                self.last + GIVE_UP_AFTER <= now
                    || self.connections.iter().all(|connection| self.due(connection).is_none())
            }
        }
    }

    /// Returns when the next request of a connection is due, or `None` if it has sent all its requests.
    fn due(&self, connection: &Connection<'_>) -> Option<Instant> {
        let clients = self.load_options.clients;
        let number = connection.number + connection.sent * clients;
        match self.load_options.end {
            End::Filled if number >= self.workload.keys => return None,
            End::Requests(count) if number >= count => return None,
            End::After(_) | End::Filled | End::Requests(_) => {}
        }
        Some(match self.load_options.rate {
            Some(rate) => self.begin + Duration::from_secs_f64(number as f64 / rate),
            None => self.begin,
        })
    }

    /// Sends the requests of a connection that are due and have room in its pipeline.
    fn issue(&mut self, at: usize, now: Instant, is_finished: bool) {
        if self.connections[at].stream.is_none()
            && now >= self.connections[at].dial_at
            && !is_finished
        {
            self.dial(at, now);
        }
        let end = match self.load_options.end {
            End::After(time) => now.min(self.begin + time),
            End::Filled | End::Requests(_) => now,
        };
        let sent = self.connections[at].sent;
        while !is_finished && self.connections[at].has_room(self.load_options.pipeline) {
            let Some(due) = self.due(&self.connections[at]).filter(|due| *due <= end) else {
                break;
            };
            let connection = &mut self.connections[at];
            let kind = match self.load_options.end {
                End::Filled => {
                    let number = connection.number + connection.sent * self.load_options.clients;
                    connection.requests.fill(number, &mut connection.out);
                    RequestKind::Write
                }
                End::After(_) | End::Requests(_) => connection.requests.next(&mut connection.out),
            };
            connection.sent += 1;
            let since = if self.load_options.rate.is_some() { due } else { now };
            connection.waiting.push_back(PendingRequest { kind: Some(kind), since, sent: now });
        }
        let connection = &mut self.connections[at];
        if let Some(replicas) = self.load_options.wait.filter(|_| connection.sent > sent) {
            append_request(&["WAIT", &replicas.to_string(), "0"], &mut connection.out);
            connection.waiting.push_back(PendingRequest { kind: None, since: now, sent: now });
            connection.ready = false;
        }
        self.flush(at);
    }

    fn dial(&mut self, at: usize, now: Instant) {
        let connection = &mut self.connections[at];
        let (host, address) = &self.subject.nodes[connection.node];
        let stream = TcpStream::connect(*address).and_then(|mut stream| {
            // If this fails, the connection is only slower.
            let _ = stream.set_nodelay(true);
            let interests = Interest::READABLE | Interest::WRITABLE;
            self.poll.registry().register(&mut stream, Token(at), interests)?;
            Stream::new(stream, host, self.subject.options.tls())
        });
        match stream {
            Ok(stream) => {
                connection.stream = Some(stream);
                let opening = PendingRequest { kind: None, since: now, sent: now };
                if let Some(words) = self.subject.options.auth_request() {
                    append_request(&words, &mut connection.out);
                    connection.waiting.push_back(opening);
                }
                append_request(&["SELECT", &self.subject.db], &mut connection.out);
                connection.waiting.push_back(opening);
            }
            Err(error) => self.reconnect(at, &error.to_string()),
        }
    }

    fn flush(&mut self, at: usize) {
        let connection = &mut self.connections[at];
        let Some(stream) = &mut connection.stream else { return };
        while !connection.out.is_empty() {
            match stream.write(&connection.out) {
                Ok(size) => _ = connection.out.drain(..size),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The socket's buffer is full, or it is not connected yet. An event will follow.
                Err(error) if must_wait(&error) => return,
                Err(error) => return self.reconnect(at, &error.to_string()),
            }
        }
        // TLS has a buffer of its own.
        match stream.flush() {
            Err(error) if !must_wait(&error) => self.reconnect(at, &error.to_string()),
            Ok(()) | Err(_) => {}
        }
    }

    fn on_event(&mut self, event: &Event) {
        let at = event.token().0;
        let Some(connection) = self.connections.get_mut(at) else { return };
        let Some(stream) = connection.stream.as_mut().map(Stream::socket) else { return };
        if event.is_error()
            && let Ok(Some(error)) | Err(error) = stream.take_error()
        {
            return self.reconnect(at, &error.to_string());
        }
        if event.is_readable() {
            self.read(at, event.is_read_closed());
        }
    }

    fn read(&mut self, at: usize, closed: bool) {
        loop {
            let connection = &mut self.connections[at];
            let Some(stream) = &mut connection.stream else { return };
            match stream.read(&mut self.buffer) {
                Ok(0) => return self.reconnect(at, "the connection was closed"),
                Ok(size) => {
                    // After a short read the socket is empty, which saves the read that would return `WouldBlock`.
                    let drained = size < READ_SIZE && !closed && matches!(stream, Stream::Plain(_));
                    connection.input.extend_from_slice(&self.buffer[..size]);
                    if let Err(why) = self.take_replies(at) {
                        return self.reconnect(at, &why);
                    }
                    if drained {
                        return;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if must_wait(&error) => return,
                Err(error) => return self.reconnect(at, &error.to_string()),
            }
        }
    }

    fn take_replies(&mut self, at: usize) -> Result<(), String> {
        let now = Instant::now();
        let mut taken = 0;
        let connection = &mut self.connections[at];
        let broken = |()| "the reply is not in the Redis protocol".to_owned();
        while let Some((reply, size)) = replies::next(&connection.input[taken..]).map_err(broken)? {
            taken += size;
            let request = connection.waiting.pop_front().ok_or("a reply without a request")?;
            match (request.kind, reply) {
                (None, Reply::Error(error)) => {
                    let command = match connection.is_opening() {
                        true => "AUTH",
                        false if connection.answered.is_empty() => "SELECT",
                        false => "WAIT",
                    };
                    return Err(format!("{command}: {error}"));
                }
                (None, _) => connection.ready = !connection.is_opening(),
                (Some(_), Reply::Error(error)) => self.stats.fail(&error),
                (Some(kind), reply) => {
                    self.stats.misses += u64::from(reply == Reply::Null);
                    connection.answered.push((kind, request.since));
                }
            }
        }
        if connection.ready && !connection.answered.is_empty() {
            for alike in connection.answered.chunk_by(|one, next| one == next) {
                let (kind, since) = alike[0];
                self.stats.succeed(kind, now - since, alike.len() as u64);
            }
            connection.answered.clear();
            self.stats.pause = self.stats.pause.max(now - self.last);
            self.last = now;
        }
        connection.input.drain(..taken);
        Ok(())
    }

    /// Closes a connection, counts its pending requests as failed, and schedules a connection to the next node.
    fn reconnect(&mut self, at: usize, why: &str) {
        let connection = &mut self.connections[at];
        let unanswered = connection.waiting.iter().filter(|request| request.kind.is_some()).count();
        let unanswered = unanswered + connection.answered.drain(..).count();
        if unanswered == 0 {
            self.stats.fail(&format!("no connection: {why}"));
        }
        self.stats.fail_times(&format!("no answer: {why}"), unanswered as u64);
        if let Some(mut stream) = connection.stream.take() {
            // Dropping the stream closes it in any case.
            let _ = self.poll.registry().deregister(stream.socket());
        }
        connection.waiting.clear();
        connection.out.clear();
        connection.input.clear();
        connection.ready = false;
        connection.node = (connection.node + 1) % self.subject.nodes.len();
        connection.dial_at = Instant::now() + RECONNECT_AFTER;
    }

    /// Closes the connections that have waited too long for a reply.
    fn time_out(&mut self, now: Instant) {
        let timeout = self.subject.options.timeout().unwrap_or(TIMEOUT);
        for at in 0..self.connections.len() {
            let oldest = self.connections[at].waiting.front().map(|request| request.sent);
            if oldest.is_some_and(|sent| sent + timeout <= now) {
                self.reconnect(at, &format!("none within {} s", timeout.as_secs_f64()));
            }
        }
    }

    /// Waits for events, at most until the next request is due.
    fn sleep(&mut self, events: &mut Events, is_finished: bool) -> io::Result<()> {
        let now = Instant::now();
        let mut timeout = TICK;
        if !is_finished {
            if let End::After(time) = self.load_options.end {
                timeout = timeout.min((self.begin + time).saturating_duration_since(now));
            }
            let room =
                |connection: &&Connection<'_>| connection.has_room(self.load_options.pipeline);
            let due = || {
                self.connections
                    .iter()
                    .filter(room)
                    .filter_map(|connection| self.due(connection))
                    .min()
            };
            if let Some(due) = self.load_options.rate.and_then(|_| due()) {
                timeout = timeout.min(due.saturating_duration_since(now));
            }
        }
        let whole = Duration::from_millis(timeout.as_millis() as u64);
        if whole.is_zero() && !timeout.is_zero() {
            std::thread::sleep(timeout.min(STEP));
        }
        match self.poll.poll(events, Some(whole)) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn finish(&mut self) {
        let now = Instant::now();
        self.stats.elapsed = match self.load_options.end {
            End::After(time) => time.max(self.last - self.begin),
            End::Filled | End::Requests(_) => now - self.begin,
        };
        let end = self.begin + self.stats.elapsed;
        self.stats.pause = self.stats.pause.max(end.saturating_duration_since(self.last));
        if let (Some(rate), End::After(time)) = (self.load_options.rate, self.load_options.end) {
            let due = (time.as_secs_f64() * rate) as u64;
            let sent: u64 = self.connections.iter().map(|connection| connection.sent).sum();
            self.stats.unsent = due.saturating_sub(sent);
        }
    }
}

impl Connection<'_> {
    /// Returns whether an AUTH, SELECT or WAIT is still unanswered. SELECT is sent after AUTH.
    fn is_opening(&self) -> bool {
        self.waiting.iter().any(|request| request.kind.is_none())
    }

    fn has_room(&self, pipeline: usize) -> bool {
        self.stream.is_some() && self.ready && self.waiting.len() < pipeline
    }
}

fn must_wait(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotConnected | io::ErrorKind::WouldBlock)
}
