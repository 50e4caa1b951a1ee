//! Every flag, setting and variable in the manual and the README exists.
//!
//! The program's man pages say which command takes which flag. What belongs to another program either follows that
//! program's name in a command, or is listed in [`OF_OTHERS`] with its page.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    process::Command,
};

use data::command::parameters::parameters;

use crate::{
    mentions::{Mention, Owner, Programs, flag, mentions, words},
    pages::{files, home, pages, read, readme},
};

/// Flags and names that a page mentions without their program, as (page, whose they are, names).
const OF_OTHERS: &[(&str, &str, &str)] = &[
    ("develop/connecting", "HAProxy", "check-ssl default-server tcp-check"),
    ("develop/python", "Celery", "--without-gossip --without-heartbeat --without-mingle"),
    ("develop/sentinel-clients", "Celery", "--concurrency --prefetch-multiplier"),
    ("develop/sentinel-clients", "Celery", "--without-gossip --without-heartbeat --without-mingle"),
    ("evidence/failover", "Celery", "--without-gossip --without-heartbeat --without-mingle"),
    ("evidence/failover", "Redis Sentinel", "down-after-milliseconds failover-timeout"),
    ("evidence/failover", "the benchmarks", "redis-guarded"),
    ("evidence/testing", "a model for embeddings", "all-mpnet-base-v2"),
    ("internals/development", "Cargo", "--profile --test --workspace aarch64-apple-darwin"),
    ("internals/simulator", "the simulator", "all-commands"),
    ("operate/install", "Debian", "dpkg-dev"),
    ("operate/kubernetes", "Helm", "--no-hooks quorate-members quorate-users shop-quorate"),
    ("operate/kubernetes", "Kubernetes", "data-quorate-1 data-quorate-3"),
    ("operate/redis-server", "Redis", "--sentinel"),
    ("reference/chart", "Helm and kubectl", "--kube-version --now --set-file"),
    ("reference/commands", "placeholders in the syntax of CONFIG", "name pattern"),
    ("reference/diagnosis", "redis-cli", "--keystats"),
    ("reference/members", "examples of numbered folders", "removed-1 removed-2"),
    ("reference/packages", "Debian", "--configure systemd-container"),
    ("reference/packages", "Docker and Podman", "--format --volumes"),
    ("reference/packages", "Redis", "--appendonly --requirepass"),
    ("reference/tools", "redis-cli", "--hotkeys --latency --stat"),
];

/// The page whose flags are compared with `sim --help` by the simulator's tests.
const SIMULATOR: &str = "docs/internals/simulator.md";

/// The names that exist in this repository.
struct Known {
    /// The flags of each command, by the name of its man page.
    flags: BTreeMap<String, BTreeSet<String>>,
    /// The directives of `redis.conf` that are no parameters of CONFIG.
    directives: BTreeSet<String>,
    /// The words in the product's code and deployment files, such as policies, fields and file names.
    in_product: BTreeSet<String>,
    /// The variables that are no settings: those of the tools, the build and the tests.
    variables: BTreeSet<String>,
}

impl Known {
    fn new() -> Self {
        let product = files(&home().join("src"), &["", "rs", "sh", "toml", "tpl", "yaml", "yml"]);
        let is_test = |path: &PathBuf| {
            let path = path.strip_prefix(home()).expect("in the repository").with_extension("");
            path.iter().any(|part| part == "tests")
        };
        let (tests, product): (Vec<_>, Vec<_>) = product.into_iter().partition(is_test);
        let others = [tests, files(&home().join("tests"), &["rs"]), vec![home().join("build.rs")]];
        let mut all = [&product[..], &others.concat()].concat();
        all.retain(|path| !path.ends_with(file!()));
        Self {
            flags: flags_by_command(),
            directives: words_in_code(&[home().join("src/cli/redis_server/directives.rs")], '-'),
            in_product: words_in_code(&product, '-'),
            variables: words_in_code(&all, '_'),
        }
    }

    fn has(&self, mention: &Mention) -> bool {
        match mention {
            Mention::Flag(Owner::Other, _) => true,
            Mention::Flag(Owner::Quorate(command), name) => self.takes(command, name),
            Mention::Flag(Owner::Script(word), name) => {
                script(word).is_some_and(|path| declares(&read(&path), name))
            }
            Mention::Flag(Owner::Unnamed, name) => self.is_flag(name),
            // The file of a tool has the keys of its login, which `status` takes as flags.
            Mention::Setting(name) => self.is_setting(name) || self.takes("quorate-status", name),
            Mention::Parameter(name) => is_parameter(name),
            Mention::Variable(name) => {
                let setting = name.trim_start_matches("QUORATE_").to_lowercase().replace('_', "-");
                self.is_setting(&setting) || is_parameter(&setting) || self.variables.contains(name)
            }
            Mention::Name(name) => {
                self.is_flag(name)
                    || self.is_command(&format!("quorate-{name}"))
                    || self.is_script(name)
                    || self.in_product.contains(name)
            }
        }
    }

    fn is_flag(&self, name: &str) -> bool {
        self.flags.values().any(|flags| flags.contains(name))
    }

    fn takes(&self, command: &str, name: &str) -> bool {
        // These two pass their arguments on to a node, so their man pages don't list them.
        let is_passed_on = match command {
            "quorate-config" => self.is_setting(name),
            "quorate-redis-server" => {
                self.is_setting(name) || is_parameter(name) || self.directives.contains(name)
            }
            _ => false,
        };
        is_passed_on || self.flags[command].contains(name)
    }
}

impl Programs for Known {
    fn is_command(&self, name: &str) -> bool {
        self.flags.contains_key(name)
    }

