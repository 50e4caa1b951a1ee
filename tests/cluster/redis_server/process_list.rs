//! The process list shows no password that was given as an argument.
#![cfg(target_os = "linux")]

use std::{fs, process::Command};

use super::{Client, Place, Process, stop, wait_until};

fn shown(id: impl std::fmt::Display) -> String {
    let line = fs::read_to_string(format!("/proc/{id}/cmdline")).expect("it runs");
    line.replace('\0', " ")
}

#[test]
fn a_server_hides_its_secrets_and_still_writes_them_to_its_file() {
    let place = Place::new();
    let file = place.write("redis.conf", "");
    let server = place.start(&format!(
        "--include {file} --requirepass=sesame --masterauth sesame-2 --user ann on >sesame-3 +ping --hz 5"
    ));
    let line = shown(server.id());
    assert!(!line.contains("sesame"), "{line}");
    assert!(line.starts_with("redis-server --bind 127.0.0.1 --port") && line.ends_with("--hz 5 "));
    let name = fs::read_to_string(format!("/proc/{}/comm", server.id())).unwrap();
    assert_eq!(name, "redis-server\n");
    assert_eq!(place.ask("AUTH sesame; CONFIG REWRITE; AUTH ann sesame-3"), "OK; OK; OK");
    stop(server);
    assert!(!fs::read_to_string(&file).unwrap().contains("hidden"));
    let _server = place.start(&format!("--include {file}"));
    assert_eq!(place.ask("AUTH sesame; AUTH ann sesame-3"), "OK; OK");
    place.expect_refusal("--requirepass <hidden-6>", "copied from the process list");
}

#[test]
fn a_daemon_hides_its_password() {
    let place = Place::new();
    assert!(place.spawn("--daemonize yes --pidfile pid --requirepass sesame").wait().success());
    let line = shown(fs::read_to_string(place.path("pid")).unwrap().trim());
    let mut client = Client::connect(place.port);
    assert_eq!(client.ask("AUTH sesame"), "OK");
    place.redis_cli("-a sesame --no-auth-warning SHUTDOWN", "");
    wait_until("the end of the daemon", || !place.path("pid").exists());
    assert!(line.contains("--requirepass") && !line.contains("sesame"), "{line}");
}

#[test]
fn a_subcommand_hides_its_password() {
    let place = Place::new();
    let _server = place.start("--requirepass sesame");
    let port = place.port;
    for login in [format!("-p {port} -a sesame"), format!("-u redis://:sesame@localhost:{port}")] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(format!("cli {login} -r -1 -i 1 PING").split(' '));
        let client = Process::spawn(command);
        wait_until("a reply", || client.printed().contains("PONG"));
        assert!(!shown(client.id()).contains("sesame"), "{login}");
    }
}
