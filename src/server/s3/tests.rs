//! The renewal of credentials, against a server on loopback that plays both S3 and the container's agent.

use std::{
    io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use crate::{Client, Retries};

const CONNECTIONS_MAX: usize = 64;
const HEADERS_MAX: usize = 32;

/// The tokens are the numbers from 1 on.
#[derive(Default)]
struct Server {
    status: u16,
    code: &'static str,
    issued: AtomicU32,
    /// S3 refuses the tokens up to this one, with `status` and `code`.
    expired: AtomicU32,
}

impl Server {
    fn start(status: u16, code: &'static str, has_keys: bool) -> (Arc<Self>, Client) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = Arc::new(Self { status, code, ..Self::default() });
        let shared = Arc::clone(&server);
        thread::spawn(move || {
            for stream in listener.incoming().take(CONNECTIONS_MAX) {
                shared.serve(&stream.unwrap());
            }
        });
        let variables = |name: &str| match name {
            "AWS_ENDPOINT_URL" => Some(url.clone()),
            "AWS_CONTAINER_CREDENTIALS_FULL_URI" => Some(format!("{url}/login")),
            "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" if has_keys => Some("key".to_owned()),
            _ => None,
        };
        let retries = Retries { attempts: 1, timeout: Duration::from_secs(30) };
        (server, Client::new("bucket", &variables, retries).unwrap())
    }

    fn serve(&self, mut stream: &TcpStream) {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map(Result::unwrap).take(HEADERS_MAX);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let size = head.iter().find_map(|line| line.strip_prefix("content-length: "));
        reader.read_exact(&mut vec![0; size.map_or(0, |size| size.parse().unwrap())]).unwrap();
        let (status, body) = self.answer(&head[0]);
        let headers = format!("connection: close\r\netag: a\r\ncontent-length: {}", body.len());
        let body = if head[0].starts_with("HEAD") { "" } else { &body };
        stream
            .write_all(format!("HTTP/1.1 {status} X\r\n{headers}\r\n\r\n{body}").as_bytes())
            .unwrap();
    }

    fn answer(&self, request: &str) -> (u16, String) {
        if request.starts_with("GET /login") {
            let reply = serde_json::json!({
                "AccessKeyId": "key",
                "SecretAccessKey": "secret",
                "Token": (self.issued.fetch_add(1, SeqCst) + 1).to_string(),
                "Expiration": "2999-01-01T00:00:00Z",
            });
            return (200, reply.to_string());
        }
        let token =
            request.split(['?', '&', ' ']).find_map(|it| it.strip_prefix("X-Amz-Security-Token="));
        if token.map_or(0, |token| token.parse::<u32>().unwrap()) <= self.expired.load(SeqCst) {
            (self.status, format!("<Error><Code>{}</Code></Error>", self.code))
        } else if request.contains("list-type") {
            (200, "<ListBucketResult><Key>a</Key></ListBucketResult>".to_owned())
        } else {
            (200, "value".to_owned())
        }
    }
}

#[test]
fn each_request_replaces_stale_credentials() {
    let requests: [fn(&Client); 4] = [
        |client| client.put("a", b"value").unwrap(),
        |client| assert_eq!(client.get("a", 5).unwrap(), b"value"),
        |client| assert_eq!(client.size("a").unwrap(), Some(5)),
        |client| client.delete("a").unwrap(),
    ];
    for (status, code) in [
        (400, "ExpiredToken"),
        (400, "InvalidToken"),
        (400, "TokenRefreshRequired"),
        (403, "InvalidAccessKeyId"),
        (403, "InvalidTokenId"),
    ] {
        let (server, client) = Server::start(status, code, false);
        client.put("a", b"value").unwrap();
        for (request, token) in requests.into_iter().zip(1..) {
            server.expired.store(token, SeqCst);
            request(&client);
            request(&client);
            assert_eq!(server.issued.load(SeqCst), token + 1, "{code}");
        }
    }
}

#[test]
fn a_lasting_refusal_is_reported() {
    for (status, code, has_keys, issued) in [
        (400, "ExpiredToken", false, 2),
        (400, "ExpiredToken", true, 0),
        (403, "AccessDenied", false, 1),
    ] {
        let (server, client) = Server::start(status, code, has_keys);
        server.expired.store(u32::MAX, SeqCst);
        let error = client.put("a", b"value").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::PermissionDenied);
        assert!(error.to_string().ends_with(&format!("(HTTP {status} {code})")), "{error}");
        assert_eq!(server.issued.load(SeqCst), issued, "{code}");
    }
}
