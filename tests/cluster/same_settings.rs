//! Each setting means the same as a flag, a variable, a key of the file and a directive of `quorate redis-server`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::TcpListener,
    process::Command,
};

use serde_json::{Map, Value};
use tempfile::TempDir;

use super::{
    backups::PROGRAM,
    certificates::{DAY, authority, sign},
    common::{Process, free_ports, private_file, quorate, wait_until},
    directory::expect_refusal,
};

/// A value other than the default for each setting, as the file has it. `@` is a folder, and `#N` a free port.
const EXAMPLES: &str = r#"
port = #0
peers = ["localhost:#0"]
join = ["localhost:#0"]
data = "@/run/data"
archive = "@/run/archive"
archive-interval = "5s"
fsync = "everysec"
suspect-timeout = "2s"
progress-timeout = 20000
read-lease = "100ms"
follower-lease = "200ms"
notify-keyspace-events = "Ex"
listen = ["127.0.0.1:#1", "127.0.0.1:#2"]
advertise = "localhost:#0"
shared-port = #7
password-file = "@/password"
acl-file = "@/users.acl"
trust-network = true
http = #3
tls-only = true
tls-clients = "optional"
standby-of = ["localhost:#4"]
standby-config = "@/standby.toml"
sentinel-port = #5
sentinel-name = "shop"
sentinel-advertise = "localhost:#1"
sentinel-announce-port = #2
cluster-port = #6
cluster-advertise = "localhost:#2"
unix-socket = "@/run/socket"
unix-socket-perm = 770
max-spill = "8mb"
spill-dir = "@/run"
log = "debug"
log-format = "json"
log-file = "@/run/log"
max-memory = "1gb"
max-process-memory = "2gb"
eviction-policy = "allkeys-lru"
keep-history = "2h"
max-history-size = "5%"
keep-archive = "3d"
scrub-interval = "12h"
availability-zone = "eu-west-1a"
leader-priority = -3
max-clients = 77
max-memory-clients = "100mb"
client-output-buffer-limit = "pubsub 1mb 0 0"
repl-backlog-size = "2mb"
repl-backlog-ttl = 61
timeout = 62
tcp-keepalive = 63
proto-max-bulk-len = "3mb"
client-query-buffer-limit = "4mb"
max-reply-size = "5mb"
script-timeout = "6s"
slowlog-log-slower-than = -1
slowlog-max-len = 64
latency-monitor-threshold = 65
latency-tracking = "no"
acllog-max-len = 66
tracking-table-max-keys = 67
"#;
/// The examples of the settings that exclude each other.
const ALTERNATIVES: [&str; 2] = [
    r#"secret-file = "@/secret"
tls-names = ["a.example", "b.example"]"#,
    r#"tls-cert = "@/own.pem"
tls-key = "@/own.pem"
tls-ca = "@/ca.pem"
tls-shard-hosts = ["localhost"]"#,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Flags,
    Variables,
    File,
    Directives,
}

/// Some settings, and the files that they name.
struct Setup {
    folder: TempDir,
    /// The content of the configuration file.
    text: String,
}

impl Setup {
    fn new(lines: &str) -> Self {
        let folder = tempfile::tempdir().expect("a place for tests");
        let mut text = lines.replace('@', &folder.path().display().to_string());
        for (number, port) in free_ports(8).iter().enumerate() {
            text = text.replace(&format!("#{number}"), &port.to_string());
        }
        let root = authority("root", DAY, None);
        for (name, content) in [
            ("password", "open-sesame"),
            ("users.acl", "user app on >sesame ~* +@all"),
            ("standby.toml", "password-file = 'password'"),
            ("secret", &quorate(&["secret"]).stdout),
            ("own.pem", &sign(&root, "", DAY)),
            ("ca.pem", &root.pem()),
        ] {
            private_file(folder.path(), name, content);
        }
        let setup = Self { folder, text };
        setup.empty_run_folder();
        setup
    }

    fn empty_run_folder(&self) {
        let _ = fs::remove_dir_all(self.folder.path().join("run"));
        fs::create_dir_all(self.folder.path().join("run/archive")).expect("a place for tests");
    }

    /// Returns each name, with the value as a flag takes it.
    fn settings(&self) -> impl Iterator<Item = (&str, String)> {
        let lines = self.text.lines().filter_map(|line| line.split_once(" = "));
        lines.map(|(name, value)| (name, value.replace(['"', '[', ']'], "").replace(", ", ",")))
    }

    /// Returns a command that begins with `words`, and gets the settings in this way.
    fn command(&self, words: &[&str], way: Way) -> Command {
        let (mut command, folder) = (Command::new(PROGRAM), self.folder.path());
        command.args(words).current_dir(folder.join("run"));
        let flag = |(name, value): (&str, String)| match (name, &*value) {
            ("port", _) => value,
            (_, "true") => format!("--{name}"),
            _ => format!("--{name}={value}"),
        };
        let variable = |(name, value): (&str, String)| {
            (format!("QUORATE_{}", name.to_uppercase().replace('-', "_")), value)
        };
        let directive = |(name, value): (&str, String)| {
            format!("{name} {}\n", if value == "true" { "yes" } else { &value })
        };
        match way {
            Way::Flags => command.args(self.settings().map(flag)),
            // Without any argument, the program prints its help.
            Way::Variables if words.is_empty() => command
                .args(self.settings().filter(|(name, _)| *name == "port").map(flag))
                .envs(self.settings().map(variable)),
            Way::Variables => command.envs(self.settings().map(variable)),
            Way::File => command.args(["--config", &private_file(folder, "q.toml", &self.text)]),
            Way::Directives => {
                let text = String::from_iter(self.settings().map(directive));
                command.args(["redis-server", &private_file(folder, "redis.conf", &text)])
            }
        };
        command
    }

