//! A bucket in memory on loopback, which tests make behave like one provider or another. It checks no signatures.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    process::{Command, Stdio},
    sync::{Arc, Mutex, MutexGuard},
    thread,
};

use url::Url;

use super::common::{Outcome, PATIENCE};

pub(crate) struct MockS3 {
    pub(crate) url: String,
    state: Arc<Mutex<(Bucket, Rule)>>,
}

#[derive(Default)]
pub(crate) struct Bucket {
    pub(crate) objects: BTreeMap<String, Vec<u8>>,
    /// The parts of the open multipart upload.
    pub(crate) parts: Option<Vec<Vec<u8>>>,
    pub(crate) requests: usize,
}

pub(crate) struct Request {
    /// The method, or `LIST`.
    pub(crate) kind: String,
    /// The key, or the prefix of a listing.
    pub(crate) key: String,
    /// The query and the headers.
    pub(crate) fields: BTreeMap<String, String>,
    body: Vec<u8>,
}

/// A status and a body.
pub(crate) type Reply = (u16, Vec<u8>);
type Rule = Box<dyn FnMut(&Request, &mut Bucket) -> Option<Reply> + Send>;

pub(crate) fn refusal(status: u16, code: &str) -> Reply {
    (status, format!("<Error><Code>{code}</Code></Error>").into_bytes())
}

impl MockS3 {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let rule: Rule = Box::new(|_, _| None);
        let state = Arc::new(Mutex::new((Bucket::default(), rule)));
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let shared = Arc::clone(&shared);
                thread::spawn(move || serve(&stream, &shared));
            }
        });
        Self { url, state }
    }

    /// The rule sees each request first, and may answer it.
    pub(crate) fn set_rule(
        &self,
        rule: impl FnMut(&Request, &mut Bucket) -> Option<Reply> + Send + 'static,
    ) {
        self.lock().1 = Box::new(rule);
    }

    pub(crate) fn look<T>(&self, look: impl FnOnce(&Bucket) -> T) -> T {
        look(&self.lock().0)
    }

    /// Whether some object contains this text.
    pub(crate) fn holds(&self, text: &str) -> bool {
        self.look(|it| {
            it.objects.values().any(|bytes| String::from_utf8_lossy(bytes).contains(text))
        })
    }

    /// Returns a command that runs the binary with access to this server, whatever the test has inherited.
    pub(crate) fn command<A: AsRef<OsStr>>(&self, args: &[A]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(args).envs(self.variables());
        command
    }

    /// Like [`super::common::quorate`], with access to this server.
    pub(crate) fn quorate(&self, args: &[&str]) -> Outcome {
        let mut command = Command::new("timeout");
        command.arg(PATIENCE.as_secs().to_string()).arg(env!("CARGO_BIN_EXE_quorate")).args(args);
        let output = command
            .envs(self.variables())
            .stdin(Stdio::null())
            .output()
            .expect("timeout is installed");
        let text = |bytes| String::from_utf8(bytes).expect("it prints text");
        Outcome {
            code: output.status.code(),
            stdout: text(output.stdout),
            stderr: text(output.stderr),
        }
    }

    fn variables(&self) -> [(&str, &str); 4] {
        [
            ("AWS_ENDPOINT_URL_S3", &self.url),
            ("AWS_S3_ADDRESSING_STYLE", "path"),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "key"),
        ]
    }

    fn lock(&self) -> MutexGuard<'_, (Bucket, Rule)> {
        self.state.lock().expect("no rule panics")
    }
}

impl Bucket {
    pub(crate) fn answer(&mut self, request: &Request) -> Reply {
        let Request { kind, key, fields, body } = request;
        let done = |xml: &str| (200, xml.as_bytes().to_vec());
        match (kind.as_str(), fields.contains_key("uploadId")) {
            ("LIST", _) => done(&self.list(request)),
            (_, true) if self.parts.is_none() => refusal(404, "NoSuchUpload"),
            ("POST", false) => {
                self.parts = Some(Vec::new());
                done(
                    "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>",
                )
            }
            ("PUT", true) => {
                self.parts.get_or_insert_default().push(body.clone());
                done("")
            }
            ("POST", true) => {
                self.objects.insert(key.clone(), self.parts.take().unwrap_or_default().concat());
                done("<CompleteMultipartUploadResult/>")
            }
            ("DELETE", true) => {
                self.parts = None;
                done("")
            }
            ("PUT", false) => {
                self.objects.insert(key.clone(), body.clone());
                done("")
            }
            ("DELETE", false) => {
                self.objects.remove(key);
                done("")
            }
            _ => match (self.objects.get(key), request.range()) {
                (None, _) => refusal(404, "NoSuchKey"),
                (Some(bytes), None) => (200, bytes.clone()),
                (Some(bytes), Some((first, last))) => (206, bytes[first..=last].to_vec()),
            },
        }
    }

    fn list(&self, request: &Request) -> String {
        let item = |key: &String| match key[request.key.len()..].find('/') {
            Some(at) if request.fields.contains_key("delimiter") => {
                format!(
                    "<CommonPrefixes><Prefix>{}</Prefix></CommonPrefixes>",
                    &key[..=request.key.len() + at]
                )
            }
            _ => format!(
                "<Contents><Key>{key}</Key><Size>{}</Size></Contents>",
                self.objects[key].len()
            ),
        };
        let items =
            BTreeSet::from_iter(self.objects.keys().filter(|key| request.covers(key)).map(item));
        format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(items))
    }
}

impl Request {
    /// Whether this is a listing whose range has the key.
    pub(crate) fn covers(&self, key: &str) -> bool {
        let is_after = self.fields.get("start-after").is_none_or(|after| key > after.as_str());
        self.kind == "LIST" && key.starts_with(&self.key) && is_after
    }

    fn range(&self) -> Option<(usize, usize)> {
        let (first, last) = self.fields.get("range")?.strip_prefix("bytes=")?.split_once('-')?;
        first.parse().ok().zip(last.parse().ok())
    }

    fn read(reader: &mut BufReader<&TcpStream>) -> Option<Self> {
        let mut lines =
            reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty());
        let first = lines.next()?;
        let (method, rest) = first.split_once(' ')?;
        let url = Url::parse(&format!("http://localhost{}", rest.split_once(' ')?.0)).ok()?;
        let mut fields = BTreeMap::from_iter(url.query_pairs().into_owned());
        for line in lines {
            let (name, value) = line.split_once(": ")?;
            fields.insert(name.to_lowercase(), value.to_owned());
        }
        let mut body = vec![0; fields.get("content-length").map_or(Some(0), |it| it.parse().ok())?];
        reader.read_exact(&mut body).ok()?;
        let (kind, key) = match fields.get("prefix") {
            Some(prefix) => ("LIST", prefix.as_str()),
            None => (method, url.path().strip_prefix("/bucket/")?),
        };
        let (kind, key) = (kind.to_owned(), key.to_owned());
        Some(Self { kind, key, fields, body })
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<(Bucket, Rule)>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    while let Some(request) = Request::read(&mut reader) {
        let mut state = state.lock().expect("no rule panics");
        let (bucket, rule) = &mut *state;
        bucket.requests += 1;
        let (status, body) = rule(&request, bucket).unwrap_or_else(|| bucket.answer(&request));
        drop(state);
        let head =
            format!("HTTP/1.1 {status} X\r\netag: \"1\"\r\ncontent-length: {}\r\n\r\n", body.len());
        let body: &[u8] = if request.kind == "HEAD" { &[] } else { &body };
        stream.write_all(&[head.as_bytes(), body].concat())?;
    }
    Ok(())
}
