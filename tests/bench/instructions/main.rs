//! Instructions per request on the hot path, counted by callgrind, without system calls.
//!
//! `cargo bench -p quorate-harness` writes them to `counts.txt` beside this file, so that a change shows in
//! review. Profiles for `callgrind_annotate` stay in `target/tmp`.

mod types;

use std::{env, fs, hint::black_box, path::Path, process, sync::Once};

use base::{
    buffer::OutBuf,
    limits::Limits,
    proto::{Style, Workspace, reply::ReplyWriter, resp},
    slot::SLOTS,
    time::Millis,
};
use data::command::Spec;
use quorate_harness::cluster::{Cluster, Setup};
use types::{HSET, HSETEX, LPUSH, SADD, SET, XADD, XADD_IDMP, ZADD};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const REQUESTS: usize = 8192;
const VALUE: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// The variable that tells the process under callgrind which benchmark to run.
const CHOSEN: &str = "QUORATE_BENCHMARK";
const NO_REP: &str =
    "glibc.cpu.x86_rep_movsb_threshold=0x40000000:glibc.cpu.x86_rep_stosb_threshold=0x40000000";

const BENCHMARKS: [(&str, fn()); 33] = [
    ("parse-set", parse),
    ("reply-value", reply),
    ("execute-get-p1", || serve(1, 0, "GET", 1)),
    ("execute-set-p1", || serve(1, 0, "SET", 1)),
    ("execute-get-p16", || serve(1, 0, "GET", 16)),
    ("execute-set-p16", || serve(1, 0, "SET", 16)),
    ("execute-incr-p16", || serve(1, 0, "INCR", 16)),
    ("execute-get-p128", || serve(1, 0, "GET", 128)),
    ("execute-set-p128", || serve(1, 0, "SET", 128)),
    ("execute-lpush-p128", || types::serve(1, LPUSH, LPUSH)),
    ("execute-rpop-p128", || types::serve(1, LPUSH, "RPOP key")),
    ("execute-lrange-100-p128", || types::serve(1, LPUSH, "LRANGE key 0 99")),
    ("execute-hset-p128", || types::serve(1, HSET, HSET)),
    ("execute-hget-p128", || types::serve(1, HSET, "HGET key MEMBER")),
    ("execute-hsetex-p128", || types::serve(1, HSETEX, HSETEX)),
    ("execute-sadd-p128", || types::serve(1, SADD, SADD)),
    ("execute-zadd-p128", || types::serve(1, ZADD, ZADD)),
    ("execute-zpopmin-p128", || types::serve(1, ZADD, "ZPOPMIN key")),
    ("execute-zrange-10-p128", || types::serve(1, ZADD, "ZRANGE key 0 9")),
    ("execute-xadd-p128", || types::serve(1, XADD, XADD)),
    ("execute-xadd-idmp-p128", || types::serve(1, XADD_IDMP, XADD_IDMP)),
    ("execute-xrange-10-p128", || types::serve(1, XADD, "XRANGE key - + COUNT 10")),
    ("replicate-strong-get-p128", || serve(3, 0, "GET", 128)),
    ("replicate-strong-set-p128", || serve(3, 0, "SET", 128)),
    ("replicate-strong-hset-p128", || types::serve(3, HSET, HSET)),
    ("replicate-strong-zadd-p128", || types::serve(3, ZADD, ZADD)),
    ("replicate-strong-random-set-p128", || types::serve(3, SET, SET)),
    ("with-replica-random-set-p128", || types::serve_with_replica(SET)),
    ("with-replica-hset-p128", || types::serve_with_replica(HSET)),
    ("with-replica-zadd-p128", || types::serve_with_replica(ZADD)),
    ("replicate-quorum-get-p128", || serve(3, 1, "GET", 128)),
    ("replicate-quorum-set-p128", || serve(3, 1, "SET", 128)),
    ("replicate-eventual-set-p128", || serve(3, 2, "SET", 128)),
];

