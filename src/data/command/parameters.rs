//! CONFIG: parameters by their Redis names.
//!
//! There are four kinds: those that can be set at runtime ([`Settings`]); those that are settable in Redis but not
//! here, which accept only their current value; those that are immutable in Redis too; and those without effect
//! ([`tuning`]). Any other name is unknown.

use std::{fmt, net::SocketAddr};

use super::{
    client_memory::{ClientMemory, OutputLimits},
    eviction::{Caches, Policy},
    glob,
    tuning::{self, Knob, NOT_AN_INTEGER, Reason, Tuning, within},
};
use crate::{messages::Events, store::strong::StrongDb};
use base::{
    limits::{Limits, RequestLimits},
    proto::{Args, integer, reply::ReplyWriter},
    record::STRONG_VALUE_SIZE_MAX,
    time::Millis,
};

/// The error for an invalid value of `maxmemory`.
pub const NOT_A_SIZE: &str =
    "argument must be a memory value: a whole number with a unit, like 2gb, or 1536mb for 1.5gb";
/// Maximum number of entries in the slow log. Each takes up to 600 bytes.
pub const SLOW_LOG_MAX: usize = 10_000;
/// The lowest value allowed for the size limits of a value, a request and a reply, as in Redis.
const SIZE_LIMIT_MIN: i64 = 1024 * 1024;
/// Number of bytes that a request may always write, however low `client-query-buffer-limit` is. A short request can
/// have a large result.
const CHANGES_SIZE_MIN: usize = 64 * 1024 * 1024;
/// The longest `script-timeout` in milliseconds: a day.
const SCRIPT_TIMEOUT_MAX: i64 = 24 * 3_600_000;
const IMMUTABLE: &str = "can't set immutable config";

/// The placeholder that CONFIG GET shows for a password. Setting the password to this text changes nothing.
const HIDDEN: &str = "(hidden)";

/// The log levels, by their Redis names.
const LOG_LEVELS: [&str; 5] = ["debug", "verbose", "notice", "warning", "nothing"];

/// The settings that can be changed while a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `slowlog-log-slower-than`, in microseconds. A negative value disables the slow log.
    pub slower_than_us: i64,
    pub slow_log_len: usize,
    /// `latency-monitor-threshold`. Zero disables the latency monitor.
    pub latency_threshold: Millis,
    pub clients_max: usize,
    /// The highest value allowed for `maxclients`. The node has memory for only as many clients as it was started with.
    pub clients_ceiling: usize,
    pub acl_log_len: usize,
    /// `maxmemory`: the limit on the size of the data in bytes. Zero means no limit.
    pub memory_max: u64,
    pub policy: Policy,
    pub caches: Caches,
    /// `notify-keyspace-events`, which applies to the whole cluster. The node stores it in a record.
    pub events: Events,
    /// Maximum number of keys that CLIENT TRACKING remembers. With zero, only the limit on their memory applies.
    pub tracked_max: usize,
    pub requests: RequestLimits,
    /// `client-query-buffer-limit`: the maximum size of a request or a transaction in bytes.
    pub request_size_max: usize,
    pub client_memory: ClientMemory,
    pub output_limits: OutputLimits,
    /// Whether HELLO reports the server's name as `redis`.
    pub says_redis: bool,
    /// The log level, by its Redis name. The driver applies it.
    pub log_level: &'static str,
    /// Whether the driver has a configuration file for CONFIG REWRITE.
    pub has_file: bool,
    /// Whether the default user needs a password.
    pub has_password: bool,
    /// Whether a write is acknowledged only after the disk has synced it.
    pub synced: bool,
}

impl Settings {
    #[must_use]
    pub const fn new(limits: &Limits, synced: bool) -> Self {
        Self {
            slower_than_us: 10_000,
            slow_log_len: 128,
            latency_threshold: Millis(0),
            clients_max: limits.clients_max,
            clients_ceiling: limits.clients_max,
            acl_log_len: 128,
            memory_max: 0,
            policy: Policy::NONE,
            caches: Caches::DEFAULT,
            events: Events::NONE,
            tracked_max: 1_000_000,
            requests: RequestLimits {
                value_size_max: limits.bulk_size_max,
                reply_size_max: limits.reply_size_max,
                ..RequestLimits::DEFAULT
            },
            request_size_max: limits.request_size_max,
            client_memory: ClientMemory::Bytes(0),
            output_limits: OutputLimits::new(limits),
            says_redis: false,
            log_level: "notice",
            has_file: false,
            has_password: false,
            synced,
        }
    }

