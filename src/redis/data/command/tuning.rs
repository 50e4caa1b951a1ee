//! Redis parameters that have no effect here: they tune Redis' internal encodings, its kind of replication, or work
//! that a node schedules by itself.
//!
//! Tools read and set them, and some give up if they can't. So a node accepts the values that Redis accepts, and
//! returns them in CONFIG GET. A node that keeps Redis' files also follows `save` and `appendonly`, and shows the
//! directives that it was started with. Dumps follow `rdbcompression`.

use std::collections::BTreeMap;

use super::parameters::values::{Reason, boolean, integer, size, yes_or_no};
use base::proto;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tuning {
    /// The values that have been set, keyed by the current name of each parameter.
    values: BTreeMap<&'static str, Box<str>>,
    /// The directives of a redis.conf that CONFIG GET shows, and that can't be changed.
    pub directives: BTreeMap<&'static str, String>,
}

#[derive(Clone, Copy, Debug)]
pub struct IgnoredParameter {
    /// The current name, and the legacy alias or an empty string.
    names: [&'static str; 2],
    format: Format,
    /// Redis' default.
    default: &'static str,
}

#[derive(Clone, Copy, Debug)]
enum Format {
    /// A size of at least this many bytes, with an optional unit as in `64mb`.
    Bytes(i64),
    /// An integer in this inclusive range.
    Number(i64, i64),
    /// An integer, which is clamped to this range.
    Clamped(i64, i64),
    /// Pairs of seconds and changes after which Redis writes a snapshot.
    Schedule,
    /// `yes` or `no`.
    YesNo,
}

const ANY: Format = Format::Number(0, INT_MAX);
const SIZE: Format = Format::Number(0, i64::MAX);
const INT_MAX: i64 = i32::MAX as i64;

macro_rules! ignored_parameters {
    ($($name:literal $(/ $old:literal)? $format:expr, $default:literal)*) => {
        [$(IgnoredParameter { names: [$name, concat!($($old)?)], format: $format, default: $default }),*]
    };
}

/// `appendonly`, which can be set only where it has been given a first value.
pub static APPEND_ONLY: IgnoredParameter =
    IgnoredParameter { names: ["appendonly", ""], format: Format::YesNo, default: "" };

static IGNORED: [IgnoredParameter; 52] = ignored_parameters! {
    "active-defrag-cycle-max" Format::Number(1, 99), "25"
    "active-defrag-cycle-min" Format::Number(1, 99), "1"
    "active-defrag-ignore-bytes" Format::Bytes(1), "104857600"
    "active-defrag-max-scan-fields" Format::Number(1, i64::MAX), "1000"
    "active-defrag-threshold-lower" Format::Number(0, 1000), "10"
    "active-defrag-threshold-upper" Format::Number(0, 1000), "100"
    "active-expire-effort" Format::Number(1, 10), "1"
    "activerehashing" Format::YesNo, "yes"
    "aof-rewrite-incremental-fsync" Format::YesNo, "yes"
    "aof-use-rdb-preamble" Format::YesNo, "yes"
    "auto-aof-rewrite-min-size" Format::Bytes(0), "67108864"
    "auto-aof-rewrite-percentage" ANY, "100"
    "busy-reply-threshold" / "lua-time-limit" SIZE, "5000"
    "dynamic-hz" Format::YesNo, "yes"
    "hash-max-listpack-entries" / "hash-max-ziplist-entries" SIZE, "512"
    "hash-max-listpack-value" / "hash-max-ziplist-value" Format::Bytes(0), "64"
    "hll-sparse-max-bytes" Format::Bytes(0), "3000"
    "hz" Format::Clamped(1, 500), "10"
    "jemalloc-bg-thread" Format::YesNo, "yes"
    "lazyfree-lazy-eviction" Format::YesNo, "no"
    "lazyfree-lazy-expire" Format::YesNo, "no"
    "lazyfree-lazy-server-del" Format::YesNo, "no"
    "lazyfree-lazy-user-del" Format::YesNo, "no"
    "lazyfree-lazy-user-flush" Format::YesNo, "no"
    "lfu-decay-time" ANY, "1"
    "lfu-log-factor" ANY, "10"
    "list-compress-depth" ANY, "0"
    "list-max-listpack-size" / "list-max-ziplist-size" Format::Number(i32::MIN as i64, INT_MAX), "-2"
    "maxmemory-eviction-tenacity" Format::Number(0, 100), "10"
    "maxmemory-samples" Format::Number(1, 64), "5"
    "no-appendfsync-on-rewrite" Format::YesNo, "no"
    "rdb-save-incremental-fsync" Format::YesNo, "yes"
    "rdbcompression" Format::YesNo, "yes"
    "repl-disable-tcp-nodelay" Format::YesNo, "no"
    "repl-diskless-sync" Format::YesNo, "yes"
    "repl-diskless-sync-delay" ANY, "5"
    "repl-diskless-sync-max-replicas" ANY, "0"
    "repl-ping-replica-period" / "repl-ping-slave-period" Format::Number(1, INT_MAX), "10"
    "repl-timeout" Format::Number(1, INT_MAX), "60"
    "replica-ignore-maxmemory" / "slave-ignore-maxmemory" Format::YesNo, "yes"
    "replica-lazy-flush" / "slave-lazy-flush" Format::YesNo, "no"
    "replica-read-only" / "slave-read-only" Format::YesNo, "yes"
    "replica-serve-stale-data" / "slave-serve-stale-data" Format::YesNo, "yes"
    "save" Format::Schedule, ""
    "set-max-intset-entries" SIZE, "512"
    "set-max-listpack-entries" SIZE, "128"
    "set-max-listpack-value" SIZE, "64"
    "stop-writes-on-bgsave-error" Format::YesNo, "yes"
    "stream-node-max-bytes" Format::Bytes(0), "4096"
    "stream-node-max-entries" SIZE, "100"
    "zset-max-listpack-entries" / "zset-max-ziplist-entries" SIZE, "128"
    "zset-max-listpack-value" / "zset-max-ziplist-value" Format::Bytes(0), "64"
};

/// Iterates over all parameters by name. A parameter with a legacy alias appears twice.
pub fn ignored_parameters() -> impl Iterator<Item = (&'static str, &'static IgnoredParameter)> {
    let named = |ignored: &'static IgnoredParameter| {
        ignored.names.into_iter().map(move |name| (name, ignored))
    };
    IGNORED.iter().flat_map(named).filter(|(name, _)| !name.is_empty())
}

