//! Tests who trusts whom, using in-memory handshakes.

use std::{fs, path::Path};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, date_time_ymd,
};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
};

use super::*;
use base::members::Members;
use node::Proof;

const LOCAL: std::net::IpAddr = std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

/// Two members, of which this node is the one with `port`.
fn members(port: u16) -> Members {
    let other = format!("localhost:{}", if port == 1 { 2 } else { 1 });
    Members::form(&format!("localhost:{port}"), &[other]).expect("valid")
}

fn secret(n: u8) -> Secret {
    Secret::of([n; 32])
}

fn write(path: &Path, text: &str) {
    use std::os::unix::fs::PermissionsExt as _;
    fs::write(path, text).expect("a place for tests");
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).expect("it is ours");
}

/// A node whose file has these secrets.
fn node(port: u16, secrets: &[u8], client_auth: ClientAuth) -> Tls {
    let folder = tempfile::tempdir().expect("a place for tests");
    let path = folder.path().join("secret");
    write(&path, &secrets.iter().map(|n| secret(*n).text() + "\n").collect::<String>());
    let options = TlsOptions {
        files: TlsFiles::Secret(path),
        only: false,
        client_auth,
        names: Vec::new(),
        shard_hosts: Vec::new(),
    };
    Tls::read(&options, &members(port)).expect("valid")
}

/// Exchanges bytes in both directions until neither side has more to send. Returns what each side has read, or why it
/// failed.
fn talk(
    (here, dialer): (&mut Tls, &mut Link),
    (there, acceptor): (&mut Tls, &mut Link),
) -> [Result<Vec<u8>, LinkError>; 2] {
    let mut read = [Ok(Vec::new()), Ok(Vec::new())];
    let mut sides = [(here, dialer), (there, acceptor)];
    for turn in 0..20 {
        let (from, to) = (turn % 2, 1 - turn % 2);
        let mut wire = Vec::new();
        sides[from].1.flush(&mut wire).expect("memory takes it");
        let (tls, link) = &mut sides[to];
        if let Ok(plain) = &mut read[to]
            && let Err(failed) = link.receive(tls, &wire, plain)
        {
            read[to] = Err(failed);
        }
    }
    read
}

/// Connects one node to another. Returns the failure cause that each side reports, if any.
fn connect(here: &mut Tls, there: &mut Tls) -> [Option<String>; 2] {
    let to = members(1);
    let mut dialer = Link::dial(here, to.address(to.me())).expect("it has a name");
    let mut acceptor = Link::accept(LOCAL);
    let outcomes = talk((&mut *here, &mut dialer), (&mut *there, &mut acceptor));
    if outcomes.iter().any(Result::is_err) {
        assert!(!acceptor.is_open() || acceptor.proof() == Some(Proof::Member));
        return outcomes.map(|outcome| outcome.err().map(|LinkError(cause)| cause));
    }
    assert_eq!(acceptor.proof(), Some(Proof::Member));
    assert!(!acceptor.is_outdated(there) && !dialer.is_outdated(here));
    let other = node(1, &[9], ClientAuth::No);
    assert!(acceptor.is_outdated(&other) && dialer.is_outdated(&other));
    let long = vec![7; 100_000];
    let mut sent = 0;
    while sent < long.len() {
        let mut wire = Vec::new();
        sent += dialer.send(&long[sent..], &mut wire).expect("memory takes it");
        let mut plain = Vec::new();
        acceptor.receive(there, &wire, &mut plain).expect("valid");
        assert!(plain.iter().all(|byte| *byte == 7));
    }
    [None, None]
}