    /// Returns the connection limits that result from applying these settings to `initial`, the limits that the node
    /// was started with.
    #[must_use]
    pub fn applied_to(&self, initial: &Limits) -> Limits {
        let RequestLimits { value_size_max, reply_size_max, .. } = self.requests;
        // The default limit on all buffers must leave room for the largest reply.
        let usual = initial.buffers_total + reply_size_max.saturating_sub(initial.reply_size_max);
        Limits {
            bulk_size_max: value_size_max,
            request_size_max: self.request_size_max,
            reply_size_max,
            buffers_total: self.client_memory.limit(self.memory_max).unwrap_or(usual),
            unread_replies: self.output_limits.normal,
            unread_messages: self.output_limits.pubsub,
            ..*initial
        }
    }

    /// Returns the value of the settable parameter `name`.
    pub fn named(&self, name: &str) -> Option<String> {
        Some(self.value(Parameter::named(name)?, SocketAddr::from(([0; 4], 0))))
    }

    /// Sets the parameter `name` to `value`.
    ///
    /// # Errors
    /// If CONFIG SET would reject the value.
    pub fn set_named(&mut self, name: &str, value: &str) -> Result<(), Reason> {
        self.set(Parameter::named(name).ok_or(IMMUTABLE)?, value.as_bytes())
    }

    fn set(&mut self, parameter: Parameter, value: &[u8]) -> Result<(), Reason> {
        let number = |least, most| {
            let number = integer(value).ok_or(NOT_AN_INTEGER)?;
            within(number, least, most).map(|()| number)
        };
        let size = |most: usize| {
            tuning::size(value, SIZE_LIMIT_MIN, most as i64).map(|size| size as usize)
        };
        match parameter {
            Parameter::BulkSize => self.requests.value_size_max = size(STRONG_VALUE_SIZE_MAX)?,
            Parameter::ClientMemory => self.client_memory = ClientMemory::parse(value)?,
            Parameter::OutputLimits => self.output_limits = self.output_limits.changed_by(value)?,
            Parameter::ReplySize => {
                self.requests.reply_size_max = size(RequestLimits::REPLY_SIZE_CEILING)?;
            }
            // Larger values are clamped, because Redis configurations contain them and earlier releases accept them.
            Parameter::RequestSize => {
                self.request_size_max = size(i64::MAX as usize)?.min(Limits::REQUEST_SIZE_CEILING);
                self.requests.changes_size_max = (2 * self.request_size_max).max(CHANGES_SIZE_MIN);
            }
            Parameter::ScriptTimeout => {
                self.requests.time_max = Millis(number(1, SCRIPT_TIMEOUT_MAX)? as u64);
            }
            Parameter::AclLogMaxLen => self.acl_log_len = number(0, i64::MAX)? as usize,
            Parameter::LatencyMonitorThreshold => {
                self.latency_threshold = Millis(number(0, i64::MAX)? as u64);
            }
            Parameter::MaxClients => {
                self.clients_max = number(1, self.clients_ceiling as i64)? as usize;
            }
            Parameter::SlowLogLogSlowerThan => self.slower_than_us = number(i64::MIN, i64::MAX)?,
            Parameter::SlowLogMaxLen => {
                self.slow_log_len = number(0, SLOW_LOG_MAX as i64)? as usize;
            }
            Parameter::MaxMemory => {
                // Use Redis' message, unless the value has a decimal separator and so is nearly right.
                let is_decimal = value.iter().any(|byte| matches!(byte, b'.' | b','));
                let why = if is_decimal { NOT_A_SIZE } else { tuning::NO_MEMORY_VALUE };
                self.memory_max = tuning::bytes(value).ok_or(why)? as u64;
            }
            Parameter::Policy => self.policy = String::from_utf8_lossy(value).parse()?,
            Parameter::Caches => self.caches = String::from_utf8_lossy(value).parse()?,
            Parameter::Events => {
                let wrong = "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.";
                self.events = Events::parse(value).ok_or(wrong)?;
            }
            Parameter::SaysRedis => {
                self.says_redis = match &value.to_ascii_lowercase()[..] {
                    b"no" => false,
                    b"yes" => true,
                    _ => return Err("argument must be 'yes' or 'no'".into()),
                };
            }
            Parameter::TrackedMax => self.tracked_max = number(0, i64::MAX)? as usize,
            Parameter::LogLevel => {
                let named =
                    LOG_LEVELS.iter().find(|name| value.eq_ignore_ascii_case(name.as_bytes()));
                self.log_level = named.ok_or_else(|| {
                    format!("argument(s) must be one of the following: {}", LOG_LEVELS.join(", "))
                })?;
            }
            _ => return Err(IMMUTABLE.into()),
        }
        Ok(())
    }

