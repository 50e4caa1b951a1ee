//! The replies of one connection, from the execution of their requests until the socket takes them.
//!
//! Redis clients match replies to requests by their order. But replies don't become known in that order: the reply to a
//! PING is known at once, while that to an earlier SET is *deferred* until Raft has committed the write. [`Replies`]
//! restores the order with a queue in front of the output buffer:
//!
//! ```text
//!   socket <- output <- [ open | filled | open | open | filled ] <- new replies
//! ```
//!
//! - While the queue is empty, a new reply is written straight to the output.
//! - A deferred reply gets an entry in the queue, its *place*. The place is *open* until the reply is supplied, and
//!   *filled* afterwards. Its [`Ticket`] is its number. These numbers increase, and are never reused.
//! - While the queue is not empty, a reply that is known at once gets a filled place, or joins the last one.
//! - When the first place is filled, its reply moves to the output, and so do those behind it, up to the next open
//!   place. So the first place is always open.
//! - Consecutive requests to Raft share one place, which is called a *run*. A run is opened and answered by methods in
//!   `runs.rs`. The places that this file opens are *singles*: each is for one request that some other part of the node
//!   answers. `slices.rs` has the methods that encode a long reply bit by bit, as the client reads it.
//!
//! Three mechanisms act on the output before it reaches the socket:
//!
//! - The *gate* stops a reply until the data that it shows are on disk (`gate.rs`).
//! - A large value is not copied into the output, but *spliced* in while that is sent (`spliced.rs`).
//! - The *hold* keeps replies back while we don't know how to encode them (`hold.rs`). A client that sends lines of
//!   text may be a person, who expects plain text, or `redis-cli --pipe`, which expects RESP. Plain text does not show
//!   where a reply ends, so each reply then gets a *frame*: a header with its size, which the hold removes again.
//!   Clients that begin with a RESP array never have a hold.
//!
//! The *style* of a reply is its encoding: RESP2, RESP3 or plain text. Three more things happen to a reply when it is
//! written:
//!
//! - The statistics learn its outcome. A [`Note`] records the command and the start time of a request, and is kept
//!   until the reply may be sent. It is then called *ended*, and the node collects it.
//! - The *audit trail* learns its outcome. That is a log with one line for each request of certain commands. A request
//!   is entered in `trail` before it runs, and is logged and removed when its reply is known.
//! - One error may be renamed. NOREPLICAS says that the cluster could not serve a request, which had no effect. Client
//!   libraries don't know that error, so they get one after which they try again (`pipeline.rs`).
//!
//! The buffers are of the type [`OutBuf`]. Its `pending` returns the bytes that are not consumed yet, and its `tail`
//! the vector to append to. `planted(..)` is always false in the product; tests use it to switch on a deliberate bug.

use std::{collections::VecDeque, mem};

use super::{
    done::Done,
    gate::{Gate, Wait},
    hold::{Hold, Reader, begin_frame, drop_frame, end_frame},
    notes::Notes,
    pipeline::Pipeline,
    spliced::Spliced,
};
use crate::audit::Trail;
use base::{
    buffer::{OutBuf, Shared, move_bytes},
    limits::Limits,
    probe::{Mutant, planted},
    proto::{
        Style, append_header,
        reply::{ReplyWriter, error_code},
    },
};
use monitoring::note::Note;
use strong::Ticket;

mod runs;
mod slices;

/// The capacity that the queue of places keeps while it is empty. It is enough for a short pipeline, and small enough
/// for 10,000 connections to keep.
const PLACES_KEPT: usize = 16;

/// All replies of a connection that were not sent yet.
///
/// Each connection has one. After the node has executed a request, it calls [`Replies::put`], which takes the reply or
/// opens a place for it. The other steps come through the connection: `fill` when a deferred reply is known, `release`
/// when the disk has progressed, and `output` and `consume` when the socket is written.
///
/// A *position* in the output is counted from the first byte that was ever written to it, so it stays valid as bytes
/// are sent.
#[derive(Clone, Debug, Default, Hash)]
pub struct Replies {
    // The output.
    /// The encoded replies whose turn has come, in the order in which they are sent.
    output: OutBuf,
    /// The large values, and elements of large collections, that belong at certain positions of `output`.
    spliced: Spliced,
    /// The number of bytes removed from the front of `output` so far, which is the position of its first byte.
    written: u64,
    /// The number of bytes that the socket has taken so far. Unlike `written`, this includes spliced values and
    /// excludes the headers of frames.
    taken: u64,
    /// The hold, if there is one. All replies then get frames, and pass from `output` through the hold to the socket.
    pub(super) hold: Option<Box<Hold>>,
    /// Marks the positions from which `output` waits for the disk.
    gate: Gate,

