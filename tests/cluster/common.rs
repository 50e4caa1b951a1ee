//! Helpers for all tests: processes that are killed when dropped, free ports, a client that reads lines, and waiting
//! for conditions.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs,
    io::{self, BufRead as _, BufReader, Read, Write as _},
    net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream},
    os::{fd::OwnedFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU16, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use tempfile::TempDir;

/// The longest wait for a condition, far above what a busy machine needs.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
/// The interval at which a condition is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until `condition` returns a value, and returns that.
pub(crate) fn wait_for<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(start.elapsed() < PATIENCE, "waited in vain for {what}");
        thread::sleep(POLL_INTERVAL);
    }
}

pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(what, || condition().then_some(()));
}

/// Returns unused consecutive ports, below those that the system uses for outgoing connections. No port is returned
/// twice in one process.
pub(crate) fn free_ports(count: u16) -> Vec<u16> {
    /// The first of the three cluster ports and of the three Sentinel ports that a demo takes by default.
    const DEMO_PORTS: [u16; 2] = [19_000, 26_379];
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let base = 12_000 + (std::process::id() % 180) as u16 * 100;
    for _ in 0..100 {
        let first = base + NEXT.fetch_add(count, Ordering::Relaxed);
        let ports: Vec<u16> = (first..first + count).collect();
        let free = |port: &u16| {
            !DEMO_PORTS.iter().any(|first| (*first..first + 3).contains(port))
                && TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()
                && !matches!(
                    TcpListener::bind((Ipv6Addr::LOCALHOST, *port)),
                    Err(error) if error.kind() == io::ErrorKind::AddrInUse
                )
        };
        if ports.iter().all(free) {
            return ports;
        }
    }
    panic!("no free ports from {base} on");
}

/// The result of a finished process.
pub(crate) struct Outcome {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Runs the binary to its end, or until `timeout` ends it.
pub(crate) fn quorate<A: AsRef<OsStr>>(args: &[A]) -> Outcome {
    let mut command = Command::new("timeout");
    command.arg(PATIENCE.as_secs().to_string()).arg(env!("CARGO_BIN_EXE_quorate")).args(args);
    let output = command.env("QUORATE_LOG", "warn").stdin(Stdio::null()).output();
    let output = output.expect("timeout is installed");
    let text = |bytes| String::from_utf8(bytes).expect("it prints text");
    let (stdout, stderr) = (text(output.stdout), text(output.stderr));
    Outcome { code: output.status.code(), stdout, stderr }
}

/// A running quorate process. Dropping it kills it.
pub(crate) struct Process {
    child: Child,
    stdout: Arc<Mutex<String>>,
    stderr: Arc<Mutex<String>>,
}

impl Process {
    pub(crate) fn start(args: &[String]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(args);
        Self::spawn(command)
    }

    /// Starts a command that replaces itself with the binary by `exec`.
    pub(crate) fn spawn(command: Command) -> Self {
        Self::spawn_with_input(command, Stdio::null())
    }

    pub(crate) fn spawn_with_input(mut command: Command, input: Stdio) -> Self {
        command.env("QUORATE_LOG", "debug");
        command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the binary starts");
        let stdout = read_in_background(child.stdout.take().expect("it is piped"));
        let stderr = read_in_background(child.stderr.take().expect("it is piped"));
        Self { child, stdout, stderr }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the process's stdout so far.
    pub(crate) fn printed(&self) -> String {
        self.stdout.lock().expect("nobody panics with it").clone()
    }

    /// Returns the process's log so far.
    pub(crate) fn logged(&self) -> String {
        self.stderr.lock().expect("nobody panics with it").clone()
    }

    /// Sends a signal by name, such as `TERM`.
    pub(crate) fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.child.id());
        let status = Command::new("sh").args(["-c", &kill]).status().expect("there is a shell");
        assert!(status.success(), "{kill}");
    }

