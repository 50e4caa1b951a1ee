//! Checks blocking requests: they are served in the order in which they began, and return nil only after their timeout.

use super::{Answer, Elements, Evidence, Request};
use crate::oracle::{Failure, Kind, Stops};

pub const ORACLE: &str = "waiters";

/// Tolerances for timeouts: clocks drift by less than 1 %, and timeouts are counted in whole milliseconds.
const DRIFT_PERCENT: u64 = 1;
const ROUNDING_US: u64 = 2000;

/// Checks each request that takes an element.
pub fn check(evidence: &Evidence<'_>, elements: &Elements<'_>) -> Result<(), Failure> {
    let mut waits = evidence.requests.iter().filter(|request| !request.op.sources().is_empty());
    let judged = waits.try_for_each(|wait| {
        if wait.answer == Answer::Nil && wait.end_us < Some(due_us(wait)) {
            return Err(format!("a wait has ended before its time: {wait}"));
        }
        check_emptiness(wait, elements)?;
        check_turn(wait, evidence, elements)
    });
    judged.map_err(|detail| Failure::new(Kind::Safety, ORACLE, &detail))
}

/// Returns the earliest time at which a request may return nil.
fn due_us(wait: &Request) -> u64 {
    match wait.op.wait() {
        Some((_, 0)) if !wait.is_cut_short => u64::MAX,
        Some((_, for_ms)) if !wait.is_cut_short => {
            wait.start_us + (for_ms * 10 * (100 - DRIFT_PERCENT)).saturating_sub(ROUNDING_US)
        }
        _ => wait.start_us,
    }
}

/// Checks that the queues which a request skipped were empty: all of them if it returned nil, otherwise those listed
/// before the queue that served it.
fn check_emptiness(wait: &Request, elements: &Elements<'_>) -> Result<(), String> {
    let (from, Some(end_us)) = (wait.op.sources(), wait.end_us) else { return Ok(()) };
    let (passed, since_us) = match wait.answer {
        Answer::Nil => (from, due_us(wait)),
        Answer::Taken(queue, _) => {
            (from.split(|other| *other == queue).next().unwrap_or_default(), wait.start_us)
        }
        _ => return Ok(()),
    };
    let mut there = elements.values().filter(|element| passed.contains(&element.queue));
    match there.find(|element| element.push.is_done_by(since_us) && element.stays_until(end_us)) {
        Some(element) => Err(format!("[{wait}] has passed over an element: {element}")),
        None => Ok(()),
    }
}

/// Checks that no request which began after the leader registered `wait` is served before it. A new leader or link may
/// change the order.
fn check_turn(
    wait: &Request,
    evidence: &Evidence<'_>,
    elements: &Elements<'_>,
) -> Result<(), String> {
    let (Some((from, _)), Some(parked_us)) = (wait.op.wait(), wait.parked_us) else {
        return Ok(());
    };
    let next_topology_change =
        evidence.topology_changes_us.partition_point(|at_us| *at_us < wait.start_us);
    let calm_until_us =
        evidence.topology_changes_us.get(next_topology_change).copied().unwrap_or(u64::MAX);
    for element in elements.values().filter(|element| from.contains(&element.queue)) {
        let rival = element.taker.filter(|taker| taker.start_us > parked_us);
        let Some(served_us) = rival.and_then(|rival| rival.end_us) else { continue };
        // A wait that has timed out is run again if its reply is lost, and may then take a later element.
        let is_waiting = served_us < due_us(wait);
        let is_overtaken = match wait.answer {
            Answer::Nil => true,
            Answer::Taken(_, own) => elements
                .get(&own)
                .is_some_and(|own| element.precedes(own) || served_us < own.push.start_us),
            _ => false,
        };
        if is_waiting && is_overtaken && served_us < calm_until_us {
            return Err(format!("[{wait}] has waited since {parked_us} us, but {element}"));
        }
    }
    Ok(())
}

/// Checks that clients of other nodes notice nothing while nodes go down one at a time and there is no other fault:
/// they get no error, and blocking requests time out when they should. Only requests that start at `from_us` or later
/// are checked.
pub fn check_service(requests: &[Request], stops: &Stops, from_us: u64) -> Result<(), Failure> {
    for (at, request) in requests.iter().enumerate() {
        let Some(end_us) = request.end_us.or(request.released_us) else { continue };
        let is_hit = stops.hit(request.node, request.start_us, end_us);
        if request.start_us < from_us || request.is_cut_short || is_hit {
            continue;
        }
        let ahead = requests[..at].iter().rfind(|ahead| ahead.connection == request.connection);
        let begun_us = request.start_us.max(ahead.and_then(|ahead| ahead.end_us).unwrap_or(0));
        let for_us = request.op.wait().map_or(0, |(_, for_ms)| for_ms * 10 * (100 + DRIFT_PERCENT));
        let what = match request.answer {
            Answer::InDoubt | Answer::Refused | Answer::Unknown => "has failed",
            Answer::Nil if end_us > begun_us + for_us + stops.timeout_us => "has ended late",
            _ => continue,
        };
        let detail = format!("[{request}] {what}, though its node had a majority");
        return Err(Failure::new(Kind::Liveness, ORACLE, &detail));
    }
    Ok(())
}
