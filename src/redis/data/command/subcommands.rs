//! The table of subcommands: what CLIENT, CONFIG and the like take as their first argument.

use super::{
    op::Action,
    run::{self, keys::read},
    spec::{
        Access, Group, Keys,
        Run::{self, Function},
        Spec, specs,
    },
    usage::Measure,
};

/// The subcommands, sorted by command.
pub(super) const ROWS: &[Spec] = &specs! {
    "acl|cat" -2 Server [] "noscript loading stale" ""
        "ACL CAT [category]" "List the categories of commands, or the commands in one";
    "acl|deluser" -3 Server [] "admin noscript loading stale" ""
        "ACL DELUSER user [user ...]" "Delete users, close their connections, and return how many existed";
    "acl|dryrun" -4 Server [] "admin noscript loading stale" ""
        "ACL DRYRUN user command [argument ...]" "Show whether a user may make a request, without making it";
    "acl|genpass" -2 Server [] "noscript loading stale" ""
        "ACL GENPASS [bits]" "Return a new password that nobody can guess";
    "acl|getuser" 3 Server [] "admin noscript loading stale" ""
        "ACL GETUSER user" "Show what a user may do";
    "acl|help" 2 Server [] "loading stale" ""
        "ACL HELP" "Print this help";
    "acl|list" 2 Server [] "admin noscript loading stale" ""
        "ACL LIST" "List all users and what they may do";
    "acl|load" 2 Server [] "admin noscript loading stale" ""
        "ACL LOAD" "Replace the users of all nodes by those in this node's ACL file, if it has one";
    "acl|log" -2 Server [] "admin noscript loading stale" ""
        "ACL LOG [count|RESET]" "Show which logins and requests this node has refused";
    "acl|save" 2 Server [] "admin noscript loading stale" ""
        "ACL SAVE" "Write the users to this node's ACL file, if it has one";
    "acl|setuser" -3 Server [] "admin noscript loading stale" ""
        "ACL SETUSER user [rule ...]" "Create or change a user, on all nodes";
    "acl|users" 2 Server [] "admin noscript loading stale" ""
        "ACL USERS" "List the names of all users";
    "acl|whoami" 2 Server [] "noscript loading stale" ""
        "ACL WHOAMI" "Return the user of this connection";
    "client|caching" 3 Connection [] "noscript loading stale" "connection"
        "CLIENT CACHING YES|NO" "Choose whether the keys of the next command are tracked";
    "client|getname" 2 Connection [] "noscript loading stale" "connection"
        "CLIENT GETNAME" "Return the name of this connection";
    "client|getredir" 2 Connection [] "noscript loading stale" "connection"
        "CLIENT GETREDIR" "Return the ID of the connection that gets the invalidations";
    "client|help" 2 Connection [] "loading stale" "connection"
        "CLIENT HELP" "Print this help";
    "client|id" 2 Connection [] "noscript loading stale" "connection"
        "CLIENT ID" "Return the ID of this connection";
    "client|info" 2 Connection [] "noscript loading stale" "connection"
        "CLIENT INFO" "Describe this connection";
    "client|kill" -3 Connection [] "admin noscript loading stale" "connection"
        "CLIENT KILL addr | [ID n] [ADDR a] [LADDR a] [TYPE t] [USER u] [SKIPME yes|no] [MAXAGE s] [SCOPE NODE|CLUSTER]"
        "Close the connections that match and return how many; with SCOPE, ADDR needs no port";
    "client|list" -2 Connection [] "admin noscript loading stale" "connection"
        "CLIENT LIST [TYPE t] [ID n ...]" "List this node's connections, and those of other nodes that have a name";
    "client|no-evict" 3 Connection [] "admin noscript loading stale" "connection"
        "CLIENT NO-EVICT ON|OFF" "Do nothing: max-memory-clients spares no client";
    "client|no-touch" 3 Connection [] "noscript loading stale" "connection"
        "CLIENT NO-TOUCH ON|OFF" "Keep this client's requests from counting as uses of their keys";
    "client|pause" -3 Connection [] "admin noscript loading stale" "connection"
        "CLIENT PAUSE ms [WRITE|ALL]" "Hold the writes or all requests of clients, at all members of this shard";
    "client|reply" 3 Connection [] "noscript loading stale" "connection"
        "CLIENT REPLY ON|OFF|SKIP" "Turn replies on or off, or skip the next one";
    "client|setinfo" 4 Connection [] "noscript loading stale" "connection"
        "CLIENT SETINFO LIB-NAME|LIB-VER text" "Set the name or version of the client library";
    "client|setname" 3 Connection [] "noscript loading stale" "connection"
        "CLIENT SETNAME name" "Name this connection";
    "client|tracking" -3 Connection [] "noscript loading stale" "connection"
        "CLIENT TRACKING ON|OFF [REDIRECT id] [BCAST] [PREFIX p ...] [OPTIN] [OPTOUT] [NOLOOP]"
        "Turn invalidation messages for client-side caching on or off";
    "client|trackinginfo" 2 Connection [] "noscript loading stale" "connection"
        "CLIENT TRACKINGINFO" "Show the options of CLIENT TRACKING";
    "client|unblock" -3 Connection [] "admin noscript loading stale" "connection"
        "CLIENT UNBLOCK id [TIMEOUT|ERROR]" "Unblock a client of this node that waits in a blocking command";
    "client|unpause" 2 Connection [] "admin noscript loading stale" "connection"
        "CLIENT UNPAUSE" "End CLIENT PAUSE at all members of this shard";
    "cluster|countkeysinslot" 3 Server [] "stale" ""
        "CLUSTER COUNTKEYSINSLOT slot" "Count the keys of a slot in this node's copy";
    "cluster|failover" -2 Server [] "admin noscript stale" ""
        "CLUSTER FAILOVER [FORCE|TAKEOVER]" "Let this node lead its shard";
    "cluster|getkeysinslot" 4 Server [] "stale" ""
        "CLUSTER GETKEYSINSLOT slot count" "List keys of a slot in this node's copy";
    "cluster|help" 2 Server [] "stale" ""
        "CLUSTER HELP" "Print this help";
    "cluster|info" 2 Server [] "stale" ""
        "CLUSTER INFO" "Show the state of the cluster";
    "cluster|keyslot" 3 Server [] "stale" ""
        "CLUSTER KEYSLOT key" "Return the slot of a key";
    "cluster|links" 2 Server [] "stale" ""
        "CLUSTER LINKS" "List the links of the cluster bus: there is none";
    "cluster|myid" 2 Server [] "stale" ""
        "CLUSTER MYID" "Return the ID of this node";
    "cluster|myshardid" 2 Server [] "stale" ""
        "CLUSTER MYSHARDID" "Return the ID of this node's shard";
    "cluster|nodes" 2 Server [] "stale" ""
        "CLUSTER NODES" "List the nodes that have a cluster port";
    "cluster|replicas" 3 Server [] "admin stale" ""
        "CLUSTER REPLICAS id" "List the other nodes of a leader's shard";
    "cluster|shards" 2 Server [] "stale" ""
        "CLUSTER SHARDS" "List the shards, with their slots and nodes";
    "cluster|slaves" 3 Server [] "admin stale" ""
        "CLUSTER SLAVES id" "Same as CLUSTER REPLICAS";
    "cluster|slots" 2 Server [] "stale" ""
        "CLUSTER SLOTS" "List the slots, and the nodes that serve them";
    "command|count" 2 Server [] "loading stale" "connection"
        "COMMAND COUNT" "Count the commands";
    "command|docs" -2 Server [] "loading stale" "connection"
        "COMMAND DOCS [command ...]" "Describe what commands do";
    "command|getkeys" -3 Server [] "loading stale" "connection"
        "COMMAND GETKEYS command [argument ...]" "List the keys in a request";
    "command|getkeysandflags" -3 Server [] "loading stale" "connection"
        "COMMAND GETKEYSANDFLAGS command [argument ...]" "List the keys in a request and how each is used";
    "command|help" 2 Server [] "loading stale" "connection"
        "COMMAND HELP" "Print this help";
    "command|info" -2 Server [] "loading stale" "connection"
        "COMMAND INFO [command ...]" "Show arity, flags and keys of commands";
    "command|list" -2 Server [] "loading stale" "connection"
        "COMMAND LIST [FILTERBY ACLCAT c|MODULE m|PATTERN p]" "List the names of commands";
    "config|get" -3 Server [] "admin noscript loading stale" ""
        "CONFIG GET pattern [pattern ...]" "Show the parameters whose names match";
    "config|help" 2 Server [] "loading stale" ""
        "CONFIG HELP" "Print this help";
    "config|resetstat" 2 Server [] "admin noscript loading stale" ""
        "CONFIG RESETSTAT" "Reset the counters of INFO";
    "config|rewrite" 2 Server [] "admin noscript loading stale" ""
        "CONFIG REWRITE" "Save the parameters in the configuration file";
    "config|set" -4 Server [] "admin noscript loading stale" ""
        "CONFIG SET name value [name value ...]" "Set parameters of this node until it stops";
    "debug|error" 3 Server [] "admin noscript loading stale" ""
        "DEBUG ERROR message" "Return this error";
    "debug|help" 2 Server [] "loading stale" ""
        "DEBUG HELP" "Print this help";
    "debug|protocol" 3 Server [] "admin noscript loading stale" ""
        "DEBUG PROTOCOL string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false"
        "Return a sample reply of this type";
    "debug|loadaof" 2 Server [] "admin noscript loading stale" ""
        "DEBUG LOADAOF" "Same as DEBUG RELOAD";
    "debug|reload" -2 Server [] "admin noscript loading stale" ""
        "DEBUG RELOAD [option ...]" "Write a checkpoint, which the next start reads";
    "debug|set-active-expire" 3 Server [] "admin noscript loading stale" ""
        "DEBUG SET-ACTIVE-EXPIRE 0|1" "Do nothing: expired keys are never shown";
    "debug|sleep" 3 Server [] "admin noscript loading stale" ""
        "DEBUG SLEEP seconds" "Delay the reply to this client; no other client waits";
    "function|delete" 3 Data [] "write noscript" "scripting"
        "FUNCTION DELETE name" "Delete a library and its functions"
        => Run::Libraries;
    "function|dump" 2 Data [] "noscript" "scripting"
        "FUNCTION DUMP" "Return all libraries as a payload for FUNCTION RESTORE"
        => Run::Libraries;
    "function|flush" -2 Data [] "write noscript" "scripting"
        "FUNCTION FLUSH [ASYNC|SYNC]" "Delete all libraries"
        => Run::Libraries;
    "function|help" 2 Data [] "loading stale" "scripting"
        "FUNCTION HELP" "Print this help";
    "function|kill" 2 Data [] "noscript allow_busy" "scripting"
        "FUNCTION KILL" "Same as SCRIPT KILL";
    "function|list" -2 Data [] "noscript" "scripting"
        "FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]" "List the libraries and their functions"
        => Run::Libraries;
    "function|load" -3 Data [] "write denyoom noscript" "scripting"
        "FUNCTION LOAD [REPLACE] code" "Store a library on all nodes and return its name"
        => Run::Libraries;
    "function|restore" -3 Data [] "write denyoom noscript" "scripting"
        "FUNCTION RESTORE payload [FLUSH|APPEND|REPLACE]" "Store the libraries of a payload from FUNCTION DUMP"
        => Run::Libraries;
    "function|stats" 2 Data [] "noscript allow_busy" "scripting"
        "FUNCTION STATS" "Count the libraries and their functions"
        => Run::Libraries;
    "hotkeys|get" 2 Server [] "admin noscript" ""
        "HOTKEYS GET" "Show the busiest keys of the sample";
    "hotkeys|help" 2 Server [] "loading stale" ""
        "HOTKEYS HELP" "Print this help";
    "hotkeys|reset" 2 Server [] "admin noscript" ""
        "HOTKEYS RESET" "Forget a sample that has ended";
    "hotkeys|start" -2 Server [] "admin noscript" ""
        "HOTKEYS START METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio] [DETAILS]"
        "Start to sample the keys that this node's clients use";
    "hotkeys|stop" 2 Server [] "admin noscript" ""
        "HOTKEYS STOP" "End the sample, and keep its result";
    "history|files" 2 Server [] "admin noscript stale" ""
        "HISTORY FILES" "List the files of this node's history";
    "history|help" 2 Server [] "loading stale" ""
        "HISTORY HELP" "Print this help";
    "history|read" 5 Server [] "admin noscript stale" ""
        "HISTORY READ file offset count" "Return the size of a file of the history, and up to 1 MiB of it";
    "history|restored" 3 Server [] "admin noscript no_multi" ""
        "HISTORY RESTORED identity,..." "Record which clusters this one was restored from";
    "latency|doctor" 2 Server [] "admin noscript loading stale" ""
        "LATENCY DOCTOR" "Say where the time of recent requests went";
    "latency|help" 2 Server [] "loading stale" ""
        "LATENCY HELP" "Print this help";
    "latency|histogram" -2 Server [] "admin noscript loading stale" ""
        "LATENCY HISTOGRAM [command ...]" "Show the distribution of execution times";
    "latency|history" 3 Server [] "admin noscript loading stale" ""
        "LATENCY HISTORY event" "List when an event was slow and how long it took";
    "latency|latest" 2 Server [] "admin noscript loading stale" ""
        "LATENCY LATEST" "Show the latest and the worst sample of each event";
    "latency|reset" -2 Server [] "admin noscript loading stale" ""
        "LATENCY RESET [event ...]" "Forget the samples of events and return how many events";
    "members|add" 3 Server [] "admin noscript loading stale" ""
        "MEMBERS ADD host:port" "Add a node, which is then started with --join";
    "members|help" 2 Server [] "loading stale" ""
        "MEMBERS HELP" "Print this help";
    "members|json" 2 Server [] "loading stale" ""
        "MEMBERS JSON" "Show the members and the progress of a change as JSON";
    "members|remove" -3 Server [] "admin noscript loading stale" ""
        "MEMBERS REMOVE id [DEAD]" "Remove a member; DEAD if it never comes back";
    "members|replace" -4 Server [] "admin noscript loading stale" ""
        "MEMBERS REPLACE id host:port [DEAD]" "Add a node and remove a member in one step";
    "members|rescue" -3 Server [] "admin noscript loading stale" ""
        "MEMBERS RESCUE id,...|NONE [ACCEPT-LOSS]"
        "Continue with the surviving members after a majority is permanently lost";
    "members|set" 3 Server [] "admin noscript loading stale" ""
        "MEMBERS SET host:port,..." "Add and remove members, so that exactly these remain";
    "members|stop" 2 Server [] "admin noscript loading stale" ""
        "MEMBERS STOP" "Cancel the membership change in progress";
    "memory|doctor" 2 Server [] "" ""
        "MEMORY DOCTOR" "Explain what uses more memory than it should";
    "memory|help" 2 Server [] "loading stale" ""
        "MEMORY HELP" "Print this help";
    "memory|purge" 2 Server [] "" ""
        "MEMORY PURGE" "Do nothing: unused memory is released automatically";
    "memory|stats" 2 Server [] "" ""
        "MEMORY STATS" "Show what uses memory on this node";
    "memory|usage" -3 Server [2 0 1 Look] "readonly" ""
        "MEMORY USAGE key [SAMPLES n]" "Return the bytes that a key uses in this node's copy"
        => Function(run::keys::memory_usage);
    "module|help" 2 Server [] "loading stale" ""
        "MODULE HELP" "Print this help";
    "module|list" 2 Server [] "admin noscript" ""
        "MODULE LIST" "List the modules of Redis whose commands are built in";
    "object|encoding" 3 Data [2 0 1 Look] "readonly" "keyspace"
        "OBJECT ENCODING key" "Show how Redis would store the value"
        leaderless => Function(|t, a, r| read(t, a.from(1), Action::Encoding, r));
    "object|freq" 3 Data [2 0 1 Look] "readonly" "keyspace"
        "OBJECT FREQ key" "Estimate how often the key is used, under an LFU policy"
        leaderless => Function(|t, a, r| run::keys::usage(t, a, Measure::Frequency, r));
    "object|help" 2 Data [] "loading stale" "keyspace"
        "OBJECT HELP" "Print this help";
    "object|idletime" 3 Data [2 0 1 Look] "readonly" "keyspace"
        "OBJECT IDLETIME key" "Estimate the seconds since its last use, under an LRU policy"
        leaderless => Function(|t, a, r| run::keys::usage(t, a, Measure::IdleTime, r));
    "object|refcount" 3 Data [2 0 1 Look] "readonly" "keyspace"
        "OBJECT REFCOUNT key" "Return how many references Redis would hold to the value"
        leaderless => Function(|t, a, r| read(t, a.from(1), Action::RefCount, r));
    "script|debug" 3 Data [] "noscript" "scripting"
        "SCRIPT DEBUG YES|SYNC|NO" "Accept NO only: there is no debugger";
    "script|exists" -3 Data [] "noscript" "scripting"
        "SCRIPT EXISTS sha1 [sha1 ...]" "Show which scripts this node knows";
    "script|flush" -2 Data [] "noscript" "scripting"
        "SCRIPT FLUSH [ASYNC|SYNC]" "Forget all scripts";
    "script|help" 2 Data [] "loading stale" "scripting"
        "SCRIPT HELP" "Print this help";
    "script|kill" 2 Data [] "noscript allow_busy" "scripting"
        "SCRIPT KILL" "Stop and undo the script that another member is running";
    "script|load" 3 Data [] "noscript stale" "scripting"
        "SCRIPT LOAD script" "Store a script on all nodes and return its SHA-1";
    "slowlog|get" -2 Server [] "admin loading stale" ""
        "SLOWLOG GET [count]" "Show the latest commands that took long to execute";
    "slowlog|help" 2 Server [] "loading stale" ""
        "SLOWLOG HELP" "Print this help";
    "slowlog|len" 2 Server [] "admin loading stale" ""
        "SLOWLOG LEN" "Count the recorded slow requests";
    "slowlog|reset" 2 Server [] "admin loading stale" ""
        "SLOWLOG RESET" "Forget the slow requests";
};
