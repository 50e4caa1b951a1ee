//! The manual matches the server: its sessions are run on a cluster in memory, and the list of
//! commands is compared with the command table. Its links are checked too.
//!
//! `UPDATE_DOCS=1 cargo test --test docs` updates both. Review the difference.

use base::time::Millis;
use data::command::{missing, parameters, spec::Group, table::TABLE};
use harness::cluster::{Cluster, Setup};
use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

const BEGIN: &str =
    "<!-- The rest of this file is written by `UPDATE_DOCS=1 cargo test --test docs`. -->\n";

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("docs")
}

fn readme() -> PathBuf {
    folder().join("../README.md")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the files below `folder` that have one of these extensions.
fn files(folder: &Path, extensions: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            found.extend(files(&path, extensions));
        } else if extensions.iter().any(|wanted| path.extension() == Some(wanted.as_ref())) {
            found.push(path);
        }
    }
    found
}

/// Returns all pages of the manual.
fn pages() -> Vec<PathBuf> {
    files(&folder(), &["md"])
}

fn update() -> bool {
    env::var_os("UPDATE_DOCS").is_some()
}

/// A cluster of three, with a client for each node.
struct TestCluster {
    nodes: Cluster,
    clients: [Option<usize>; 3],
}

impl TestCluster {
    fn new() -> Self {
        let mut cluster = Cluster::new(Setup::default());
        cluster.advance(Millis(1000));
        Self { nodes: cluster, clients: [None; 3] }
    }

    /// Sends a request and returns the reply.
    fn ask(&mut self, node: usize, request: &str) -> String {
        let open = self.clients[node].filter(|client| !self.nodes.is_closed(*client));
        let client = open.unwrap_or_else(|| self.nodes.connect(node));
        self.clients[node] = Some(client);
        self.nodes.send(client, format!("{request}\n").as_bytes());
        self.nodes.settle();
        self.replies()
    }

    /// The replies that all clients have received since the last call.
    fn replies(&mut self) -> String {
        let clients = self.clients.into_iter().flatten();
        let replies = clients.map(|client| self.nodes.take_received(client));
        let replies: Vec<String> =
            replies.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).collect();
        replies.concat()
    }

    /// An event that is not a request.
    fn apply_event(&mut self, what: &str) {
        let words: Vec<&str> = what.split(' ').collect();
        let number = |word: &str| word.parse::<usize>().expect("a number");
        match words[..] {
            ["node", node, "is", "killed"] => {
                self.nodes.crash(number(node));
                self.clients[number(node)] = None;
            }
            ["node", node, "starts", "again"] => self.nodes.restart(number(node)),
            ["nodes", a, "and", b, "can't", ..] => {
                self.nodes.stall(number(a), number(b));
                self.nodes.stall(number(b), number(a));
            }
            ["all", "nodes", "can", ..] => self.nodes.heal(),
            [ms, "ms", "later"] => self.nodes.advance(Millis(number(ms) as u64)),
            _ => panic!("nothing that happens: {what}"),
        }
    }

    fn replay(&mut self, line: &str) -> String {
        match (line.strip_prefix("# "), line.split_once("> ")) {
            (Some(what), _) => {
                self.apply_event(what);
                format!("{line}\n{}", self.replies())
            }
            (None, Some((node, request))) if node.len() == 1 => {
                let node = node.parse().expect("a node");
                format!("{line}\n{}", self.ask(node, request))
            }
            // A reply, which is written again.
            (None, _) => String::new(),
        }
    }
}

#[test]
fn sessions_print_what_the_documents_show() {
    let mut sessions = 0;
    for path in pages() {
        let text = read(&path);
        if !text.contains("```session") {
            continue;
        }
        let (mut cluster, mut inside, mut played) = (TestCluster::new(), false, String::new());
        for line in text.lines() {
            if inside && line != "```" {
                played += &cluster.replay(line);
                continue;
            }
            sessions += usize::from(line == "```session");
            inside = line == "```session";
            played += line;
            played.push('\n');
        }
        if update() {
            fs::write(&path, &played).expect("a writable document");
        } else {
            println!("{}", path.display());
            assert_same(&played, &text);
        }
    }
    assert!(sessions > 8, "the sessions were found");
}