fn main() {
    if let Ok(chosen) = env::var(CHOSEN) {
        return BENCHMARKS.iter().filter(|(name, _)| *name == chosen).for_each(|(_, run)| run());
    }
    let mut counts = String::new();
    for (name, _) in BENCHMARKS {
        let line = format!("{name:30}{:>6}\n", count(name) / REQUESTS);
        print!("{line}");
        counts += &line;
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    fs::write(root.join("tests/bench/instructions/counts.txt"), counts).expect("a writable clone");
}

fn count(name: &str) -> usize {
    let profile = format!("{}/{name}.callgrind", env!("CARGO_TARGET_TMPDIR"));
    let status = process::Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--instr-atstart=no"])
        .arg("--toggle-collect=instructions::collected*")
        .arg(format!("--callgrind-out-file={profile}"))
        .arg(env::current_exe().expect("this program"))
        .env(CHOSEN, name)
        // On some processors the C library copies with `rep movsb`, which counts once for each byte.
        .env("GLIBC_TUNABLES", NO_REP)
        .status();
    assert!(status.expect("valgrind is installed").success(), "{name} failed");
    let profile = fs::read_to_string(profile).expect("callgrind wrote a profile");
    let total = profile.lines().find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
    total.filter(|total| *total > 0).expect("something was counted")
}

fn counted(work: &mut dyn FnMut()) {
    // Filling the databases is much faster before callgrind instruments the code.
    static INSTRUMENT: Once = Once::new();
    INSTRUMENT.call_once(|| {
        let output = process::Command::new("vgdb")
            .args([&format!("--pid={}", process::id()), "instrumentation", "on"])
            .output();
        assert!(output.expect("valgrind has vgdb").status.success(), "vgdb failed");
    });
    collected(work);
}

/// Callgrind counts only the instructions inside this function.
#[inline(never)]
fn collected(work: &mut dyn FnMut()) {
    black_box(work)();
    // Prevent a tail call.
    black_box(());
}

fn pipelines(command: &str, depth: usize) -> Vec<String> {
    let request = |number| match command {
        "GET" => format!("*2\r\n$3\r\nGET\r\n$16\r\nkey:{number:012}\r\n"),
        "INCR" => format!("*2\r\n$4\r\nINCR\r\n$16\r\nsum:{number:012}\r\n"),
        _ => format!("*3\r\n$3\r\nSET\r\n$16\r\nkey:{number:012}\r\n$64\r\n{VALUE}\r\n"),
    };
    (0..REQUESTS)
        .step_by(depth)
        .map(|first| (first..first + depth).map(request).collect())
        .collect()
}

fn parse() {
    let (pipelines, mut workspace) = (pipelines("SET", 16), Workspace::new());
    counted(&mut || {
        for bytes in &pipelines {
            let requests = resp::pipeline(bytes.as_bytes(), 16, &Limits::DEFAULT, &mut workspace);
            assert_eq!(requests.filter(|(args, _)| black_box(Spec::of(*args)).is_ok()).count(), 16);
        }
    });
}

fn reply() {
    let mut out = OutBuf::new();
    counted(&mut || {
        for _ in 0..REQUESTS {
            ReplyWriter::new(&mut out, black_box(Style::Resp)).bulk(black_box(VALUE.as_bytes()));
            black_box(&mut out).clear();
        }
    });
}

/// Whole turns of all nodes, with their network and disks in memory. The client is at the leader.
fn serve(nodes: usize, db: u8, command: &str, depth: usize) {
    let mut cluster = Cluster::new(Setup { nodes, slots: SLOTS, ..Setup::default() });
    cluster.advance(Millis(3000));
    // A single node has had no turn yet.
    let leader = if nodes == 1 { 0 } else { cluster.leader().expect("one was elected") };
    let client = cluster.connect(leader);
    cluster.ask(client, format!("SELECT {}\r\n", quorate_harness::select_number(db)).as_bytes());
    for bytes in pipelines(if command == "INCR" { command } else { "SET" }, 128) {
        cluster.ask(client, bytes.as_bytes());
    }
    let pipelines = pipelines(command, depth);
    let reply = match command {
        "GET" => format!("$64\r\n{VALUE}\r\n"),
        "INCR" => ":2\r\n".into(),
        _ => "+OK\r\n".into(),
    };
    let replies = reply.repeat(depth);
    counted(&mut || {
        for bytes in &pipelines {
            assert_eq!(cluster.ask(client, bytes.as_bytes()), replies.as_bytes());
        }
    });
}
