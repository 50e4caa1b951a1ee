//! The table of subcommands: what CLIENT, CONFIG and the like take as their first argument.

use super::{
    cluster,
    error::CommandError,
    op::{Action, Refusal},
    parse::{
        acl, admin,
        client::{self, checked_name},
        key, of_subcommand, word,
    },
    request::{AclAsk, Ask, ClientAsk, Command, CommandAsk, Fact, ScriptAsk},
    run::{self, keys::read},
    spec::{Access, Group, Keys, Parsed, Run::Function, Spec, specs},
};
use base::proto::Args;

pub(super) const NO_FUNCTIONS: CommandError<'static> =
    CommandError::Fixed("ERR functions are not supported; send the code with EVAL or SCRIPT LOAD");
const NOT_BUSY: &str = "NOTBUSY No scripts in execution right now.";

/// The subcommands, sorted by command.
pub(super) const ROWS: &[Spec] = &specs! {
    "acl|cat" -2 Server [] "noscript loading stale" ""
        "ACL CAT [category]" "List the categories of commands, or the commands in one"
        |s, a| Ok(Command::Fact(Fact::AclCat(of_subcommand(s, a)?)));
    "acl|deluser" -3 Server [] "admin noscript loading stale" ""
        "ACL DELUSER user [user ...]" "Delete users, close their connections, and return how many existed"
        |_, a| acl::ask(AclAsk::DelUser(a.from(2)));
    "acl|dryrun" -4 Server [] "admin noscript loading stale" ""
        "ACL DRYRUN user command [argument ...]" "Show whether a user may make a request, without making it"
        |_, a| acl::ask(AclAsk::DryRun { user: word(a, 2), request: a.from(3) });
    "acl|genpass" -2 Server [] "noscript loading stale" ""
        "ACL GENPASS [bits]" "Return a new password that nobody can guess"
        acl::gen_pass;
    "acl|getuser" 3 Server [] "admin noscript loading stale" ""
        "ACL GETUSER user" "Show what a user may do"
        |_, a| acl::ask(AclAsk::GetUser(word(a, 2)));
    "acl|help" 2 Server [] "loading stale" ""
        "ACL HELP" "Print this help"
        help;
    "acl|list" 2 Server [] "admin noscript loading stale" ""
        "ACL LIST" "List all users and what they may do"
        |_, _| acl::ask(AclAsk::List);
    "acl|load" 2 Server [] "admin noscript loading stale" ""
        "ACL LOAD" "Do nothing: users are stored with the data and are always up to date"
        |_, _| acl::ask(AclAsk::Stored);
    "acl|log" -2 Server [] "admin noscript loading stale" ""
        "ACL LOG [count|RESET]" "Show which logins and requests this node has refused"
        acl::log;
    "acl|save" 2 Server [] "admin noscript loading stale" ""
        "ACL SAVE" "Do nothing: users are stored when they are set"
        |_, _| acl::ask(AclAsk::Stored);
    "acl|setuser" -3 Server [] "admin noscript loading stale" ""
        "ACL SETUSER user [rule ...]" "Create or change a user, on all nodes"
        |_, a| acl::set_user(a);
    "acl|users" 2 Server [] "admin noscript loading stale" ""
        "ACL USERS" "List the names of all users"
        |_, _| acl::ask(AclAsk::Users);
    "acl|whoami" 2 Server [] "noscript loading stale" ""
        "ACL WHOAMI" "Return the user of this connection"
        |_, _| Ok(Command::Client(ClientAsk::WhoAmI));
    "client|caching" 3 Connection [] "noscript loading stale" "connection"
        "CLIENT CACHING YES|NO" "Say whether the keys of the next command are tracked"
        |_, a| client::caching(a);
    "client|getname" 2 Connection [] "noscript loading stale" "connection"
        "CLIENT GETNAME" "Return the name of this connection"
        |_, _| Ok(Command::Client(ClientAsk::GetName));
    "client|getredir" 2 Connection [] "noscript loading stale" "connection"
        "CLIENT GETREDIR" "Return the ID of the connection that gets the invalidations"
        |_, _| Ok(Command::Client(ClientAsk::GetRedirect));
    "client|help" 2 Connection [] "loading stale" "connection"
        "CLIENT HELP" "Print this help"
        help;
    "client|id" 2 Connection [] "noscript loading stale" "connection"
        "CLIENT ID" "Return the ID of this connection"
        |_, _| Ok(Command::Client(ClientAsk::Id));
    "client|info" 2 Connection [] "noscript loading stale" "connection"
        "CLIENT INFO" "Describe this connection"
        |_, _| Ok(Command::Ask(Ask::ClientInfo));
    "client|kill" -3 Connection [] "admin noscript loading stale" "connection"
        "CLIENT KILL addr | [ID n] [ADDR a] [LADDR a] [TYPE t] [USER u] [SKIPME yes|no] [MAXAGE s]"
        "Close the connections that match and return how many"
        |_, a| client::kill(a);
    "client|list" -2 Connection [] "admin noscript loading stale" "connection"
        "CLIENT LIST [TYPE t] [ID n ...]" "List the connections to this node, and the named ones of other nodes"
        |_, a| client::list(a);
    "client|no-evict" 3 Connection [] "admin noscript loading stale" "connection"
        "CLIENT NO-EVICT ON|OFF" "Do nothing: clients are never evicted"
        |_, a| client::on_or_off(a);
    "client|no-touch" 3 Connection [] "noscript loading stale" "connection"
        "CLIENT NO-TOUCH ON|OFF" "Do nothing: access times are not recorded"
        |_, a| client::on_or_off(a);
    "client|reply" 3 Connection [] "noscript loading stale" "connection"
        "CLIENT REPLY ON|OFF|SKIP" "Turn replies on or off, or skip the next one"
        |_, a| client::reply(a);
    "client|setinfo" 4 Connection [] "noscript loading stale" "connection"
        "CLIENT SETINFO LIB-NAME|LIB-VER text" "Set the name or version of the client library"
        |_, a| client::set_info(a);
    "client|setname" 3 Connection [] "noscript loading stale" "connection"
        "CLIENT SETNAME name" "Name this connection"
        |_, a| Ok(Command::Client(ClientAsk::SetName(checked_name(word(a, 2))?)));
    "client|tracking" -3 Connection [] "noscript loading stale" "connection"
        "CLIENT TRACKING ON|OFF [REDIRECT id] [BCAST] [PREFIX p ...] [OPTIN] [OPTOUT] [NOLOOP]"
        "Be told when keys change that this client has read"
        |_, a| client::tracking(a);
    "client|trackinginfo" 2 Connection [] "noscript loading stale" "connection"
        "CLIENT TRACKINGINFO" "Show the options of CLIENT TRACKING"
        |_, _| Ok(Command::Client(ClientAsk::TrackingInfo));
    "client|unblock" -3 Connection [] "admin noscript loading stale" "connection"
        "CLIENT UNBLOCK id [TIMEOUT|ERROR]" "End the wait of a blocking command of another client of this node"
        client::unblock;
    "client|unpause" 2 Connection [] "admin noscript loading stale" "connection"
        "CLIENT UNPAUSE" "Do nothing: clients are never paused"
        |_, _| Ok(Command::Fact(Fact::Ok));
    "cluster|countkeysinslot" 3 Server [] "stale" ""
        "CLUSTER COUNTKEYSINSLOT slot" "Count the keys of a slot in this node's copy"
        cluster::ask;
    "cluster|failover" -2 Server [] "admin noscript stale" ""
        "CLUSTER FAILOVER [FORCE|TAKEOVER]" "Let this node lead its shard"
        cluster::ask;
    "cluster|getkeysinslot" 4 Server [] "stale" ""
        "CLUSTER GETKEYSINSLOT slot count" "List keys of a slot in this node's copy"
        cluster::ask;
    "cluster|help" 2 Server [] "stale" ""
        "CLUSTER HELP" "Print this help"
        cluster::ask;
    "cluster|info" 2 Server [] "stale" ""
        "CLUSTER INFO" "Show the state of the cluster"
        cluster::ask;
    "cluster|keyslot" 3 Server [] "stale" ""
        "CLUSTER KEYSLOT key" "Return the slot of a key"
        cluster::ask;
    "cluster|links" 2 Server [] "stale" ""
        "CLUSTER LINKS" "List the links of the cluster bus: there is none"
        cluster::ask;
    "cluster|myid" 2 Server [] "stale" ""
        "CLUSTER MYID" "Return the ID of this node"
        cluster::ask;
    "cluster|myshardid" 2 Server [] "stale" ""
        "CLUSTER MYSHARDID" "Return the ID of this node's shard"
        cluster::ask;
    "cluster|nodes" 2 Server [] "stale" ""
        "CLUSTER NODES" "List the nodes that have a cluster port"
        cluster::ask;
    "cluster|replicas" 3 Server [] "admin stale" ""
        "CLUSTER REPLICAS id" "List the other nodes of a leader's shard"
        cluster::ask;
    "cluster|shards" 2 Server [] "stale" ""
        "CLUSTER SHARDS" "List the shards, with their slots and nodes"
        cluster::ask;
    "cluster|slaves" 3 Server [] "admin stale" ""
        "CLUSTER SLAVES id" "Same as CLUSTER REPLICAS"
        cluster::ask;
    "cluster|slots" 2 Server [] "stale" ""
        "CLUSTER SLOTS" "List the slots, and the nodes that serve them"
        cluster::ask;
    "command|count" 2 Server [] "loading stale" "connection"
        "COMMAND COUNT" "Count the commands"
        |_, a| Ok(Command::Command { ask: CommandAsk::Count, names: a.from(2) });
    "command|docs" -2 Server [] "loading stale" "connection"
        "COMMAND DOCS [command ...]" "Describe what commands do"
        |_, a| Ok(Command::Command { ask: CommandAsk::Docs, names: a.from(2) });
    "command|getkeys" -3 Server [] "loading stale" "connection"
        "COMMAND GETKEYS command [argument ...]" "List the keys in a request"
        |_, a| Ok(Command::Command { ask: CommandAsk::GetKeys, names: a.from(2) });
    "command|getkeysandflags" -3 Server [] "loading stale" "connection"
        "COMMAND GETKEYSANDFLAGS command [argument ...]" "List the keys in a request and how each is used"
        |_, a| Ok(Command::Command { ask: CommandAsk::GetKeysAndFlags, names: a.from(2) });
    "command|help" 2 Server [] "loading stale" "connection"
        "COMMAND HELP" "Print this help"
        help;
    "command|info" -2 Server [] "loading stale" "connection"
        "COMMAND INFO [command ...]" "Show arity, flags and keys of commands"
        |_, a| Ok(Command::Command { ask: CommandAsk::Info, names: a.from(2) });
    "command|list" -2 Server [] "loading stale" "connection"
        "COMMAND LIST [FILTERBY ACLCAT c|MODULE m|PATTERN p]" "List the names of commands"
        |_, a| admin::command_list(a);
    "config|get" -3 Server [] "admin noscript loading stale" ""
        "CONFIG GET pattern [pattern ...]" "Show the parameters whose names match"
        |_, a| Ok(Command::Ask(Ask::ConfigGet(a.from(2))));
    "config|help" 2 Server [] "loading stale" ""
        "CONFIG HELP" "Print this help"
        help;
    "config|resetstat" 2 Server [] "admin noscript loading stale" ""
        "CONFIG RESETSTAT" "Reset the counters of INFO"
        |_, _| Ok(Command::Ask(Ask::ConfigResetStat));
    "config|rewrite" 2 Server [] "admin noscript loading stale" ""
        "CONFIG REWRITE" "Save the parameters in the configuration file"
        |_, _| Ok(Command::Ask(Ask::ConfigRewrite));
    "config|set" -4 Server [] "admin noscript loading stale" ""
        "CONFIG SET name value [name value ...]" "Set parameters of this node until it stops"
        |_, a| admin::config_set(a);
    "debug|help" 2 Server [] "loading stale" ""
        "DEBUG HELP" "Print this help"
        help;
    "debug|protocol" 3 Server [] "admin noscript loading stale" ""
        "DEBUG PROTOCOL string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false"
        "Return a sample reply of this type"
        |_, a| Ok(Command::Fact(Fact::Sample(word(a, 2))));
    "debug|loadaof" 2 Server [] "admin noscript loading stale" ""
        "DEBUG LOADAOF" "Same as DEBUG RELOAD"
        |_, _| Ok(Command::Save { background: false });
    "debug|reload" -2 Server [] "admin noscript loading stale" ""
        "DEBUG RELOAD [option ...]" "Write a checkpoint, which the next start reads"
        |_, _| Ok(Command::Save { background: false });
    "debug|set-active-expire" 3 Server [] "admin noscript loading stale" ""
        "DEBUG SET-ACTIVE-EXPIRE 0|1" "Do nothing: expired keys are never shown"
        |_, _| Ok(Command::Fact(Fact::Ok));
    "debug|sleep" 3 Server [] "admin noscript loading stale" ""
        "DEBUG SLEEP seconds" "Delay the reply to this client; no other client waits"
        |_, a| admin::sleep(a);
    "function|delete" 3 Data [] "write noscript" "scripting"
        "FUNCTION DELETE name" "Return an error: there are no functions"
        |_, _| Err(CommandError::Fixed("ERR Library not found"));
    "function|flush" -2 Data [] "write noscript" "scripting"
        "FUNCTION FLUSH [ASYNC|SYNC]" "Do nothing: there are no functions"
        admin::function_flush;
    "function|help" 2 Data [] "loading stale" "scripting"
        "FUNCTION HELP" "Print this help"
        help;
    "function|kill" 2 Data [] "noscript allow_busy" "scripting"
        "FUNCTION KILL" "Return an error: no function is running"
        |_, _| Err(CommandError::Fixed(NOT_BUSY));
    "function|list" -2 Data [] "noscript" "scripting"
        "FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]" "Return an empty list: there are no functions"
        |_, a| admin::function_list(a);
    "function|load" -3 Data [] "write denyoom noscript" "scripting"
        "FUNCTION LOAD [REPLACE] code" "Return an error: there are no functions"
        |_, _| Err(NO_FUNCTIONS);
    "function|stats" 2 Data [] "noscript allow_busy" "scripting"
        "FUNCTION STATS" "Show that there are no functions"
        |_, _| Ok(Command::Fact(Fact::FunctionStats));
    "latency|doctor" 2 Server [] "admin noscript loading stale" ""
        "LATENCY DOCTOR" "Explain what was slow"
        |_, _| Ok(Command::Ask(Ask::LatencyDoctor));
    "latency|help" 2 Server [] "loading stale" ""
        "LATENCY HELP" "Print this help"
        help;
    "latency|histogram" -2 Server [] "admin noscript loading stale" ""
        "LATENCY HISTOGRAM [command ...]" "Return an empty map; INFO commandstats has averages"
        |_, _| Ok(Command::Fact(Fact::NoMap));
    "latency|history" 3 Server [] "admin noscript loading stale" ""
        "LATENCY HISTORY event" "List when an event was slow and how long it took"
        |_, a| Ok(Command::Ask(Ask::LatencyHistory(word(a, 2))));
    "latency|latest" 2 Server [] "admin noscript loading stale" ""
        "LATENCY LATEST" "Show the latest and the worst sample of each event"
        |_, _| Ok(Command::Ask(Ask::LatencyLatest));
    "latency|reset" -2 Server [] "admin noscript loading stale" ""
        "LATENCY RESET [event ...]" "Forget the samples of events and return how many events"
        |_, a| Ok(Command::Ask(Ask::LatencyReset(a.from(2))));
    "members|add" 3 Server [] "admin noscript loading stale" ""
        "MEMBERS ADD host:port" "Add a node, which is then started with --join"
        |_, a| Ok(Command::Ask(Ask::MembersChange(a.from(1))));
    "members|help" 2 Server [] "loading stale" ""
        "MEMBERS HELP" "Print this help"
        help;
    "members|json" 2 Server [] "loading stale" ""
        "MEMBERS JSON" "Show the members and the progress of a change as JSON"
        |_, _| Ok(Command::Ask(Ask::Members { json: true }));
    "members|remove" -3 Server [] "admin noscript loading stale" ""
        "MEMBERS REMOVE id [DEAD]" "Remove a member; DEAD if it never comes back"
        |_, a| Ok(Command::Ask(Ask::MembersChange(a.from(1))));
    "members|replace" -4 Server [] "admin noscript loading stale" ""
        "MEMBERS REPLACE id host:port [DEAD]" "Add a node and remove a member in one step"
        |_, a| Ok(Command::Ask(Ask::MembersChange(a.from(1))));
    "members|rescue" -3 Server [] "admin noscript loading stale" ""
        "MEMBERS RESCUE id,... [ACCEPT-LOSS]" "Go on without a majority that is gone for good"
        |_, a| Ok(Command::Ask(Ask::MembersChange(a.from(1))));
    "members|stop" 2 Server [] "admin noscript loading stale" ""
        "MEMBERS STOP" "Take back the change that is under way"
        |_, a| Ok(Command::Ask(Ask::MembersChange(a.from(1))));
    "memory|doctor" 2 Server [] "" ""
        "MEMORY DOCTOR" "Explain what uses more memory than it should"
        |_, _| Ok(Command::Ask(Ask::MemoryDoctor));
    "memory|help" 2 Server [] "loading stale" ""
        "MEMORY HELP" "Print this help"
        help;
    "memory|purge" 2 Server [] "" ""
        "MEMORY PURGE" "Do nothing: unused memory is released automatically"
        |_, _| Ok(Command::Fact(Fact::Ok));
    "memory|stats" 2 Server [] "" ""
        "MEMORY STATS" "Show what uses memory on this node"
        |_, _| Ok(Command::Ask(Ask::MemoryStats));
    "memory|usage" -3 Server [2 0 1 Look] "readonly" ""
        "MEMORY USAGE key [SAMPLES n]" "Return the bytes that a key uses in this node's copy"
        |_, a| admin::memory_usage(a) => Function(run::keys::memory_usage);
    "module|help" 2 Server [] "loading stale" ""
        "MODULE HELP" "Print this help"
        help;
    "module|list" 2 Server [] "admin noscript" ""
        "MODULE LIST" "Return an empty list: there are no modules"
        |_, _| Ok(Command::Fact(Fact::Names(&[])));
    "object|encoding" 3 Data [2 0 1 Look] "readonly" "keyspace"
        "OBJECT ENCODING key" "Show how Redis would store the value"
        |s, a| key(s, a, Action::Encoding) => Function(|t, a, r| read(t, a.from(1), Action::Encoding, r));
    "object|freq" 3 Data [2 0 1 Look] "readonly" "keyspace"
        "OBJECT FREQ key" "Return an error: access frequencies are not recorded"
        |s, a| key(s, a, Action::Refused(Refusal::Frequency))
        => Function(|t, a, r| read(t, a.from(1), Action::Refused(Refusal::Frequency), r));
    "object|help" 2 Data [] "loading stale" "keyspace"
        "OBJECT HELP" "Print this help"
        help;
    "object|idletime" 3 Data [2 0 1 Look] "readonly" "keyspace"
        "OBJECT IDLETIME key" "Return an error: access times are not recorded"
        |s, a| key(s, a, Action::Refused(Refusal::IdleTime))
        => Function(|t, a, r| read(t, a.from(1), Action::Refused(Refusal::IdleTime), r));
    "object|refcount" 3 Data [2 0 1 Look] "readonly" "keyspace"
        "OBJECT REFCOUNT key" "Return how many references Redis would hold to the value"
        |s, a| key(s, a, Action::RefCount) => Function(|t, a, r| read(t, a.from(1), Action::RefCount, r));
    "script|debug" 3 Data [] "noscript" "scripting"
        "SCRIPT DEBUG YES|SYNC|NO" "Accept NO only: there is no debugger"
        |_, a| admin::script_debug(a);
    "script|exists" -3 Data [] "noscript" "scripting"
        "SCRIPT EXISTS sha1 [sha1 ...]" "Show which scripts this node knows"
        |_, a| Ok(Command::Script(ScriptAsk::Exists { hashes: a.from(2) }));
    "script|flush" -2 Data [] "noscript" "scripting"
        "SCRIPT FLUSH [ASYNC|SYNC]" "Forget all scripts"
        |_, a| admin::script_flush(a);
    "script|help" 2 Data [] "loading stale" "scripting"
        "SCRIPT HELP" "Print this help"
        help;
    "script|kill" 2 Data [] "noscript allow_busy" "scripting"
        "SCRIPT KILL" "Return an error: no script is running"
        |_, _| Err(CommandError::Fixed(NOT_BUSY));
    "script|load" 3 Data [] "noscript stale" "scripting"
        "SCRIPT LOAD script" "Store a script on all nodes and return its SHA-1"
        |_, a| Ok(Command::Script(ScriptAsk::Load { text: word(a, 2) }));
    "slowlog|get" -2 Server [] "admin loading stale" ""
        "SLOWLOG GET [count]" "Show the latest slow requests"
        admin::slow_log_get;
    "slowlog|help" 2 Server [] "loading stale" ""
        "SLOWLOG HELP" "Print this help"
        help;
    "slowlog|len" 2 Server [] "admin loading stale" ""
        "SLOWLOG LEN" "Count the recorded slow requests"
        |_, _| Ok(Command::Ask(Ask::SlowLogLen));
    "slowlog|reset" 2 Server [] "admin loading stale" ""
        "SLOWLOG RESET" "Forget the slow requests"
        |_, _| Ok(Command::Ask(Ask::SlowLogReset));
};

const fn help<'a>(spec: &'static Spec, _: Args<'a>) -> Parsed<'a> {
    Ok(Command::Fact(Fact::SubHelp(spec.title())))
}