    // The queue.
    /// The ticket number of the first place. The place at index `i` has the number `first + i`.
    first: u64,
    /// The queue of replies that are deferred, or come after a deferred one.
    places: VecDeque<Place>,
    /// A new reply is written here if it can't go straight to `output`. It is then moved to a place or discarded, so
    /// this buffer is empty between calls.
    scratch: OutBuf,

    // Sums over the places.
    /// The total size of the replies in filled places, in bytes.
    filled_size: usize,
    /// The memory allocated for the replies in filled places, in bytes.
    filled_memory: usize,
    /// The number of places whose reply waits for the disk.
    waits: usize,
    /// The total size that the replies of the open places are expected to have, in bytes. It counts as output already,
    /// so that a client that asks for much at once is paused in time.
    expected: usize,

    // How the next reply is added.
    /// Whether new replies are discarded, because the client has turned them off with CLIENT REPLY.
    silent: bool,
    /// The number of open places that are singles. No request is submitted to Raft unless this is 0. That way a run is
    /// always the first place when its replies arrive, and they can go straight to the output.
    open_singles: usize,
    /// Whether more requests may join the last run. Only `runs.rs` uses this.
    is_run_open: bool,

    // Statistics, and the audit trail.
    /// The outcome of the most recent request.
    last: Answered,
    /// The notes on requests whose replies wait for the disk, and on those that the statistics have yet to count.
    notes: Notes,
    /// The requests that go into the audit trail as soon as their replies are known.
    pub trail: Trail,

    // Settings.
    /// A reply of more bytes than this is replaced by an error. The parser copies it from [`Limits::reply_size_max`].
    pub(super) size_max: usize,
    /// Decides under which code the client gets a NOREPLICAS error.
    pub pipeline: Pipeline,
}

/// The outcome of a request, as [`Replies::remember`] needs it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Answered {
    /// The error code, if the reply is an error.
    failed: Option<&'static str>,
    /// Why the reply can't be sent at once, if that is so.
    delay: Delay,
}

/// Why a reply can't be sent at once. This leaves out that it may have to wait for earlier replies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Delay {
    /// Nothing delays the reply.
    #[default]
    None,
    /// The reply is written, but must wait for the disk.
    Disk(Wait),
    /// The reply is deferred. Its place is the last one in the queue.
    Deferred,
}

/// An entry in the reply queue, for one reply or several consecutive ones.
#[derive(Clone, Debug, Hash)]
struct Place {
    /// The encoding for the reply, which is fixed when the request starts.
    style: Style,
    /// The encoded reply, or `None` while the place is open.
    reply: Option<OutBuf>,
    /// The expected size of the reply in bytes, or 0 once the reply is known.
    expected: usize,
    /// What the reply needs from the disk before it may be sent. This is passed to the gate when the reply moves to the
    /// output.
    wait: Option<Wait>,
    /// Whether the reply is discarded, because the client does not want it.
    silent: bool,
    /// The note on the request, while the place is open.
    note: Option<Note>,
    /// Whether the place is a run. Its replies arrive in parts, and go straight to the output.
    is_run: bool,
}

impl Replies {
    /// Creates an empty queue whose first place will have the ticket `first`.
    pub(super) fn new(first: Ticket) -> Self {
        Self { first: first.0, size_max: Limits::DEFAULT.reply_size_max, ..Self::default() }
    }