impl IgnoredParameter {
    /// The current name.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.names[0]
    }
}

impl Tuning {
    /// The value that was set, or the default.
    #[must_use]
    pub fn value(&self, ignored: &IgnoredParameter) -> &str {
        self.values.get(ignored.name()).map_or(ignored.default, |value| value)
    }

    /// Iterates over the values that have been set.
    pub fn values(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.values.iter().map(|(name, value)| (*name, &**value))
    }

    #[must_use]
    pub fn is_append_only(&self) -> bool {
        self.value(&APPEND_ONLY) == "yes"
    }

    #[must_use]
    pub fn compresses_dumps(&self) -> bool {
        self.values.get("rdbcompression").is_none_or(|value| &**value == "yes")
    }

    /// Iterates over the seconds and the number of changes of each rule of `save`.
    pub fn save_rules(&self) -> impl Iterator<Item = (u64, u64)> {
        let text = self.values.get("save").map_or("", |text| text);
        let mut numbers = text.split(' ').filter_map(|number| number.parse().ok());
        std::iter::from_fn(move || numbers.next().zip(numbers.next()))
    }

    /// Validates and stores the value of a parameter.
    ///
    /// # Errors
    /// If Redis would reject the value.
    pub fn set(&mut self, ignored: &IgnoredParameter, value: &[u8]) -> Result<(), Reason> {
        let value = match ignored.format {
            Format::Bytes(min) => size::<i64>(value, min..=i64::MAX)?.to_string(),
            Format::Number(min, max) => integer::<i64>(value, min..=max)?.to_string(),
            Format::Clamped(min, max) => {
                integer::<i64>(value, 0..=INT_MAX)?.clamp(min, max).to_string()
            }
            Format::Schedule => schedule(value).ok_or("Invalid save parameters")?,
            Format::YesNo => yes_or_no(boolean(value)?).to_owned(),
        };
        self.values.insert(ignored.name(), value.into());
        Ok(())
    }
}

/// Validates the value of `save`, which is pairs of numbers, and returns it with single spaces between them.
fn schedule(text: &[u8]) -> Option<String> {
    let text = str::from_utf8(text).ok()?;
    let numbers: Vec<&str> = text.split_ascii_whitespace().collect();
    let fits = |(at, number): (usize, &&str)| {
        proto::integer(number.as_bytes())
            .is_some_and(|number| number > 0 || at % 2 == 1 && number == 0)
    };
    let fits = numbers.len().is_multiple_of(2) && numbers.iter().enumerate().all(fits);
    fits.then(|| numbers.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::parameters::values::NOT_AN_INTEGER;

    #[test]
    fn values_are_kept_as_redis_keeps_them() {
        let mut tuning = Tuning::default();
        let mut set = |name: &str, value: &str| {
            let (_, ignored) =
                ignored_parameters().find(|(known, _)| *known == name).expect("a parameter");
            tuning.set(ignored, value.as_bytes()).map(|()| tuning.value(ignored).to_owned())
        };
        let kept = [
            ("hz", "100", "100"),
            ("hz", "0", "1"),
            ("hz", "501", "500"),
            ("list-max-ziplist-size", "-5", "-5"),
            ("active-defrag-ignore-bytes", "2MB", "2097152"),
            ("active-defrag-ignore-bytes", "2m", "2000000"),
            ("activerehashing", "NO", "no"),
            ("save", "3600 1  60 0", "3600 1 60 0"),
            ("save", "", ""),
        ];
        for (name, value, wanted) in kept {
            assert_eq!(set(name, value).as_deref(), Ok(wanted), "{name} {value}");
        }
        let refused = [
            ("hz", "x", NOT_AN_INTEGER),
            ("hz", "-1", "argument must be between 0 and 2147483647 inclusive"),
            ("maxmemory-samples", "65", "argument must be between 1 and 64 inclusive"),
            ("active-defrag-ignore-bytes", "2x", "argument must be a memory value"),
            (
                "active-defrag-ignore-bytes",
                "0",
                "argument must be between 1 and 9223372036854775807 inclusive",
            ),
            ("activerehashing", "1", "argument must be 'yes' or 'no'"),
            ("save", "3600", "Invalid save parameters"),
            ("save", "0 1", "Invalid save parameters"),
        ];
        for (name, value, wanted) in refused {
            assert_eq!(set(name, value), Err(wanted.into()), "{name} {value}");
        }
    }

    #[test]
    fn an_old_name_is_the_same_parameter() {
        let mut tuning = Tuning::default();
        let named = |name| {
            ignored_parameters().find(|(known, _)| *known == name).map(|(_, ignored)| ignored)
        };
        let (new, old) = (named("hash-max-listpack-entries"), named("hash-max-ziplist-entries"));
        let (new, old) = new.zip(old).expect("both");
        assert_eq!(tuning.set(old, b"7"), Ok(()));
        assert_eq!(tuning.value(new), "7");
    }
}