    fn value(&self, parameter: Parameter, address: SocketAddr) -> String {
        match parameter {
            Parameter::AclLogMaxLen => self.acl_log_len.to_string(),
            Parameter::AppendFsync if self.synced => "always".to_owned(),
            Parameter::AppendFsync => "everysec".to_owned(),
            Parameter::Bind => address.ip().to_string(),
            Parameter::BulkSize => self.requests.value_size_max.to_string(),
            Parameter::ClientMemory => self.client_memory.to_string(),
            Parameter::OutputLimits => self.output_limits.to_string(),
            Parameter::ReplySize => self.requests.reply_size_max.to_string(),
            Parameter::RequestSize => self.request_size_max.to_string(),
            Parameter::ScriptTimeout => self.requests.time_max.0.to_string(),
            Parameter::Databases => StrongDb::COUNT.to_string(),
            Parameter::LatencyMonitorThreshold => self.latency_threshold.0.to_string(),
            Parameter::MaxClients => self.clients_max.to_string(),
            Parameter::MaxMemory => self.memory_max.to_string(),
            Parameter::Policy => self.policy.to_string(),
            Parameter::Caches => self.caches.to_string(),
            Parameter::Events => self.events.to_string(),
            Parameter::SaysRedis => if self.says_redis { "yes" } else { "no" }.to_owned(),
            Parameter::TrackedMax => self.tracked_max.to_string(),
            Parameter::LogLevel => self.log_level.to_owned(),
            Parameter::Never(value) | Parameter::Set(value) => value.to_owned(),
            Parameter::Password if self.has_password => HIDDEN.to_owned(),
            Parameter::Password => String::new(),
            Parameter::Port => address.port().to_string(),
            Parameter::SlowLogLogSlowerThan => self.slower_than_us.to_string(),
            Parameter::SlowLogMaxLen => self.slow_log_len.to_string(),
        }
    }
}

/// All parameters, as a client on one connection sees them.
#[derive(Debug)]
pub struct Parameters<'a> {
    pub settings: &'a mut Settings,
    pub tuning: &'a mut Tuning,
    /// The node's address on the client's connection.
    pub address: SocketAddr,
}

