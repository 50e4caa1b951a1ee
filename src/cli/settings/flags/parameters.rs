//! Flags for the parameters of CONFIG SET. The node's own table checks their values.

use base::limits::Limits;
use clap::Arg;
use data::command::{
    parameters::{NOT_A_SIZE, Settings},
    tuning::NO_MEMORY_VALUE,
};

pub(crate) const DEFAULTS: Settings = Settings::new(&Limits::DEFAULT, true);

/// For each parameter: the flag, the name for CONFIG, the placeholder for its value, and its help text.
pub(crate) const PARAMETERS: [[&str; 4]; 16] = [
    [
        "max-memory",
        "maxmemory",
        "SIZE",
        "Evict keys or refuse writes when the data take more memory, like 2gb; 0 is no limit",
    ],
    [
        "max-memory-policy",
        "maxmemory-policy",
        "POLICY",
        "Evict by this policy of Redis: allkeys-lru, -lfu or -random; volatile-lru, -lfu, -random or -ttl",
    ],
    [
        "max-memory-databases",
        "maxmemory-databases",
        "DB,...",
        "Evict keys of these databases only: 0 is all strong ones, 1 is quorum, and 2 is eventual",
    ],
    ["max-clients", "maxclients", "N", "Refuse more connections than this"],
    [
        "max-memory-clients",
        "maxmemory-clients",
        "SIZE",
        "Close the largest client when the buffers of all take more, like 1gb, or 10% of max-memory; 0 is up to 3gb",
    ],
    [
        "client-output-buffer-limit",
        "client-output-buffer-limit",
        "LIMITS",
        "Close a client that leaves more unread, like 'pubsub 256mb 64mb 60': at once, or after so many seconds",
    ],
    [
        "proto-max-bulk-len",
        "proto-max-bulk-len",
        "SIZE",
        "Refuse larger values and elements, 1mb to 512mb; in databases 1 and 2 they have at most 16mb",
    ],
    [
        "client-query-buffer-limit",
        "client-query-buffer-limit",
        "SIZE",
        "Refuse larger requests and transactions, 1mb to 1gb",
    ],
    ["max-reply-size", "max-reply-size", "SIZE", "Refuse requests with a larger reply, 1mb to 3gb"],
    [
        "script-timeout",
        "script-timeout",
        "MS",
        "Undo a script or a transaction that runs for more milliseconds",
    ],
    [
        "slowlog-log-slower-than",
        "slowlog-log-slower-than",
        "US",
        "Keep requests of so many microseconds for SLOWLOG; -1 is none",
    ],
    ["slowlog-max-len", "slowlog-max-len", "N", "Keep so many of them"],
    [
        "latency-monitor-threshold",
        "latency-monitor-threshold",
        "MS",
        "Keep events of so many milliseconds for LATENCY; 0 is none",
    ],
    ["acllog-max-len", "acllog-max-len", "N", "Keep so many denied requests for ACL LOG"],
    [
        "tracking-table-max-keys",
        "tracking-table-max-keys",
        "N",
        "Remember so many keys for CLIENT TRACKING; 0 is as many as fit in 256 MiB",
    ],
    [
        "extended-redis-compatibility",
        "extended-redis-compatibility",
        "yes|no",
        "Let HELLO name the server redis, for libraries that insist",
    ],
];

pub(crate) fn flags() -> [Arg; PARAMETERS.len()] {
    PARAMETERS.map(|[flag, parameter, value, help]| {
        let check = move |text: &str| {
            let checked = { DEFAULTS }.set_named(parameter, text);
            checked.map_err(|why| {
                if why == NO_MEMORY_VALUE { NOT_A_SIZE.into() } else { why.into_owned() }
            })
        };
        Arg::new(flag)
            .long(flag)
            .value_name(value)
            .value_parser(check)
            .default_value(DEFAULTS.named(parameter).unwrap_or_default())
            .allow_negative_numbers(true)
            .help(help)
            .help_heading("Limits (CONFIG SET and SIGHUP change them)")
    })
}
