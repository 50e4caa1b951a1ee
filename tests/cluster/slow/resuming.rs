//! `quorate import --follow` between two clusters: it resumes at any member, and refuses a source that has lost data.

use std::{
    fs,
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use super::import_follow::{self, wait_for_output};
use crate::{
    common::{
        Client, Nodes, Outcome, PATIENCE, Process, quorate, wait_for, wait_for_strong, wait_until,
    },
    directory::expect_refusal,
    fleet::{change, id_of, names},
    shard_backups,
};

fn url(port: u16) -> String {
    format!("redis://localhost:{port}")
}

/// Starts the tool, and waits until it has printed `text`.
fn follow(source: u16, target: &Nodes, text: &str) -> Process {
    let tool = import_follow::follow(&url(source), target, &[]);
    wait_for_output(&tool, text);
    tool
}

fn import(source: u16, target: &Nodes, flags: &[&str]) -> Outcome {
    quorate(&[&["import", &url(source), "--to", &names(&target.ports)], flags].concat())
}

fn cut_over(source: u16, target: &Nodes) {
    let done = import(source, target, &["--cut-over", "--max-pause", "10s"]);
    assert_eq!(done.code, Some(0), "{}", done.stderr);
}

/// Returns a cluster with the list `jobs`, which is large enough to be edited in place.
fn with_jobs(count: u16, flags: &[&str]) -> Nodes {
    let nodes = Nodes::start_with(count, flags);
    assert_eq!(nodes.client(0).ask(&format!("RPUSH jobs{}", " element".repeat(2000))), "2000");
    nodes
}

/// Waits until the target has a write that the node at `source` takes now.
fn catch_up(source: u16, target: &Nodes) {
    let mark: u64 = wait_for("a write", || Client::connect(source).ask("INCR mark").parse().ok());
    target.client(0).wait_for("GET mark", &mark.to_string());
}

fn expect_same(source: u16, target: &Nodes) {
    catch_up(source, target);
    for read in ["LLEN jobs", "DBSIZE"] {
        assert_eq!(target.client(0).ask(read), Client::connect(source).ask(read));
    }
}

fn expect_no_new_copy(tool: &Process) {
    assert!(!tool.logged().contains("anew"), "{}", tool.logged());
}

/// Appends to `jobs` at each of the nodes while `during` runs.
fn under_load(ports: Vec<u16>, during: impl FnOnce()) {
    let (is_done, begun) = (&AtomicBool::new(false), Instant::now());
    thread::scope(|scope| {
        for port in ports {
            scope.spawn(move || {
                while !is_done.load(Relaxed) && begun.elapsed() < 4 * PATIENCE {
                    let _ = Client::try_connect(port)
                        .map(|mut client| client.try_ask("RPUSH jobs next"));
                    thread::sleep(Duration::from_millis(10));
                }
            });
        }
        during();
        is_done.store(true, Relaxed);
    });
}

#[test]
fn the_follower_outlasts_each_member_and_a_restart_of_all() {
    let (mut source, target) = (with_jobs(3, &[]), Nodes::start(1));
    let ports = source.ports.clone();
    let tool = follow(ports[0], &target, "following");
    under_load(ports.clone(), || {
        source.process(0).signal("STOP");
        catch_up(ports[1], &target);
        source.process(0).signal("CONT");
        for node in [1, 2, 0] {
            source.kill(node);
            catch_up(ports[(node + 1) % 3], &target);
            source.restart(node);
        }
        source.kill_all(&[0, 1, 2]);
        source.restart_all(&[0, 1, 2]);
        catch_up(ports[0], &target);
    });
    expect_same(ports[0], &target);
    expect_no_new_copy(&tool);

    drop(tool);
    let tool = follow(ports[2], &target, "resumed");
    change(ports[0], &format!("remove {}", id_of(ports[2], ports[0])));
    expect_same(ports[0], &target);
    cut_over(ports[1], &target);
    expect_no_new_copy(&tool);
}

#[test]
fn a_single_node_serves_what_was_missed_from_its_old_segments() {
    let (mut source, target) = (with_jobs(1, &[]), Nodes::start(1));
    drop(follow(source.ports[0], &target, "following"));
    let large = "EVAL \"redis.call('SET', 'large', string.rep('x', 6000000))\" 0";
    for request in ["RPUSH jobs a", "SAVE", large, "SAVE"] {
        source.client(0).ask(request);
    }
    source.kill(0);
    source.restart(0);
    // Only the checkpoint says that a standby is registered.
    source.client(0).wait_for("RPUSH jobs b", "2002");
    let tool = follow(source.ports[0], &target, "resumed");
    expect_same(source.ports[0], &target);
    assert_eq!(target.client(0).ask("STRLEN large"), "6000000");
    expect_no_new_copy(&tool);
}

#[test]
fn entries_that_no_member_has_cause_a_new_copy() {
    let source = with_jobs(1, &["--keep-history", "0", "--repl-backlog-size", "1"]);
    let target = Nodes::start(1);
    drop(follow(source.ports[0], &target, "following"));
    assert_eq!(["RPUSH jobs a", "SAVE"].map(|it| source.client(0).ask(it)), ["2001", "OK"]);
    let _tool = follow(source.ports[0], &target, "no longer has the entries");
    expect_same(source.ports[0], &target);
}

#[test]
fn a_source_with_older_or_other_data_needs_consent() {
    let (mut source, target) = (with_jobs(1, &[]), Nodes::start(1));
    let (port, older) = (source.ports[0], source.data.path().join("older"));
    source.kill(0);
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([&source.directory(0), &older])
            .status()
            .unwrap()
            .success()
    );
    source.restart(0);
    wait_for_strong(port);
    let tool = follow(port, &target, "following");
    catch_up(port, &target);
    drop(tool);
    for why in ["has lost writes", "is not the cluster that was copied"] {
        source.kill(0);
        fs::remove_dir_all(source.directory(0)).unwrap();
        if older.exists() {
            fs::rename(&older, source.directory(0)).unwrap();
        }
        source.restart(0);
        wait_for_strong(port);
        assert_eq!(import(port, &target, &["--cut-over", "--timeout", "1"]).code, Some(1));
        // The new history passes the target's index.
        (0..100).for_each(|key| assert_eq!(source.client(0).ask(&format!("SET {key} 1")), "OK"));
        expect_refusal(&import(port, &target, &["--follow"]), 2, &[why, "--replace-all"]);
        assert_eq!(target.client(0).ask("DBSIZE"), "2");
    }
    assert_eq!(import(port, &target, &["--follow", "--replace-all"]).code, Some(0));
    follow(port, &target, "100 keys");
}

