//! The settings that can be changed while a node runs.
//!
//! Each is one row of the table below. The row declares the field of [`Settings`], and gives the parameter of CONFIG,
//! the flag, the environment variable, the key of the configuration file and the line in `docs/configuration.md`.
//!
//! A setting that is read only at startup is a flag in `src/cli/settings/flags` instead.

use std::str::FromStr;

use super::values::{self, NO_MEMORY_VALUE, NOT_A_SIZE, Reason, boolean, integer, yes_or_no};
use crate::{
    command::{
        client_memory::{ClientMemory, OutputLimits},
        eviction::{Caches, Policy},
    },
    messages::Events,
};
use base::{
    limits::{Limits, RequestLimits},
    record::STRONG_VALUE_SIZE_MAX,
    time::Millis,
};

/// Maximum number of entries in the slow log. Each takes up to 600 bytes.
const SLOW_LOG_MAX: i64 = 10_000;
/// The lowest value allowed for the size limits of a value, a request and a reply, as in Redis.
const SIZE_LIMIT_MIN: i64 = 1024 * 1024;
/// Number of bytes that a request may always write, however low `client-query-buffer-limit` is. A short request can
/// have a large result.
const CHANGES_SIZE_MIN: usize = 64 * 1024 * 1024;
/// The longest `script-timeout` in milliseconds: a day.
const SCRIPT_TIMEOUT_MAX: i64 = 24 * 3_600_000;
/// The log levels, by their Redis names.
const LOG_LEVELS: [&str; 5] = ["debug", "verbose", "notice", "warning", "nothing"];

/// One row of the table of settings.
#[derive(Debug)]
pub struct SettingSpec {
    /// The name for CONFIG GET and CONFIG SET.
    pub name: &'static str,
    /// The flag without its dashes, and the placeholder for its value. Empty if the setting has no flag of its own.
    pub flag: &'static str,
    pub value_name: &'static str,
    pub help: &'static str,
    format: fn(&Settings) -> String,
    parse: fn(&mut Settings, &[u8]) -> Result<(), Reason>,
}

