//! Tests of links and dialing, without a node.

use base::{
    limits::Timing,
    record::NodeId,
    rng::Rng,
    time::{Instant, Millis},
};
use quorate_net::{
    Backoff, DialStep, Dialer, Link, LinkId, LinkPair, Links, Side,
    wire::{Frame, FrameError, HELLO_SIZE_MAX},
};

const ID: LinkId = LinkId(3);
const MEMBER: Side = Side::Accepted { from: Some(NodeId(1)), begun: true };
const PING: Frame<'_> = Frame::Ping { asked_ms: 7 };

fn at(ms: u64) -> Instant {
    Instant::ZERO + Millis(ms)
}

fn encoded(frames: &[Frame<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    frames.iter().for_each(|frame| frame.encode(&mut bytes));
    bytes
}

fn accepted() -> Links {
    let mut links = Links::default();
    links.handle_accepted(at(0), ID);
    links
}

#[test]
fn messages_arrive_whole_however_they_are_cut() {
    let (mut sender, sent) = (Link::new(at(0)), [&b"one"[..], b"", b"three"]);
    sent.iter().for_each(|message| sender.send(|out| out.extend(*message)));
    for size in 1..=sender.unsent().len() {
        let (mut receiver, mut received) = (Link::new(at(0)), Vec::new());
        for piece in sender.unsent().chunks(size) {
            let mut input = receiver.handle_bytes(at(0), piece);
            while let Some(message) = input.next_message(5).unwrap() {
                received.push(message.to_vec());
            }
            receiver.keep(input);
        }
        assert_eq!(received, sent);
        assert_eq!(receiver.partial_size(), 0);
    }
}

#[test]
fn only_an_identified_member_may_send_long_frames() {
    let (mut links, record) = (accepted(), vec![0; HELLO_SIZE_MAX]);
    let bytes = encoded(&[Frame::Copy { record: &record }]);
    let read = |links: &mut Links| {
        let open = links.readable(ID).unwrap();
        let mut input = open.link.handle_bytes(at(0), &bytes);
        open.poll_frame(at(0), &mut input).map(|frame| frame.unwrap().1)
    };
    assert_eq!(
        read(&mut links),
        Err(FrameError::Size { size: HELLO_SIZE_MAX + 1, limit: HELLO_SIZE_MAX })
    );
    links.set_side(ID, MEMBER);
    assert_eq!(read(&mut links), Ok(bytes.len()));
}

#[test]
fn heartbeats_and_strong_messages_overtake_versions_but_not_a_configuration() {
    let (mut links, delay) = (accepted(), Millis(50));
    links.set_side(ID, MEMBER);
    let strong = Frame::Strong { is_last: true, part: b"entries" };
    let (copy, configuration) =
        (Frame::Copy { record: b"version" }, Frame::Configuration { configuration: b"map" });
    [copy, PING, copy, strong, configuration, PING].iter().for_each(|frame| links.send(ID, frame));
    let open = links.peer_mut(ID).unwrap();
    assert_eq!(open.poll_urgent(at(0), delay), b"");

    let ahead = encoded(&[PING, strong]);
    assert_eq!(open.poll_urgent(at(50), delay), ahead);
    open.link.handle_written(3);
    assert_eq!(open.poll_urgent(at(50), delay), &ahead[3..]);
    open.link.handle_written(ahead.len() - 3);
    assert_eq!(open.link.backlog(), encoded(&[configuration, PING]).len());
    assert_eq!(open.link.poll_output(), encoded(&[copy, copy, configuration, PING]));
}

#[test]
fn a_health_report_stays_ahead_of_its_pong_when_that_overtakes_versions() {
    let mut links = accepted();
    links.set_side(ID, MEMBER);
    let health = Frame::Health { condition: 2, unreached: 0 };
    let pong = Frame::Pong { asked_ms: 7, wall_ms: 8 };
    [Frame::Copy { record: b"version" }, health, pong].iter().for_each(|it| links.send(ID, it));
    let open = links.peer_mut(ID).unwrap();
    assert_eq!(open.poll_urgent(at(0), Millis(0)), encoded(&[health, pong]));
}

#[test]
fn a_write_is_a_sign_of_life_only_if_the_link_was_backed_up() {
    let (mut links, timeout) = (accepted(), Millis(100));
    links.send(ID, &PING);
    let write_a_byte = |links: &mut Links| {
        let link = &mut links.peer_mut(ID).unwrap().link;
        link.poll_output();
        link.handle_written(1);
    };
    write_a_byte(&mut links);
    assert_eq!(links.poll_silent(at(99), timeout), []);
    assert_eq!(links.poll_silent(at(100), timeout), [ID]);
    write_a_byte(&mut links);
    assert_eq!(links.poll_silent(at(100), timeout), []);
    assert_eq!(links.poll_timeout(timeout), Some(at(200)));
}

#[test]
fn a_closing_link_reads_nothing_and_is_finished_once_its_output_is_written() {
    let mut links = accepted();
    links.send_last(ID, &PING);
    assert!(links.readable(ID).is_none());
    assert_eq!([links.poll_dirty(), links.poll_dirty()], [Some(ID), None]);
    let open = links.peer_mut(ID).unwrap();
    let size = open.link.poll_output().len();
    assert!(!open.is_finished());
    open.link.handle_written(size);
    assert!(open.is_finished());
}

#[test]
fn a_dial_is_repeated_after_its_timeout_and_a_pause() {
    let mut dialer = Dialer::new(at(0));
    assert_eq!(dialer.poll(at(0)), DialStep::Dial);
    dialer.handle_dialing(at(100));
    dialer.hurry(at(10));
    assert_eq!(dialer.poll(at(99)), DialStep::Wait(at(100)));
    assert_eq!(dialer.poll(at(100)), DialStep::TimedOut);
    dialer.retry_at(at(200));
    assert_eq!(dialer.poll(at(150)), DialStep::Wait(at(200)));
    dialer.hurry(at(150));
    assert_eq!(dialer.poll(at(150)), DialStep::Dial);
    dialer.handle_open(7);
    assert_eq!(dialer.poll_timeout(), None);
    assert_eq!(dialer.poll(at(900)), DialStep::Connected(&mut 7));
}

#[test]
fn the_pause_doubles_up_to_its_limit_until_the_other_side_answers() {
    let (timing, mut rng, mut backoff) = (Timing::DEFAULT, Rng::new(1), Backoff::default());
    for failures in 0..40 {
        let longest = (timing.redial_min.0 << failures).min(timing.redial_max.0);
        let pause = backoff.handle_failure(&timing, &mut rng).0;
        assert!((longest / 2..=longest).contains(&pause), "{pause} ms after {failures} failures");
    }
    backoff.reset();
    assert!(backoff.handle_failure(&timing, &mut rng) <= timing.redial_min);
}

#[test]
fn requests_and_pings_need_a_live_link_and_are_lost_with_it() {
    let mut pair = LinkPair::new(at(0));
    pair.handle_open(ID);
    pair.request(&PING);
    assert!(pair.requests().is_empty() && !pair.poll_ping(at(0), at(100), at(0)));
    pair.handle_welcome(at(10));
    assert!(pair.poll_ping(at(10), at(110), at(10)));
    assert!(!pair.poll_ping(at(109), at(209), at(50)));
    assert_eq!(pair.poll_timeout(), at(110));
    pair.request(&PING);
    assert_eq!(*pair.requests(), encoded(&[PING]));
    pair.handle_lost(at(120), &Timing::DEFAULT, &mut Rng::new(1));
    assert!(pair.requests().is_empty() && pair.dialed().is_none() && !pair.is_live());
}