    /// Waits until the process has ended, and all its output has been read.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        let status =
            wait_for("the end of a process", || self.child.try_wait().expect("it is our child"));
        // A reading thread shares its text until it reaches the end of the pipe.
        let is_read = |text: &Arc<Mutex<String>>| Arc::strong_count(text) == 1;
        wait_until("the end of its output", || is_read(&self.stdout) && is_read(&self.stderr));
        status
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("it is our child").is_none()
    }

    pub(crate) fn kill(&mut self) {
        self.send_kill();
        let _ = self.child.wait();
    }

    /// Kills the process without waiting for it to end.
    fn send_kill(&mut self) {
        // This fails only if the process has already ended.
        let _ = self.child.kill();
    }

    /// Returns the peak resident memory of the process, in bytes.
    pub(crate) fn memory_peak(&self) -> u64 {
        self.memory_figure("VmHWM:")
    }

    /// Returns the current resident memory of the process, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        self.memory_figure("VmRSS:")
    }

    /// Returns a size in the status file of the process, in bytes.
    pub(crate) fn memory_figure(&self, name: &str) -> u64 {
        let status = self.proc_file("status");
        let line = status.lines().find(|line| line.starts_with(name)).expect("such a line");
        let kib = line.split_whitespace().nth(1).expect("a number of KiB");
        kib.parse::<u64>().expect("a number") * 1024
    }

    /// Returns the CPU time of the process so far, in ticks of 10 ms.
    pub(crate) fn cpu_ticks(&self) -> u64 {
        let stat = self.proc_file("stat");
        // The fields after the name in parentheses. User and system time are fields 14 and 15.
        let (_, fields) = stat.rsplit_once(')').expect("a name in parentheses");
        let fields: Vec<&str> = fields.split_whitespace().collect();
        fields[11..13].iter().map(|ticks| ticks.parse::<u64>().expect("a number")).sum()
    }

    fn proc_file(&self, name: &str) -> String {
        fs::read_to_string(format!("/proc/{}/{name}", self.child.id())).expect("a Linux /proc")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if thread::panicking() {
            eprintln!("--- log of process {}\n{}", self.child.id(), self.logged());
        }
    }
}

/// Reads everything in a thread of its own, so that the writer never blocks.
fn read_in_background(from: impl Read + Send + 'static) -> Arc<Mutex<String>> {
    let text = Arc::new(Mutex::new(String::new()));
    let into = Arc::clone(&text);
    thread::spawn(move || {
        let mut from = BufReader::new(from);
        let mut line = Vec::new();
        while from.read_until(b'\n', &mut line).is_ok_and(|size| size > 0) {
            let mut text = into.lock().expect("nobody panics with it");
            text.push_str(&String::from_utf8_lossy(&line));
            line.clear();
        }
    });
    text
}

/// The nodes of a cluster.
pub(crate) struct Nodes {
    pub(crate) ports: Vec<u16>,
    /// The parent of the nodes' data directories.
    pub(crate) data: TempDir,
    /// The database that [`Nodes::client`] selects. As in records, 1 and 2 stand for the levels.
    pub(crate) db: u8,
    /// Additional arguments for each node.
    flags: Vec<String>,
    processes: Vec<Option<Process>>,
}

impl Nodes {
    /// Starts a cluster and waits until every node answers.
    pub(crate) fn start(count: u16) -> Self {
        Self::start_with(count, &[])
    }

    /// Like `start`, with additional arguments for each node.
    pub(crate) fn start_with(count: u16, flags: &[&str]) -> Self {
        let mut nodes = Self::prepare(count, flags);
        nodes.start_all();
        nodes
    }

    /// Like `start`, but clients select the eventual database.
    pub(crate) fn start_eventual(count: u16) -> Self {
        let mut nodes = Self::start(count);
        nodes.db = 2;
        nodes
    }

    /// Returns a cluster whose nodes are not started yet.
    pub(crate) fn prepare(count: u16, flags: &[&str]) -> Self {
        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let ports = free_ports(count);
        let processes = ports.iter().map(|_| None).collect();
        let data = tempfile::tempdir().expect("a place for tests");
        Self { ports, data, db: 0, flags, processes }
    }