    fn is_setting(&self, name: &str) -> bool {
        name == "port" || self.flags["quorate"].contains(name)
    }

    fn is_script(&self, word: &str) -> bool {
        script(word).is_some()
    }
}

fn is_parameter(name: &str) -> bool {
    parameters().any(|(known, _)| known == name)
}

/// Returns the path of a script. The manual names those in `src/deploy` without their folder too.
fn script(word: &str) -> Option<PathBuf> {
    let paths = [home().join(word), home().join("src/deploy").join(word)];
    let is_script = |path: &PathBuf| path.is_file() && path.extension().is_none();
    paths.into_iter().find(is_script).filter(|_| !word.starts_with('/'))
}

/// A script declares its flags in the comment or docstring at its head, or to argparse.
fn declares(script: &str, name: &str) -> bool {
    let docstring = script.split("\"\"\"").nth(1);
    let head = script.lines().take_while(|line| line.starts_with('#')).chain(docstring);
    name == "help"
        || head.flat_map(|text| words(text, '-')).any(|word| flag(word) == Some(name))
        || script.contains(&format!("add_argument(\"--{name}\""))
}

fn flags_by_command() -> BTreeMap<String, BTreeSet<String>> {
    let folder = tempfile::tempdir().expect("a folder");
    let mut program = Command::new(env!("CARGO_BIN_EXE_quorate"));
    assert!(program.arg("manual").arg(folder.path()).status().expect("it runs").success());
    let of_page = |path: PathBuf| {
        let page = read(&path).replace("\\-", "-").replace("\\fB", " ");
        // Each flag has a tagged paragraph, whose first line declares it.
        let tags = page.split("\n.TP\n").skip(1).filter_map(|paragraph| paragraph.lines().next());
        let flags = tags.flat_map(|tag| tag.split(' ').filter_map(flag)).map(str::to_owned);
        (path.file_stem().expect("a name").to_string_lossy().into_owned(), flags.collect())
    };
    files(folder.path(), &["1"]).into_iter().map(of_page).collect()
}

/// Returns the words of these files. Comments are left out, because they go stale as the manual does.
fn words_in_code(paths: &[PathBuf], joiner: char) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for path in paths {
        let text = read(path);
        let is_comment = |line: &&str| line.starts_with("//") || line.starts_with("# ");
        let code = text.lines().map(str::trim_start).filter(|line| !is_comment(line));
        found.extend(code.flat_map(|line| words(line, joiner)).map(str::to_owned));
    }
    found
}

/// Returns the mentions that the repository does not know, as a page spells them.
fn unknown(page: &str, known: &Known) -> Vec<String> {
    let spelled = |mention| match mention {
        Mention::Flag(Owner::Quorate(program) | Owner::Script(program), name) => {
            format!("{program} --{name}")
        }
        Mention::Flag(Owner::Other | Owner::Unnamed, name) => format!("--{name}"),
        Mention::Name(name)
        | Mention::Parameter(name)
        | Mention::Setting(name)
        | Mention::Variable(name) => name,
    };
    mentions(page, known).into_iter().filter(|it| !known.has(it)).map(spelled).collect()
}

mod slow {
    use super::*;

    #[test]
    fn flags_settings_and_variables_exist() {
        let known = Known::new();
        let mut found = BTreeSet::new();
        for path in pages().into_iter().chain([readme()]) {
            let page = path.strip_prefix(home()).expect("in the repository").display().to_string();
            let mut names = unknown(&read(&path), &known);
            names.retain(|name| page != SIMULATOR || !name.starts_with("--"));
            found.extend(names.iter().map(|name| format!("{page}: {name}")));
        }
        let mut listed = BTreeSet::new();
        for (page, _, names) in OF_OTHERS {
            listed.extend(names.split(' ').map(|name| format!("docs/{page}.md: {name}")));
        }
        let wrong = Vec::from_iter(found.difference(&listed));
        assert!(
            wrong.is_empty(),
            "correct these, or add them to OF_OTHERS with their owner: {wrong:#?}"
        );
        let unused = Vec::from_iter(listed.difference(&found));
        assert!(unused.is_empty(), "remove these from OF_OTHERS: {unused:#?}");
    }

    #[test]
    fn wrong_names_are_found_in_each_form() {
        let known = Known::new();
        for (page, wrong) in [
            ("Give it the same `max-memory` and `max-value-size`.", "max-value-size"),
            ("Pass `--fsync` or `--sync always`.", "--sync"),
            ("Start it with --join or --enter.", "--enter"),
            ("Set `fsync = 1` and `sync = 1`.", "sync"),
            ("```toml\nport = 1\nwait = 2\n```", "wait"),
            ("`CONFIG SET maxmemory 1` or `CONFIG SET memory 1`", "memory"),
            ("`QUORATE_MAX_MEMORY=1 QUORATE_MAX_VALUE=1`", "QUORATE_MAX_VALUE"),
            ("`backup --from A --dry-run`", "quorate-backup --dry-run"),
            ("```\ndb1# quorate members add A \\\n --wait --now\n```", "quorate-members-add --now"),
            ("`systemctl stop --now quorate && quorate 9000 --now`", "quorate --now"),
            ("`kubectl --context a exec b -- quorate ca --context a`", "quorate-ca --context"),
            ("`redis-server --appendonly yes --append yes`", "quorate-redis-server --append"),
            ("`src/deploy/release --tag v1 --label v1`", "src/deploy/release --label"),
        ] {
            assert_eq!(unknown(page, &known), [wrong], "{page}");
        }
    }
}
