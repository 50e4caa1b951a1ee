//! The limit of every queue, buffer and input, and all timeouts, with their reasons. Those of keys,
//! values and records are part of the format, and are in [`crate::record`].

use crate::{
    record::{RECORD_SIZE_MAX, STRONG_VALUE_SIZE_MAX, VALUE_SIZE_MAX},
    time::Millis,
};

/// What others can make a node hold or do at most. Simulations use small limits, so that each is
/// reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Limits {
    /// Arguments of one request. Their positions take 8 bytes each, so at most half as much memory as the largest
    /// request.
    pub args_max: usize,
    /// Bytes of one argument, except the payload of RESTORE: the setting `proto-max-bulk-len`.
    pub bulk_size_max: usize,
    /// Bytes of one text line: Redis' limit for inline requests.
    pub line_size_max: usize,
    /// Bytes of a longer line that are skipped while its end is looked for. A client that sends
    /// more is disconnected, as Redis does at once.
    pub line_dropped_max: usize,
    /// Bytes of one RESP request, and of a transaction with its watched keys: the setting
    /// `client-query-buffer-limit`. At most [`Limits::REQUEST_SIZE_CEILING`].
    pub request_size_max: usize,
    /// Bytes of one reply: the setting `max-reply-size`.
    pub reply_size_max: usize,
    /// Bytes of a RESP request over a limit that are skipped, so that its sender reads the error
    /// and goes on. A client that declares more is disconnected.
    pub request_skipped_max: usize,
    /// Bytes of replies that a client has not read, before its next requests wait. One reply may
    /// exceed this. The node still reads requests while there is room for them
    /// ([`Limits::buffers_total`]).
    pub output_pause: usize,
    /// Bytes of replies that are held back while it is not known whether the client reads plain
    /// lines or RESP. With 0 none are, for a driver that does not report pauses.
    pub held_max: usize,
    /// Requests of one client in progress, with those answered behind them, before its next ones
    /// wait: more than any pipeline in use has, and few enough to take a few hundred KiB.
    pub requests_open_max: usize,
    /// Scripts that are known by their hashes: a client has a handful. Beyond this the least
    /// recently used one is evicted.
    pub scripts_max: usize,
    /// Bytes of all these scripts.
    pub scripts_size_max: usize,
    /// Bytes of a script: as many as a value may have.
    pub script_size_max: usize,
    /// Instructions of scripts that take some 40 ms. No more scripts begin in a turn after an eighth of them. Where
    /// the driver provides no clock, a request ends after twenty times as many.
    pub script_steps_max: u64,
    /// Bytes that a script holds: enough to read the largest value and compute another.
    pub script_memory_max: usize,
    /// Operations outside database 2 in progress, before no client is read any more: each takes
    /// some hundred bytes here, and an entry in a frame to each member.
    pub requests_max: usize,
    /// Bytes of these operations and their answers, before no client is read any more. Also the
    /// bytes of records that reads in database 1 transfer at a time besides the streams.
    pub requests_size_max: usize,
    /// How long a client whose requests wait may neither read nor send anything, before it is
    /// disconnected.
    pub output_stall: Millis,
    /// Unread replies at which a client is closed: the class `normal` of `client-output-buffer-limit`.
    pub unread_replies: OutputLimit,
    /// Unread messages and invalidations at which a client is closed: the class `pubsub` of that setting.
    pub unread_messages: OutputLimit,
    /// Bytes in the buffers of all clients. Many clients send all their requests before they read.
    /// So the node goes on reading from a client that does not read, while that takes a small part
    /// of what is free. If the limit is reached all the same, the client with the largest buffers
    /// is disconnected. The default admits the largest request and its reply; the setting
    /// `max-memory-clients` replaces it.
    pub buffers_total: usize,
    /// Open client connections: Redis' default.
    pub clients_max: usize,
    /// Unacknowledged bytes of the stream to one peer. Beyond this its session ends, and repair
    /// sends what it lacks.
    pub outbox_size_max: usize,
    /// Bytes moved to the output of a peer's link at a time: several socket buffers.
    pub link_output: usize,
    /// Bytes of keys and versions in one repair offer: a page that takes far less than a
    /// millisecond to compare.
    pub offer_size: usize,
    /// Slots whose digests go into one repair message: 4 KiB.
    pub repair_span: u32,
    /// Memory of the tombstones of databases 1 and 2, before they are removed without members that
    /// are away: some 300,000 keys, so that most restarts end before that.
    pub tombstones_size_max: u64,
    /// Bytes gathered for the log while the disk is busy, before nothing more is read and no
    /// waiting request goes on. What one read brought may exceed this, up to the size of a batch.
    pub log_gathered_max: usize,
    /// Bits of the set of keys that a log batch changes: 8 KiB, so that a batch of a thousand keys
    /// delays one read of another key in sixty.
    pub batch_keys_bits: usize,
    /// Bytes logged since the last checkpoint before there is another one, however small the data:
    /// what a restart replays in a fraction of a second. With more data, as much must be logged as
    /// the last checkpoint was long, so that checkpoints write no more than the log.
    pub checkpoint_log_min: u64,
    /// For so long after a checkpoint the log may grow four times as much. Otherwise a node that is
    /// written to as fast as it can would spend a third of its time on checkpoints.
    pub checkpoint_rest: Millis,
    /// Bytes of a checkpoint that are encoded at a time: some 200 microseconds of work.
    pub checkpoint_slice: usize,
    /// Bytes of one piece of a large request in the log. Changes of up to four times this size are one entry.
    pub entry_piece: usize,
    /// Bytes of the longest string that a checkpoint, a snapshot or a slot move takes whole. A longer one goes in
    /// pieces. Releases before protocol 19 read no pieces, and take strings up to this size.
    pub whole_value_max: usize,
    /// Bytes of entries that a follower is sent ahead of its acknowledgements: what a fast disk takes during a sync.
    pub entries_window: u64,
    /// Bytes of entries that stay in memory for a member that lacks them. Older ones are read from the disk.
    pub entries_kept: u64,
    /// The same from a snapshot until its member has caught up: the writes of ten seconds under the heaviest load.
    pub entries_kept_for_snapshot: u64,
    /// Bytes of the log that are read from the disk at a time for a member: half of `entries_window`, since two reads
    /// may be on their way. With 0 a member that lacks more than `entries_kept` gets a snapshot.
    pub log_read_size: usize,
}

