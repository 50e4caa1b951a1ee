//! The request size limits of protocol 18. They apply on every node, since any member may become the leader that has to
//! run a request.

use crate::conn::Submission;
use base::proto::Args;
use data::command::Spec;

const ARGS_MAX: usize = 65_536;
const REQUEST_SIZE_MAX: usize = 32 * 1024 * 1024;
const QUEUED_MAX: usize = 16_384;
const QUEUED_SIZE_MAX: usize = 8 * 1024 * 1024;
const WATCHED_MAX: usize = 1024;
const SCRIPT_SIZE_MAX: usize = 128 * 1024;

/// Refuses a request for the strong databases that is too large for protocol 18.
#[cold]
pub(crate) fn check_request(request: &Submission<'_>) -> Result<(), String> {
    check_command(request.args)?;
    if request.called.name == "watch" {
        check(request.args.len() - 1, WATCHED_MAX, "watched keys")?;
    }
    let Some((commands, watched)) = request.transaction else { return Ok(()) };
    check(commands.len(), QUEUED_MAX, "queued commands")?;
    check(commands.size(), QUEUED_SIZE_MAX, "bytes of queued commands")?;
    check(watched.len(), WATCHED_MAX, "watched keys")?;
    commands.iter().try_for_each(check_command)
}

/// Refuses a script that is too large for protocol 18.
pub(crate) fn check_script(text: &[u8]) -> Result<(), String> {
    check(text.len(), SCRIPT_SIZE_MAX, "bytes of script")
}

fn check_command(args: Args<'_>) -> Result<(), String> {
    check(args.len(), ARGS_MAX, "arguments")?;
    check(args.size(), REQUEST_SIZE_MAX, "bytes")?;
    let script = match Spec::of(args).map(|called| called.name) {
        Ok("eval" | "eval_ro") => args.get(1),
        Ok("script|load") => args.get(2),
        _ => None,
    };
    script.map_or(Ok(()), check_script)
}

fn check(count: usize, max: usize, what: &str) -> Result<(), String> {
    if count <= max {
        return Ok(());
    }
    Err(format!(
        "ERR a request with more than {max} {what} needs all members to be upgraded first; MEMBERS shows their \
         versions"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::proto::Workspace;

    #[test]
    fn commands_are_refused_just_beyond_the_limits_of_protocol_18() {
        let refusal = |words: &[&[u8]]| {
            let mut request = Workspace::new();
            words.iter().for_each(|word| _ = request.push(word));
            check_command(request.pushed()).err().unwrap_or_default()
        };
        let (text, keys) = (vec![b' '; 131_073], vec![&b"DEL"[..]; 65_537]);
        assert_eq!(refusal(&[b"EVAL", &text[1..], b"0"]), "");
        assert_eq!(refusal(&[b"EVAL", b"return 1", b"0", &text]), "");
        assert!(refusal(&[b"EVAL", &text, b"0"]).contains("131072 bytes of script needs all"));
        assert!(refusal(&[b"SCRIPT", b"LOAD", &text]).contains("131072 bytes of script"));
        assert_eq!(refusal(&keys[1..]), "");
        assert!(refusal(&keys).contains("65536 arguments"));
    }
}
