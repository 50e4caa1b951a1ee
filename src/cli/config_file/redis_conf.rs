//! Recognises a redis.conf, and says what to use in place of its directives.
//!
//! Only the names of known directives are ever shown. Any other word of the file may be a password.

use data::command::tuning::ignored_parameters;
use migration::redis_names::{Alternative, alternative};
use tool::table::{self, Column};

/// Maximum number of lines with unknown directives that are listed.
const UNKNOWN_LINES_MAX: usize = 20;

const NOT_NEEDED: &str = "not needed";
const NO_EQUIVALENT: &str = "has no equivalent";

/// The directives for which [`alternative`] has no advice, in groups with the same answer.
const OTHERS: [(&str, &str); 5] = [
    (
        "not needed: Raft replicates, and elects the leader",
        "cluster-allow-reads-when-down cluster-allow-replica-migration cluster-announce-bus-port \
         cluster-config-file cluster-migration-barrier cluster-replica-no-failover \
         cluster-replica-validity-factor cluster-require-full-coverage masteruser primaryuser \
         min-replicas-max-lag min-replicas-to-write min-slaves-max-lag min-slaves-to-write \
         repl-disable-tcp-nodelay repl-diskless-load \
         repl-diskless-sync repl-diskless-sync-delay repl-diskless-sync-max-replicas \
         repl-ping-replica-period repl-timeout replica-ignore-maxmemory replica-lazy-flush \
         replica-read-only replica-serve-stale-data slave-lazy-flush \
         slave-read-only slave-serve-stale-data",
    ),
    (
        "not needed: every write is logged, and checkpoints are automatic",
        "aof-load-truncated aof-rewrite-incremental-fsync aof-timestamp-enabled \
         aof-use-rdb-preamble auto-aof-rewrite-min-size auto-aof-rewrite-percentage \
         no-appendfsync-on-rewrite rdb-del-sync-files rdb-save-incremental-fsync rdbchecksum \
         rdbcompression stop-writes-on-bgsave-error",
    ),
    (
        NOT_NEEDED,
        "activedefrag activerehashing always-show-logo cluster-port disable-thp dynamic-hz \
         io-threads io-threads-do-reads jemalloc-bg-thread locale-collate oom-score-adj \
         oom-score-adj-values proc-title-template set-proc-title tcp-backlog",
    ),
    ("has no equivalent: deny commands with ACL SETUSER", "rename-command"),
    (
        NO_EQUIVALENT,
        "acl-pubsub-default enable-debug-command enable-module-command enable-protected-configs \
         include loadmodule syslog-enabled syslog-facility syslog-ident \
         tls-ca-cert-dir tls-ciphers tls-ciphersuites tls-client-cert-file tls-client-key-file \
         tls-dh-params-file tls-key-file-pass tls-prefer-server-ciphers tls-protocols \
         tls-session-caching",
    ),
];

/// If `text` is a redis.conf, returns the rest of an error message that begins with its path.
pub(super) fn explain(text: &str) -> Option<String> {
    let mut known: Vec<(String, String)> = Vec::new();
    let mut unknown = Vec::new();
    for (number, line) in (1_usize..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if looks_like_toml(line) {
            return None;
        }
        let name = line.split_whitespace().next().unwrap_or_default().to_ascii_lowercase();
        match advice(&name).filter(|_| name.len() < line.len()) {
            Some(_) if known.iter().any(|(earlier, _)| *earlier == name) => {}
            Some(advice) => known.push((name, advice)),
            None => unknown.push(number.to_string()),
        }
    }
    // A port among unknown names is more likely a file of ours without its equals signs.
    if known.is_empty() || !unknown.is_empty() && known.iter().all(|(name, _)| name == "port") {
        return None;
    }
    let mut lines = vec![
        "is a redis.conf, but quorate reads TOML, with lines like fsync = \"always\". \
         `quorate redis-server FILE` takes it as it is. In place of its directives:"
            .to_owned(),
    ];
    let rows = known.into_iter().map(|(name, advice)| [format!("  {name}"), advice]);
    lines.extend(table::lines(&[Column::LEFT; 2], &Vec::from_iter(rows), "  "));
    if !unknown.is_empty() {
        let more = if unknown.len() > UNKNOWN_LINES_MAX { ", ..." } else { "" };
        unknown.truncate(UNKNOWN_LINES_MAX);
        lines.push(format!("  line {}{more}: unknown, {NO_EQUIVALENT}", unknown.join(", ")));
    }
    Some(lines.join("\n"))
}

/// Whether a line is the header of a table, or one word followed by an equals sign.
fn looks_like_toml(line: &str) -> bool {
    let is_one_word = |key: &str| key.split_whitespace().count() == 1;
    line.starts_with('[') || line.split_once('=').is_some_and(|(key, _)| is_one_word(key))
}

/// Returns what to use in place of a directive, or `None` if it is unknown.
fn advice(name: &str) -> Option<String> {
    let found = match name {
        "port" => Some(Alternative::Setting("port", "")),
        "notify-keyspace-events" => Some(Alternative::Setting("notify-keyspace-events", "")),
        "replica-announce-port" => Some(Alternative::Setting("advertise", "")),
        _ => alternative(name),
    };
    let other = || {
        let group = OTHERS.iter().find(|(_, names)| names.split(' ').any(|known| known == name));
        let is_ignored = || ignored_parameters().any(|(known, _)| known == name);
        let why = group.map(|(why, _)| *why).or_else(|| is_ignored().then_some(NOT_NEEDED));
        why.map(Alternative::Nothing)
    };
    Some(found.or_else(other)?.advice(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_directive_gets_advice_and_no_value_is_shown() {
        let text = "# requirepass sesame\n\nPORT 6379\nsave 60 1\nsave \"\"\nrequirepass sesame==\n\
                    user ann on >sesame\ntls-key-file-pass sesame\nhz 10\nsesame\nsesame open\n";
        let explanation = explain(text).expect("a redis.conf");
        assert!(!explanation.contains("sesame") && !explanation.contains("6379"), "{explanation}");
        let lines: Vec<String> = explanation
            .lines()
            .map(|line| Vec::from_iter(line.split_whitespace()).join(" "))
            .collect();
        let expected = [
            "is a redis.conf",
            "port use port",
            "save use fsync",
            "requirepass use password-file",
            "user use acl-file",
            "tls-key-file-pass has no equivalent",
            "hz not needed",
            "line 10, 11: unknown",
        ];
        assert_eq!(lines.len(), expected.len(), "{explanation}");
        for (line, start) in lines.iter().zip(expected) {
            assert!(line.starts_with(start), "{line}");
        }
    }

    #[test]
    fn other_files_are_not_taken_for_one() {
        for text in [
            "port = 9000\nmaxmemory 2gb\n",
            "port 9000\nfsync=\"always\"\n",
            "port 9000\nfsync always\n",
            "[limits\nbind 0.0.0.0\n",
            "sesame\n",
            "save\n",
        ] {
            assert_eq!(explain(text), None, "{text}");
        }
    }
}