impl Parameters<'_> {
    /// Answers CONFIG GET.
    pub fn show(&self, patterns: Args<'_>, reply: &mut ReplyWriter<'_>) {
        // An exact name, unlike a pattern's match, is returned as the client wrote it.
        let wanted = |name: &'static str| {
            let is_name = |pattern: &&[u8]| pattern.eq_ignore_ascii_case(name.as_bytes());
            let matches =
                |pattern: &[u8]| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes());
            let asked = patterns.iter().find(is_name);
            asked.or_else(|| patterns.iter().any(matches).then_some(name.as_bytes()))
        };
        let found: Vec<_> =
            all().filter_map(|(name, entry)| wanted(name).map(|name| (name, entry))).collect();
        reply.map(found.len());
        for (name, entry) in found {
            reply.bulk(name);
            match entry {
                Entry::Knob(knob) => reply.bulk(self.tuning.value(knob).as_bytes()),
                Entry::Own(own) => reply.bulk(self.settings.value(own, self.address).as_bytes()),
            }
        }
    }

    /// Executes CONFIG SET, which sets all parameters or none. As in Redis, all names are checked before any value.
    /// Returns the new password of the default user if the request has one. The caller must set it.
    ///
    /// # Errors
    /// If a name or a value is invalid.
    pub fn set<'a>(&mut self, pairs: Args<'a>) -> Result<Option<&'a [u8]>, Wrong<'a>> {
        let mut known: Vec<(&str, &[u8], &[u8], Entry)> = Vec::new();
        for (name, value) in pairs.pairs() {
            let wrong = |why: &'static str| Err(Wrong::Value { name, why: why.into() });
            let found = all().find(|(other, _)| name.eq_ignore_ascii_case(other.as_bytes()));
            let (first, entry) = found.ok_or(Wrong::Unknown(name))?;
            if matches!(entry, Entry::Own(Parameter::Never(_) | Parameter::Databases)) {
                return wrong(IMMUTABLE);
            }
            if known.iter().any(|(other, ..)| *other == first) {
                return wrong("duplicate parameter");
            }
            known.push((first, name, value, entry));
        }
        let (mut settings, mut tuning) = (*self.settings, self.tuning.clone());
        let mut password = None;
        for (_, name, value, entry) in known {
            let set = match entry {
                Entry::Knob(knob) => tuning.set(knob, value),
                Entry::Own(Parameter::Password) if value != HIDDEN.as_bytes() => {
                    password = Some(value);
                    Ok(())
                }
                // The current value is always accepted.
                Entry::Own(own)
                    if value.eq_ignore_ascii_case(settings.value(own, self.address).as_bytes()) =>
                {
                    Ok(())
                }
                Entry::Own(own) => settings.set(own, value),
            };
            set.map_err(|why| Wrong::Value { name, why })?;
        }
        (*self.settings, *self.tuning) = (settings, tuning);
        Ok(password)
    }
}