    /// Adds a reply that is known now and does not wait for the disk. `write` encodes it.
    pub(super) fn say(&mut self, style: Style, write: impl FnOnce(&mut ReplyWriter<'_>)) {
        self.answer(style, Done::Now(None), |out| write(&mut ReplyWriter::new(out, style)));
    }

    /// Adds the reply to the request that was just executed.
    ///
    /// `done` says whether the reply is known:
    ///
    /// - With `Done::Now` it is, and its bytes are moved out of `written`. If `Now` holds a `Wait`, the reply must not
    ///   be sent before the disk has got that far.
    /// - With `Done::Later` or `Done::Alone` it is deferred. `written` must be empty, and a place is opened, whose
    ///   ticket the caller has got beforehand from [`Replies::next`]. Both variants hold the expected size of the
    ///   reply, and are treated alike here. After `Alone`, the caller also makes the client's later requests wait.
    #[inline]
    pub fn put(&mut self, style: Style, written: &mut OutBuf, done: Done) {
        self.answer(style, done, |out| move_bytes(written.tail(), out.tail()));
        written.clear();
    }

    /// Adds the next reply: lets `write` encode it, and leaves it in the output or in the queue. If `done` says that
    /// the reply is deferred, `write` must write nothing.
    #[inline]
    fn answer(&mut self, style: Style, done: Done, write: impl FnOnce(&mut OutBuf)) {
        // Choose the buffer. The reply goes straight to the output if no earlier reply is missing, and the client wants
        // it.
        let is_next_in_order = self.places.is_empty() || planted(Mutant::RepliesSwapped);
        let is_direct = is_next_in_order && !self.silent;
        let position = self.end();
        let is_framed = self.hold.is_some();
        let out = if is_direct { &mut self.output } else { &mut self.scratch };

        // Write the reply. Its size is checked against the limit only if the buffer has grown very large (`is_large`).
        if is_framed {
            begin_frame(out);
        }
        let before = out.len();
        write(out);
        if out.is_large() {
            limit_reply(out, before, style, self.size_max);
        }

        // Record the outcome for the statistics and the audit trail. Both get the original error, even if it is renamed
        // below.
        let reply = out.pending().get(before..).unwrap_or_default();
        let failed = error_code(reply, style);
        if !self.trail.is_empty() {
            match done {
                // A known reply completes the audited request. For a deferred one, the trail keeps the request under
                // the ticket of the place that is opened below.
                Done::Now(_) => self.trail.on_written(reply, style),
                Done::Alone(_) | Done::Later(_) => {
                    self.trail.on_deferred(Ticket(self.first + self.places.len() as u64));
                }
            }
        }
        debug_assert!(
            reply.is_empty() || matches!(done, Done::Now(_)),
            "a deferred reply is written later"
        );

        // Rename NOREPLICAS for a client library.
        if failed.is_some() {
            self.pipeline.rename_refusal(out, before, style, !self.places.is_empty());
        }

        // `begin_frame` has left room for the header. Fill it in, now that the size is final. A deferred reply has no
        // bytes yet, so its header is removed again, and it gets its frame when it is supplied.
        if is_framed {
            match done {
                Done::Now(_) => {
                    let size = out.len() - before;
                    end_frame(out, size, style);
                }
                Done::Alone(_) | Done::Later(_) => drop_frame(out),
            }
        }

        // Open a place if the reply is deferred.
        let delay = match done {
            Done::Now(Some(wait)) => Delay::Disk(wait),
            Done::Now(None) => Delay::None,
            Done::Alone(expected) | Done::Later(expected) => {
                self.open_place(style, expected);
                Delay::Deferred
            }
        };

        // Decide what happens to the bytes that were written.
        if self.silent {
            self.scratch.clear();
        } else if is_direct {
            // They are already in the output. If they wait for the disk, the gate stops the output at their start.
            if let Delay::Disk(wait) = delay {
                self.gate.hold(position, wait);
            }
        } else {
            // They must queue behind an earlier reply that is still missing.
            match delay {
                Delay::None => self.queue_scratch(style, None),
                Delay::Disk(wait) => self.queue_scratch(style, Some(wait)),
                Delay::Deferred => {}
            }
        }
        self.last = Answered { failed, delay };
        self.pass_to_hold();
    }

    /// Appends a RESP bulk string to the output, without copying its large `value`. Only the header and the final CRLF
    /// are written to `output`, and `spliced` records that the value belongs between them. `runs.rs` calls this.
    #[cold]
    fn splice(&mut self, value: Shared) {
        append_header(b'$', value.bytes().len() as u64, self.output.tail());
        self.spliced.push(self.end(), value);
        self.output.extend(b"\r\n");
    }

    /// Returns the error code of the last reply, if that is an error.
    pub const fn last_error(&self) -> Option<&'static str> {
        self.last.failed
    }

