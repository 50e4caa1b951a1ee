//! Members come, go and move under load.
//!
//! For more rounds with kills: `QUORATE_MEMBERS_ROUNDS=50 cargo test --test cluster killed_at_random -- --nocapture`

use std::{env, fs, thread, time::Duration};

use base::rng::Rng;
use os::tls::Secret;

use crate::{
    common::{
        Client, Outcome, answers, private_file, quorate, wait_for, wait_for_strong, wait_until,
    },
    fleet::{Fleet, change, id_of, list, members, name, names, wait_for_members},
    traffic::Traffic,
};

/// A long failure timeout. On a busy machine, a node that is wrongly suspected would be an additional fault.
const LONG_SUSPECT_TIMEOUT: [&str; 2] = ["--suspect-timeout", "3000"];

fn assert_says(outcome: &Outcome, code: i32, text: &str) {
    let said = format!("{}{}", outcome.stdout, outcome.stderr);
    assert!(outcome.code == Some(code) && said.contains(text), "{:?} {said}", outcome.code);
}

fn six(fleet: &Fleet) -> [u16; 6] {
    fleet.ports[..].try_into().expect("there are six")
}

#[test]
fn no_operation_fails_from_one_node_to_five_and_back_to_another_one() {
    let folder = tempfile::tempdir().unwrap();
    let secret = private_file(folder.path(), "secret", &Secret::random().unwrap().text());
    let mut fleet = Fleet::found(1, &[LONG_SUSPECT_TIMEOUT, ["--secret-file", &secret]].concat());
    let all = six(&fleet);
    let script = Client::connect(all[0]).ask("SCRIPT LOAD return(7)");
    let traffic = Traffic::start(&all[..5]);
    for count in [3, 5] {
        all[count - 2..count].iter().for_each(|port| fleet.join(*port, &[all[count - 3]]));
        wait_for_members(&all[..count]);
    }
    for gone in [2, 4] {
        traffic.set_targets(&all[gone..5]);
        let [first, second] = [all[gone - 2], all[gone - 1]];
        // The removal may be complete before the members are listed.
        let removal = members(all[4], &format!("remove {}", id_of(first, first)));
        let is_listed = removal.stdout.contains(&format!("localhost:{first}"));
        assert_says(&removal, 0, if is_listed { "leaving" } else { "nodes vote" });
        assert_says(
            &members(second, &format!("remove {} --wait --json", id_of(second, second))),
            0,
            "\"change\":null",
        );
        assert_eq!([fleet.wait_for_exit(first), fleet.wait_for_exit(second)], [Some(0); 2]);
        wait_for_members(&all[gone..5]);
    }
    assert_eq!(Client::connect(all[4]).ask(&format!("EVALSHA {script} 0")), "7");
    for written in &traffic.verify(&all[4..5])[..2] {
        assert_eq!(written.failures, [""; 0]);
    }
    assert_says(&quorate(&fleet.command(all[0], &[])), 2, "member 0 was removed from its cluster");
    assert_says(&members(all[4], "remove 0"), 0, "1 of 1 nodes vote");
}

#[test]
fn a_node_with_too_little_memory_is_refused_and_joins_once_the_data_fit() {
    let mut fleet = Fleet::found(1, &LONG_SUSPECT_TIMEOUT);
    let [first, new, ..] = six(&fleet);
    let mut client = Client::connect(first);
    for key in 0..50 {
        assert_eq!(client.ask(&format!("SETRANGE {key} 999999 x")), "1000000");
    }
    let flags = ["--join", &name(first), "--max-process-memory", "64mb"];
    let refusal = quorate(&fleet.command(new, &flags));
    assert_says(&refusal, 2, "this node may use 64.0 MiB of memory");
    assert_says(&refusal, 2, "holds 37.3 MiB of data, and the cluster has 47.");
    wait_for_members(&[first]);

    assert_eq!(client.ask("FLUSHALL"), "OK");
    fleet.start(new, &flags);
    wait_for_members(&[first, new]);
}

