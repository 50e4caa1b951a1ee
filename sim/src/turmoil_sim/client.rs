//! The simulated clients, each of which sends its part of the workload and records the replies.
//!
//! A client has one connection at a time, and abandons it if it fails or times out; requests without a reply have an
//! unknown outcome. A client skips steps that are too late, so every workload ends.

use std::{
    cell::{Cell, RefCell},
    io,
    rc::Rc,
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{sleep, timeout},
};
use turmoil::net::TcpStream;

use super::shared::{PORT, node_name, now_us};
use crate::{
    case::{Case, Step, Then},
    chance::Chance,
    dialect,
    history::{Entry, Outcome},
    trace::{EventKind, Trace},
};

const CONNECT: Duration = Duration::from_millis(1000);
/// The minimum timeout for replies. In this simulator an abandoned connection is closed gracefully, which also ends the
/// current line, so a partly sent request would become a complete one.
const TIMEOUT_MIN_MS: u64 = 3000;
/// A step that is overdue by more than this is skipped.
const LATE_MS: u64 = 2000;

pub(super) struct Client {
    pub(super) id: usize,
    pub(super) case: Rc<Case>,
    /// The requests and replies of all clients.
    pub(super) history: Rc<RefCell<Vec<Entry>>>,
    pub(super) trace: Rc<RefCell<Trace>>,
    /// Number of torn steps (those whose bytes were cut in two), over all clients.
    pub(super) torn: Rc<Cell<u64>>,
}

struct Session {
    node: usize,
    stream: TcpStream,
    /// Bytes that have been received but not decoded yet.
    received: Vec<u8>,
    /// The cursor returned by the last SCAN on this connection.
    cursor: u64,
}

impl Client {
    /// Sends the steps of this client.
    pub(super) async fn run(self) {
        let case = Rc::clone(&self.case);
        let mut chance = Chance::new(case.seed, "client cuts", self.id as u64);
        let mut session = None;
        for step in case.workload.steps.iter().filter(|step| step.client == self.id) {
            let now_ms = now_us() / 1000;
            if now_ms > step.at_ms + LATE_MS {
                continue;
            }
            sleep(Duration::from_millis(step.at_ms.saturating_sub(now_ms))).await;
            let open = match session.take().filter(|open: &Session| open.node == step.node) {
                Some(open) => Ok(open),
                None => self.connect(step.node).await,
            };
            if let Ok(mut open) = open
                && self.play(step, &mut open, &mut chance).await.is_ok()
            {
                session = Some(open);
            }
        }
    }

    async fn connect(&self, node: usize) -> io::Result<Session> {
        let stream = timeout(CONNECT, TcpStream::connect((node_name(node), PORT))).await??;
        let mut session = Session { node, stream, received: Vec::new(), cursor: 0 };
        let (dialect, db) = self.protocol_and_db();
        if db != 0 {
            let mut request = Vec::new();
            dialect::encode_select(dialect, db, &mut request);
            let selected = async {
                session.stream.write_all(&request).await?;
                loop {
                    if let Some((accepted, size)) =
                        dialect::decode_select(dialect, &session.received)
                    {
                        assert!(accepted, "SELECT was refused: {:?}", session.received);
                        session.received.drain(..size);
                        return Ok::<(), io::Error>(());
                    }
                    session.read().await?;
                }
            };
            timeout(self.timeout(), selected).await??;
        }
        Ok(session)
    }