    /// Starts a node, and returns its first lines and its parameters. The tool that asks gets its login in `tool_way`.
    fn observe(&self, way: Way, tool_way: Way) -> (String, BTreeMap<String, String>) {
        self.empty_run_folder();
        let mut node = Process::spawn(self.command(&[], way));
        wait_until("its first lines", || {
            assert!(node.is_running(), "{way:?}: {}", node.logged());
            node.printed().contains("\ntry ")
        });
        let printed = output(self.command(&["cli"], tool_way).args(["CONFIG", "GET", "*"]));
        let lines = Vec::from_iter(printed.lines().map(str::to_owned));
        let parameters =
            lines.as_chunks::<2>().0.iter().map(|pair| (pair[0].clone(), pair[1].clone()));
        let first_lines = node.printed().split("\ntry ").next().expect("a part").to_owned();
        (first_lines, parameters.collect())
    }
}

fn output(command: &mut Command) -> String {
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn listed(command: &mut Command) -> Map<String, Value> {
    serde_json::from_str(&output(command)).expect("a JSON object")
}

#[test]
fn every_setting_has_the_same_value_as_a_flag_a_variable_and_a_key() {
    let defaults = listed(Command::new(PROGRAM).args(["config", "--json"]));
    // The file can't name itself.
    let mut given = BTreeSet::from(["config".to_owned()]);
    for alternative in ALTERNATIVES {
        let setup = Setup::new(&format!("{EXAMPLES}{alternative}"));
        for way in [Way::Flags, Way::Variables, Way::File] {
            let all = listed(&mut setup.command(&["config", "--json"], way));
            for (name, value) in setup.settings() {
                assert_eq!(all[name]["value"], value, "{name} in {way:?}");
                assert_ne!(defaults[name]["value"], value, "the example of {name} is its default");
                given.insert(name.to_owned());
            }
        }
    }
    let missing = Vec::from_iter(defaults.keys().filter(|name| !given.contains(*name)));
    assert!(missing.is_empty(), "EXAMPLES has no line for {missing:?}");
}

#[test]
fn a_tool_combines_the_file_with_variables_as_its_node_does() {
    let setup = Setup::new("port = #0\ntls-only = true");
    let command = |words| {
        let mut command = setup.command(words, Way::File);
        command.env("QUORATE_SECRET_FILE", setup.folder.path().join("secret"));
        command
    };
    let node = Process::spawn(command(&[]));
    wait_until("its first lines", || node.printed().contains("\ntry "));
    assert_eq!(output(command(&["cli"]).arg("PING")), "PONG\n");
}

/// The address in a file became a folder `s3:` beside that file.
#[test]
fn an_s3_address_is_never_a_folder() {
    let setup = Setup::new("port = #0\narchive = \"s3://bucket/main\"");
    fs::create_dir_all(setup.folder.path().join("s3:/bucket/main")).expect("a place for tests");
    for way in [Way::Flags, Way::Variables, Way::File, Way::Directives] {
        let store = TcpListener::bind("127.0.0.1:0").expect("a free port");
        store.set_nonblocking(true).expect("a socket");
        let endpoint = format!("http://{}", store.local_addr().expect("an address"));
        let mut command = setup.command(&[], way);
        command.envs(["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"].map(|name| (name, &endpoint)));
        command.envs(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| (name, "test")));
        if way == Way::Directives {
            command.args(["--bind", "127.0.0.1"]);
        }
        let _node = Process::spawn(command);
        wait_until("a request to S3", || store.accept().is_ok());
    }
}

#[test]
fn any_other_url_is_refused_as_a_path() {
    let folder = tempfile::tempdir().expect("a place for tests");
    for (name, url) in [("archive", "gs://ann:sesame@bucket/main"), ("data", "s3://bucket/data")] {
        let file = private_file(folder.path(), "q.toml", &format!("{name} = '{url}'"));
        for flag in [format!("--{name}={url}"), format!("--config={file}")] {
            let refused = quorate(&["config", "7", &flag]);
            expect_refusal(&refused, 2, &[name, "can't be this URL"]);
            assert!(!refused.stderr.contains("sesame"), "{}", refused.stderr);
        }
    }
}

#[test]
fn a_bad_path_in_a_flag_is_refused_with_its_reason() {
    for flag in ["--data", "--log-file"] {
        let refused = quorate(&["config", "7", flag, "$FOLDER/x"]);
        expect_refusal(&refused, 2, &["$FOLDER/x", "variables in a path are not expanded"]);
    }
}

mod slow {
    use super::*;

    /// `redis-server` has defaults of its own, so only the parameters that the examples have changed are compared.
    #[test]
    fn a_node_and_its_tools_behave_the_same_however_they_get_their_settings() {
        let (_, defaults) = Setup::new("port = #0").observe(Way::Flags, Way::File);
        for alternative in ALTERNATIVES {
            let setup = Setup::new(&format!("{EXAMPLES}{alternative}"));
            let (first_lines, mut changed) = setup.observe(Way::Flags, Way::File);
            changed.retain(|name, value| defaults.get(name) != Some(value) && name != "dir");
            assert_eq!(changed["maxclients"], "77");
            for (way, tool_way) in [
                (Way::Variables, Way::Variables),
                (Way::File, Way::File),
                (Way::Directives, Way::File),
            ] {
                let (lines, mut parameters) = setup.observe(way, tool_way);
                parameters.retain(|name, _| changed.contains_key(name));
                assert_eq!((&lines, &parameters), (&first_lines, &changed), "{way:?}");
            }
        }
    }
}
