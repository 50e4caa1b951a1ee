//! The S3 client, against MinIO and against mocks of S3 and STS on loopback.

use std::{
    fs,
    io::{BufRead as _, BufReader, ErrorKind, Read, Seek as _, SeekFrom, Write},
    net::TcpListener,
    sync::{
        Arc,
        mpsc::{self, Receiver},
    },
    thread,
    time::Duration,
};

use rustls::{ServerConfig, ServerConnection, StreamOwned, pki_types::PrivatePkcs8KeyDer};
use s3::{Address, Client, Download, Retries, Upload};

use super::{
    common::{PATIENCE, private_file},
    minio::Minio,
};

const KEYS: [(&str, &str); 3] = [
    ("AWS_ACCESS_KEY_ID", "hidden-id"),
    ("AWS_SECRET_ACCESS_KEY", "hidden-key"),
    ("AWS_SESSION_TOKEN", "hidden-token"),
];

/// Starts a server that gives one of these replies to each connection. Returns its URL and the requests that it gets.
fn mock(replies: &[(u16, &str)]) -> (String, Receiver<String>) {
    let replies =
        Vec::from_iter(replies.iter().map(|(status, body)| (*status, (*body).to_owned())));
    let (listener, (sender, requests)) =
        (TcpListener::bind("127.0.0.1:0").expect("a free port"), mpsc::channel());
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    thread::spawn(move || {
        for (status, body) in replies {
            let _ = sender.send(
                serve(listener.accept().expect("a client").0, status, &body).expect("a request"),
            );
        }
    });
    (url, requests)
}

fn serve(stream: impl Read + Write, status: u16, body: &str) -> std::io::Result<String> {
    let (mut reader, mut request) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut request)? > 2 {}
    let size = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.by_ref().take(size.unwrap_or(0)).read_to_string(&mut request)?;
    let reply = format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    reader.get_mut().write_all(reply.as_bytes()).map(|()| request)
}

fn client(url: &str, variables: &[(&str, &str)]) -> std::io::Result<Client> {
    let all = [variables, &[("AWS_ENDPOINT_URL", url)]].concat();
    let variable = |name: &str| Some(all.iter().find(|pair| pair.0 == name)?.1.to_owned());
    Client::new("bucket", &variable, Retries { attempts: 2, timeout: Duration::from_secs(2) })
}

#[test]
fn an_address_has_only_a_bucket_and_a_path() {
    assert_eq!(Address::parse("s3://b/a/c/").unwrap().join("d").to_string(), "s3://b/a/c/d");
    assert_eq!(Address::parse("s3://b/").unwrap().prefix(), "");
    for text in [
        "s3://",
        "s3:///a",
        "s3://b//a",
        "s3://b/../a",
        "s3://id:hidden@b/a",
        "s3://b/a?key=hidden",
    ] {
        assert!(!Address::parse(text).unwrap_err().contains("hidden"));
    }
}

#[test]
fn a_large_object_appears_when_it_is_finished() {
    let Some(minio) = Minio::start() else { return };
    let (client, key, bytes) = (minio.client(), "ä b+&/c", b"1234567".repeat(3 << 20));
    let mut upload = Upload::new(&client, key);
    upload.write_all(&bytes).unwrap();
    assert_eq!(client.size(key).unwrap(), None);
    upload.finish().unwrap();
    assert_eq!(client.list("ä b+&/").unwrap().objects[0].size, bytes.len() as u64);
    let (mut download, mut read) = (Download::open(&client, key).unwrap(), Vec::new());
    download.seek(SeekFrom::Start(3)).unwrap();
    download.read_to_end(&mut read).unwrap();
    assert!(read == bytes[3..]);
    assert_eq!(client.get(key, 9).unwrap_err().kind(), ErrorKind::FileTooLarge);
    client.put(key, &bytes[1..]).unwrap();
    download.rewind().unwrap();
    assert!(download.read(&mut [0]).unwrap_err().to_string().contains("replaced"));
}