/// A command in a shell beside the demo, whose ports begin at 9000.
fn run_in_shell(cluster: &mut TestCluster, command: &str) -> String {
    let node = |port: &str| port.parse::<usize>().expect("a port") - 9000;
    if let Some(rest) = command.strip_prefix("printf '") {
        let (requests, port) = rest.split_once("\\n' | nc -N localhost ").expect("netcat");
        return requests.split("\\n").map(|request| cluster.ask(node(port), request)).collect();
    }
    let rest = command.strip_prefix("redis-cli -p ").expect("netcat or redis-cli");
    let (port, request) = rest.split_once(' ').expect("a request");
    let answer = cluster.ask(node(port), request);
    // At a terminal redis-cli prints the type of a number.
    let kind = if answer.trim_end().parse::<i64>().is_ok() { "(integer) " } else { "" };
    format!("{kind}{answer}")
}

#[test]
fn sessions_print_what_the_readme_shows() {
    let text = read(&readme());
    let (mut cluster, mut played) = (TestCluster::new(), String::new());
    let (mut commands, mut answered) = (0, false);
    for line in text.lines() {
        let command = line.strip_prefix("$ ");
        answered &= command.is_none() && line != "```";
        if answered {
            continue;
        }
        played += line;
        played.push('\n');
        if let Some(command) = command {
            played += &run_in_shell(&mut cluster, command);
            commands += 1;
            answered = true;
        }
    }
    assert!(commands > 3, "the sessions were found");
    if update() {
        fs::write(readme(), &played).expect("a writable document");
    } else {
        assert_same(&played, &text);
    }
}

fn commands() -> String {
    let mut text = String::new();
    for (group, _, title) in Group::ALL {
        let _ = write!(text, "\n## {title}\n\n| command | what it does |\n|---|---|\n");
        for spec in TABLE.iter().filter(|spec| spec.group == group) {
            let line = |usage: &str| usage.replace('|', "\\|");
            if spec.has_subcommands() {
                let _ = writeln!(text, "| **{}** | {} |", spec.title(), line(spec.summary));
            } else {
                let _ = writeln!(text, "| `{}` | {} |", line(spec.usage), line(spec.summary));
            }
            for sub in spec.subcommands() {
                let _ = writeln!(text, "| `{}` | {} |", line(sub.usage), line(sub.summary));
            }
        }
    }
    text
}

