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
    net::SocketAddr,
    time::{Duration, Instant},
};

use mio::{Events, Interest, Poll, Token, event::Event, net::TcpStream};

use super::{
    replies::{self, Reply},
    stats::Tally,
    workload::{Kind, Plan, Requests},
};
use crate::cli::client::{Access, Stream, append_request};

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
pub(super) struct Pressure {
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

#[derive(Clone, Copy)]
pub(super) struct Server<'p> {
    /// The host and the address of each node.
    pub(super) nodes: &'p [(String, SocketAddr)],
    pub(super) access: &'p Access,
    pub(super) db: &'p str,
}

/// Runs one round. `progress` is called about every [`TICK`].
pub(super) fn run(
    plan: &Plan,
    pressure: Pressure,
    round: u64,
    server: Server<'_>,
    progress: &mut dyn FnMut(&Tally, Duration),
) -> io::Result<Tally> {
    let begin = Instant::now();
    let links = (0..pressure.clients).map(|number| Link {
        number,
        node: number as usize % server.nodes.len(),
        stream: None,
        dial_at: begin,
        ready: false,
        requests: Requests::new(plan, round, number),
        sent: 0,
        out: Vec::new(),
        input: Vec::new(),
        waiting: VecDeque::new(),
        answered: Vec::new(),
    });
    let mut load = Load {
        plan,
        pressure,
        server,
        poll: Poll::new()?,
        links: links.collect(),
        tally: Tally::new(),
        begin,
        last: begin,
        buffer: vec![0; READ_SIZE],
    };
    load.connect()?;
    load.run(progress)?;
    Ok(load.tally)
}

struct Load<'p> {
    plan: &'p Plan,
    pressure: Pressure,
    server: Server<'p>,
    poll: Poll,
    links: Vec<Link<'p>>,
    tally: Tally,
    begin: Instant,
    /// When the last request succeeded.
    last: Instant,
    buffer: Vec<u8>,
}

struct Link<'p> {
    number: u64,
    /// The index in `Server::nodes` of the node to connect to.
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
    waiting: VecDeque<Waiting>,
    /// The kind and start time of each successful request that is not in the tally yet.
    answered: Vec<(Kind, Instant)>,
}

#[derive(Clone, Copy)]
struct Waiting {
    /// `None` for AUTH, SELECT and WAIT, which are not measured.
    kind: Option<Kind>,
    /// The time from which the latency is measured.
    since: Instant,
    sent: Instant,
}

