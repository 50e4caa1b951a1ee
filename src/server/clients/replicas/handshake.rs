//! What a replica says about itself with REPLCONF, before it asks for the stream.

use base::proto::{Args, integer, reply::ReplyWriter};
use data::{
    command::{
        CommandError::{self, Fixed, Word},
        args::NOT_AN_INTEGER,
    },
    rdb::{Dialect, Feature, Receiver},
};

/// An announced address must be shorter than this many bytes, as in Redis.
const HOST_SIZE_MAX: usize = 256;

#[derive(Clone, Debug, Default, Hash)]
pub struct Handshake {
    /// The address at which the replica serves its own clients.
    pub(super) host: Option<String>,
    pub(super) port: i64,
    /// `capa eof`: the replica reads a snapshot that ends with a mark, instead of starting with its size.
    pub takes_mark: bool,
    /// `capa psync2`: the replica expects the replication ID after `+CONTINUE`.
    pub(super) takes_id: bool,
    /// `capa quorate-log`: the client is a standby, and counts in positions of the log.
    pub is_standby: bool,
    /// `rdb-only`: the client wants a snapshot, and no stream.
    pub(super) is_snapshot_only: bool,
    /// `rdb-filter-only`: the snapshot has no keys. Unless the filter is `functions`, it has no libraries either.
    pub is_filtered: bool,
    pub(super) omits_libraries: bool,
    /// What the replica has told of its release.
    told: Option<Receiver>,
}

impl Handshake {
    /// Whether the client saves the keys to a file, as `redis-cli --rdb` does. Before Redis 6.2, that program sends
    /// SYNC without `rdb-only`. A replica that uses SYNC differs in that it names its port.
    pub const fn wants_dump(&self, is_sync: bool) -> bool {
        !self.is_filtered && (self.is_snapshot_only || (is_sync && self.port == 0))
    }

    /// Returns the server that the snapshot is written for. `of_dumps` is that for a client which is no server.
    pub(super) fn receiver(&self, of_dumps: Receiver) -> Receiver {
        // Redis 7.0 to 7.4 and Valkey 7.2 send the same options, and all load what Redis 7.0 does.
        let Some(told) = self.told else {
            return if self.port == 0 { of_dumps } else { Receiver::REDIS_7_0 };
        };
        // Redis does not send its release. A replica most likely has the one that this node has replaced.
        if self.is_standby { told } else { told.narrowed_to(of_dumps) }
    }

    /// Whether the replica is known not to have HPEXPIREAT.
    pub(super) fn lacks_field_expiry(&self) -> bool {
        self.told.is_some_and(|receiver| !receiver.has(Feature::FieldExpiry))
    }

    /// Applies the options of a REPLCONF request, and replies. ACK and GETACK get no reply, as in Redis.
    pub fn configure<'a>(
        &mut self,
        options: Args<'a>,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), CommandError<'a>> {
        if !options.len().is_multiple_of(2) {
            return Err(CommandError::Syntax);
        }
        for (option, value) in options.pairs() {
            match &option.to_ascii_lowercase()[..] {
                b"ack" | b"getack" => return Ok(()),
                // Any other capability, such as a second connection for the snapshot, is declined by not using it.
                b"capa" => {
                    self.takes_mark |= value.eq_ignore_ascii_case(b"eof");
                    self.takes_id |= value.eq_ignore_ascii_case(b"psync2");
                    self.is_standby |= value.eq_ignore_ascii_case(b"quorate-log");
                    // Redis offers the second connection since release 8.0.
                    if self.is_standby {
                        self.told.get_or_insert(Receiver::RECENT_REDIS);
                    } else if value.eq_ignore_ascii_case(b"rdb-channel-repl") {
                        self.told.get_or_insert(Receiver::ANY_REDIS_8);
                    }
                }
                b"ip-address" if value.len() >= HOST_SIZE_MAX => {
                    reply.error(format_args!(
                        "ERR REPLCONF ip-address provided by replica instance is too long: {} bytes",
                        value.len()
                    ));
                    return Ok(());
                }
                // The address is escaped, because it becomes a part of a line of INFO.
                b"ip-address" => self.host = Some(value.escape_ascii().to_string()),
                b"listening-port" => self.port = integer(value).ok_or(Fixed(NOT_AN_INTEGER))?,
                b"rdb-filter-only"
                    if value.is_empty() || value.eq_ignore_ascii_case(b"functions") =>
                {
                    (self.is_filtered, self.omits_libraries) = (true, value.is_empty());
                }
                b"rdb-filter-only" => {
                    return Err(Word("ERR Unsupported rdb-filter-only option: ", value, ""));
                }
                // These only permit the source to save work. Redis has the first since release 8.8.
                b"rdb-no-checksum" => {
                    switch(value)?;
                    self.told = Some(Receiver::RECENT_REDIS);
                }
                b"rdb-no-compress" => _ = switch(value)?,
                b"rdb-only" => self.is_snapshot_only = switch(value)?,
                // Only Valkey sends its version.
                b"version" => {
                    let exact = Receiver::with_version(Dialect::Valkey, value);
                    self.told = Some(exact.unwrap_or(Receiver::ANY_VALKEY));
                }
                _ => return Err(Word("ERR Unrecognized REPLCONF option: ", option, "")),
            }
        }
        reply.ok();
        Ok(())
    }
}

fn switch(value: &[u8]) -> Result<bool, CommandError<'static>> {
    match integer(value).ok_or(Fixed(NOT_AN_INTEGER))? {
        number @ (0 | 1) => Ok(number == 1),
        _ => Err(Fixed("ERR value is out of range, value must between 0 and 1")),
    }
}