/// The parameters of CONFIG, with one paragraph for all that take the same values.
fn settings() -> String {
    let mut groups: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (name, settable) in parameters::parameters() {
        groups.entry(settable).or_default().push(format!("`{name}`"));
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    // The shortest text is that of the parameters which work, and the longest that of those without effect.
    groups.sort_by_key(|(settable, _)| settable.len());
    let mut text = String::from("\n## Parameters of CONFIG\n\nCONFIG GET shows all of these.\n");
    for (settable, names) in groups {
        let lines: Vec<String> = names.chunks(5).map(|names| names.join(", ")).collect();
        let _ = write!(text, "\n**CONFIG SET takes {settable}:**\n{}.\n", lines.join(",\n"));
    }
    text
}

#[test]
fn the_list_of_commands_is_current() {
    let path = folder().join("reference/commands.md");
    let text = read(&path);
    let (head, _) = text.split_once(BEGIN).expect("a place for the list");
    let current = format!("{head}{BEGIN}{}{}", commands(), settings());
    if update() {
        fs::write(&path, &current).expect("a writable document");
    } else {
        assert_same(&current, &text);
    }
}

/// The features that quorate lacks, as (name, commands, reason or alternative). A command is selected by its name, by
/// the name of its parent, or by its group in Redis after an `@`.
const MISSING_FEATURES: [(&str, &str, &str); 8] = [
    (
        "modules",
        "module",
        "JSON, search and Bloom filters are built in. Keep other data of modules in Redis.",
    ),
    ("search commands", "@search", "See [Search](search.md)."),
    ("vector sets", "@module", "Keep them in Redis."),
    ("arrays", "@array", "Use a list or a hash."),
    ("newer stream commands", "@stream", "Use XCLAIM or XAUTOCLAIM to pass on pending entries."),
    (
        "being a replica",
        "replicaof slaveof",
        "[Add members](../operate/members.md#add-a-node), or [import data](../move/from-redis.md#move-the-data).",
    ),
    (
        "moving keys and slots",
        "cluster migrate restore-asking trimslots",
        "[Shards](../operate/shards.md) move their slots themselves. DUMP and RESTORE copy a key.",
    ),
    ("diagnostics", "latency memory", "Use INFO, SLOWLOG or `quorate top`."),
];

/// The public commands of Redis' search module. `redis_commands.txt` is written from a server without modules.
const SEARCH_COMMANDS: &str = "ft._list ft.add ft.aggregate ft.aliasadd ft.aliasdel ft.aliasupdate ft.alter ft.config \
    ft.create ft.cursor ft.del ft.dictadd ft.dictdel ft.dictdump ft.drop ft.dropindex ft.explain ft.explaincli ft.get \
    ft.hybrid ft.info ft.mget ft.profile ft.safeadd ft.search ft.spellcheck ft.sugadd ft.sugdel ft.sugget ft.suglen \
    ft.synadd ft.syndump ft.synupdate ft.tagvals";

/// Lists commands in capital letters. Subcommands follow the name of their command, unless that is missing too.
fn listed(names: &[&str]) -> Vec<String> {
    let mut commands: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for name in names {
        let (command, subcommand) = name.split_once('|').unwrap_or((name, ""));
        let subcommands = commands.entry(command).or_default();
        subcommands.extend((!names.contains(&command)).then_some(subcommand));
    }
    let shown = |(command, subcommands): (&str, Vec<&str>)| {
        format!("{command} {}", subcommands.join(" / ")).trim_end().to_uppercase()
    };
    commands.into_iter().map(shown).collect()
}

fn missing_commands() -> String {
    let mut text = String::from("| feature | what is missing | instead |\n|---|---|---|\n");
    let mut left = Vec::from_iter(missing::commands());
    let is_missing = |name: &&str| TABLE.iter().all(|spec| spec.name != *name);
    left.extend(SEARCH_COMMANDS.split(' ').filter(is_missing).map(|name| (name, "search")));
    for (feature, selectors, instead) in MISSING_FEATURES {
        let is_selected = |(name, group): &mut (&str, &str)| {
            let is_match = |selector: &str| {
                name.split('|').next() == Some(selector)
                    || selector.strip_prefix('@') == Some(*group)
            };
            selectors.split(' ').any(is_match)
        };
        let mut names =
            listed(&Vec::from_iter(left.extract_if(.., is_selected).map(|(name, _)| name)));
        if feature == "modules" {
            for (_, prefix) in missing::MODULES {
                if !TABLE.iter().any(|spec| spec.name.starts_with(prefix)) {
                    names.push(format!("`{}*`", prefix.to_uppercase()));
                }
            }
        }
        assert!(!names.is_empty(), "{feature}: nothing is missing");
        let _ = writeln!(text, "| {feature} | {} | {instead} |", names.join(", "));
    }
    assert!(left.is_empty(), "MISSING_FEATURES has no row for {left:?}");
    let options = Vec::from_iter(
        search::MISSING_OPTIONS.iter().map(|(command, option)| format!("{command}|{option}")),
    );
    let options = listed(&Vec::from_iter(options.iter().map(String::as_str))).join(", ");
    let _ = writeln!(text, "| search options | {options} | See [Search](search.md). |");
    text
}

#[test]
fn the_list_of_missing_commands_is_current() {
    const MARK: &str =
        "<!-- This table is written by `UPDATE_DOCS=1 cargo test --test docs`. -->\n\n";
    let path = folder().join("reference/differences.md");
    let text = read(&path);
    let (head, rest) = text.split_once(MARK).expect("a place for the table");
    let (_, tail) = rest.split_once("\n\n").expect("text after the table");
    let current = format!("{head}{MARK}{}\n{tail}", missing_commands());
    if update() {
        fs::write(&path, &current).expect("a writable document");
    } else {
        assert_same(&current, &text);
    }
}

/// Shows the first difference between two texts.
fn assert_same(current: &str, written: &str) {
    let mut lines = current.lines().zip(written.lines());
    let difference = lines.find(|(current, written)| current != written);
    assert_eq!(difference, None, "now and as it is written");
    assert_eq!(current.len(), written.len(), "one is longer");
}

/// Returns the anchors that GitHub and mdBook give to the headings of a page.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut code = false;
    let outside = |line: &&str| {
        code ^= line.trim_start().starts_with("```");
        !code
    };
    let headings = text.lines().filter(outside).filter_map(|line| line.strip_prefix('#'));
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
    };
    headings.map(anchor).collect()
}

