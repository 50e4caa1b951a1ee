//! Resolves paths in flags, environment variables and the configuration file, which no shell may have expanded.
//!
//! `~` is the home directory. Other shell syntax is refused, because it would otherwise become the name of a new file.
//! A path that exists is always taken literally: it may hold the data of a node.

use std::{
    any::TypeId,
    env,
    path::{Path, PathBuf},
};

use clap::{
    Arg, Command,
    builder::{OsStringValueParser, TypedValueParser as _},
};

/// Makes each flag that takes a path use [`resolve`], in subcommands too.
pub(crate) fn resolve_in_flags(command: Command) -> Command {
    let parser = OsStringValueParser::new().try_map(|path| resolve(path.as_ref(), "".as_ref()));
    command
        .mut_args(|flag| if is_path(&flag) { flag.value_parser(parser.clone()) } else { flag })
        .mut_subcommands(resolve_in_flags)
}

pub(crate) fn is_path(flag: &Arg) -> bool {
    flag.get_value_parser().type_id() == TypeId::of::<PathBuf>()
}

/// Expands `~`, and resolves a relative path against `base`. Fails if the path looks like a mistake.
pub(crate) fn resolve(path: &Path, base: &Path) -> Result<PathBuf, &'static str> {
    if path.as_os_str().is_empty() {
        return Err("it is empty");
    }
    let literal = base.join(path);
    // The source of an import may be a URL.
    if exists(&literal) || path.to_string_lossy().contains("://") {
        return Ok(literal);
    }
    let (mut walked, rest) = match path.strip_prefix("~") {
        Ok(rest) => (env::home_dir().ok_or("this user has no home directory for the ~")?, rest),
        Err(_) if path.to_string_lossy().starts_with('~') => {
            return Err("only ~/ is expanded to a home directory; write the full path");
        }
        Err(_) => (base.to_owned(), path),
    };
    let whole = walked.join(rest);
    for part in rest {
        walked.push(part);
        if let Some(why) = mistake(&part.to_string_lossy()).filter(|_| !exists(&walked)) {
            return Err(why);
        }
    }
    Ok(whole)
}

fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Returns why this file name is probably a mistake, if it is.
fn mistake(name: &str) -> Option<&'static str> {
    let begins_variable = |c: char| c.is_ascii_alphabetic() || matches!(c, '{' | '(' | '_');
    let is_quote = |c: char| matches!(c, '"' | '\'' | '\u{2018}'..='\u{201f}');
    if name.split('$').skip(1).any(|rest| rest.starts_with(begins_variable)) {
        Some("variables in a path are not expanded; write the full path")
    } else if name.contains(char::is_control) {
        Some("it has a control character, such as the CR of a Windows line end")
    } else if name.trim() != name {
        Some("a name in it begins or ends with a space")
    } else if name.starts_with(is_quote) || name.ends_with('"') {
        Some("the quotes would become part of the name; leave them out")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn what_only_a_shell_understands_is_refused_unless_it_exists() {
        let folder = tempfile::tempdir().expect("a place for tests");
        let base = folder.path();
        for path in ["a b/c", "./~", "a~", "cost$", "5$/x", "/none/users'"] {
            assert_eq!(resolve(path.as_ref(), base), Ok(base.join(path)), "{path}");
        }
        assert_eq!(resolve("~/q".as_ref(), base).ok(), env::home_dir().map(|home| home.join("q")));
        for path in ["~ann/q", "$HOME/q", "a/${B}", " ", "q ", "q\r", "\"q\"", "'q'"] {
            assert!(resolve(path.as_ref(), base).is_err(), "{path:?}");
            fs::create_dir_all(base.join(path)).expect("a place for tests");
            assert_eq!(resolve(path.as_ref(), base), Ok(base.join(path)), "{path:?}");
        }
        assert_eq!(resolve("$HOME/new".as_ref(), base), Ok(base.join("$HOME/new")));
        assert_eq!(resolve("".as_ref(), base), Err("it is empty"));
    }
}
