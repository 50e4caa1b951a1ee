//! Names of redis-server's flags and of redis.conf, and what to use in their place.

use data::command::parameters::SETTINGS;

/// What to use instead of a Redis setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alternative {
    /// The name of our equivalent setting, and a note on what differs, which may be empty.
    Setting(&'static str, &'static str),
    /// There is no equivalent, for this reason.
    Nothing(&'static str),
}

/// Returns what to use instead of the Redis setting `name`, which has no leading dashes.
pub fn alternative(name: &str) -> Option<Alternative> {
    use Alternative::{Nothing, Setting};
    let name = name.to_ascii_lowercase().replace('_', "-");
    if let Some(spec) = SETTINGS.iter().find(|spec| spec.name == name && !spec.flag.is_empty()) {
        return Some(Setting(spec.flag, ""));
    }
    Some(match name.as_str() {
        "aclfile" | "user" => Setting("acl-file", ""),
        "appendfsync" => Setting("fsync", ""),
        "appenddirname" | "appendfilename" | "dbfilename" | "dir" => Setting("data", ""),
        "appendonly" | "save" => {
            Setting("fsync", ": every write is logged, and checkpoints are automatic")
        }
        "bind" | "host" => Setting("listen", ""),
        "busy-reply-threshold" | "lua-time-limit" => {
            Setting("script-timeout", ", after which a script is undone")
        }
        "cluster-announce-ip" | "replica-announce-ip" => Setting("advertise", ""),
        "cluster-announce-hostname" | "cluster-announce-port" => Setting("cluster-advertise", ""),
        "cluster-enabled" => Setting("peers", ", with the nodes of the cluster"),
        "cluster-node-timeout" => Setting("suspect-timeout", ""),
        "daemonize" | "pidfile" | "supervised" => {
            Nothing("a node stays in the foreground, and notifies systemd if that has started it")
        }
        "databases" => Nothing("there are always 16 databases"),
        "logfile" => Setting("log-file", ""),
        "loglevel" => Setting("log", ""),
        "masterauth" | "primaryauth" | "tls-cluster" | "tls-replication" => Setting(
            "secret-file",
            ", with which nodes authenticate each other and encrypt their links",
        ),
        "protected-mode" => Setting("trust-network", " to serve other machines without a password"),
        "replica-priority" | "slave-priority" => {
            Setting("leader-priority", ", in which the highest number wins")
        }
        "replicaof" | "slaveof" => Setting("join", ", with a node of the running cluster"),
        "password" | "requirepass" => {
            Setting("password-file", ", with a file that holds the password")
        }
        "sentinel" => Setting("sentinel-port", ": each node is then also a sentinel"),
        "tls-auth-clients" => Setting("tls-clients", ""),
        "tls-ca-cert-file" => Setting("tls-ca", ""),
        "tls-cert-file" => Setting("tls-cert", ""),
        "tls-key-file" => Setting("tls-key", ""),
        "tls-port" => Setting("tls-cert", ": the one port then speaks TLS too"),
        "unixsocket" => Setting("unix-socket", ""),
        "unixsocketperm" => Setting("unix-socket-perm", ""),
        _ => return None,
    })
}

impl Alternative {
    /// Returns the advice for the user. `spell` formats the name of our setting as a flag, a variable or a key.
    pub fn advice(self, spell: impl Fn(&str) -> String) -> String {
        match self {
            Self::Setting(ours, more) => format!("use {}{more}", spell(ours)),
            Self::Nothing(why) => why.to_owned(),
        }
    }
}