    /// Starts all nodes and waits until they serve.
    pub(crate) fn start_all(&mut self) {
        (0..self.ports.len()).for_each(|node| self.spawn(node));
        (0..self.ports.len()).for_each(|node| self.wait_for_node(node));
        self.ports.iter().for_each(|port| wait_for_strong(*port));
    }

    /// Starts a node that is down, and waits until it answers.
    pub(crate) fn restart(&mut self, node: usize) {
        self.spawn(node);
        self.wait_for_node(node);
    }

    /// Like `restart`, for several nodes at once.
    pub(crate) fn restart_all(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.spawn(*node));
        nodes.iter().for_each(|node| self.wait_for_node(*node));
    }

    /// Fills a single node, and restarts it. Returns a client that has been told that the node is loading, and the
    /// value of the key `k9999`. A node says so only after a while, so a fast machine needs more data.
    pub(crate) fn restart_into_loading(
        &mut self,
        connect: impl Fn() -> Client,
    ) -> (Client, String) {
        const KEYS: usize = 10_000;
        let value = "v".repeat(20_000);
        for first in (0..4 * KEYS).step_by(KEYS) {
            let requests = (first..first + KEYS).map(|n| format!("SET k{n} {value}\n"));
            assert!(connect().pipeline(&Vec::from_iter(requests)).iter().all(|it| it == "OK"));
            self.kill(0);
            self.spawn(0);
            let mut client = connect();
            let reply = client.ask("PING");
            if reply != "PONG" {
                assert!(reply.starts_with("LOADING quorate is loading its data ("), "{reply}");
                return (client, value);
            }
        }
        panic!("the node never said that it was loading");
    }

    /// Adds an argument for nodes that are started from now on.
    pub(crate) fn add_flag(&mut self, flag: &str) {
        self.flags.push(flag.to_owned());
    }

    fn spawn(&mut self, node: usize) {
        assert!(self.processes[node].is_none(), "node {node} is up");
        self.processes[node] = Some(Process::start(&self.args(node)));
    }

    pub(crate) fn args(&self, node: usize) -> Vec<String> {
        let own = self.ports[node];
        let others: Vec<u16> = self.ports.iter().copied().filter(|port| *port != own).collect();
        let mut args = serve_args(own, &others, self.data.path());
        args.extend_from_slice(&self.flags);
        args
    }

    pub(crate) fn directory(&self, node: usize) -> PathBuf {
        self.data.path().join(self.ports[node].to_string())
    }

    /// Uses `process` as the process of a node that is down, and waits until it answers.
    pub(crate) fn adopt(&mut self, node: usize, process: Process) {
        assert!(self.processes[node].is_none(), "node {node} is up");
        self.processes[node] = Some(process);
        self.wait_for_node(node);
    }

    fn wait_for_node(&self, node: usize) {
        wait_until("a node that answers", || answers(self.ports[node]));
    }

    pub(crate) fn kill(&mut self, node: usize) {
        self.kill_all(&[node]);
    }

    pub(crate) fn kill_all(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.process(*node).send_kill());
        nodes.iter().for_each(|node| self.processes[*node] = None);
    }

    /// Removes a node's process from the cluster.
    pub(crate) fn take(&mut self, node: usize) -> Process {
        self.processes[node].take().expect("the node is up")
    }

    pub(crate) fn process(&mut self, node: usize) -> &mut Process {
        self.processes[node].as_mut().expect("the node is up")
    }

    pub(crate) fn client(&self, node: usize) -> Client {
        let mut client = Client::connect(self.ports[node]);
        if self.db != 0 {
            assert_eq!(client.ask(&format!("SELECT {}", harness::select_number(self.db))), "OK");
        }
        client
    }

    /// Waits until exactly one running node leads, and returns it. None of them may be frozen.
    pub(crate) fn leader(&self) -> usize {
        wait_for("one leader", || {
            let up = (0..self.ports.len()).filter(|node| self.processes[*node].is_some());
            let leads = |node: &usize| self.client(*node).leads();
            let leaders: Vec<usize> = up.filter(leads).collect();
            (leaders.len() == 1).then(|| leaders[0])
        })
    }

    /// Waits until `key` has this value on every running node.
    pub(crate) fn wait_for_value(&self, key: &str, value: &str) {
        for node in (0..self.ports.len()).filter(|node| self.processes[*node].is_some()) {
            self.client(node).wait_for(&format!("GET {key}"), value);
        }
    }

    /// Waits until all running nodes have the same values, and returns them.
    pub(crate) fn wait_for_agreement(&self, keys: &BTreeSet<String>) -> Vec<String> {
        wait_for("nodes that agree", || {
            let up = (0..self.ports.len()).filter(|node| self.processes[*node].is_some());
            let mut tables = up.map(|node| self.client(node).table(keys));
            let first = tables.next()?;
            tables.all(|table| table == first).then_some(first)
        })
    }
}

