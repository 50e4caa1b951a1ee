//! The crate `redis` as a client with RESP2 and RESP3. `tests/ecosystem/clients/run` tests other clients.

use std::collections::BTreeSet;

use os::tls::{Secret, authorities};
use redis::{
    Client, Commands as _, Connection, ExistenceCheck, RedisError, RedisResult, SetExpiry,
    SetOptions, TlsCertificates,
};

use super::common::{Nodes, private_file, wait_for, wait_until};

const PROTOCOLS: [&str; 2] = ["resp2", "resp3"];

fn connect(nodes: &Nodes, node: usize, db: u16, protocol: &str) -> Connection {
    let url = format!("redis://127.0.0.1:{}/{db}?protocol={protocol}", nodes.ports[node]);
    Client::open(url).and_then(|client| client.get_connection()).expect("it connects")
}

#[test]
fn values_numbers_and_expiries() -> RedisResult<()> {
    let nodes = Nodes::start(3);
    for protocol in PROTOCOLS {
        let mut one = connect(&nodes, 0, 0, protocol);
        let mut other = connect(&nodes, 1, 0, protocol);
        let _: () = one.set("name", "john")?;
        assert_eq!(other.get::<_, String>("name")?, "john");
        assert_eq!(one.get::<_, Option<String>>("nobody")?, None);
        let bytes: Vec<u8> = (0..=255).collect();
        let _: () = one.set("bytes", &bytes)?;
        assert_eq!(other.get::<_, Vec<u8>>("bytes")?, bytes);
        let options = SetOptions::default().conditional_set(ExistenceCheck::NX);
        let options = options.with_expiration(SetExpiry::EX(100));
        let refused: Option<String> = one.set_options("name", "jack", options.clone())?;
        assert_eq!(refused, None);
        let _: () = one.del("fresh")?;
        assert_eq!(one.set_options::<_, _, String>("fresh", "x", options)?, "OK");
        let left: i64 = other.ttl("fresh")?;
        assert!((99..=100).contains(&left), "{left}");
        assert!(one.persist::<_, bool>("fresh")? && other.ttl::<_, i64>("fresh")? == -1);
        let _: () = one.del("n")?;
        assert_eq!(one.incr::<_, _, i64>("n", 5)?, 5);
        assert_eq!(other.decr::<_, _, i64>("n", 2)?, 3);
        let both: (Option<String>, Option<i64>) = one.mget(&["nobody", "n"])?;
        assert_eq!(both, (None, Some(3)));
        assert!(one.exists::<_, bool>("n")? && one.strlen::<_, usize>("name")? == 4);
        assert_eq!(one.get_del::<_, String>("name")?, "john");
        let _: () = one.set("word", "x")?;
        let error = one.incr::<_, _, i64>("word", 1).expect_err("it is no number");
        assert_eq!((error.code(), error.detail()), (Some("ERR"), Some(NO_NUMBER)));
    }
    Ok(())
}

const NO_NUMBER: &str = "value is not an integer or out of range";

#[test]
fn pipelines_scans_and_levels() -> RedisResult<()> {
    let nodes = Nodes::start(1);
    for protocol in PROTOCOLS {
        let mut client = connect(&nodes, 0, 0, protocol);
        let mut pipe = redis::pipe();
        for n in 0..500 {
            pipe.set(format!("key:{n}"), n).ignore().get(format!("key:{n}"));
        }
        assert_eq!(pipe.query::<Vec<i64>>(&mut client)?, (0..500).collect::<Vec<i64>>());
        let found: RedisResult<BTreeSet<String>> = client.scan_match("key:1*")?.collect();
        assert_eq!(found?.len(), 111);
        let mut eventual = connect(&nodes, 0, 1002, protocol);
        assert_eq!(eventual.get::<_, Option<i64>>("key:1")?, None, "databases are apart");
        let error = eventual.incr::<_, _, i64>("n", 1).expect_err("it reads before it writes");
        assert!(error.to_string().contains("needs a strong database"), "{error}");
        let told: String = redis::cmd("INFO").arg("server").query(&mut client)?;
        assert!(told.contains("redis_version:7"), "{told}");
        let mut atomic = redis::pipe();
        atomic.atomic().set("{a}n", 1).ignore().incr("{a}n", 1);
        assert_eq!(atomic.query::<(i64,)>(&mut client)?, (2,));
        let unlock = redis::Script::new(
            "if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) \
             else return 0 end",
        );
        let _: () = client.set("lock", "mine")?;
        let mut ask = |who: &str| unlock.key("lock").arg(who).invoke::<i64>(&mut client);
        assert_eq!((ask("other")?, ask("mine")?, ask("mine")?), (0, 1, 0));
    }
    Ok(())
}

#[test]
fn a_user_logs_in_by_tls() -> RedisResult<()> {
    let folder = tempfile::tempdir().expect("a place for tests");
    let secret = Secret::random().expect("the system has randomness");
    let file = private_file(folder.path(), "secret", &secret.text());
    let nodes = Nodes::start_with(3, &["--secret-file", &file]);
    assert_eq!(nodes.client(0).ask("ACL SETUSER ann on >p@ss ~ann:* +@all"), "OK");
    let authority = authorities(std::slice::from_ref(&secret)).expect("it signs").into_bytes();
    for port in &nodes.ports {
        let connect = |password: &str| {
            let url = format!("rediss://ann:{password}@localhost:{port}");
            let trust = TlsCertificates { client_tls: None, root_cert: Some(authority.clone()) };
            Client::build_with_tls(url, trust)?.get_connection()
        };
        // A user reaches the other nodes a moment later.
        let mut client = wait_for("the user at each node", || connect("p%40ss").ok());
        let _: () = client.set("ann:name", "x".repeat(100_000))?;
        assert_eq!(client.strlen::<_, usize>("ann:name")?, 100_000);
        let error = client.get::<_, Option<String>>("name").expect_err("it may not");
        assert_eq!(error.code(), Some("NOPERM"));
        assert!(connect("wrong").is_err());
    }
    Ok(())
}

mod slow {
    use super::*;

    #[test]
    fn clients_recognize_the_error_of_a_lost_majority() {
        let mut nodes = Nodes::start(3);
        let mut client = connect(&nodes, 0, 0, "resp3");
        nodes.kill_all(&[1, 2]);
        let code = |error: &RedisError| error.code().map(str::to_owned);
        let mut codes = BTreeSet::new();
        wait_until("a refusal", || {
            let set: RedisResult<()> = client.set("name", "john");
            codes.extend(set.as_ref().err().and_then(code));
            codes.contains("LOADING")
        });
        // Requests that were in progress may be in doubt; nothing else may be returned.
        codes.remove("INDOUBT");
        assert_eq!(codes, BTreeSet::from(["LOADING".to_owned()]));
    }
}
