//! Reads and writes the ACL file.

use std::path::{Path, PathBuf};

use super::password::Password;
use crate::text_file;
use data::acl::AclFile;

/// Maximum number of password files that an ACL file may name. Each is read twice a second.
const PASSWORD_FILES_MAX: usize = 1000;

/// The users that a node's settings declare.
#[derive(Clone, Debug)]
pub struct DeclaredUsers {
    /// `None` if they have no file of their own.
    pub(crate) path: Option<PathBuf>,
    pub(crate) users: AclFile,
}

impl DeclaredUsers {
    /// `has_password` is whether the settings also give the default user a password.
    ///
    /// # Errors
    /// If the file can't be read, is wrong, or would cancel that password.
    pub fn read(path: &Path, has_password: bool) -> Result<Self, String> {
        let users = read(path, has_password, &mut Vec::new())?;
        Ok(Self { path: Some(path.to_owned()), users })
    }

    /// # Errors
    /// If the users would cancel the default user's password.
    pub fn without_file(users: AclFile, has_password: bool) -> Result<Self, String> {
        check_default_user(&users, has_password)?;
        Ok(Self { path: None, users })
    }

    /// Whether every client must log in.
    #[must_use]
    pub fn require_login(&self) -> bool {
        self.users.default_user().is_some_and(|user| !user.is_open())
    }
}

/// Reads the file, and adds the paths of the password files that it has tried to `named`.
pub(super) fn read(
    path: &Path,
    has_password: bool,
    named: &mut Vec<PathBuf>,
) -> Result<AclFile, String> {
    let text = text_file::read(path).map_err(|error| error.to_string())?;
    let read_password = |name: &str| {
        if named.len() >= PASSWORD_FILES_MAX {
            return Err(format!("there may be {PASSWORD_FILES_MAX} password files"));
        }
        let file = path.parent().unwrap_or(path).join(name);
        let password = Password::read(&file);
        named.push(file);
        password.map(|password| password.as_bytes().to_vec()).map_err(|error| error.to_string())
    };
    let shown = path.display();
    let users = AclFile::parse(&text, read_password).map_err(|why| format!("{shown}, {why}"))?;
    check_default_user(&users, has_password).map_err(|why| format!("{shown}: {why}"))?;
    Ok(users)
}

/// Replaces the file, unless the next start would refuse it or it would lose a reference to a password file.
pub(super) fn save(path: &Path, lines: &[u8], has_password: bool) -> Result<AclFile, String> {
    let mut named = Vec::new();
    // A wrong file may be replaced.
    let _ = read(path, has_password, &mut named);
    if !named.is_empty() {
        return Err("it names password files, which would no longer be read".into());
    }
    let text = str::from_utf8(lines).map_err(|_| "a name or a pattern is not UTF-8")?;
    let users = AclFile::parse(text, |_| Err("stored rules name no file".into()))?;
    check_default_user(&users, has_password)?;
    text_file::replace(path, text).map_err(|error| error.to_string())?;
    Ok(users)
}

fn check_default_user(users: &AclFile, has_password: bool) -> Result<(), &'static str> {
    if has_password && users.default_user().is_some_and(|user| user.is_open()) {
        return Err(
            "the user default has nopass, which would cancel the password of this node's settings; remove one \
                    of them",
        );
    }
    Ok(())
}