#[test]
fn a_listing_continues_after_a_page_and_after_a_temporary_failure() {
    let first = "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>\
        <CommonPrefixes><Prefix>p/a/</Prefix></CommonPrefixes></ListBucketResult>";
    let last = "<ListBucketResult><CommonPrefixes><Prefix>p/b/</Prefix></CommonPrefixes></ListBucketResult>";
    let (url, requests) = mock(&[(200, first), (503, ""), (200, last)]);
    assert_eq!(client(&url, &KEYS).unwrap().list("p/").unwrap().folders, ["a/", "b/"]);
    assert!(requests.iter().last().unwrap().contains("continuation-token=t"));
}

#[test]
fn errors_tell_their_cause_and_no_credentials() {
    for (status, code, kind) in [
        (403, "InvalidAccessKeyId", ErrorKind::PermissionDenied),
        (400, "ExpiredToken", ErrorKind::PermissionDenied),
        (507, "XMinioStorageFull", ErrorKind::StorageFull),
        (404, "NoSuchBucket", ErrorKind::InvalidInput),
        (301, "PermanentRedirect", ErrorKind::InvalidInput),
    ] {
        let body =
            format!("<Error><Code>{code}</Code><Message>hidden-id hidden-token</Message></Error>");
        let error = client(&mock(&[(status, &body)]).0, &KEYS).unwrap().put("k", b"v").unwrap_err();
        assert_eq!(error.kind(), kind);
        assert!(
            error.to_string().contains(code) && !error.to_string().contains("hidden"),
            "{error}"
        );
    }
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    assert_eq!(client(&url, &KEYS).unwrap().get("k", 1).unwrap_err().kind(), ErrorKind::TimedOut);
    assert!(client(&url, &[]).is_err_and(|error| error.to_string().contains("needs a login")));
}

#[test]
fn a_web_identity_is_renewed_with_the_newest_token() {
    let issued = |year| {
        format!(
            "<AssumeRoleWithWebIdentityResponse><Credentials><AccessKeyId>id</AccessKeyId>\
             <SecretAccessKey>key</SecretAccessKey><SessionToken>until{year}</SessionToken>\
             <Expiration>{year}-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResponse>"
        )
    };
    let ((sts, logins), (url, requests)) =
        (mock(&[(200, &issued(2001)), (200, &issued(2999))]), mock(&[(200, ""); 3]));
    let folder = tempfile::tempdir().unwrap();
    let file = private_file(folder.path(), "token", "");
    let variables = [
        ("AWS_ENDPOINT_URL_STS", &*sts),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", &file),
        ("AWS_ROLE_ARN", "role"),
    ];
    let client = client(&url, &variables).unwrap();
    for (token, session) in
        [("first", "until2001"), ("second", "until2999"), ("unused", "until2999")]
    {
        fs::write(&file, token).unwrap();
        client.get("k", 1).unwrap();
        assert!(requests.recv_timeout(PATIENCE).unwrap().contains(session));
    }
    let logins = Vec::from_iter(logins);
    assert!(
        logins[0].ends_with("WebIdentityToken=first")
            && logins[1].ends_with("WebIdentityToken=second")
    );
}

#[test]
fn https_trusts_only_the_given_authority() {
    let [own, other] =
        [0, 1].map(|_| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(os::tls::provider())
        .with_safe_default_protocol_versions();
    let config = config
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key.into());
    let (config, listener) = (Arc::new(config.unwrap()), TcpListener::bind("127.0.0.1:0").unwrap());
    let (url, folder) =
        (format!("https://{}", listener.local_addr().unwrap()), tempfile::tempdir().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming().take(3) {
            let connection = ServerConnection::new(Arc::clone(&config)).unwrap();
            let _ = serve(StreamOwned::new(connection, stream.unwrap()), 200, "v");
        }
    });
    let get = |name, pem: String| {
        let bundle = private_file(folder.path(), name, &pem);
        client(&url, &[KEYS[0], KEYS[1], ("AWS_CA_BUNDLE", &bundle)]).unwrap().get("k", 1)
    };
    assert_eq!(get("own", own.cert.pem()).unwrap(), b"v");
    assert!(get("other", other.cert.pem()).unwrap_err().to_string().contains("certificate"));
}
