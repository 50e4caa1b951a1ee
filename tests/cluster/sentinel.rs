//! The crate `redis` in Sentinel mode, with a password and TLS. `tests/ecosystem/connect/run` tests other clients.

use std::time::Instant;

use os::tls::{Secret, authorities};
use redis::{
    Commands as _, IntoConnectionInfo as _, RedisResult, TlsCertificates, TlsMode,
    sentinel::{SentinelClient, SentinelClientBuilder, SentinelServerType},
};

use super::common::{
    Client, Nodes, Process, free_ports, private_file, wait_for, wait_for_strong, wait_until,
};

/// Starts three nodes that require a password, and a client that knows only their sentinel ports.
fn start() -> (Nodes, SentinelClient) {
    let (mut nodes, ports) = (Nodes::prepare(3, &[]), free_ports(3));
    let secret = Secret::random().expect("the system has randomness");
    let secret_file = private_file(nodes.data.path(), "secret", &secret.text());
    nodes.add_flag(&format!("--secret-file={secret_file}"));
    nodes.add_flag("--sentinel-name=jobs");
    for (node, port) in ports.iter().enumerate() {
        let args = [nodes.args(node), vec![format!("--sentinel-port={port}")]].concat();
        nodes.adopt(node, Process::start(&args));
    }
    nodes.ports.iter().for_each(|port| wait_for_strong(*port));
    assert_eq!(nodes.client(0).ask("ACL SETUSER ann on >sesame ~* +@all"), "OK");
    let root_cert =
        Some(authorities(std::slice::from_ref(&secret)).expect("it signs").into_bytes());
    let trust = TlsCertificates { client_tls: None, root_cert };
    let sentinels = ports.iter().map(|port| {
        format!("rediss://127.0.0.1:{port}")
            .into_connection_info()
            .expect("a valid URL")
            .addr()
            .clone()
    });
    let client = SentinelClientBuilder::new(sentinels, "jobs", SentinelServerType::Master)
        .expect("valid addresses")
        .set_client_to_sentinel_certificates(trust.clone())
        .set_client_to_sentinel_password("of the sentinels")
        .set_client_to_redis_tls_mode(TlsMode::Secure)
        .set_client_to_redis_certificates(trust)
        .set_client_to_redis_username("ann")
        .set_client_to_redis_password("sesame");
    (nodes, client.build().expect("valid options"))
}

#[test]
fn a_client_goes_on_when_its_node_is_killed() -> RedisResult<()> {
    let (mut nodes, mut client) = start();
    let mut connection = wait_for("a first write", || {
        let mut connection = client.get_connection().ok()?;
        connection.set::<_, _, ()>("before", 1).ok().map(|()| connection)
    });
    let told: String = redis::cmd("INFO").arg("server").query(&mut connection)?;
    let is_used = |port: &u16| told.contains(&format!("tcp_port:{port}\r"));
    let used = nodes.ports.iter().position(is_used).expect("one of the nodes");
    let killed = Instant::now();
    nodes.kill(used);
    assert!(connection.set::<_, _, ()>("after", 2).is_err());
    wait_until("a write at another node", || {
        client.get_connection().and_then(|mut next| next.set::<_, _, ()>("after", 2)).is_ok()
    });
    println!("redis-rs went on after {:?}", killed.elapsed());
    assert_eq!(client.get_connection()?.mget::<_, [u8; 2]>(&["before", "after"])?, [1, 2]);
    Ok(())
}

#[test]
fn the_demo_has_sentinel_ports_also_if_one_is_taken() {
    let (ports, wanted) = (free_ports(3), free_ports(3));
    let _taken = std::net::TcpListener::bind(("127.0.0.1", wanted[1])).expect("it is free");
    let flags = [format!("--port={}", ports[0]), format!("--sentinel-port={}", wanted[0])];
    let demo = Process::start(&[&["demo".to_owned()], &flags[..]].concat());
    wait_until("what to try", || demo.printed().contains("Ctrl-C"));
    let printed = demo.printed();
    let line = printed.lines().find(|line| line.contains("Sentinel")).expect("it tells them");
    let told: Vec<u16> = line.split([' ', ',', '.']).filter_map(|word| word.parse().ok()).collect();
    assert_eq!([told[0], told[2]], [wanted[0], wanted[2]]);
    for port in told {
        let mut client = Client::connect(port);
        client.wait_for("SENTINEL CKQUORUM mymaster", "OK a majority of the nodes is in reach");
        assert_eq!(client.ask("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"), "127.0.0.1");
        let named = client.line().expect("it is open").expect("a port");
        assert!(ports.iter().any(|port| port.to_string() == named), "{named}");
    }
}