/// How many bytes a client may leave unread, as in Redis. Zero bytes stand for no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct OutputLimit {
    /// A client with more is closed at once.
    pub hard: usize,
    /// A client with more is closed when that has lasted for `soft_seconds`.
    pub soft: usize,
    pub soft_seconds: u32,
}

impl OutputLimit {
    pub const NONE: Self = Self { hard: 0, soft: 0, soft_seconds: 0 };
}

impl Limits {
    /// The highest value that `request_size_max` can be given. Positions within a request have 32 bits.
    pub const REQUEST_SIZE_CEILING: usize = 1 << 30;

    /// Of a production node.
    pub const DEFAULT: Self = Self {
        args_max: 64 * 1024 * 1024,
        bulk_size_max: RequestLimits::DEFAULT.value_size_max,
        line_size_max: 64 * 1024,
        line_dropped_max: 1024 * 1024,
        request_size_max: Self::REQUEST_SIZE_CEILING,
        reply_size_max: RequestLimits::DEFAULT.reply_size_max,
        request_skipped_max: Self::REQUEST_SIZE_CEILING + STRONG_VALUE_SIZE_MAX,
        output_pause: 1024 * 1024,
        unread_replies: OutputLimit::NONE,
        unread_messages: OutputLimit { hard: 32 * 1024 * 1024, ..OutputLimit::NONE },
        held_max: 0,
        requests_open_max: 1024,
        scripts_max: 1024,
        scripts_size_max: 256 * 1024 * 1024,
        script_size_max: STRONG_VALUE_SIZE_MAX,
        script_steps_max: 5_000_000,
        script_memory_max: 4 << 30,
        requests_max: 65_536,
        requests_size_max: 64 * 1024 * 1024,
        output_stall: Millis(60_000),
        buffers_total: 3 << 30,
        clients_max: 10_000,
        outbox_size_max: 4 * RECORD_SIZE_MAX,
        link_output: 256 * 1024,
        offer_size: 64 * 1024,
        repair_span: 256,
        tombstones_size_max: 16 * 1024 * 1024,
        log_gathered_max: 64 * 1024 * 1024,
        batch_keys_bits: 1 << 16,
        checkpoint_log_min: 64 * 1024 * 1024,
        checkpoint_rest: Millis(30_000),
        checkpoint_slice: 128 * 1024,
        entry_piece: 1024 * 1024,
        whole_value_max: VALUE_SIZE_MAX,
        entries_window: 8 * 1024 * 1024,
        entries_kept: 64 * 1024 * 1024,
        entries_kept_for_snapshot: 1024 * 1024 * 1024,
        log_read_size: 4 * 1024 * 1024,
    };

    /// Connections that only clients on this machine get, so that an operator always gets in.
    pub const fn clients_reserved(&self) -> usize {
        let few = self.clients_max / 8;
        if few < 16 { few } else { 16 }
    }

    /// Bytes of a long reply that are written at a time: less than a millisecond of work.
    pub const fn reply_slice(&self) -> usize {
        self.output_pause.div_ceil(8)
    }

    /// For requests of clients that have not logged in: room for AUTH and HELLO with the longest
    /// names and passwords in use, and no more.
    pub const BEFORE_LOGIN: Self = Self {
        args_max: 16,
        line_size_max: 16 * 1024,
        line_dropped_max: 64 * 1024,
        request_size_max: 16 * 1024,
        request_skipped_max: 64 * 1024,
        output_pause: 16 * 1024,
        requests_open_max: 16,
        ..Self::DEFAULT
    };
}