/// Defines [`Settings`] and [`SETTINGS`] from the same rows.
///
/// A row begins with a new field, its type and its default, or with the path to a part of an existing field. The
/// default may use `limits`, with which the node was started. `parse` may use the new value's `text` and the `current`
/// settings. `format` is needed only if `Display` does not give the text for CONFIG GET.
macro_rules! settings {
    (
        |$limits:ident, $text:ident, $current:ident|
        $(
            $field:ident $(.$part:ident)? $(: $type:ty = $default:expr)?,
            config $name:literal, $(flag $flag:literal $value_name:literal,)?
            help $help:literal,
            parse $parse:expr $(, format $format:expr)?;
        )*
    ) => {
        /// The settings that can be changed while a node runs, and the facts about the node that CONFIG needs.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Settings {
            $($(#[doc = $help] pub $field: $type,)?)*
            pub requests: RequestLimits,
            /// The highest value allowed for `maxclients`. The node has memory for only as many clients as it was
            /// started with.
            pub clients_ceiling: usize,
            /// Whether the driver has a configuration file for CONFIG REWRITE.
            pub has_file: bool,
            /// Whether the default user needs a password.
            pub has_password: bool,
            /// Whether a write is acknowledged only after the disk has synced it.
            pub synced: bool,
        }

        impl Settings {
            #[must_use]
            pub const fn new($limits: &Limits, synced: bool) -> Self {
                Self {
                    $($($field: $default,)?)*
                    requests: RequestLimits {
                        value_size_max: $limits.bulk_size_max,
                        reply_size_max: $limits.reply_size_max,
                        ..RequestLimits::DEFAULT
                    },
                    clients_ceiling: $limits.clients_max,
                    has_file: false,
                    has_password: false,
                    synced,
                }
            }
        }

        /// All settings, in the order of `--help`.
        pub static SETTINGS: &[SettingSpec] = &[$(SettingSpec {
            name: $name,
            flag: concat!($($flag)?),
            value_name: concat!($($value_name)?),
            help: $help,
            format: |settings| $($format)?(settings.$field$(.$part)?).to_string(),
            parse: |$current, $text| $parse.map(|value| $current.$field$(.$part)? = value),
        }),*];
    };
}

settings! {
    |limits, text, current|

    memory_max: u64 = 0,
        config "maxmemory", flag "max-memory" "SIZE",
        help "Evict keys or refuse writes when the data use more memory than this, like 2gb; 0 means no limit",
        parse memory_limit(text);

    policy: Policy = Policy::NONE,
        config "maxmemory-policy", flag "max-memory-policy" "POLICY",
        help "Evict keys by this Redis policy: allkeys-lru, -lfu or -random; volatile-lru, -lfu, -random or -ttl",
        parse from_str(text);

    caches: Caches = Caches::DEFAULT,
        config "maxmemory-databases", flag "max-memory-databases" "DB,...",
        help "Evict keys only from these databases: 0 means all strong ones, 1 quorum, and 2 eventual",
        parse from_str(text);

    clients_max: usize = limits.clients_max,
        config "maxclients", flag "max-clients" "N",
        help "Accept at most this many client connections",
        parse integer(text, 1..=current.clients_ceiling as i64);

    client_memory: ClientMemory = ClientMemory::Bytes(0),
        config "maxmemory-clients", flag "max-memory-clients" "SIZE",
        help "Close the largest client when all client buffers together exceed this, like 1gb, or 10% of max-memory; \
              0 selects a limit of up to 3gb",
        parse ClientMemory::parse(text);

    output_limits: OutputLimits = OutputLimits::new(limits),
        config "client-output-buffer-limit", flag "client-output-buffer-limit" "LIMITS",
        help "Close a client whose unread output exceeds the hard limit, or the soft limit for that many seconds, like \
              'pubsub 256mb 64mb 60'",
        parse current.output_limits.changed_by(text);

    requests.value_size_max,
        config "proto-max-bulk-len", flag "proto-max-bulk-len" "SIZE",
        help "Refuse values and elements larger than this, 1mb to 512mb; databases 1 and 2 allow at most 16mb",
        parse size_limit(text, STRONG_VALUE_SIZE_MAX);

    request_size_max: usize = limits.request_size_max,
        config "client-query-buffer-limit", flag "client-query-buffer-limit" "SIZE",
        help "Refuse requests and transactions larger than this, 1mb to 1gb; a higher value counts as 1gb",
        parse size_limit(text, i64::MAX as usize).map(|size| size.min(Limits::REQUEST_SIZE_CEILING));

    requests.reply_size_max,
        config "max-reply-size", flag "max-reply-size" "SIZE",
        help "Refuse requests whose reply is larger than this, 1mb to 3gb",
        parse size_limit(text, RequestLimits::REPLY_SIZE_CEILING);

    requests.time_max,
        config "script-timeout", flag "script-timeout" "MS",
        help "Roll back a script or a transaction that runs longer than this many milliseconds, up to a day",
        parse integer(text, 1..=SCRIPT_TIMEOUT_MAX).map(Millis), format millis;

    slower_than_us: i64 = 10_000,
        config "slowlog-log-slower-than", flag "slowlog-log-slower-than" "US",
        help "Record requests that take at least this many microseconds in SLOWLOG; -1 turns it off",
        parse integer(text, i64::MIN..=i64::MAX);

    slow_log_len: usize = 128,
        config "slowlog-max-len", flag "slowlog-max-len" "N",
        help "Keep at most this many entries in SLOWLOG",
        parse integer(text, 0..=SLOW_LOG_MAX);

    latency_threshold: Millis = Millis(0),
        config "latency-monitor-threshold", flag "latency-monitor-threshold" "MS",
        help "Record events that take at least this many milliseconds for LATENCY; 0 turns it off",
        parse integer(text, 0..=i64::MAX).map(Millis), format millis;

    acl_log_len: usize = 128,
        config "acllog-max-len", flag "acllog-max-len" "N",
        help "Keep at most this many denied requests in ACL LOG",
        parse integer(text, 0..=i64::MAX);

    tracked_max: usize = 1_000_000,
        config "tracking-table-max-keys", flag "tracking-table-max-keys" "N",
        help "Track at most this many keys for CLIENT TRACKING; 0 means as many as fit in 256 MiB",
        parse integer(text, 0..=i64::MAX);

    says_redis: bool = false,
        config "extended-redis-compatibility", flag "extended-redis-compatibility" "yes|no",
        help "Report the server name redis in HELLO, for libraries that require it",
        parse boolean(text), format yes_or_no;

    events: Events = Events::NONE,
        config "notify-keyspace-events",
        help "The keyspace events to publish. This applies to the whole cluster, so the node stores it in a record.",
        parse Events::parse(text).ok_or_else(|| "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.".into());

    log_level: &'static str = "notice",
        config "loglevel",
        help "The log level, by its Redis name. The driver applies it, and derives it from the flag `--log`.",
        parse log_level(text);
}

impl SettingSpec {
    /// Returns the value of this setting, as CONFIG GET shows it.
    #[must_use]
    pub fn get(&self, settings: &Settings) -> String {
        (self.format)(settings)
    }

    /// # Errors
    /// If the value is invalid. The settings are then unchanged.
    pub fn set(&self, settings: &mut Settings, value: &[u8]) -> Result<(), Reason> {
        (self.parse)(settings, value)?;
        settings.requests.changes_size_max = (2 * settings.request_size_max).max(CHANGES_SIZE_MIN);
        Ok(())
    }
}

impl Settings {
    /// Returns the connection limits that result from applying these settings to `initial`, the limits that the node
    /// was started with.
    #[must_use]
    pub fn applied_to(&self, initial: &Limits) -> Limits {
        let RequestLimits { value_size_max, reply_size_max, .. } = self.requests;
        // The default limit on all buffers must leave room for the largest reply.
        let default = initial.buffers_total + reply_size_max.saturating_sub(initial.reply_size_max);
        Limits {
            bulk_size_max: value_size_max,
            request_size_max: self.request_size_max,
            reply_size_max,
            buffers_total: self.client_memory.limit(self.memory_max).unwrap_or(default),
            unread_replies: self.output_limits.normal,
            unread_messages: self.output_limits.pubsub,
            ..*initial
        }
    }
}

fn memory_limit(text: &[u8]) -> Result<u64, Reason> {
    // Use Redis' message, unless the value has a decimal separator and so is nearly right.
    let is_decimal = text.iter().any(|byte| matches!(byte, b'.' | b','));
    let reason = if is_decimal { NOT_A_SIZE } else { NO_MEMORY_VALUE };
    Ok(values::bytes(text).ok_or(reason)? as u64)
}

fn size_limit(text: &[u8], max: usize) -> Result<usize, Reason> {
    values::size(text, SIZE_LIMIT_MIN..=max as i64)
}

fn log_level(text: &[u8]) -> Result<&'static str, Reason> {
    let level = LOG_LEVELS.into_iter().find(|name| text.eq_ignore_ascii_case(name.as_bytes()));
    level.ok_or_else(|| {
        format!("argument(s) must be one of the following: {}", LOG_LEVELS.join(", ")).into()
    })
}

fn from_str<T: FromStr<Err: Into<Reason>>>(text: &[u8]) -> Result<T, Reason> {
    String::from_utf8_lossy(text).parse().map_err(Into::into)
}

const fn millis(time: Millis) -> u64 {
    time.0
}