/// Kills one of these nodes or the coordinator within a second or so, and starts it again.
fn kill_one(fleet: &mut Fleet, rng: &mut Rng, ports: &[u16], at: u16) {
    thread::sleep(Duration::from_millis(rng.below(900)));
    let coordinator = list(at).and_then(|list| {
        let member = list["members"]
            .as_array()?
            .iter()
            .find(|member| member["id"] == list["coordinator"])?;
        fleet.running.keys().copied().find(|port| member["address"] == name(*port))
    });
    let victim = ports
        .get(rng.below(ports.len() as u64 + 1) as usize)
        .copied()
        .or(coordinator)
        .unwrap_or(at);
    fleet.restart(victim);
}

#[test]
fn nothing_is_lost_when_nodes_are_killed_at_random_during_changes() {
    let rounds =
        env::var("QUORATE_MEMBERS_ROUNDS").map_or(1, |rounds| rounds.parse().expect("a number"));
    let (mut fleet, mut rng) = (Fleet::found(3, &[]), Rng::new(rounds));
    let mut all = six(&fleet);
    let traffic = Traffic::start(&all).checked(&all);
    for _ in 0..rounds {
        let [a, b, c, d, e, f] = all;
        traffic.set_targets(&all);
        [d, e].into_iter().for_each(|port| fleet.join(port, &[a, b, c]));
        (0..2).for_each(|_| kill_one(&mut fleet, &mut rng, &[d, e], c));
        wait_for_members(&[a, b, c, d, e]);

        [a, b].into_iter().for_each(|port| change(d, &format!("remove {}", id_of(port, d))));
        kill_one(&mut fleet, &mut rng, &[a, b], d);
        wait_for_members(&[c, d, e]);
        assert!([a, b].into_iter().all(|port| matches!(fleet.wait_for_exit(port), Some(0 | 2))));

        // The level eventual promises nothing for writes that only a dead machine has.
        traffic.set_targets(&[d, e, f]);
        let last = ["SELECT eventual\n", "SET last 1\n", "WAIT 2 0\n"].map(str::to_owned);
        assert_eq!(Client::connect(c).pipeline(&last)[2], "2");
        fleet.wipe(c);
        change(e, &format!("replace {} --with {} --dead", id_of(c, e), name(f)));
        fleet.join(f, &[d, e]);
        (0..2).for_each(|_| kill_one(&mut fleet, &mut rng, &[f], d));
        wait_for_members(&[d, e, f]);
        all.rotate_left(3);
    }
    traffic.verify(&all[..3]);
}

/// Sends a request to each database.
fn everywhere(port: u16, request: &str, reply: &str) {
    let mut client =
        wait_for("a node that answers", || answers(port).then(|| Client::connect(port)));
    for db in 0..3 {
        assert_eq!(client.ask(&format!("SELECT {}", harness::select_number(db))), "OK");
        client.wait_for(request, reply);
    }
}

#[test]
fn a_removed_member_delays_no_tombstone_removal_and_brings_no_key_back() {
    let mut fleet = Fleet::found(3, &[]);
    let [a, b, c, ..] = six(&fleet);
    everywhere(c, "SET gone 1", "OK");
    everywhere(a, "GET gone", "1");
    assert_says(&members(a, "remove 2 --dead"), 2, "answers, so it is not dead");
    fleet.kill(c);
    wait_for_strong(a);
    everywhere(a, "DEL gone", "1");
    assert_says(
        &members(a, "remove 2 --json"),
        2,
        &format!("{{\"error\":\"{} is not in reach", name(c)),
    );
    assert_says(&members(a, "remove 1"), 2, "no majority without");
    assert_says(&members(a, "rescue --dead 2"), 2, "no rescue is needed");
    change(a, "remove 2 --dead --wait");
    for db in ["0", "1001", "1002"] {
        let replicas =
            || quorate(&["cli", "-p", &a.to_string(), "-n", db, "REPLICAS", "gone"]).stdout;
        wait_until("no tombstone", || replicas().matches("absent").count() == 2);
    }
    fleet.restart(c);
    assert_eq!(fleet.wait_for_exit(c), Some(0));
    everywhere(b, "GET gone", "Not Found");
}