    /// Sets whether replies are discarded from now on.
    pub const fn set_silent(&mut self, silent: bool) {
        self.silent = silent;
    }

    /// Keeps the note on the most recent request until its reply is known and no longer waits for the disk.
    /// [`Replies::poll_ended`] then returns it, so that the statistics include the time of waiting.
    #[inline]
    pub fn remember(&mut self, mut note: Note) {
        note.failed = self.last.failed;
        match self.last.delay {
            Delay::None => self.notes.ended.push(note),
            Delay::Disk(wait) => self.notes.hold(wait, note),
            Delay::Deferred => {
                if let Some(place) = self.places.back_mut() {
                    place.note = Some(note);
                }
            }
        }
    }

    /// Removes and returns a note that is ready to be counted in the statistics.
    pub(crate) fn poll_ended(&mut self) -> Option<Note> {
        self.notes.ended.pop()
    }

    /// Writes a push message, such as a Pub/Sub message, straight to the output. It overtakes the replies in the queue.
    pub(super) fn push_message(&mut self, bytes: &[u8]) {
        if self.hold.is_some() {
            begin_frame(&mut self.output);
            self.output.extend(bytes);
            end_frame(&mut self.output, bytes.len(), Style::Resp);
            return self.pass_to_hold();
        }
        self.output.extend(bytes);
    }

    /// Returns the ticket that the next reply gets if it is deferred.
    pub fn next(&self) -> Ticket {
        Ticket(self.first + self.places.len() as u64)
    }