#[test]
fn what_a_full_socket_has_left_may_be_offered_in_shorter_pieces() {
    struct Full;
    impl std::io::Write for Full {
        fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
            Err(std::io::ErrorKind::WouldBlock.into())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let (mut here, mut there) = (node(2, &[1], ClientAuth::No), node(1, &[1], ClientAuth::No));
    let to = members(1);
    let mut dialer = Link::dial(&here, to.address(to.me())).expect("it has a name");
    let mut acceptor = Link::accept(LOCAL);
    assert!(talk((&mut here, &mut dialer), (&mut there, &mut acceptor)).iter().all(Result::is_ok));
    assert_eq!(dialer.send(b"one two", &mut Full).expect("it is only full"), 0);
    let (mut wire, mut plain) = (Vec::new(), Vec::new());
    for piece in ["one", " two three"] {
        assert_eq!(dialer.send(piece.as_bytes(), &mut wire).expect("memory takes it"), piece.len());
    }
    acceptor.receive(&mut there, &wire, &mut plain).expect("valid");
    assert_eq!(plain, b"one two three");
}

#[test]
fn nodes_trust_each_other_by_their_secrets() {
    let no = ClientAuth::No;
    // The combinations that occur while a secret is rotated node by node, in either order.
    for (here, there) in [
        (&[1][..], &[1][..]),
        (&[1], &[1, 2]),
        (&[2, 1], &[1]),
        (&[2, 1], &[1, 2]),
        (&[2], &[1, 2]),
    ] {
        let (mut here, mut there) = (node(2, here, no), node(1, there, no));
        assert_eq!(connect(&mut here, &mut there), [None, None]);
        assert_eq!(connect(&mut there, &mut here), [None, None]);
    }
    let (mut here, mut there) = (node(2, &[1], no), node(1, &[2], no));
    for cause in connect(&mut here, &mut there) {
        let cause = cause.expect("another secret is refused");
        assert!(cause.starts_with("it has a different cluster secret"), "{cause}");
    }
}

/// Connects a client, with the certificate and key in `own` if given. It poses as a node if `protocol` is the ALPN name
/// for nodes.
fn client(
    there: &mut Tls,
    authorities: &str,
    own: Option<&(String, String)>,
    name: &'static str,
    protocol: Option<&[u8]>,
) -> Result<Option<Proof>, String> {
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(authorities.as_bytes()) {
        roots.add(root.expect("a certificate")).expect("an authority");
    }
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("there are some")
        .with_root_certificates(roots);
    let mut config = match own {
        Some((certificate, key)) => {
            let chain = CertificateDer::from_pem_slice(certificate.as_bytes()).expect("valid");
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("valid");
            builder.with_client_auth_cert(vec![chain], key).expect("they match")
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols.extend(protocol.map(<[u8]>::to_vec));
    let name = ServerName::try_from(name).expect("valid");
    let mut client = ClientConnection::new(config.into(), name).expect("valid");
    let mut link = Link::accept(LOCAL);
    for _ in 0..10 {
        let mut wire = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut wire).expect("memory takes it");
        }
        link.receive(there, &wire, &mut Vec::new()).map_err(|LinkError(cause)| cause)?;
        let mut wire = Vec::new();
        link.flush(&mut wire).expect("memory takes it");
        let mut wire = &wire[..];
        while !wire.is_empty() {
            client.read_tls(&mut wire).expect("there is room");
        }
        client.process_new_packets().map_err(|error| format!("client: {error}"))?;
    }
    assert!(link.is_open() && !link.is_outdated(there));
    let changed = node(1, &[9], ClientAuth::Optional);
    assert_eq!(link.is_outdated(&changed), link.proof().is_some(), "it ends with its secret");
    Ok(link.proof())
}

#[test]
fn clients_are_users_and_never_nodes() {
    let joe = client_certificate(&secret(1), "joe", 1).expect("it signs");
    let stranger = client_certificate(&secret(3), "joe", 1).expect("it signs");
    let ca = authorities(&[secret(1)]).expect("it signs");
    let user = || Ok(Some(Proof::User("joe".into())));
    let mut optional = node(1, &[1], ClientAuth::Optional);
    for name in ["localhost", "127.0.0.1", "db.example", "db.example"] {
        assert_eq!(client(&mut optional, &ca, None, name, None), Ok(None));
        assert_eq!(client(&mut optional, &ca, Some(&joe), name, None), user());
    }
    let refused = client(&mut optional, &ca, Some(&stranger), "localhost", None);
    assert!(refused.expect_err("another secret").contains("not from this cluster"));

    let mut required = node(1, &[2, 1], ClientAuth::Required);
    assert_eq!(client(&mut required, &ca, Some(&joe), "localhost", None), user());
    let refused = client(&mut required, &ca, None, "localhost", None);
    assert_eq!(refused, Err("it presented no certificate".to_owned()));

    let mut none = node(1, &[1], ClientAuth::No);
    assert_eq!(client(&mut none, &ca, Some(&joe), "localhost", None), Ok(None));
    for own in [None, Some(&joe)] {
        let refused = client(&mut none, &ca, own, "localhost", Some(b"quorate-peer"));
        refused.expect_err("a client is no node");
    }
    let other = authorities(&[secret(3)]).expect("it signs");
    client(&mut none, &other, None, "localhost", None).expect_err("it knows another authority");
}

/// An operator's own authority.
struct TestAuthority(CertifiedIssuer<'static, KeyPair>);

impl TestAuthority {
    fn open() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "office");
        let key = KeyPair::generate().expect("it has randomness");
        Self(CertifiedIssuer::self_signed(params, key).expect("it signs"))
    }

    /// Returns a certificate that is valid until the year `until`, and its key.
    fn sign(&self, names: &[&str], until: i32, usage: ExtendedKeyUsagePurpose) -> [String; 2] {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("valid");
        params.distinguished_name.push(DnType::CommonName, "joe");
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(until, 1, 1);
        params.extended_key_usages = vec![usage];
        let key = KeyPair::generate().expect("it has randomness");
        [params.signed_by(&key, &self.0).expect("it signs").pem(), key.serialize_pem()]
    }

    /// A node with this certificate and key.
    fn node(&self, port: u16, [certificate, key]: &[String; 2]) -> Result<Tls, String> {
        let folder = tempfile::tempdir().expect("a place for tests");
        let path = |name: &str| folder.path().join(name);
        write(&path("cert"), certificate);
        write(&path("key"), key);
        write(&path("ca"), &self.0.pem());
        let (certificate, key, authorities) = (path("cert"), path("key"), path("ca"));
        let files = TlsFiles::Provided { certificate, key, authorities };
        let options = TlsOptions {
            files,
            only: false,
            client_auth: ClientAuth::Optional,
            names: Vec::new(),
            shard_hosts: Vec::new(),
        };
        Tls::read(&options, &members(port)).map_err(|error| error.to_string())
    }
}

