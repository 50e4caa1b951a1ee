//! What init scripts and test fixtures observe: the daemon, the pid file and the "ready" line.
//!
//! A daemon is a second run of this program, which gets the directives that the first has read.

use std::{
    env,
    fs::{self, File},
    io::{self, BufRead as _, BufReader, Write as _},
    path::{Path, PathBuf},
    process::{self, Command},
};

use rustix::fs::{MemfdFlags, memfd_create};
use tool::Failure;

pub(super) const READY: &str = "Ready to accept connections";
/// Set in the environment of a daemon.
const DAEMON_VARIABLE: &str = "_QUORATE_DAEMON";

/// Leaves the terminal's session if this process is a daemon. Returns whether it is one.
pub(super) fn detach_if_daemon() -> bool {
    let is_daemon = env::var_os(DAEMON_VARIABLE).is_some();
    if is_daemon {
        // This fails only if the process already leads a session.
        let _ = rustix::process::setsid();
    }
    is_daemon
}

/// Starts a daemon with this redis.conf, and waits until it is ready or has failed.
pub(super) fn start_daemon(configuration: &str) -> Result<(), Failure> {
    let mut input =
        File::from(memfd_create("redis.conf", MemfdFlags::CLOEXEC).map_err(io::Error::from)?);
    input.write_all(configuration.as_bytes())?;
    let (output, writer) = io::pipe()?;
    let mut daemon = Command::new(env::current_exe()?)
        .args(["redis-server", "/proc/self/fd/0"])
        .env(DAEMON_VARIABLE, "1")
        .stdin(input)
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn()?;
    let mut text = String::new();
    for line in BufReader::new(output).lines().map_while(Result::ok) {
        if line.contains(READY) {
            return Ok(());
        }
        text += &format!("\n{}", line.trim_start_matches("quorate: "));
    }
    Err(Failure::Refused(format!("the daemon has ended ({}){text}", daemon.wait()?)))
}

/// Removes the file when it is dropped.
pub(super) struct PidFile(PathBuf);

impl PidFile {
    /// As in Redis, a failure is only a warning.
    pub(super) fn write(path: &Path) -> Option<Self> {
        if let Err(error) = fs::write(path, format!("{}\n", process::id())) {
            tracing::warn!("can't write the pidfile {}: {error}", path.display());
            return None;
        }
        Some(Self(path.to_owned()))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        // The path may be /dev/null, or belong to the next server by now.
        if self.0.is_file()
            && fs::read_to_string(&self.0).is_ok_and(|id| id.trim().parse() == Ok(process::id()))
        {
            let _ = fs::remove_file(&self.0);
        }
    }
}
