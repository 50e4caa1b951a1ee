//! The machines of a test: network namespaces, each with its own addresses, host name and virtual cable.
//!
//! The test runs itself again as the first process of new namespaces. The system ends all processes and removes all
//! interfaces with it, however it ends, and nothing outside can be reached from there.

use std::{
    env, fs,
    io::{BufRead as _, BufReader, Write as _},
    net::{IpAddr, SocketAddr, TcpStream},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    thread,
    time::{Duration, Instant},
};

/// The variable that is set for the test's process inside the namespaces.
const INSIDE: &str = "QUORATE_TEST_INSIDE";
/// The timeout of a whole test: several times its usual duration.
const TEST_MAX: Duration = Duration::from_secs(180);
/// The longest wait for a condition.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);
const PORT: u16 = 9000;

/// Whether this process is the test `name` inside its namespaces. If not, this first runs the test there, or skips it.
pub(crate) fn is_inside(name: &str) -> bool {
    is_inside_for(name, TEST_MAX)
}

/// Like `is_inside`, with another timeout.
pub(crate) fn is_inside_for(name: &str, time_max: Duration) -> bool {
    if env::var_os(INSIDE).is_some() {
        return true;
    }
    let unshare = |program: &Path, args: &[&str]| {
        let mut command = Command::new("timeout");
        command.args(["-s", "KILL", &time_max.as_secs().to_string()]);
        command.args(["unshare", "--user", "--map-root-user", "--net"]);
        command.args(["--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        command.arg(program).args(args).env(INSIDE, "1");
        command
    };
    let probe = "ip link add probe type veth peer name other && ip link add bridge type bridge";
    let probe = unshare(Path::new("sh"), &["-c", probe]).output().expect("timeout is installed");
    if !probe.status.success() {
        let why = String::from_utf8_lossy(&probe.stderr);
        crate::skip::skip(&format!("no network namespaces here: {why}"));
        return false;
    }
    let own = env::current_exe().expect("it runs");
    let run =
        unshare(&own, &["--exact", name, "--nocapture"]).output().expect("timeout is installed");
    let (out, err) = (String::from_utf8_lossy(&run.stdout), String::from_utf8_lossy(&run.stderr));
    println!("{out}{err}");
    assert!(run.status.success(), "{}", run.status);
    assert!(out.contains("running 1 test"), "no test is named {name}");
    false
}

/// Runs a command that must succeed, with its words separated by spaces.
fn run(words: &str) {
    let mut words = words.split(' ');
    let mut command = Command::new(words.next().expect("a program"));
    let status = command.args(words).status().expect("it is installed");
    assert!(status.success(), "{command:?}");
}

/// Machines that are connected by a switch, and to this process.
pub(crate) struct Network {
    machines: Vec<Machine>,
    /// Dropping this removes the machines' files.
    _folder: tempfile::TempDir,
}

pub(crate) struct Machine {
    name: String,
    /// The process that keeps the machine's namespaces alive.
    holder: Child,
    node: Option<Child>,
    folder: PathBuf,
}

impl Network {
    /// Creates `count` machines, with the names db1, db2 and so on, and addresses from 10.0.0.1 and fd00::1 on.
    pub(crate) fn new(count: usize) -> Self {
        let folder = tempfile::tempdir().expect("a place for tests");
        run("ip link add switch type bridge");
        run("ip address add 10.0.0.100/24 dev switch");
        run("ip address add fd00::100/64 dev switch nodad");
        run("ip link set switch up");
        let machines = (1..=count).map(|number| Machine::new(folder.path(), number)).collect();
        let mut network = Self { machines, _folder: folder };
        let hosts: Vec<String> =
            (1..=count).map(|number| format!("10.0.0.{number} db{number}")).collect();
        network.name_hosts(&hosts);
        network
    }

    /// Gives all machines these host names. As on Debian, each machine also maps its own name to a loopback address.
    pub(crate) fn name_hosts(&mut self, hosts: &[String]) {
        for machine in &self.machines {
            let own = format!("127.0.1.1 {}\n127.0.0.1 localhost\n", machine.name);
            let text = own + &hosts.join("\n") + "\n";
            // Overwrite the file in place, because it is mounted.
            fs::write(machine.folder.join("hosts"), text).expect("a place for tests");
        }
    }

    /// Returns a machine by its number, which starts at 1.
    pub(crate) fn machine(&mut self, number: usize) -> &mut Machine {
        &mut self.machines[number - 1]
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if thread::panicking() {
            for machine in &self.machines {
                println!("--- {}\n{}", machine.name, machine.log());
            }
        }
    }
}

impl Machine {
    fn new(folder: &Path, number: usize) -> Self {
        let name = format!("db{number}");
        let folder = folder.join(&name);
        fs::create_dir(&folder).expect("a place for tests");
        fs::write(folder.join("hosts"), "").expect("a place for tests");
        let hold = "mount --bind hosts /etc/hosts && ip link set lo up && echo ready && exec sleep infinity";
        let mut holder = Command::new("unshare");
        holder.args(["--net", "--mount", "sh", "-c", hold]).current_dir(&folder);
        let mut holder = holder.stdout(Stdio::piped()).spawn().expect("it is installed");
        let mut ready = String::new();
        let stdout = holder.stdout.take().expect("it is piped");
        BufReader::new(stdout).read_line(&mut ready).expect("it says something");
        assert_eq!(ready, "ready\n");
        run(&format!("ip link add {name} type veth peer name eth0 netns {}", holder.id()));
        run(&format!("ip link set {name} master switch up"));
        let machine = Self { name, holder, node: None, folder };
        let addresses = format!(
            "ip address add 10.0.0.{number}/24 dev eth0 && \
             ip address add fd00::{number}/64 dev eth0 nodad && ip link set eth0 up"
        );
        machine.run(&addresses).expect("it is new");
        machine
    }

    fn shell(&self, line: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["-t", &self.holder.id().to_string(), "--net", "--mount", "sh", "-c"]);
        command.arg(format!("cd '{}' && {line}", self.folder.display()));
        let programs = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().expect("a folder");
        let path = env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{path}", programs.display()));
        command
    }

    /// Runs a command line on this machine, and returns its output.
    pub(crate) fn run(&self, line: &str) -> Result<String, String> {
        let Output { status, stdout, stderr } = self.shell(line).output().expect("it is installed");
        let text = |bytes| String::from_utf8(bytes).expect("text");
        if status.success() { Ok(text(stdout)) } else { Err(text(stdout) + &text(stderr)) }
    }

    /// Makes a file that only its owner may read.
    pub(crate) fn write(&self, name: &str, text: &str) {
        let mut options = fs::File::options();
        let file = options.write(true).create(true).mode(0o600).open(self.folder.join(name));
        file.and_then(|mut file| file.write_all(text.as_bytes())).expect("a place for tests");
    }

    /// Starts this machine's node with a command line. The node's log goes to a file.
    pub(crate) fn start(&mut self, line: &str) {
        let log = fs::File::options().create(true).append(true).open(self.folder.join("log"));
        let log = log.expect("a place for tests");
        let mut command = self.shell(&format!("exec {line}"));
        command.stdout(log.try_clone().expect("one more")).stderr(log);
        self.node = Some(command.spawn().expect("it is installed"));
    }

    /// Returns the output and the log of this machine's node, which are empty if none has run.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.folder.join("log")).unwrap_or_default()
    }

    pub(crate) fn wait_for_log(&self, text: &str) {
        let start = Instant::now();
        while !self.log().contains(text) {
            assert!(start.elapsed() < PATIENCE, "{} does not log {text}", self.name);
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Kills this machine's node with SIGKILL.
    pub(crate) fn kill(&mut self) {
        let mut node = self.node.take().expect("it runs");
        node.kill().expect("it is our child");
        node.wait().expect("it is our child");
    }

    /// Connects this machine to the network, or disconnects it.
    pub(crate) fn connect(&mut self, is_connected: bool) {
        let state = if is_connected { "up" } else { "down" };
        run(&format!("ip link set {} {state}", self.name));
    }
}

/// Sends a line to a node from another machine. Returns the reply, or the reason why there is none.
pub(crate) fn ask(ip: &str, request: &str) -> String {
    let talk = || {
        let ip: IpAddr = ip.parse().expect("valid");
        let address = SocketAddr::new(ip, PORT);
        let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(1))?;
        stream.set_read_timeout(Some(Duration::from_secs(2)))?;
        writeln!(stream, "{request}")?;
        let mut lines = BufReader::new(stream).lines().take(request.lines().count());
        lines.try_fold(String::new(), |_, line| line)
    };
    talk().unwrap_or_else(|error: std::io::Error| error.to_string())
}

/// Repeats a request until it gets this reply.
pub(crate) fn expect(ip: &str, request: &str, reply: &str) {
    let start = Instant::now();
    loop {
        let got = ask(ip, request);
        if got == reply {
            return;
        }
        assert!(start.elapsed() < PATIENCE, "{ip}: {request} gives {got}, not {reply}");
        thread::sleep(Duration::from_millis(20));
    }
}