    /// Sends the requests of a step and reads the replies.
    async fn play(&self, step: &Step, open: &mut Session, chance: &mut Chance) -> io::Result<()> {
        let (dialect, db) = self.protocol_and_db();
        let first = self.history.borrow().len();
        let mut step = step.clone();
        step.ops.iter_mut().for_each(|op| op.set_cursor(open.cursor));
        let (mut requests, whole) = dialect::encode_step(dialect, &step);
        let mut rest = Vec::new();
        if let Some(torn) = step.torn {
            rest = requests.split_off(torn.cut(requests.len()));
            self.torn.set(self.torn.get() + 1);
        }
        // A request that is only partly sent has no effect, so it gets no entry in the history.
        for op in &step.ops[..whole] {
            self.history.borrow_mut().push(Entry {
                client: self.id,
                node: step.node,
                db,
                op: op.clone(),
                start_us: self.not_after_us(),
                end_us: None,
                outcome: Outcome::Unknown,
            });
        }
        self.record(EventKind::Request, step.node, &requests);
        // Other clients append to the history meanwhile, but never between these entries.
        let exchange = async {
            let cut = chance.below(requests.len() as u64 + 1) as usize;
            let cut = if self.case.config.chop.is_some() { cut } else { 0 };
            let (head, tail) = requests.split_at(cut);
            open.stream.write_all(head).await?;
            open.stream.write_all(tail).await?;
            match step.torn.map(|torn| torn.then) {
                None => {}
                // The caller drops the connection after an error.
                Some(Then::Close | Then::Reset) => return Err(io::ErrorKind::Interrupted.into()),
                Some(Then::Stall { for_ms }) => {
                    sleep(Duration::from_millis(for_ms)).await;
                    open.stream.write_all(&rest).await?;
                }
            }
            for (nth, op) in step.ops.iter().enumerate() {
                let outcome = loop {
                    if let Some((outcome, size)) = dialect::decode(dialect, op, &open.received) {
                        self.record(EventKind::Reply, step.node, &open.received[..size]);
                        open.received.drain(..size);
                        break outcome;
                    }
                    open.read().await?;
                };
                if let (Outcome::Page { next, .. }, true) = (&outcome, op.is_scan()) {
                    open.cursor = *next;
                }
                let entry = &mut self.history.borrow_mut()[first + nth];
                (entry.end_us, entry.outcome) = (Some(self.not_before_us()), outcome);
            }
            Ok(())
        };
        timeout(self.timeout(), exchange).await?
    }

    /// Returns a lower bound for the current time on any host.
    fn not_after_us(&self) -> u64 {
        tick_of(now_us(), self.case.config.tick_ms).0
    }

    /// Returns an upper bound for the current time on any host.
    fn not_before_us(&self) -> u64 {
        tick_of(now_us(), self.case.config.tick_ms).1
    }

    /// Returns the timeout for all replies of a step.
    fn timeout(&self) -> Duration {
        Duration::from_millis(self.case.config.timeout_ms().max(TIMEOUT_MIN_MS))
    }

    fn protocol_and_db(&self) -> (crate::case::Dialect, u8) {
        let workload = &self.case.workload;
        (workload.dialects[self.id], workload.databases[self.id])
    }

    fn record(&self, kind: EventKind, node: usize, bytes: &[u8]) {
        let host = self.case.config.nodes + self.id;
        self.trace.borrow_mut().record(now_us(), host, kind, node as u32, bytes);
    }
}

impl Session {
    async fn read(&mut self) -> io::Result<()> {
        match self.stream.read_buf(&mut self.received).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

/// Returns the range of times that the clocks of other hosts may show now.
///
/// turmoil runs one host after the other through a whole tick, and delivers messages within a tick. So what one host
/// does at the end of a tick may reach another one at the beginning of that tick, and the times of two hosts can be
/// compared only by ticks. The moment between two ticks belongs to both.
const fn tick_of(now_us: u64, tick_ms: u64) -> (u64, u64) {
    let tick_us = tick_ms * 1000;
    (now_us.saturating_sub(1) / tick_us * tick_us, (now_us / tick_us + 1) * tick_us)
}

#[cfg(test)]
mod tests {
    use super::tick_of;

    /// Seed 5065 had a SET that was answered at 8130 ms by the clock of its client. It was executed
    /// after another one that had been sent at 8134 ms by the clock of another client.
    #[test]
    fn times_within_a_tick_have_no_order() {
        let (_, answered) = tick_of(8_130_000, 10);
        let (sent, _) = tick_of(8_134_000, 10);
        assert!(answered >= sent);
        assert_eq!(tick_of(8_134_000, 10), (8_130_000, 8_140_000));
        assert_eq!(tick_of(8_140_000, 10), (8_130_000, 8_150_000));
        assert_eq!(tick_of(0, 10), (0, 10_000));
        let (later, _) = tick_of(8_161_000, 10);
        assert!(tick_of(8_140_000, 10).1 < later, "two ticks apart are in order");
    }
}
