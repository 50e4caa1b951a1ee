//! Single requests for the last phases of a run, which follow the checks of the ordinary clients.

use data::command::op::Answer;

use super::{connection::Connection, setup::MS};
use crate::{
    event_sim::{World, net::Event},
    oracle::{Failure, Kind},
};

/// Timeout of each stage.
pub(super) const TIMEOUT: u64 = 20_000 * MS;
pub(super) const POLL_INTERVAL: u64 = 10 * MS;

/// Handles the events of some time. Redis replicas and uploaders stand still, because their oracles expect no loss.
pub(super) fn run_for(world: &mut World<'_>, span: u64) -> Result<(), Failure> {
    let until = world.now_us() + span;
    while let Some(event) = world.next_event(until)? {
        if !matches!(event, Event::Archive | Event::Begin(_) | Event::RedisReplica(_)) {
            world.handle(event);
        }
    }
    world.check_hosts()?;
    world.false_claim.take().map_or(Ok(()), Err)
}

/// Sends a request on a new connection. Returns `None` if that closes without a reply.
pub(super) fn ask(
    world: &mut World<'_>,
    (node, db): (usize, u8),
    request: &str,
) -> Result<Option<Answer<'static>>, Failure> {
    let (mut connection, end) = (Connection::open(world, node, db), world.now_us() + TIMEOUT);
    connection.send(world, request);
    while world.now_us() < end {
        run_for(world, MS)?;
        let answer = connection.poll(world).pop();
        if answer.is_some() || connection.is_closed(world) {
            world.log(format_args!("n{node} answers {request} with {answer:?}"));
            connection.leave(world);
            return Ok(answer);
        }
    }
    Err(Failure::new(Kind::Liveness, "service", &format!("n{node} does not answer {request}")))
}

/// Repeats a request until it gets a reply that is no error.
pub(super) fn insist(
    world: &mut World<'_>,
    at: (usize, u8),
    request: &str,
) -> Result<Answer<'static>, Failure> {
    let end = world.now_us() + TIMEOUT;
    loop {
        match ask(world, at, request)? {
            Some(answer) if !matches!(answer, Answer::Error(_)) => return Ok(answer),
            answer if world.now_us() >= end => {
                let detail = format!("n{} keeps answering {request} with {answer:?}", at.0);
                return Err(Failure::new(Kind::Liveness, "service", &detail));
            }
            _ => run_for(world, POLL_INTERVAL)?,
        }
    }
}