/// Writes a file that only its owner may read. Returns its path.
pub(crate) fn private_file(folder: &Path, name: &str, text: &str) -> String {
    use std::os::unix::fs::PermissionsExt as _;
    let path = folder.join(name);
    fs::write(&path, text).expect("a place for tests");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("it is ours");
    path.display().to_string()
}

pub(crate) fn serve_args(port: u16, peers: &[u16], data: &Path) -> Vec<String> {
    let data = data.join(port.to_string()).display().to_string();
    let mut args = vec![port.to_string(), "--data".to_owned(), data];
    if !peers.is_empty() {
        let peers: Vec<String> = peers.iter().map(|port| format!("localhost:{port}")).collect();
        args.extend(["--peers".to_owned(), peers.join(",")]);
    }
    args
}

/// Waits until a node serves the strong databases. This only reads, so it leaves no trace.
pub(crate) fn wait_for_strong(port: u16) {
    let keys: Vec<String> = (0..50).map(|n| format!("nothing{n}")).collect();
    let mut client = Client::connect(port);
    wait_until("a node that serves", || {
        // Check twice in a row, because another election may follow the first.
        (0..2).all(|_| client.table(&keys).iter().all(|reply| reply == "Not Found"))
    });
}

/// Whether a node answers at `port`.
pub(crate) fn answers(port: u16) -> bool {
    TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok_and(|stream| {
        let mut client = Client::new(stream);
        client.try_ask("PING").is_ok_and(|reply| reply == "PONG")
    })
}

/// A client that sends and reads lines, with timeouts.
pub(crate) struct Client {
    reader: BufReader<TcpStream>,
}