impl Default for Limits {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// What one request in the strong databases may do. The node that runs the request applies its own settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestLimits {
    /// Bytes of a string, or of an element of a collection: the setting `proto-max-bulk-len`.
    pub value_size_max: usize,
    /// Bytes of the reply: the setting `max-reply-size`.
    pub reply_size_max: usize,
    /// Bytes of the changes that the request logs.
    pub changes_size_max: usize,
    /// How long a script or a transaction may run before it is undone: the setting `script-timeout`.
    pub time_max: Millis,
}

impl RequestLimits {
    /// The highest value that `reply_size_max` can be given. Sizes in messages between nodes have 32 bits.
    pub const REPLY_SIZE_CEILING: usize = 3 << 30;
    /// The limits of a production node.
    pub const DEFAULT: Self = Self {
        value_size_max: STRONG_VALUE_SIZE_MAX,
        // The largest request read back, with room for the framing of a million replies.
        reply_size_max: (1024 + 64) * 1024 * 1024,
        // Twice the largest request, since each change is logged with its key and its version.
        changes_size_max: 2 << 30,
        time_max: Millis(30_000),
    };
}

/// How long things take, or may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Timing {
    /// The time between heartbeats on a link.
    pub heartbeat: Millis,
    /// A link on which nothing was heard for so long is closed: a partition leaves no other trace.
    pub silence: Millis,
    /// How long a dial may take.
    pub dial: Millis,
    /// First pause before dialing again; it doubles up to `redial_max`, with jitter.
    pub redial_min: Millis,
    pub redial_max: Millis,
    /// Slot digests are compared with each peer at least this often. That finds records whose
    /// sender failed before they had reached everyone.
    pub repair: Millis,
    /// The most by which clocks may differ. A node whose clock is further from those of a majority
    /// uses theirs.
    pub skew_max: Millis,
    /// How long a request waits without a leader or a majority, and the longest time for an operation in database 1.
    /// Then it is answered NOREPLICAS if nothing was written, otherwise INDOUBT. Clients give up after 2 or 3 seconds
    /// and know neither; electing a leader takes less than one.
    pub request: Millis,
    /// How long a request of the strong databases waits while there is a leader with a majority, but nothing is
    /// replicated or committed: the setting `progress-timeout`.
    pub progress: Millis,
    /// How long a stopping node waits for peers and clients to read what it owes them.
    pub drain: Millis,
}

impl Timing {
    /// Of a production node.
    pub const DEFAULT: Self = Self {
        heartbeat: Millis(90),
        silence: Millis(450),
        dial: Millis(1000),
        redial_min: Millis(25),
        redial_max: Millis(1000),
        repair: Millis(10_000),
        skew_max: Millis(60_000),
        request: Millis(1800),
        progress: Millis(10_000),
        drain: Millis(5000),
    };
}

impl Timing {
    /// The shortest `silence`. Shorter pauses are normal.
    pub const SILENCE_MIN: Millis = Millis(100);
    /// The longest `silence`.
    pub const SILENCE_MAX: Millis = Millis(60_000);
    /// Heartbeats in the time of `silence`.
    const HEARTBEATS: u64 = 5;
    /// `request` is at least so many times `silence`, which leaves time for an election.
    const SILENCES_PER_REQUEST: u64 = 4;

    /// The timing of a production node with this `silence`. None if that is out of bounds.
    pub fn with_silence(silence: Millis) -> Option<Self> {
        let heartbeat = Millis(silence.0 / Self::HEARTBEATS);
        let fits = (Self::SILENCE_MIN..=Self::SILENCE_MAX).contains(&silence);
        let request = Millis(silence.0.saturating_mul(Self::SILENCES_PER_REQUEST));
        let request = request.max(Self::DEFAULT.request);
        let timing = Self { heartbeat, silence, request, ..Self::DEFAULT };
        fits.then(|| timing.with_progress(timing.progress))
    }

    /// The same timing with this `progress`, which is raised to `request` if it is shorter.
    #[must_use]
    pub fn with_progress(self, progress: Millis) -> Self {
        Self { progress: progress.max(self.request), ..self }
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::DEFAULT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_has_bounds_and_sets_the_heartbeat() {
        let heartbeat = |ms| Timing::with_silence(Millis(ms)).map(|timing| timing.heartbeat.0);
        assert_eq!(Timing::with_silence(Timing::DEFAULT.silence), Some(Timing::DEFAULT));
        assert_eq!([100, 60_000].map(heartbeat), [Some(20), Some(12_000)]);
        assert_eq!([0, 99, 60_001].map(heartbeat), [None; 3]);
    }

    #[test]
    fn requests_outlast_an_election_whatever_the_settings() {
        let waits = |timing: Timing| (timing.request.0, timing.progress.0);
        let with_silence = |ms| Timing::with_silence(Millis(ms)).map(waits);
        let expected = [(1800, 10_000), (4000, 10_000), (20_000, 20_000)];
        assert_eq!([100, 1000, 5000].map(with_silence), expected.map(Some));
        assert_eq!(waits(Timing::DEFAULT.with_progress(Millis(1))), (1800, 1800));
    }
}
