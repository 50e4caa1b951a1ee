//! Refuses a change in a last line that has no line ending. Its sender may have died in the middle of the line, and
//! the start of `DEL user:12` names another key.

use super::{
    call::{Call, Request},
    pause::starts_writes,
};
use base::probe::{Mutant, planted};

const UNFINISHED: &str = "ERR the last line has no line ending, so it may have been cut off; nothing changed. End \
    it with a newline";

/// The administrative commands that only show something. All others count as changes, also those that are added later.
const ADMIN_READS: [&str; 19] = [
    "acl|dryrun",
    "acl|getuser",
    "acl|list",
    "acl|users",
    "client|list",
    "cluster|replicas",
    "cluster|slaves",
    "config|get",
    "follow|status",
    "history|files",
    "hotkeys|get",
    "latency|doctor",
    "latency|histogram",
    "latency|history",
    "latency|latest",
    "module|list",
    "monitor",
    "slowlog|get",
    "slowlog|len",
];

/// Refuses a request if it writes keys, or changes the node or the cluster. Returns whether it did.
pub(super) fn refuse_change(call: &mut Call<'_>, request: Request<'_>) -> bool {
    let Request { called, args, .. } = request;
    let Some(client) = call.node.clients.table.get(call.link) else { return false };
    let changes =
        starts_writes(call.node, &client.connection, called, args) || administers(request);
    let is_refused = changes && !planted(Mutant::RunsCutLine);
    if is_refused {
        call.connection().begin_reply();
        call.fail(request, UNFINISHED);
    }
    is_refused
}

fn administers(Request { called, args, .. }: Request<'_>) -> bool {
    match called.name {
        "acl|log" => args.get(2).is_some_and(|word| word.eq_ignore_ascii_case(b"reset")),
        "function|kill" | "script|flush" | "script|kill" | "script|load" => true,
        name => called.is("admin") && !ADMIN_READS.contains(&name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use data::command::Spec;

    #[test]
    fn each_listed_read_is_an_administrative_command() {
        for name in ADMIN_READS {
            assert!(Spec::named(name.as_bytes()).is_some_and(|it| it.is("admin")), "{name}");
        }
    }
}