    /// Supplies the deferred reply for `ticket`, which `write` encodes. Returns false, and does nothing, if there is no
    /// open place with this ticket.
    #[inline]
    pub(super) fn fill(
        &mut self,
        ticket: Ticket,
        write: impl FnOnce(&mut ReplyWriter<'_>),
    ) -> bool {
        // Find the place, and check that it is open.
        let Some(index) = ticket.0.checked_sub(self.first) else { return false };
        let Some(place) = self.places.get_mut(index as usize) else { return false };
        if place.reply.is_some() {
            return false;
        }

        // The place no longer counts as open.
        self.expected -= mem::take(&mut place.expected);
        self.open_singles -= usize::from(!place.is_run);

        // Choose the buffer. The reply of the first place goes straight to the output, if the client wants it.
        let style = place.style;
        let silent = place.silent;
        let mut reply = OutBuf::new();
        let is_direct = index == 0 && !silent;
        let is_framed = self.hold.is_some();
        let out = if is_direct { &mut self.output } else { &mut reply };

        // Write the reply. Its size is checked against the limit only if the buffer has grown very large (`is_large`).
        if is_framed {
            begin_frame(out);
        }
        let before = out.len();
        write(&mut ReplyWriter::new(out, style));
        if out.is_large() {
            limit_reply(out, before, style, self.size_max);
        }

        // Record the outcome for the statistics and the audit trail.
        if let Some(note) = &place.note {
            let encoded = out.pending().get(before..).unwrap_or_default();
            self.notes.on_given(note, error_code(encoded, style));
        }
        if !self.trail.is_empty() {
            let encoded = out.pending().get(before..).unwrap_or_default();
            self.trail.on_supplied(ticket, encoded, style);
        }

        // Rename NOREPLICAS for a client library, and then complete the frame.
        self.pipeline.rename_refusal(out, before, style, index > 0);
        if is_framed {
            let size = out.len() - before;
            end_frame(out, size, style);
        }

        // The first place leaves the queue, and the replies that have only waited for it follow it into the output.
        // `move_filled_to_output` is called for an empty queue too, because it then frees the queue's memory.
        if index == 0 {
            self.pop_place();
            let is_next_open = self.places.front().is_some_and(|next| next.reply.is_none());
            if !is_next_open {
                self.move_filled_to_output();
            }
            self.pass_to_hold();
            return true;
        }

        // Any other place keeps its reply until its turn comes. If the client wants none, the reply is left empty.
        if silent {
            reply = OutBuf::new();
        }
        self.filled_size += reply.len();
        self.filled_memory += reply.capacity();
        place.reply = Some(reply);
        place.note = None;
        true
    }

    /// Returns the bytes that may be sent next, in up to three slices: those before a spliced value, the value, and
    /// those after it. Empty slices come last.
    #[inline]
    pub(super) fn output(&self) -> [&[u8]; 3] {
        match &self.hold {
            Some(hold) => [hold.pending(), &[], &[]],
            None => self.spliced.parts(self.sendable(), self.written),
        }
    }

    /// Returns the part of `output` that does not wait for the disk. `held_from` is the position of the first byte that
    /// does wait, if there is one.
    pub(super) fn sendable(&self) -> &[u8] {
        let pending = self.output.pending();
        match self.gate.held_from() {
            Some(position) => pending.get(..(position - self.written) as usize).unwrap_or_default(),
            None => pending,
        }
    }

    /// Removes `count` bytes from the front of `output`, which were sent or moved to the hold.
    pub(super) fn pass_on(&mut self, count: usize) {
        self.output.consume(count);
        self.written += count as u64;
    }

    /// Removes the first `count` bytes of what [`Replies::output`] has returned, because the socket has taken them.
    pub(super) fn consume(&mut self, count: usize) {
        self.taken += count as u64;
        match &mut self.hold {
            Some(hold) => {
                hold.output().consume(count);
                self.pass_to_hold();
            }
            None => {
                // Some of the bytes may have been those of spliced values, which are not in `output`.
                let from_output = self.spliced.consume(count, self.written);
                self.pass_on(from_output);
            }
        }
    }

    /// Returns the number of bytes that the socket has taken so far.
    pub(super) const fn taken(&self) -> u64 {
        self.taken
    }

    /// Whether any reply can't be sent yet, because it is deferred or waits for the disk. Despite the name, replies in
    /// the hold don't count.
    pub(super) fn is_held(&self) -> bool {
        self.awaits_disk() || self.has_open()
    }

    /// Whether anything waits for the disk: a reply in the output, a reply in the queue, or a note. A note can wait
    /// alone, because it is kept even if CLIENT REPLY has discarded its reply.
    pub(super) fn awaits_disk(&self) -> bool {
        self.gate.held_from().is_some() || self.waits > 0 || !self.notes.held.is_empty()
    }

    /// Whether any deferred reply has yet to be supplied. Since the first place is always open, any place means that.
    pub(super) fn has_open(&self) -> bool {
        !self.places.is_empty()
    }

    /// Returns the number of places: the open ones, and the filled ones after them.
    pub fn places(&self) -> usize {
        self.places.len()
    }

    /// Releases the replies that no longer wait for the disk. `is_over` tells whether a wait has ended. Returns whether
    /// any of the released replies was in the output.
    pub(super) fn release(&mut self, is_over: impl Fn(Wait) -> bool) -> bool {
        // The requests whose wait has ended can now be counted in the statistics.
        while let Some((_, note)) = self.notes.held.pop_front_if(|(wait, _)| is_over(*wait)) {
            self.notes.ended.push(note);
        }

        // Clear the ended waits in the queue too. A place hands its wait to the gate when its reply moves to the
        // output, and the gate opens only in this method. If that wait had already ended, the output would be stopped
        // until this method happens to be called again.
        if self.waits > 0 {
            for place in &mut self.places {
                if place.wait.is_some_and(&is_over) {
                    place.wait = None;
                    self.waits -= 1;
                }
            }
        }

        // Open the gate as far as possible.
        let released = self.gate.release(is_over);
        self.pass_to_hold();
        released
    }

    /// Whether there has been no reply yet.
    pub(super) fn is_new(&self) -> bool {
        self.taken == 0 && self.written == 0 && self.hold.is_none() && self.is_empty()
    }

    /// Whether nothing is left to send, now or later.
    pub(super) fn is_empty(&self) -> bool {
        let has_held_replies = self.hold.as_ref().is_some_and(|hold| !hold.is_empty());
        self.output.is_empty() && self.places.is_empty() && !has_held_replies
    }

    /// Returns the number of bytes that were not sent yet, including the expected size of deferred replies.
    pub const fn size(&self) -> usize {
        let in_hold = match &self.hold {
            Some(hold) => hold.size(),
            None => 0,
        };
        self.output.len() + self.spliced.size() + self.filled_size + self.expected + in_hold
    }

    /// Frees the capacity that a large output does not use.
    pub(super) fn trim(&mut self) {
        self.output.trim();
    }

    /// Frees the memory of the buffers that are empty.
    pub(super) fn free_spare(&mut self) {
        for buffer in [&mut self.output, &mut self.scratch] {
            if buffer.is_empty() {
                *buffer = OutBuf::new();
            }
        }
    }

    /// Returns the memory that the replies hold, in bytes.
    pub(super) fn memory(&self) -> usize {
        let buffers = self.output.capacity() + self.scratch.capacity();
        let queue = self.places.capacity() * size_of::<Place>() + self.filled_memory;
        let hold = self.hold.as_ref().map_or(0, |hold| hold.memory());
        buffers + queue + hold + self.notes.memory() + self.spliced.memory()
    }

    /// Returns the spliced values. [`Replies::memory`] includes each of them in full, although other connections may be
    /// sending the same value.
    pub(crate) fn shared_values(&self) -> impl Iterator<Item = &Shared> {
        self.spliced.values()
    }

    /// Whether there may be any [`Replies::shared_values`]. This is a cheap test that lets the caller skip the
    /// iteration.
    pub(crate) const fn may_share(&self) -> bool {
        self.spliced.memory() > 0
    }

    /// Checks the invariants of this module, and that the counters match the places. Only tests call this.
    pub fn check(&self) {
        let replies = || self.places.iter().filter_map(|place| place.reply.as_ref());
        assert!(self.places.front().is_none_or(|first| first.reply.is_none()));
        assert_eq!(self.filled_size, replies().map(OutBuf::len).sum::<usize>());
        assert_eq!(self.filled_memory, replies().map(OutBuf::capacity).sum::<usize>());
        assert_eq!(self.expected, self.places.iter().map(|place| place.expected).sum::<usize>());
        assert_eq!(self.waits, self.places.iter().filter(|place| place.wait.is_some()).count());
        assert!(self.scratch.is_empty());
    }

    /// Returns the position of the end of the output.
    const fn end(&self) -> u64 {
        self.written + self.output.len() as u64
    }

    /// Appends an open place for a deferred reply, which is expected to have `expected` bytes.
    fn open_place(&mut self, style: Style, expected: usize) {
        self.expected += expected;
        self.places.push_back(Place {
            style,
            reply: None,
            expected,
            wait: None,
            silent: self.silent,
            note: None,
            is_run: false,
        });
        self.open_singles += 1;
    }

    /// Moves the reply in `scratch` to the end of the queue. `wait` is what the reply needs from the disk.
    fn queue_scratch(&mut self, style: Style, wait: Option<Wait>) {
        self.filled_size += self.scratch.len();

        // If the last place is filled, the reply joins it to save memory. The reply then shares that place's wait for
        // the disk. That does no harm, since it can't be sent before that place anyway. But if the reply has a
        // different wait of its own, it needs its own place.
        if let Some(Place { reply: Some(last), wait: last_wait, .. }) = self.places.back_mut()
            && (wait.is_none() || *last_wait == wait)
        {
            self.filled_memory -= last.capacity();
            last.extend(self.scratch.pending());
            last.trim();
            self.filled_memory += last.capacity();
            self.scratch.clear();
        } else {
            let reply = mem::take(&mut self.scratch);
            self.filled_memory += reply.capacity();
            self.waits += usize::from(wait.is_some());
            self.places.push_back(Place {
                style,
                reply: Some(reply),
                expected: 0,
                wait,
                silent: false,
                note: None,
                is_run: false,
            });
        }
    }

    /// Moves the replies of the filled places at the front of the queue to the output, up to the first open place.
    fn move_filled_to_output(&mut self) {
        while let Some(Place { reply: Some(reply), wait, .. }) = self.places.front() {
            // If the reply still waits for the disk, the gate takes over that wait.
            if let Some(wait) = *wait {
                self.waits -= 1;
                self.gate.hold(self.written + self.output.len() as u64, wait);
            }
            self.output.extend(reply.pending());
            self.output.trim();
            self.filled_size -= reply.len();
            self.filled_memory -= reply.capacity();
            self.pop_place();
        }

        // Free the memory that a long pipeline has taken.
        if self.places.is_empty() {
            debug_assert_eq!(
                (self.filled_size, self.filled_memory, self.waits),
                (0, 0, 0),
                "nothing is left"
            );
            debug_assert_eq!(self.expected, 0, "nothing is expected");
            self.scratch = OutBuf::new();
            self.places.shrink_to(PLACES_KEPT);
        }
    }

    /// Removes the first place. The other places keep their tickets.
    fn pop_place(&mut self) {
        self.places.pop_front();
        self.first += 1;
    }

    /// Starts a hold for at most `max` bytes. This must happen before the first reply, because earlier ones have no
    /// frames.
    pub(super) fn hold(&mut self, max: usize) {
        debug_assert!(self.is_new(), "what was written has no frame");
        self.hold = Some(Box::new(Hold::new(max)));
    }

    /// Whether there is a hold, and it is not known yet what kind of client reads the replies.
    pub(super) fn is_undecided(&self) -> bool {
        self.hold.as_ref().is_some_and(|hold| hold.reader.is_none())
    }

    /// Tells the hold, if there is one, what kind of client reads the replies, so that it can send them. Only the first
    /// decision counts.
    pub(super) fn decide(&mut self, reader: Reader) {
        if let Some(hold) = &mut self.hold {
            hold.reader.get_or_insert(reader);
            self.pass_to_hold();
        }
    }

    /// Moves the sendable output into the hold, if there is one. This is called after each change of the output, but a
    /// hold is rare, so the actual work is in a cold function.
    #[inline]
    fn pass_to_hold(&mut self) {
        if self.hold.is_some() {
            self.move_to_hold();
        }
    }

    /// Does the work of [`Replies::pass_to_hold`], and ends the hold once it is no longer needed.
    #[cold]
    fn move_to_hold(&mut self) {
        let Some(mut hold) = self.hold.take() else { return };

        // Copy all sendable output, including spliced values, into the hold. Each round takes the next contiguous
        // slice, which is either a part of `output` or a value. `from_output` is how many of its bytes were in
        // `output`.
        loop {
            let [frames, ..] = self.spliced.parts(self.sendable(), self.written);
            if frames.is_empty() {
                break;
            }
            hold.frames.extend(frames);
            let from_output = self.spliced.consume(frames.len(), self.written);
            self.pass_on(from_output);
        }

        // If the kind of client is known, `write_out` takes the next replies out of their frames, encodes them for that
        // client, and puts them into the hold's own output, from which they are sent. `trim` frees unused capacity.
        hold.write_out();
        hold.frames.trim();
        hold.output().trim();

        // The hold ends when the kind of client is known, and no reply is left in the hold, the output or the queue.
        // Any such reply has a frame, and only the hold can remove that.
        let can_end = hold.reader.is_some() && hold.is_empty() && self.is_empty();
        if !can_end {
            self.hold = Some(hold);
        }
    }
}

/// Replaces the last reply in `out` by an error if it has more than `size_max` bytes, and frees the unused capacity of
/// `out`. `before` is the length that `out` had before that reply.
#[cold]
fn limit_reply(out: &mut OutBuf, before: usize, style: Style, size_max: usize) {
    let size = out.len() - before;
    if size > size_max {
        let bytes = out.tail();
        bytes.truncate(bytes.len() - size);
        ReplyWriter::new(out, style).error(format_args!(
            "ERR the request was carried out, but its reply has more than {size_max} bytes (max-reply-size); \
             ask for fewer values at a time"
        ));
    }
    out.trim();
}
