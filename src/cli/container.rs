//! Lets the subcommands in a container of the image find the server of that container.
//!
//! The image's `QUORATE_PORT` is 9000, but arguments or a redis.conf may choose another port, or only a Unix socket. So
//! the server writes its address to a file in shared memory, which is writable even if the root file system is not.
//! Outside the image, no such file is written or read.

use std::{
    env,
    fs::{self, File},
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    os::unix::fs::OpenOptionsExt as _,
    path::{self, Path, PathBuf},
};

use serde::{Deserialize, Serialize};

/// The Containerfile sets this variable.
const IMAGE_VARIABLE: &str = "QUORATE_IN_IMAGE";
/// Subcommands may run as another user than the server, and the file has no secret.
const FILE_MODE: u32 = 0o644;
/// The variables with which the image's `redis-cli` and `redis-server` get a password. The first one wins.
const PASSWORD_VARIABLES: [&str; 6] = [
    "VALKEYCLI_AUTH",
    "REDISCLI_AUTH",
    "VALKEY_PASSWORD_FILE",
    "REDIS_PASSWORD_FILE",
    "VALKEY_PASSWORD",
    "REDIS_PASSWORD",
];

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LocalServer {
    pub(super) address: String,
    /// Whether the server was started with a password for the default user.
    has_password: bool,
}

/// The locked file of a running server. Dropping it removes the file.
pub(super) struct AddressFile {
    path: PathBuf,
    _lock: File,
}

impl LocalServer {
    /// `listening` has the server's TCP addresses. Returns `None` if it has neither those nor a socket.
    pub(super) fn new(
        listening: &[SocketAddr],
        socket: Option<&Path>,
        has_password: bool,
    ) -> Option<Self> {
        let is_local = |address: &&SocketAddr| {
            let ip = address.ip();
            ip.is_unspecified() || ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST
        };
        let address = match (listening.iter().find(is_local), listening.first()) {
            (Some(local), _) => format!("localhost:{}", local.port()),
            (None, Some(other)) => other.to_string(),
            (None, None) => format!("unix://{}", path::absolute(socket?).ok()?.display()),
        };
        Some(Self { address, has_password })
    }

    pub(super) fn find() -> Option<Self> {
        serde_json::from_str(&os::text_file::read(&file_path()?).ok()?).ok()
    }

    /// Writes the file, unless this is not the image, or the container has a server already.
    pub(super) fn publish(&self) -> Option<AddressFile> {
        let path = file_path()?;
        let write = || {
            let file = File::options().create(true).append(true).mode(FILE_MODE).open(&path)?;
            file.try_lock()?;
            file.set_len(0)?;
            serde_json::to_writer(&file, self)?;
            io::Result::Ok(file)
        };
        let file = write().inspect_err(|error| {
            let (path, address) = (path.display(), &self.address);
            tracing::info!("can't write {path} ({error}), so subcommands need --at {address}");
        });
        Some(AddressFile { _lock: file.ok()?, path })
    }

    /// Returns the password in the container's variables, if the server has one.
    pub(super) fn password(&self) -> Option<String> {
        let read = |name: &&str| {
            let value = env::var(name).ok().filter(|value| !value.is_empty())?;
            if !name.ends_with("_FILE") {
                return Some(value);
            }
            Some(os::text_file::read(value.as_ref()).ok()?.trim_end_matches('\n').to_owned())
        };
        PASSWORD_VARIABLES.iter().filter(|_| self.has_password).find_map(read)
    }
}

impl Drop for AddressFile {
    fn drop(&mut self) {
        // A file that stays only names a port on which nobody listens.
        let _ = fs::remove_file(&self.path);
    }
}

/// The containers of a pod share their memory, so the name has the number of the mount namespace.
fn file_path() -> Option<PathBuf> {
    env::var_os(IMAGE_VARIABLE).filter(|value| !value.is_empty())?;
    Some(format!("/dev/shm/quorate.address-{}", os::mount_namespace()?).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_is_one_at_which_the_server_listens() {
        for (listening, expected) in [
            ("0.0.0.0:1 [::]:1 0.0.0.0:2", "localhost:1"),
            ("192.0.2.1:1 [::1]:1", "localhost:1"),
            ("127.0.0.2:1", "127.0.0.2:1"),
            ("", "unix:///run/socket"),
        ] {
            let listening =
                Vec::from_iter(listening.split_whitespace().map(|it| it.parse().unwrap()));
            let server = LocalServer::new(&listening, Some(Path::new("/run/socket")), false);
            assert_eq!(server.unwrap().address, expected);
        }
    }
}