#[derive(Clone, Copy, Debug)]
enum Parameter {
    AclLogMaxLen,
    AppendFsync,
    Bind,
    BulkSize,
    Caches,
    ClientMemory,
    Databases,
    Events,
    LatencyMonitorThreshold,
    LogLevel,
    MaxClients,
    MaxMemory,
    /// A parameter with this fixed value that is immutable in Redis too.
    Never(&'static str),
    OutputLimits,
    /// `requirepass`: the password of the default user.
    Password,
    Policy,
    Port,
    ReplySize,
    RequestSize,
    SaysRedis,
    ScriptTimeout,
    /// A parameter with this fixed value that Redis can change at runtime, but a node cannot.
    Set(&'static str),
    SlowLogLogSlowerThan,
    SlowLogMaxLen,
    TrackedMax,
}

impl Parameter {
    fn named(name: &str) -> Option<Self> {
        TABLE.iter().find(|(known, _)| *known == name).map(|(_, parameter)| *parameter)
    }
}

static TABLE: [(&str, Parameter); 34] = [
    ("acllog-max-len", Parameter::AclLogMaxLen),
    ("activedefrag", Parameter::Set("no")),
    ("appendfsync", Parameter::AppendFsync),
    ("appendonly", Parameter::Set("yes")),
    ("bind", Parameter::Bind),
    ("client-output-buffer-limit", Parameter::OutputLimits),
    ("client-query-buffer-limit", Parameter::RequestSize),
    ("cluster-enabled", Parameter::Never("no")),
    ("daemonize", Parameter::Never("no")),
    ("databases", Parameter::Databases),
    ("extended-redis-compatibility", Parameter::SaysRedis),
    ("io-threads", Parameter::Never("1")),
    ("latency-monitor-threshold", Parameter::LatencyMonitorThreshold),
    ("latency-tracking", Parameter::Set("no")),
    ("loglevel", Parameter::LogLevel),
    ("max-reply-size", Parameter::ReplySize),
    ("maxclients", Parameter::MaxClients),
    ("maxmemory", Parameter::MaxMemory),
    ("maxmemory-clients", Parameter::ClientMemory),
    ("maxmemory-databases", Parameter::Caches),
    ("maxmemory-policy", Parameter::Policy),
    ("min-replicas-to-write", Parameter::Set("0")),
    ("notify-keyspace-events", Parameter::Events),
    ("port", Parameter::Port),
    ("proto-max-bulk-len", Parameter::BulkSize),
    ("replicaof", Parameter::Never("")),
    ("requirepass", Parameter::Password),
    ("script-timeout", Parameter::ScriptTimeout),
    ("slaveof", Parameter::Never("")),
    ("slowlog-log-slower-than", Parameter::SlowLogLogSlowerThan),
    ("slowlog-max-len", Parameter::SlowLogMaxLen),
    ("timeout", Parameter::Set("0")),
    ("tls-port", Parameter::Set("0")),
    ("tracking-table-max-keys", Parameter::TrackedMax),
];

#[derive(Clone, Copy)]
enum Entry {
    Knob(&'static Knob),
    Own(Parameter),
}

fn all() -> impl Iterator<Item = (&'static str, Entry)> {
    let own = TABLE.iter().map(|(name, own)| (*name, Entry::Own(*own)));
    own.chain(tuning::knobs().map(|(name, knob)| (name, Entry::Knob(knob))))
}

/// Returns the name of each parameter, with a description of what CONFIG SET accepts for it.
pub fn parameters() -> impl Iterator<Item = (&'static str, &'static str)> {
    all().map(|(name, entry)| {
        let settable = match entry {
            Entry::Knob(_) => "any value that Redis accepts; it has no effect",
            Entry::Own(
                Parameter::AclLogMaxLen
                | Parameter::LatencyMonitorThreshold
                | Parameter::BulkSize
                | Parameter::ClientMemory
                | Parameter::OutputLimits
                | Parameter::ReplySize
                | Parameter::RequestSize
                | Parameter::ScriptTimeout
                | Parameter::Caches
                | Parameter::Events
                | Parameter::SaysRedis
                | Parameter::TrackedMax
                | Parameter::LogLevel
                | Parameter::MaxClients
                | Parameter::MaxMemory
                | Parameter::Policy
                | Parameter::Password
                | Parameter::SlowLogLogSlowerThan
                | Parameter::SlowLogMaxLen,
            ) => "any valid value",
            Entry::Own(
                Parameter::AppendFsync | Parameter::Bind | Parameter::Port | Parameter::Set(_),
            ) => "only the current value",
            Entry::Own(Parameter::Databases | Parameter::Never(_)) => "nothing, as in Redis",
        };
        (name, settable)
    })
}

/// The error of CONFIG SET. No parameter has been changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wrong<'a> {
    Unknown(&'a [u8]),
    Value {
        /// The parameter's name as the client wrote it.
        name: &'a [u8],
        why: Reason,
    },
}

impl fmt::Display for Wrong<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(name) => {
                let text = "ERR Unknown option or number of arguments for CONFIG SET";
                write!(f, "{text} - '{}'", String::from_utf8_lossy(name))
            }
            Self::Value { name, why } => {
                let text = "ERR CONFIG SET failed (possibly related to argument";
                write!(f, "{text} '{}') - {why}", String::from_utf8_lossy(name))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::proto::{Dialect, Progress, Step, Workspace, next_request};

    fn set(parameters: &mut Parameters<'_>, line: &str) -> Result<(), String> {
        let (mut workspace, mut progress) = (Workspace::new(), Progress::default());
        let (line, limits) = (format!("{line}\n"), Limits::DEFAULT);
        let (text, dialect) = (line.as_bytes(), Dialect::Text);
        let step = next_request(text, dialect, false, &limits, &mut workspace, &mut progress);
        let Step::Complete { args, .. } = step else { panic!("{step:?}") };
        parameters.set(args).map(drop).map_err(|wrong| wrong.to_string())
    }

    #[test]
    fn values_are_checked_before_anything_is_set() {
        let (mut settings, mut tuning) = (Settings::new(&Limits::DEFAULT, true), Tuning::default());
        let address = SocketAddr::from(([127, 0, 0, 1], 6379));
        let mut parameters = Parameters { settings: &mut settings, tuning: &mut tuning, address };
        let fine = [
            "slowlog-max-len 0",
            "slowlog-log-slower-than -1",
            "maxclients 7",
            "save ''",
            "appendfsync Always",
            "port 6379",
            "hz 20 list-max-listpack-size -1",
            "list-max-listpack-size 3 list-max-ziplist-size 4",
        ];
        for line in fine {
            assert_eq!(set(&mut parameters, line), Ok(()), "{line}");
        }
        let refused = [
            ("hz 30 SLOWLOG-max-len 10001", "'SLOWLOG-max-len') - argument must be between 0 and"),
            ("hz 30 latency-monitor-threshold 1.5", "couldn't be parsed into an integer"),
            ("maxclients 0", "argument must be between 1 and 10000 inclusive"),
            ("maxclients 10001", "argument must be between 1 and 10000 inclusive"),
            (
                "proto-max-bulk-len 513mb",
                "argument must be between 1048576 and 536870912 inclusive",
            ),
            ("client-query-buffer-limit 1kb", "argument must be between 1048576 and"),
            ("max-reply-size 4gb", "argument must be between 1048576 and 3221225472 inclusive"),
            ("script-timeout 0", "argument must be between 1 and"),
            ("maxmemory-clients 200%", "percentage argument must be less or equal to 100"),
            ("maxmemory-clients x", "argument must be a memory or percent value"),
            ("save 60", "Invalid save parameters"),
            ("appendonly no", "can't set immutable config"),
            ("maxmemory 1 maxmemory 2", "'maxmemory') - duplicate parameter"),
            ("hz x HZ 2", "'HZ') - duplicate parameter"),
            ("hz x databases 16", "'databases') - can't set immutable config"),
            ("hz x nonsense 3", "ERR Unknown option or number of arguments for CONFIG SET - 'n"),
        ];
        for (line, text) in refused {
            let wrong = set(&mut parameters, line).expect_err(line);
            assert!(wrong.contains(text), "{line}: {wrong}");
        }
        let shown = |name: &str| {
            let (_, entry) = all().find(|(known, _)| *known == name).expect("a parameter");
            match entry {
                Entry::Knob(knob) => tuning.value(knob).to_owned(),
                Entry::Own(own) => settings.value(own, address),
            }
        };
        let names = ["hz", "list-max-listpack-size", "slowlog-max-len", "maxclients"];
        assert_eq!(names.map(shown), ["20", "4", "0", "7"]);
    }

    #[test]
    fn settings_change_the_limits_of_connections() {
        let mut settings = Settings::new(&Limits::DEFAULT, true);
        assert_eq!(settings.applied_to(&Limits::DEFAULT), Limits::DEFAULT);
        let mut set = |name, value| {
            assert_eq!(settings.set_named(name, value), Ok(()));
            settings.applied_to(&Limits::DEFAULT)
        };
        assert_eq!(set("proto-max-bulk-len", "16777216").bulk_size_max, 16 << 20);
        assert_eq!(set("client-query-buffer-limit", "2mb").request_size_max, 2 << 20);
        assert_eq!(set("client-query-buffer-limit", "4gb").request_size_max, 1 << 30);
        assert_eq!(set("maxmemory-clients", "1kb").buffers_total, 128 * 1024);
        assert_eq!(set("maxmemory-clients", "5%").buffers_total, Limits::DEFAULT.buffers_total);
        assert_eq!(set("maxmemory", "100m").buffers_total, 5_000_000);
        set("maxmemory-clients", "0");
        let limits = set("max-reply-size", "3gb");
        assert!(limits.buffers_total > limits.request_size_max + limits.reply_size_max);
    }

    #[test]
    fn each_parameter_is_there_once() {
        let mut names: Vec<&str> = all().map(|(name, _)| name).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
    }
}