/// Whether the file `page` exists and has this section. Every file has the empty section.
fn has_section(page: &Path, section: &str) -> bool {
    page.is_file() && (section.is_empty() || anchors(&read(page)).contains(section))
}

/// Returns the targets of the links in a page.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

#[test]
fn links_lead_to_existing_sections() {
    let mut broken = Vec::new();
    for path in pages().into_iter().chain([readme()]) {
        let from = path.parent().expect("a folder");
        for link in links(&read(&path)) {
            let (target, section) = link.split_once('#').unwrap_or((link, ""));
            let target = if target.is_empty() { path.clone() } else { from.join(target) };
            if !has_section(&target, section) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Comments and alerts cite a section like `docs/start/how-it-works.md#glossary`.
#[test]
fn cited_sections_exist() {
    let home = Path::new(env!("CARGO_MANIFEST_DIR"));
    let kinds = ["rs", "yml", "yaml", "toml", "md"];
    let (mut cited, mut broken) = (0, Vec::new());
    for path in ["src", "sim"].iter().flat_map(|folder| files(&home.join(folder), &kinds)) {
        for rest in read(&path).split("docs/").skip(1) {
            let is_in_link = |c: char| c.is_alphanumeric() || "-_/.#".contains(c);
            let link = rest.split(|c| !is_in_link(c)).next().unwrap_or_default();
            let link = link.trim_end_matches('.');
            let (page, section) = link.split_once('#').unwrap_or((link, ""));
            if Path::new(page).extension() != Some("md".as_ref()) {
                continue;
            }
            cited += 1;
            if !has_section(&folder().join(page), section) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(cited > 50, "the citations were found");
    assert!(broken.is_empty(), "{broken:#?}");
}

/// A page names constants instead of repeating their values, as in "`A`, `B` and `C` in `src/file.rs`".
#[test]
fn named_constants_exist() {
    let home = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (mut named, mut missing) = (0, Vec::new());
    for path in pages() {
        let text = Vec::from_iter(read(&path).split_whitespace()).join(" ");
        let parts = Vec::from_iter(text.split('`'));
        for (at, pair) in parts.windows(2).enumerate() {
            let [" in ", file] = *pair else { continue };
            if !file.starts_with("src/") || Path::new(file).extension() != Some("rs".as_ref()) {
                continue;
            }
            let source = read(&home.join(file));
            let is_separator = |c: char| !c.is_alphanumeric() && c != '_';
            let words = BTreeSet::from_iter(source.split(is_separator));
            for pair in parts[..at].rchunks_exact(2) {
                named += 1;
                if !pair[1].split("::").all(|word| words.contains(word)) {
                    missing.push(format!("{}: {} in {file}", path.display(), pair[1]));
                }
                if ![", ", " and "].contains(&pair[0]) {
                    break;
                }
            }
        }
    }
    assert!(named > 20, "the names were found");
    assert!(missing.is_empty(), "{missing:#?}");
}

/// mdBook leaves out a page that is not in `SUMMARY.md`.
#[test]
fn the_table_of_contents_lists_every_page() {
    let summary = folder().join("SUMMARY.md");
    let listed: BTreeSet<_> = links(&read(&summary)).map(|link| folder().join(link)).collect();
    let unlisted: Vec<_> = pages().into_iter().filter(|page| !listed.contains(page)).collect();
    assert_eq!(unlisted, [summary]);
}

#[test]
fn the_readme_stays_short() {
    const WORDS_MAX: usize = 900;
    let words = read(&readme()).split_whitespace().count();
    assert!(words <= WORDS_MAX, "{words} words in the README");
}

#[test]
fn claims_come_with_their_conditions() {
    let readme = read(&readme());
    let setup = readme.split("\n\n").find(|text| text.contains("[benchmark]")).expect("a figure");
    assert!(setup.contains("three nodes") && setup.contains("Every write is synced"), "{setup}");
    // Each page that says what a lost answer means also says that a client may repeat the write.
    for page in ["weaker-databases.md", "scripts.md", "transactions.md"] {
        let text = read(&folder().join("develop").join(page));
        assert!(text.contains("#clients-that-repeat-writes)"), "{page}");
    }
}