impl Client {
    pub(crate) fn connect(port: u16) -> Self {
        Self::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("the node listens"))
    }

    /// Returns `None` if nothing listens on the port.
    pub(crate) fn try_connect(port: u16) -> Option<Self> {
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok().map(Self::new)
    }

    /// Connects to a Unix socket, which is read and written like any stream socket. Returns `None` if nothing listens.
    pub(crate) fn try_connect_unix(path: &str) -> Option<Self> {
        let stream = UnixStream::connect(path).ok()?;
        Some(Self::with_timeouts(OwnedFd::from(stream).into()))
    }

    fn new(stream: TcpStream) -> Self {
        stream.set_nodelay(true).expect("an option of TCP");
        Self::with_timeouts(stream)
    }

    fn with_timeouts(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        stream.set_write_timeout(Some(PATIENCE)).expect("a timeout");
        Self { reader: BufReader::new(stream) }
    }

    pub(crate) fn stream(&self) -> &TcpStream {
        self.reader.get_ref()
    }

    pub(crate) fn send(&self, bytes: &[u8]) {
        self.stream().write_all(bytes).expect("the node reads");
    }

    /// Returns the next line without its line end, or `None` at the end of the stream.
    pub(crate) fn line(&mut self) -> io::Result<Option<String>> {
        let mut line = Vec::new();
        self.reader.read_until(b'\n', &mut line)?;
        if line.is_empty() {
            return Ok(None);
        }
        let whole = line.pop() == Some(b'\n');
        assert!(whole, "half a reply: {}", line.escape_ascii());
        Ok(Some(String::from_utf8(line).expect("plain replies are text")))
    }

    pub(crate) fn try_ask(&mut self, request: &str) -> io::Result<String> {
        self.stream().write_all(format!("{request}\n").as_bytes())?;
        self.line()?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Sends one request and returns one line.
    pub(crate) fn ask(&mut self, request: &str) -> String {
        self.try_ask(request).unwrap_or_else(|error| panic!("{request}: {error}"))
    }

    /// Repeats a request until the reply is `wanted`.
    pub(crate) fn wait_for(&mut self, request: &str, wanted: &str) {
        wait_until(&format!("{request} -> {wanted}"), || self.ask(request) == wanted);
    }

    /// Returns the values of all keys, read in one pipeline.
    pub(crate) fn table<'a>(&mut self, keys: impl IntoIterator<Item = &'a String>) -> Vec<String> {
        let requests: Vec<String> = keys.into_iter().map(|key| format!("GET {key}\n")).collect();
        self.pipeline(&requests)
    }

    /// Sends requests whose replies have one line each, and returns the replies. The requests go in batches that fit
    /// into the socket buffers.
    pub(crate) fn pipeline(&mut self, requests: &[String]) -> Vec<String> {
        let mut replies = Vec::new();
        for batch in requests.chunks(200) {
            self.send(batch.concat().as_bytes());
            for _ in batch {
                replies.push(self.line().expect("a reply in time").expect("a reply"));
            }
        }
        replies
    }

    /// Returns one section of INFO.
    pub(crate) fn info(&mut self, section: &str) -> String {
        self.send(format!("INFO {section}\r\nPING\r\n").as_bytes());
        let mut info = String::new();
        while !info.ends_with("+PONG\r\n") {
            info.push_str(&self.line().expect("a reply").expect("a reply"));
            info.push('\n');
        }
        info
    }

    /// Whether the node names itself as the leader.
    pub(crate) fn leads(&mut self) -> bool {
        let info = self.info("server strong");
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name));
        field("leader:").is_some_and(|leader| Some(leader) == field("node:"))
    }

    /// Closes the sending side, and reads the rest.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.stream().shutdown(std::net::Shutdown::Write).expect("it is open");
        let mut rest = Vec::new();
        self.reader.read_to_end(&mut rest).expect("the node closes");
        rest
    }
}

/// Whether a program is installed. If not, this reports a skip.
pub(crate) fn installed(program: &str) -> bool {
    let found = Command::new("sh").args(["-c", &format!("command -v {program}")]).output();
    let found = found.is_ok_and(|output| output.status.success());
    if !found {
        crate::skip::skip(&format!("{program} is not installed"));
    }
    found
}

/// Returns the program that an environment variable names. If there is none, this reports a skip.
pub(crate) fn program_in(variable: &str) -> Option<String> {
    let Ok(program) = std::env::var(variable) else {
        crate::skip::skip(&format!("{variable} is not set"));
        return None;
    };
    installed(&program).then_some(program)
}

/// Runs a program with input to its end, or until `timeout` ends it. Returns its output.
pub(crate) fn run_with_input(program: &str, args: &[&str], input: &[u8]) -> String {
    let mut command = Command::new("timeout");
    command.arg(PATIENCE.as_secs().to_string()).arg(program).args(args);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("timeout is installed");
    let mut stdin = child.stdin.take().expect("it is piped");
    stdin.write_all(input).expect("the program reads");
    drop(stdin);
    let output = child.wait_with_output().expect("it ends");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {args:?}: {} {errors}", output.status);
    String::from_utf8(output.stdout).expect("its output is text")
}
