//! Who may talk to a node: clients of other hosts, those that do not log in, and links that speak as a member's.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
};

use base::{
    limits::{Limits, Timing},
    members::Members,
    protocol::Protocol,
    record::NodeId,
    time::{Instant, Millis, Now},
};
use node::{
    Access, Addresses, Append, CheckpointPart, Connected, Found, LinkId, Node, NodeConfig, Origin,
    Proof,
    connections::Connection,
    turn::{Appended, Storage, Transport, finish_turn},
};

const HERE: Ipv4Addr = Ipv4Addr::LOCALHOST;
const ELSEWHERE: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 7);
const PASSWORD: &[u8] = b"secret";
/// The most connections that have not logged in.
const STRANGERS: u32 = 1000;
/// The most turns that one input causes.
const TURNS_MAX: usize = 100;

/// What the node has sent on each link, and which it has closed.
#[derive(Default)]
struct Wires {
    sent: BTreeMap<u32, String>,
    closed: Vec<u32>,
}

impl Transport for Wires {
    fn dial(&mut self, _peer: NodeId) {}

    fn send(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        *self.sent.entry(link.0).or_default() += &String::from_utf8_lossy(bytes);
        bytes.len()
    }

    fn close(&mut self, link: LinkId) {
        self.closed.push(link.0);
    }
}

/// Where nothing is written.
struct NoDisk;

impl Storage for NoDisk {
    fn is_idle(&self) -> bool {
        true
    }

    fn append(&mut self, append: Append<'_>) -> Appended {
        append.entries.clear();
        Appended::Durable
    }

    fn has_checkpoint_room(&self) -> bool {
        false
    }

    fn write_checkpoint(&mut self, _part: CheckpointPart<'_>) {}

    fn set_recovered(&mut self) {}
}

struct Fixture {
    node: Node,
    wires: Wires,
    now: Now,
    links: u32,
}

impl Fixture {
    fn new(access: Access, password: Option<&[u8]>) -> Self {
        let now = Now { mono: Instant::ZERO, wall_ms: 1_700_000_000_000 };
        let config = NodeConfig {
            members: Members::single(9000),
            incarnation: 1,
            protocol: Protocol::NEWEST,
            slots: 8,
            limits: Limits { clients_max: 2000, ..Limits::DEFAULT },
            timing: Timing::DEFAULT,
            access,
            synced: true,
            seed: 1,
        };
        let mut node = Node::new(config, now);
        node.set_credentials(password, [7; 32]);
        node.recovered(now, Found { incarnation: 1, directory_id: 1, ..Found::default() });
        Self { node, wires: Wires::default(), now, links: 0 }
    }

    fn open(&mut self, from: Ipv4Addr, proof: Option<&Proof>) -> u32 {
        let link = self.links;
        self.links += 1;
        let address = |ip: Ipv4Addr, port| SocketAddr::from((ip, port));
        let addresses = Addresses::tcp(address(from, 5000), address(HERE, 9000));
        self.node.handle_open(self.now, LinkId(link), Origin::Accepted(addresses));
        if let Some(proof) = proof {
            self.node.handle_proved(LinkId(link), proof);
        }
        self.turn();
        link
    }

    fn ask(&mut self, link: u32, request: &[u8]) -> String {
        self.node.handle_bytes(self.now, LinkId(link), request);
        self.turn();
        self.wires.sent.remove(&link).unwrap_or_default()
    }

    fn advance(&mut self, by: Millis) {
        self.now.mono = self.now.mono + by;
        self.now.wall_ms += by.0;
        self.node.handle_timeout(self.now);
        self.turn();
    }

