//! Redis parameters that have no effect here: they tune Redis' internal encodings, its kind of replication, or work
//! that a node schedules by itself.
//!
//! Tools read and set them, and some give up if they can't. So a node accepts the values that Redis accepts, and
//! returns them in CONFIG GET.

use std::{borrow::Cow, collections::BTreeMap};

use base::proto::integer;

/// Why a parameter rejects a value, in Redis' wording.
pub type Reason = Cow<'static, str>;

/// Redis' error for a value that is not a memory size.
pub const NO_MEMORY_VALUE: &str = "argument must be a memory value";
pub(super) const NOT_AN_INTEGER: &str = "argument couldn't be parsed into an integer";

/// The values that have been set, keyed by the current name of each parameter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tuning(BTreeMap<&'static str, Box<str>>);

#[derive(Clone, Copy, Debug)]
pub struct Knob {
    /// The current name, and the legacy alias or an empty string.
    names: [&'static str; 2],
    takes: Takes,
    /// Redis' default.
    usual: &'static str,
}

#[derive(Clone, Copy, Debug)]
enum Takes {
    /// A size of at least this many bytes, with an optional unit as in `64mb`.
    Bytes(i64),
    /// An integer in this inclusive range.
    Number(i64, i64),
    /// An integer, which is clamped to this range.
    Rate(i64, i64),
    /// Pairs of seconds and changes after which Redis writes a snapshot.
    Schedule,
    /// `yes` or `no`.
    Switch,
}

const ANY: Takes = Takes::Number(0, INT_MAX);
const SIZE: Takes = Takes::Number(0, i64::MAX);
const INT_MAX: i64 = i32::MAX as i64;

macro_rules! knobs {
    ($($name:literal $(/ $old:literal)? $takes:expr, $usual:literal)*) => {
        [$(Knob { names: [$name, concat!($($old)?)], takes: $takes, usual: $usual }),*]
    };
}

static KNOBS: [Knob; 54] = knobs! {
    "active-defrag-cycle-max" Takes::Number(1, 99), "25"
    "active-defrag-cycle-min" Takes::Number(1, 99), "1"
    "active-defrag-ignore-bytes" Takes::Bytes(1), "104857600"
    "active-defrag-max-scan-fields" Takes::Number(1, i64::MAX), "1000"
    "active-defrag-threshold-lower" Takes::Number(0, 1000), "10"
    "active-defrag-threshold-upper" Takes::Number(0, 1000), "100"
    "active-expire-effort" Takes::Number(1, 10), "1"
    "activerehashing" Takes::Switch, "yes"
    "aof-rewrite-incremental-fsync" Takes::Switch, "yes"
    "aof-use-rdb-preamble" Takes::Switch, "yes"
    "auto-aof-rewrite-min-size" Takes::Bytes(0), "67108864"
    "auto-aof-rewrite-percentage" ANY, "100"
    "busy-reply-threshold" / "lua-time-limit" SIZE, "5000"
    "dynamic-hz" Takes::Switch, "yes"
    "hash-max-listpack-entries" / "hash-max-ziplist-entries" SIZE, "512"
    "hash-max-listpack-value" / "hash-max-ziplist-value" Takes::Bytes(0), "64"
    "hll-sparse-max-bytes" Takes::Bytes(0), "3000"
    "hz" Takes::Rate(1, 500), "10"
    "jemalloc-bg-thread" Takes::Switch, "yes"
    "lazyfree-lazy-eviction" Takes::Switch, "no"
    "lazyfree-lazy-expire" Takes::Switch, "no"
    "lazyfree-lazy-server-del" Takes::Switch, "no"
    "lazyfree-lazy-user-del" Takes::Switch, "no"
    "lazyfree-lazy-user-flush" Takes::Switch, "no"
    "lfu-decay-time" ANY, "1"
    "lfu-log-factor" ANY, "10"
    "list-compress-depth" ANY, "0"
    "list-max-listpack-size" / "list-max-ziplist-size" Takes::Number(i32::MIN as i64, INT_MAX), "-2"
    "maxmemory-eviction-tenacity" Takes::Number(0, 100), "10"
    "maxmemory-samples" Takes::Number(1, 64), "5"
    "no-appendfsync-on-rewrite" Takes::Switch, "no"
    "rdb-save-incremental-fsync" Takes::Switch, "yes"
    "rdbcompression" Takes::Switch, "yes"
    "repl-backlog-size" Takes::Bytes(1), "1048576"
    "repl-backlog-ttl" SIZE, "3600"
    "repl-disable-tcp-nodelay" Takes::Switch, "no"
    "repl-diskless-sync" Takes::Switch, "yes"
    "repl-diskless-sync-delay" ANY, "5"
    "repl-diskless-sync-max-replicas" ANY, "0"
    "repl-ping-replica-period" / "repl-ping-slave-period" Takes::Number(1, INT_MAX), "10"
    "repl-timeout" Takes::Number(1, INT_MAX), "60"
    "replica-ignore-maxmemory" / "slave-ignore-maxmemory" Takes::Switch, "yes"
    "replica-lazy-flush" / "slave-lazy-flush" Takes::Switch, "no"
    "replica-read-only" / "slave-read-only" Takes::Switch, "yes"
    "replica-serve-stale-data" / "slave-serve-stale-data" Takes::Switch, "yes"
    "replica-priority" / "slave-priority" ANY, "100"
    "save" Takes::Schedule, ""
    "set-max-intset-entries" SIZE, "512"
    "set-max-listpack-entries" SIZE, "128"
    "set-max-listpack-value" SIZE, "64"
    "stream-node-max-bytes" Takes::Bytes(0), "4096"
    "stream-node-max-entries" SIZE, "100"
    "zset-max-listpack-entries" / "zset-max-ziplist-entries" SIZE, "128"
    "zset-max-listpack-value" / "zset-max-ziplist-value" Takes::Bytes(0), "64"
};

/// Iterates over all parameters by name. A parameter with a legacy alias appears twice.
pub fn knobs() -> impl Iterator<Item = (&'static str, &'static Knob)> {
    let named = |knob: &'static Knob| knob.names.into_iter().map(move |name| (name, knob));
    KNOBS.iter().flat_map(named).filter(|(name, _)| !name.is_empty())
}

impl Tuning {
    /// The value that was set, or the default.
    #[must_use]
    pub fn value(&self, knob: &Knob) -> &str {
        self.0.get(knob.names[0]).map_or(knob.usual, |value| value)
    }