#[test]
fn a_member_that_was_away_finds_the_others_at_new_addresses() {
    let mut fleet = Fleet::found(3, &[]);
    let [a, b, c, d, e, f] = six(&fleet);
    fleet.kill(c);
    fleet.relocate(b, d, &["--peers", &names(&[a, c])]);
    assert_eq!(id_of(d, a), 1);
    fleet.join(e, &[d]);
    id_of(e, a);
    change(a, "--wait");
    everywhere(e, "SET name john", "OK");
    fleet.relocate(c, f, &["--peers", &names(&[a, b])]);
    wait_for_members(&[a, d, e, f]);
    everywhere(f, "GET name", "john");

    // The disks are lost, and the nodes are started with their original arguments.
    for port in [a, e] {
        fleet.wipe(port);
        fleet.restart(port);
        wait_for_members(&[a, d, e, f]);
        everywhere(port, "GET name", "john");
    }
}

#[test]
fn all_members_move_at_once() {
    let mut fleet = Fleet::found(3, &[]);
    let [a, b, c, d, e, f] = six(&fleet);
    everywhere(a, "SET name john", "OK");
    fleet.running.clear();
    [(a, d), (b, e), (c, f)]
        .into_iter()
        .for_each(|(from, to)| fleet.relocate(from, to, &["--join", &name(d)]));
    wait_for_members(&[d, e, f]);
    everywhere(f, "GET name", "john");
}

#[test]
fn a_minority_is_rescued_only_after_a_warning() {
    let mut fleet = Fleet::found(5, &[]);
    let [a, b, c, d, e, f] = six(&fleet);
    everywhere(d, "SET name john", "OK");
    let mut own = Client::connect(d);
    own.ask("READONLY");
    own.wait_for("GET name", "john");
    [a, b, c].into_iter().for_each(|port| fleet.kill(port));
    assert_says(&members(e, "remove 0 --dead"), 1, "members rescue");
    assert_says(&members(e, "rescue --dead 0,1"), 2, "name 2 as dead too");
    assert_says(&members(e, "rescue --dead 0,1,2"), 2, "CAN LOSE ACKNOWLEDGED WRITES");
    (0..2).for_each(|_| {
        assert_says(&members(e, "rescue --dead 0,1,2 --accept-loss --wait"), 0, "2 needed")
    });
    fleet.join(f, &[d]);
    wait_for_members(&[d, e, f]);
    everywhere(f, "GET name", "john");
    fleet.restart(a);
    wait_until("advice", || fleet.running[&a].logged().contains("`quorate backup DIR FILE`"));
    assert_eq!(fleet.wait_for_exit(a), Some(0));
}

#[test]
fn data_of_another_cluster_are_kept_out() {
    let mut fleet = Fleet::found(1, &[]);
    let [a, b, c, ..] = six(&fleet);
    fleet.start(c, &[]);
    everywhere(c, "SET other 1", "OK");
    fleet.kill(c);
    change(a, &format!("replace 0 --with {}", name(c)));
    assert_says(
        &quorate(&fleet.command(c, &["--join", &name(a)])),
        2,
        "the data of another cluster",
    );
    assert_says(&members(a, ""), 0, &format!("change: waiting for {}", name(c)));
    change(a, "stop --wait");
    fleet.join(b, &[a]);
    wait_for_members(&[a, b]);
    everywhere(b, "SET name john", "OK");

    // Without its data and without --join, the initial member bootstraps a new cluster.
    fleet.wipe(a);
    fleet.restart(a);
    wait_until("a refusal", || fleet.running[&a].logged().contains("at the same addresses; stop"));
    fleet.join(a, &[b]);
    wait_for_members(&[a, b]);
    everywhere(a, "GET name", "john");
}

/// `tests/node/golden/joined` is the directory of a node that has replaced the only founder, with identity format 3.
#[test]
fn a_stored_directory_with_a_configuration_opens() {
    let mut fleet = Fleet::found(0, &[]);
    let [a, b, ..] = six(&fleet);
    fs::create_dir(fleet.directory(a)).unwrap();
    for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/node/golden/joined"))
        .unwrap()
        .flatten()
    {
        fs::copy(file.path(), fleet.directory(a).join(file.file_name())).unwrap();
    }
    assert_says(&quorate(&fleet.command(a, &["--join", &name(b)])), 2, "add --advertise");
    fleet.relocate(a, b, &[]);
    assert_eq!(id_of(b, b), 1);
    everywhere(b, "GET name", "john");
}