#[test]
fn a_source_gets_a_shard_hands_over_and_follows_its_successor() {
    let (source, second, target) = (with_jobs(1, &[]), Nodes::start(1), Nodes::start(1));
    source.client(0).pipeline(&Vec::from_iter((0..100).map(|key| format!("SET {key} 1\n"))));
    let mut tool = follow(source.ports[0], &target, "following");
    shard_backups::add(&source, &second, 2);
    wait_for_output(&tool, "anew");
    expect_same(source.ports[0], &target);
    cut_over(second.ports[0], &target);
    assert_eq!(tool.wait().code(), Some(0));
    for key in ["a", "b"] {
        assert!(source.client(0).ask(&format!("SET {key} 1")).contains("READONLY"));
    }

    assert_eq!(target.client(0).ask("DEL 0"), "1");
    let back = import_follow::follow(&url(target.ports[0]), &source, &[]);
    wait_until("the new copy", || {
        assert_eq!(source.client(0).ask("LLEN jobs"), "2000");
        back.printed().contains("following")
    });
    expect_same(target.ports[0], &source);
}

#[test]
fn a_fenced_cluster_does_not_copy_a_successor_that_is_still_closed() {
    let (source, target) = (with_jobs(1, &[]), Nodes::start(1));
    drop(follow(source.ports[0], &target, "following"));
    assert_eq!(source.client(0).ask(&format!("FOLLOW START {}", url(target.ports[0]))), "OK");
    expect_refusal(&import(target.ports[0], &source, &["--follow"]), 2, &["is not open"]);
}