    fn turn(&mut self) {
        for _ in 0..TURNS_MAX {
            finish_turn(&mut self.node, self.now, &mut self.wires, &mut NoDisk);
            if self.node.poll_timeout().is_none_or(|due| due > self.now.mono) {
                break;
            }
            self.node.handle_timeout(self.now);
        }
    }
}

/// With `--tls-clients required` the default user need not have a password.
#[test]
fn a_certificate_does_not_lead_to_the_default_user() {
    let mut fixture = Fixture::new(Access::default(), None);
    let operator = fixture.open(HERE, None);
    let users = b"ACL SETUSER joe on +acl|whoami\nACL SETUSER ann on >pw +@all\nACL SETUSER off\n";
    assert_eq!(fixture.ask(operator, users), "OK\nOK\nOK\n");
    let joe = fixture.open(ELSEWHERE, Some(&Proof::User("joe".into())));
    assert_eq!(fixture.ask(joe, b"RESET\nACL WHOAMI\n"), "RESET\njoe\n");
    for request in [&b"AUTH default x\n"[..], b"HELLO 2 AUTH default x\n"] {
        assert_eq!(fixture.ask(joe, request), "");
        (0..2).for_each(|_| fixture.advance(Millis(250)));
        let found = fixture.ask(joe, b"ACL WHOAMI\n");
        assert!(found.starts_with("WRONGPASS") && found.ends_with("\njoe\n"), "{found}");
    }
    assert_eq!(fixture.ask(joe, b"AUTH ann pw\nACL WHOAMI\n"), "OK\nann\n");
    for name in ["off", "unknown"] {
        let link = fixture.open(HERE, Some(&Proof::User(name.into())));
        assert!(fixture.ask(link, b"RESET\nPING\n").starts_with("RESET\nNOAUTH"), "{name}");
    }
}

#[test]
fn refused_requests_show_no_passwords() {
    let mut fixture = Fixture::new(Access::default(), None);
    let link = fixture.open(HERE, None);
    let mut shown = fixture.ask(
        link,
        b"CONFIG SET slowlog-log-slower-than 0\nCONFIG SET masterauth sesame\nCOMMAND GETKEYS AUTH sesame\n\
          ACL SETUSER x (>sesame)\nACL SETUSER x (>sesame\nACL SETUSER x '#sesame'\nSLOWLOG GET\n",
    );
    (0..10).for_each(|_| fixture.advance(Millis(1)));
    shown += &fixture.ask(link, b"PING\n");
    assert!(shown.contains("GETKEYS") && !shown.contains("sesame"), "{shown}");
}

#[test]
fn an_open_node_serves_only_its_own_machine() {
    let closed = Access::default();
    let cases = [
        (HERE, None, closed, "PONG"),
        (ELSEWHERE, None, closed, "-DENIED"),
        (ELSEWHERE, Some(Proof::User("default".into())), closed, "PONG"),
        (ELSEWHERE, Some(Proof::User("nobody".into())), closed, "-DENIED"),
        (ELSEWHERE, None, Access { trusts_network: true, ..closed }, "PONG"),
    ];
    for (from, proof, access, reply) in cases {
        let mut fixture = Fixture::new(access, None);
        let link = fixture.open(from, proof.as_ref());
        let found = fixture.ask(link, b"PING\n");
        assert!(found.starts_with(reply), "{from} {proof:?} {access:?}: {found}");
    }
    let mut fixture = Fixture::new(closed, Some(PASSWORD));
    let link = fixture.open(ELSEWHERE, None);
    assert!(fixture.ask(link, b"GET a\n").starts_with("NOAUTH"));
    assert_eq!(fixture.ask(link, b"AUTH secret\nPING\n"), "OK\nPONG\n");
}

#[test]
fn a_client_of_another_machine_that_came_while_the_log_was_read_is_refused_too() {
    let mut fixture = Fixture::new(Access::default(), None);
    let addresses = Addresses::tcp((ELSEWHERE, 5000).into(), (HERE, 9000).into());
    let links = vec![(LinkId(0), addresses, Some(Box::new(Connection::new())))];
    fixture.node.handle_connected(fixture.now, Connected { links, count: 1 });
    let found = fixture.ask(0, b"PING\n");
    assert!(found.starts_with("-DENIED"), "{found}");
}

#[test]
fn an_administrator_needs_no_password_where_clients_have_certificates() {
    for (asks_certificates, reply) in
        [(true, "OK\nOK\n"), (false, "OK\nERR this would leave no user")]
    {
        let mut fixture = Fixture::new(Access { asks_certificates, ..Access::default() }, None);
        let link = fixture.open(HERE, None);
        let found = fixture.ask(link, b"ACL SETUSER joe on +@all\nACL SETUSER default off\n");
        assert!(found.starts_with(reply), "{found}");
    }
}

#[test]
fn only_a_proved_link_may_speak_as_a_member() {
    let access = Access { members_prove: true, ..Access::default() };
    for (proof, accepted) in
        [(None, false), (Some(Proof::User("default".into())), false), (Some(Proof::Member), true)]
    {
        let mut fixture = Fixture::new(access, None);
        let link = fixture.open(HERE, proof.as_ref());
        fixture.ask(link, &[0]);
        assert_eq!(fixture.node.takes_for_member(LinkId(link)), accepted, "{proof:?}");
        assert_eq!(fixture.wires.closed.is_empty(), accepted, "{proof:?}");
    }
}

#[test]
fn strangers_have_little_time_and_leave_room() {
    let mut fixture = Fixture::new(Access::default(), Some(PASSWORD));
    let friend = fixture.open(ELSEWHERE, None);
    assert_eq!(fixture.ask(friend, b"AUTH secret\n"), "OK\n");
    let first = fixture.open(ELSEWHERE, None);
    (1..STRANGERS).for_each(|_| {
        fixture.open(ELSEWHERE, None);
    });
    assert_eq!(fixture.wires.closed, [0; 0]);
    let last = fixture.open(ELSEWHERE, None);
    assert_eq!(fixture.wires.closed, [first], "the oldest makes room");
    fixture.advance(Millis(59_999));
    assert_eq!(fixture.ask(last, b"AUTH secret\n"), "OK\n");
    assert_eq!(fixture.wires.closed.len(), 1);
    fixture.advance(Millis(1));
    assert_eq!(fixture.wires.closed.len(), STRANGERS as usize, "all others");
    assert_eq!(fixture.ask(friend, b"PING\n") + &fixture.ask(last, b"PING\n"), "PONG\nPONG\n");
}

#[test]
fn an_operator_always_gets_in() {
    let mut fixture = Fixture::new(Access::default(), Some(PASSWORD));
    let operator = fixture.open(HERE, None);
    assert_eq!(fixture.ask(operator, b"AUTH secret\nCONFIG SET maxclients 100\n"), "OK\nOK\n");
    let served = |fixture: &mut Fixture, from| {
        let link = fixture.open(from, None);
        fixture.ask(link, b"AUTH secret\n") == "OK\n"
    };
    let from_elsewhere = (0..200).take_while(|_| served(&mut fixture, ELSEWHERE)).count();
    assert!((80..95).contains(&from_elsewhere), "{from_elsewhere}");
    assert!(served(&mut fixture, HERE), "some connections are for this machine");
}
