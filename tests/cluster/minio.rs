//! An S3 server for tests: MinIO on loopback, with one bucket.

use std::{
    ffi::OsStr,
    process::{Command, Stdio},
};

use s3::{Client, Retries};
use tempfile::TempDir;

use super::common::{Outcome, PATIENCE, Process, free_ports, program_in, wait_until};

pub(crate) const BUCKET: &str = "bucket";
pub(crate) const ACCESS_KEY: &str = "the-access-key";
pub(crate) const SECRET_KEY: &str = "the-secret-key";

pub(crate) struct Minio {
    pub(crate) process: Process,
    port: u16,
    _data: TempDir,
}

impl Minio {
    /// Starts the program that `QUORATE_MINIO` names, or reports a skip.
    pub(crate) fn start() -> Option<Self> {
        let mut command = Command::new(program_in("QUORATE_MINIO")?);
        let (port, data) = (free_ports(1)[0], tempfile::tempdir().expect("a place for tests"));
        command.args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}")]);
        command.arg(data.path().join("objects")).env("HOME", data.path());
        command.envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)]);
        command.envs(
            ["MINIO_BROWSER", "MINIO_UPDATE", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")),
        );
        let minio = Self { process: Process::spawn(command), port, _data: data };
        wait_until("a bucket", || minio.client().create_bucket().is_ok());
        Some(minio)
    }

    /// Returns the variables that lead to this server, whatever the test has inherited.
    pub(crate) fn variables(&self) -> [(&'static str, String); 5] {
        [
            ("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", self.port)),
            ("AWS_ENDPOINT_URL_S3", String::new()),
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.to_owned()),
            ("AWS_SESSION_TOKEN", String::new()),
        ]
    }

    pub(crate) fn client(&self) -> Client {
        let variable =
            |name: &str| Some(self.variables().into_iter().find(|pair| pair.0 == name)?.1);
        Client::new(BUCKET, &variable, Retries::TOOL).expect("the variables are valid")
    }

    /// Returns a command that runs the binary with access to this server.
    pub(crate) fn command<A: AsRef<OsStr>>(&self, args: &[A]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(args).envs(self.variables());
        command
    }

    /// Like [`super::common::quorate`], with access to this server.
    pub(crate) fn quorate<A: AsRef<OsStr>>(&self, args: &[A]) -> Outcome {
        let mut command = Command::new("timeout");
        command.arg(PATIENCE.as_secs().to_string()).arg(env!("CARGO_BIN_EXE_quorate")).args(args);
        command.envs(self.variables()).env("QUORATE_LOG", "warn").stdin(Stdio::null());
        let output = command.output().expect("timeout is installed");
        let text = |bytes| String::from_utf8(bytes).expect("it prints text");
        Outcome {
            code: output.status.code(),
            stdout: text(output.stdout),
            stderr: text(output.stderr),
        }
    }
}