    /// Validates and stores the value of a parameter.
    ///
    /// # Errors
    /// If Redis would reject the value.
    pub fn set(&mut self, knob: &Knob, value: &[u8]) -> Result<(), Reason> {
        let number = |least, most| {
            let number = integer(value).ok_or(NOT_AN_INTEGER)?;
            within(number, least, most).map(|()| number)
        };
        let value = match knob.takes {
            Takes::Bytes(least) => size(value, least, i64::MAX)?.to_string(),
            Takes::Number(least, most) => number(least, most)?.to_string(),
            Takes::Rate(least, most) => number(0, INT_MAX)?.clamp(least, most).to_string(),
            Takes::Schedule => schedule(value).ok_or("Invalid save parameters")?,
            Takes::Switch => match &value.to_ascii_lowercase()[..] {
                b"yes" => "yes".to_owned(),
                b"no" => "no".to_owned(),
                _ => return Err("argument must be 'yes' or 'no'".into()),
            },
        };
        self.0.insert(knob.names[0], value.into());
        Ok(())
    }
}

pub(super) fn within(number: i64, least: i64, most: i64) -> Result<(), Reason> {
    if (least..=most).contains(&number) {
        return Ok(());
    }
    Err(format!("argument must be between {least} and {most} inclusive").into())
}

/// Parses a size in bytes, which must be between `least` and `most`.
pub(super) fn size(value: &[u8], least: i64, most: i64) -> Result<i64, Reason> {
    let bytes = bytes(value).ok_or(NO_MEMORY_VALUE)?;
    within(bytes, least, most).map(|()| bytes)
}

/// Parses a number of bytes with an optional Redis unit, such as `mb`, or binary unit, such as `mib`.
#[must_use]
pub fn bytes(text: &[u8]) -> Option<i64> {
    let text = text.to_ascii_lowercase();
    let digits = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (number, unit) = text.split_at(digits);
    let unit = match unit.trim_ascii_start() {
        b"" | b"b" => 1,
        b"k" => 1000,
        b"kb" | b"kib" => 1 << 10,
        b"m" => 1_000_000,
        b"mb" | b"mib" => 1 << 20,
        b"g" => 1_000_000_000,
        b"gb" | b"gib" => 1 << 30,
        _ => return None,
    };
    integer(number)?.checked_mul(unit)
}

/// Validates the value of `save`, which is pairs of numbers, and returns it with single spaces between them.
fn schedule(text: &[u8]) -> Option<String> {
    let text = str::from_utf8(text).ok()?;
    let numbers: Vec<&str> = text.split_ascii_whitespace().collect();
    let fits = |(at, number): (usize, &&str)| {
        integer(number.as_bytes()).is_some_and(|number| number > 0 || at % 2 == 1 && number == 0)
    };
    let fits = numbers.len().is_multiple_of(2) && numbers.iter().enumerate().all(fits);
    fits.then(|| numbers.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_kept_as_redis_keeps_them() {
        let mut tuning = Tuning::default();
        let mut set = |name: &str, value: &str| {
            let (_, knob) = knobs().find(|(known, _)| *known == name).expect("a parameter");
            tuning.set(knob, value.as_bytes()).map(|()| tuning.value(knob).to_owned())
        };
        let kept = [
            ("hz", "100", "100"),
            ("hz", "0", "1"),
            ("hz", "501", "500"),
            ("list-max-ziplist-size", "-5", "-5"),
            ("repl-backlog-size", "2MB", "2097152"),
            ("repl-backlog-size", "2m", "2000000"),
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
            ("repl-backlog-size", "2x", "argument must be a memory value"),
            (
                "repl-backlog-size",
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
        let named = |name| knobs().find(|(known, _)| *known == name).map(|(_, knob)| knob);
        let (new, old) = (named("hash-max-listpack-entries"), named("hash-max-ziplist-entries"));
        let (new, old) = new.zip(old).expect("both");
        assert_eq!(tuning.set(old, b"7"), Ok(()));
        assert_eq!(tuning.value(new), "7");
    }
}