#[test]
fn own_certificates_must_name_a_member() {
    const SERVER: ExtendedKeyUsagePurpose = ExtendedKeyUsagePurpose::ServerAuth;
    const CLIENT: ExtendedKeyUsagePurpose = ExtendedKeyUsagePurpose::ClientAuth;
    let authority = TestAuthority::open();
    let good = authority.sign(&["localhost"], 2100, SERVER);
    let mut there = authority.node(1, &good).expect("valid");
    let mut here = authority.node(2, &authority.sign(&["127.0.0.1"], 2100, SERVER)).expect("valid");
    assert_eq!(connect(&mut here, &mut there), [None, None]);

    let ca = authority.0.pem();
    for (names, until, usage, cause) in [
        (&["db9"][..], 2100, SERVER, "its certificate is for db9, not for"),
        (&[], 2100, SERVER, "its certificate is for no host"),
        (&["localhost"], 2100, CLIENT, "is not a server certificate"),
        (&["localhost"], 2021, SERVER, "its certificate expired 2021-01-01T00:00:00Z; if that"),
    ] {
        let bad = authority.sign(names, until, usage);
        let refused = authority.node(1, &bad).err().expect(cause);
        assert!(
            refused.contains("other nodes would refuse this node: ") && refused.contains(cause)
        );
        // Other nodes do not rely on that self-check, and refuse the certificate too.
        let [certificate, key] = bad;
        let bad = Some(&(certificate, key));
        let refused = client(&mut there, &ca, bad, "localhost", Some(b"quorate-peer"));
        let refused = refused.expect_err(cause);
        assert!(refused.contains(cause), "{refused}");
    }
    let refused =
        authority.node(1, &[good[0].clone(), authority.sign(&[], 2100, SERVER)[1].clone()]);
    assert!(refused.err().expect("another key").contains("is not the key of the certificate in"));
    let refused = TestAuthority::open().node(1, &good).err().expect("another authority");
    assert!(refused.contains("not signed by a CA in the --tls-ca file"), "{refused}");
    let refused = authority.node(1, &[good[1].clone(), good[0].clone()]).err().expect("swapped");
    assert!(refused.contains("no certificate in PEM"), "{refused}");

    let [certificate, key] = authority.sign(&[], 2100, CLIENT);
    let joe = client(&mut there, &ca, Some(&(certificate, key)), "localhost", None);
    assert_eq!(joe, Ok(Some(Proof::User("joe".into()))));
}

#[test]
fn what_is_not_tls_is_refused() {
    let mut tls = node(1, &[1], ClientAuth::No);
    let mut link = Link::accept(LOCAL);
    let refused = link.receive(&mut tls, b"\x16SET name john\r\n", &mut Vec::new());
    assert_eq!(refused, Err(LinkError("what it sends is not TLS".to_owned())));
    let long = [&[TLS_BYTE, 3, 1, 0x40, 0, 1, 0, 0xff, 0xff][..], &vec![0; 60_000]].concat();
    Link::accept(LOCAL).receive(&mut tls, &long, &mut Vec::new()).expect_err("no hello is so long");
    let to = members(1);
    let mut dialer = Link::dial(&tls, to.address(to.me())).expect("it has a name");
    let Err(LinkError(cause)) = dialer.receive(&mut tls, &NO_TLS, &mut Vec::new()) else {
        panic!()
    };
    assert!(cause.starts_with("it has no TLS"), "{cause}");
}