impl Load<'_> {
    /// Opens the connections before the round's clock starts. Those that fail or hang are handled during the round.
    fn connect(&mut self) -> io::Result<()> {
        let mut events = Events::with_capacity(EVENTS_MAX);
        for first in (0..self.links.len()).step_by(DIALS_MAX) {
            let (some, now) = (first..self.links.len().min(first + DIALS_MAX), Instant::now());
            some.clone().for_each(|at| self.dial(at, now));
            let is_opening = |links: &[Link<'_>]| links[some.clone()].iter().any(Link::is_opening);
            while is_opening(&self.links) && now.elapsed() < DIAL_WAIT {
                self.sleep(&mut events, true)?;
                for event in &events {
                    self.on_event(event);
                    self.flush(event.token().0);
                }
            }
            if is_opening(&self.links) {
                break;
            }
        }
        self.begin = Instant::now();
        self.last = self.begin;
        Ok(())
    }

    fn run(&mut self, progress: &mut dyn FnMut(&Tally, Duration)) -> io::Result<()> {
        let mut events = Events::with_capacity(EVENTS_MAX);
        let mut tick_at = self.begin;
        loop {
            let now = Instant::now();
            let over = self.is_over(now);
            if over && self.links.iter().all(|link| link.waiting.is_empty()) {
                break;
            }
            // In a closed loop only an answer makes room for a request.
            if self.pressure.rate.is_some() || now >= tick_at {
                (0..self.links.len()).for_each(|at| self.issue(at, now, over));
            }
            if now >= tick_at {
                progress(&self.tally, now - self.begin);
                tick_at = now + TICK;
                self.time_out(now);
            }
            self.sleep(&mut events, over)?;
            for event in &events {
                self.on_event(event);
                self.issue(event.token().0, Instant::now(), over);
            }
        }
        self.finish();
        Ok(())
    }

    fn is_over(&self, now: Instant) -> bool {
        match self.pressure.end {
            End::After(time) => now >= self.begin + time,
            End::Filled | End::Requests(_) => {
                // Without this timeout the round would never end if the server is gone.
                self.last + GIVE_UP_AFTER <= now
                    || self.links.iter().all(|link| self.due(link).is_none())
            }
        }
    }

    /// Returns when the next request of a link is due, or `None` if the link has sent all its requests.
    fn due(&self, link: &Link<'_>) -> Option<Instant> {
        let clients = self.pressure.clients;
        let number = link.number + link.sent * clients;
        match self.pressure.end {
            End::Filled if number >= self.plan.keys => return None,
            End::Requests(count) if number >= count => return None,
            End::After(_) | End::Filled | End::Requests(_) => {}
        }
        Some(match self.pressure.rate {
            Some(rate) => self.begin + Duration::from_secs_f64(number as f64 / rate),
            None => self.begin,
        })
    }

    /// Sends the requests of a link that are due and have room in its pipeline.
    fn issue(&mut self, at: usize, now: Instant, over: bool) {
        if self.links[at].stream.is_none() && now >= self.links[at].dial_at && !over {
            self.dial(at, now);
        }
        let end = match self.pressure.end {
            End::After(time) => now.min(self.begin + time),
            End::Filled | End::Requests(_) => now,
        };
        let sent = self.links[at].sent;
        while !over && self.links[at].has_room(self.pressure.pipeline) {
            let Some(due) = self.due(&self.links[at]).filter(|due| *due <= end) else { break };
            let link = &mut self.links[at];
            let kind = match self.pressure.end {
                End::Filled => {
                    let number = link.number + link.sent * self.pressure.clients;
                    link.requests.fill(number, &mut link.out);
                    Kind::Write
                }
                End::After(_) | End::Requests(_) => link.requests.next(&mut link.out),
            };
            link.sent += 1;
            let since = if self.pressure.rate.is_some() { due } else { now };
            link.waiting.push_back(Waiting { kind: Some(kind), since, sent: now });
        }
        let link = &mut self.links[at];
        if let Some(replicas) = self.pressure.wait.filter(|_| link.sent > sent) {
            append_request(&["WAIT", &replicas.to_string(), "0"], &mut link.out);
            link.waiting.push_back(Waiting { kind: None, since: now, sent: now });
            link.ready = false;
        }
        self.flush(at);
    }

    fn dial(&mut self, at: usize, now: Instant) {
        let link = &mut self.links[at];
        let (host, address) = &self.server.nodes[link.node];
        let stream = TcpStream::connect(*address).and_then(|mut stream| {
            // If this fails, the connection is only slower.
            let _ = stream.set_nodelay(true);
            let interests = Interest::READABLE | Interest::WRITABLE;
            self.poll.registry().register(&mut stream, Token(at), interests)?;
            Stream::new(stream, host, self.server.access.tls())
        });
        match stream {
            Ok(stream) => {
                link.stream = Some(stream);
                let opening = Waiting { kind: None, since: now, sent: now };
                if let Some(words) = self.server.access.login() {
                    append_request(&words, &mut link.out);
                    link.waiting.push_back(opening);
                }
                append_request(&["SELECT", self.server.db], &mut link.out);
                link.waiting.push_back(opening);
            }
            Err(error) => self.lose(at, &error.to_string()),
        }
    }

    fn flush(&mut self, at: usize) {
        let link = &mut self.links[at];
        let Some(stream) = &mut link.stream else { return };
        while !link.out.is_empty() {
            match stream.write(&link.out) {
                Ok(size) => _ = link.out.drain(..size),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The socket's buffer is full, or it is not connected yet. An event will follow.
                Err(error) if is_for_later(&error) => return,
                Err(error) => return self.lose(at, &error.to_string()),
            }
        }
        // TLS has a buffer of its own.
        match stream.flush() {
            Err(error) if !is_for_later(&error) => self.lose(at, &error.to_string()),
            Ok(()) | Err(_) => {}
        }
    }

    fn on_event(&mut self, event: &Event) {
        let at = event.token().0;
        let Some(link) = self.links.get_mut(at) else { return };
        let Some(stream) = link.stream.as_mut().map(Stream::socket) else { return };
        if event.is_error()
            && let Ok(Some(error)) | Err(error) = stream.take_error()
        {
            return self.lose(at, &error.to_string());
        }
        if event.is_readable() {
            self.read(at, event.is_read_closed());
        }
    }

    fn read(&mut self, at: usize, closed: bool) {
        loop {
            let link = &mut self.links[at];
            let Some(stream) = &mut link.stream else { return };
            match stream.read(&mut self.buffer) {
                Ok(0) => return self.lose(at, "the connection was closed"),
                Ok(size) => {
                    // After a short read the socket is empty, which saves the read that would return `WouldBlock`.
                    let drained = size < READ_SIZE && !closed && matches!(stream, Stream::Plain(_));
                    link.input.extend_from_slice(&self.buffer[..size]);
                    if let Err(why) = self.take_replies(at) {
                        return self.lose(at, &why);
                    }
                    if drained {
                        return;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if is_for_later(&error) => return,
                Err(error) => return self.lose(at, &error.to_string()),
            }
        }
    }

    fn take_replies(&mut self, at: usize) -> Result<(), String> {
        let now = Instant::now();
        let mut taken = 0;
        let link = &mut self.links[at];
        let broken = |()| "the answer is not in the Redis protocol".to_owned();
        while let Some((reply, size)) = replies::next(&link.input[taken..]).map_err(broken)? {
            taken += size;
            let request = link.waiting.pop_front().ok_or("an answer without a request")?;
            match (request.kind, reply) {
                (None, Reply::Error(error)) => {
                    let command = match link.is_opening() {
                        true => "AUTH",
                        false if link.answered.is_empty() => "SELECT",
                        false => "WAIT",
                    };
                    return Err(format!("{command}: {error}"));
                }
                (None, _) => link.ready = !link.is_opening(),
                (Some(_), Reply::Error(error)) => self.tally.fail(&error),
                (Some(kind), reply) => {
                    self.tally.misses += u64::from(reply == Reply::Null);
                    link.answered.push((kind, request.since));
                }
            }
        }
        if link.ready && !link.answered.is_empty() {
            for alike in link.answered.chunk_by(|one, next| one == next) {
                let (kind, since) = alike[0];
                self.tally.succeed(kind, now - since, alike.len() as u64);
            }
            link.answered.clear();
            self.tally.pause = self.tally.pause.max(now - self.last);
            self.last = now;
        }
        link.input.drain(..taken);
        Ok(())
    }

    /// Closes the connection of a link, counts its pending requests as failed, and schedules a connection to the next
    /// node.
    fn lose(&mut self, at: usize, why: &str) {
        let link = &mut self.links[at];
        let unanswered = link.waiting.iter().filter(|request| request.kind.is_some()).count();
        let unanswered = unanswered + link.answered.drain(..).count();
        if unanswered == 0 {
            self.tally.fail(&format!("no connection: {why}"));
        }
        self.tally.fail_times(&format!("no answer: {why}"), unanswered as u64);
        if let Some(mut stream) = link.stream.take() {
            // Dropping the stream closes it in any case.
            let _ = self.poll.registry().deregister(stream.socket());
        }
        link.waiting.clear();
        link.out.clear();
        link.input.clear();
        link.ready = false;
        link.node = (link.node + 1) % self.server.nodes.len();
        link.dial_at = Instant::now() + RECONNECT_AFTER;
    }

    /// Closes the connections that have waited too long for a reply.
    fn time_out(&mut self, now: Instant) {
        let timeout = self.server.access.timeout().unwrap_or(TIMEOUT);
        for at in 0..self.links.len() {
            let oldest = self.links[at].waiting.front().map(|request| request.sent);
            if oldest.is_some_and(|sent| sent + timeout <= now) {
                self.lose(at, &format!("none within {} s", timeout.as_secs_f64()));
            }
        }
    }

    /// Waits for events, at most until the next request is due.
    fn sleep(&mut self, events: &mut Events, over: bool) -> io::Result<()> {
        let now = Instant::now();
        let mut timeout = TICK;
        if !over {
            if let End::After(time) = self.pressure.end {
                timeout = timeout.min((self.begin + time).saturating_duration_since(now));
            }
            let room = |link: &&Link<'_>| link.has_room(self.pressure.pipeline);
            let due = || self.links.iter().filter(room).filter_map(|link| self.due(link)).min();
            if let Some(due) = self.pressure.rate.and_then(|_| due()) {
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
        self.tally.elapsed = match self.pressure.end {
            End::After(time) => time.max(self.last - self.begin),
            End::Filled | End::Requests(_) => now - self.begin,
        };
        let end = self.begin + self.tally.elapsed;
        self.tally.pause = self.tally.pause.max(end.saturating_duration_since(self.last));
        if let (Some(rate), End::After(time)) = (self.pressure.rate, self.pressure.end) {
            let due = (time.as_secs_f64() * rate) as u64;
            let sent: u64 = self.links.iter().map(|link| link.sent).sum();
            self.tally.unsent = due.saturating_sub(sent);
        }
    }
}

impl Link<'_> {
    /// Returns whether an AUTH, SELECT or WAIT is still unanswered. SELECT is sent after AUTH.
    fn is_opening(&self) -> bool {
        self.waiting.iter().any(|request| request.kind.is_none())
    }

    fn has_room(&self, pipeline: usize) -> bool {
        self.stream.is_some() && self.ready && self.waiting.len() < pipeline
    }
}

fn is_for_later(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotConnected | io::ErrorKind::WouldBlock)
}
