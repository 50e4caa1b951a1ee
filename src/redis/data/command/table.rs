//! The command table: the name, arity, keys, flags and help of every command, and how the databases run it. Lookup,
//! errors, HELP and COMMAND read it. It is in the order of HELP. The node has the functions of the server commands.

use super::{
    error::CommandError,
    follow,
    lookup::Index,
    messages,
    op::Action,
    parse::{arity, expiry, keys, strings},
    redis_names,
    run::{self, keys::read},
    shards,
    spec::{
        Access, Group, Keys,
        Run::{self, Function, Inside},
        Spec, count, joined, specs,
    },
    subcommands, types,
};
use base::{proto::Args, record::STRONG_VALUE_SIZE_MAX};

const COMMANDS: usize = FIRST_ROWS.len() + count(types::ROWS);
static FIRST_ROWS: [Spec; ROWS.len() + count(MORE_ROWS)] = joined(ROWS, MORE_ROWS);
const MORE_ROWS: &[&[Spec]] = &[messages::ROWS, shards::ROWS, follow::ROWS];
const MORE_SUBCOMMANDS: &[&[Spec]] =
    &[messages::SUBCOMMANDS, shards::SUBCOMMANDS, follow::SUBCOMMANDS, types::streams::SUBCOMMANDS];
/// All commands, without subcommands.
pub static TABLE: [Spec; COMMANDS] =
    with_subcommands(numbered(joined(&FIRST_ROWS, types::ROWS), 0));
/// All subcommands. Those of one command are adjacent.
static SUBCOMMANDS: [Spec; subcommands::ROWS.len() + count(MORE_SUBCOMMANDS)] =
    numbered(joined(subcommands::ROWS, MORE_SUBCOMMANDS), COMMANDS);

/// The commands on strings and keys, and the server commands.
const ROWS: &[Spec] = &specs! {
    "get" 2 Data [1 0 1 Read] "readonly fast" "string"
        "GET key" "Get the value of a key"
        leaderless => Function(run::strings::get);
    "set" -3 Data [1 0 1 Update] "write denyoom" "string"
        "SET key value [options]"
        "Set the value of a key; options: NX XX IFEQ IFNE IFDEQ IFDNE, GET, EX PX EXAT PXAT KEEPTTL"
        leaderless => Function(run::strings::set);
    "setnx" 3 Data [1 0 1 Insert] "write denyoom fast" "string"
        "SETNX key value" "Set the key only if it does not exist; 1 if set, else 0"
        => Function(run::strings::setnx);
    "setex" 4 Data [1 0 1 Overwrite] "write denyoom" "string"
        "SETEX key seconds value" "Set the value, and make the key expire after this many seconds"
        leaderless => Function(run::strings::setex);
    "psetex" 4 Data [1 0 1 Overwrite] "write denyoom" "string"
        "PSETEX key milliseconds value" "Set the value, and make the key expire after this many milliseconds"
        leaderless => Function(run::strings::psetex);
    "getset" 3 Data [1 0 1 Update] "write denyoom fast" "string"
        "GETSET key value" "Set the value and return the old one"
        => Function(run::strings::getset);
    "getdel" 2 Data [1 0 1 Take] "write fast" "string"
        "GETDEL key" "Delete the key and return its value"
        => Function(run::strings::getdel);
    "getex" -2 Data [1 0 1 Update] "write fast" "string"
        "GETEX key [EX|PX|EXAT|PXAT t|PERSIST]" "Return the value and change when the key expires"
        leaderless => Function(run::strings::getex);
    "delex" -2 Data [1 0 1 Remove] "write fast" "string"
        "DELEX key [IFEQ|IFNE v|IFDEQ|IFDNE h]"
        "Delete the key if the condition on its value or digest holds; 1 if deleted, else 0"
        leaderless => Function(run::strings::delex);
    "delifeq" 3 Data [1 0 1 Delete] "write fast" "string"
        "DELIFEQ key value" "Same as DELEX with IFEQ, by its name in Valkey"
        => Function(run::strings::delifeq);
    "digest" 2 Data [1 0 1 Read] "readonly fast" "string"
        "DIGEST key" "Return the XXH3 hash of the value, for use with IFDEQ and IFDNE"
        leaderless => Function(|t, a, r| read(t, a, Action::Digest, r));
    "mget" -2 Data [1 -1 1 Read] "readonly fast" "string"
        "MGET key [key ...]" "Get the values of several keys"
        leaderless => Function(run::strings::mget);
    "mset" -3 Data [1 -1 2 Overwrite] "write denyoom" "string"
        "MSET key value [key value ...]" "Set several keys; atomically in a strong database"
        leaderless => Function(run::strings::mset);
    "msetnx" -3 Data [1 -1 2 Insert] "write denyoom" "string"
        "MSETNX key value [key value ...]" "Set several keys atomically if none of them exists; 1 if set, else 0"
        => Function(run::strings::msetnx);
    "msetex" -4 Data [1 1 0 Overwrite] "write denyoom movablekeys" "string"
        "MSETEX numkeys key value ... [options]"
        "Set several keys with one expiry; 1 if set, else 0; options: NX XX, EX PX EXAT PXAT KEEPTTL"
        leaderless => Function(run::strings::msetex);
    "incr" 2 Data [1 0 1 Update] "write denyoom fast" "string"
        "INCR key" "Add 1 to a number and return the sum"
        => Function(run::strings::incr);
    "decr" 2 Data [1 0 1 Update] "write denyoom fast" "string"
        "DECR key" "Subtract 1 from a number and return the result"
        => Function(run::strings::decr);
    "incrby" 3 Data [1 0 1 Update] "write denyoom fast" "string"
        "INCRBY key number" "Add to a number and return the sum"
        => Function(run::strings::incrby);
    "decrby" 3 Data [1 0 1 Update] "write denyoom fast" "string"
        "DECRBY key number" "Subtract from a number and return the result"
        => Function(run::strings::decrby);
    "incrbyfloat" 3 Data [1 0 1 Update] "write denyoom fast" "string"
        "INCRBYFLOAT key number" "Add to a decimal number and return the sum"
        => Function(run::strings::incrbyfloat);
    "increx" -2 Data [1 0 1 Update] "write denyoom fast" "string"
        "INCREX key [BYINT n|BYFLOAT n] [options]"
        "Add to a number and return it and its change; options: LBOUND UBOUND SATURATE, EX PX EXAT PXAT PERSIST ENX"
        => Function(run::increx::increx);
    "append" 3 Data [1 0 1 Append] "write denyoom fast" "string"
        "APPEND key value" "Append to the value and return its new length"
        => Function(run::strings::append);
    "strlen" 2 Data [1 0 1 Look] "readonly fast" "string"
        "STRLEN key" "Return the length of the value in bytes"
        leaderless => Function(|t, a, r| read(t, a, Action::Strlen, r));
    "getrange" 4 Data [1 0 1 Read] "readonly" "string"
        "GETRANGE key start end" "Return part of the value, both ends included; -1 is the last byte"
        leaderless => Function(|t, a, r| read(t, a, strings::range(a)?, r));
    "substr" 4 Data [1 0 1 Read] "readonly" "string"
        "SUBSTR key start end" "Same as GETRANGE"
        leaderless => Function(|t, a, r| read(t, a, strings::range(a)?, r));
    "setrange" 4 Data [1 0 1 Change] "write denyoom" "string"
        "SETRANGE key offset value" "Overwrite part of the value and return its new length"
        leaderless => Function(run::strings::setrange);
    "getbit" 3 Data [1 0 1 Read] "readonly fast" "bitmap"
        "GETBIT key offset" "Return one bit of the value"
        leaderless => Function(|t, a, r| read(t, a, strings::get_bit(a)?, r));
    "setbit" 4 Data [1 0 1 Update] "write denyoom" "bitmap"
        "SETBIT key offset 0|1" "Set or clear one bit and return its old value"
        => Function(run::bits::setbit);
    "bitcount" -2 Data [1 0 1 Read] "readonly" "bitmap"
        "BITCOUNT key [start end [BYTE|BIT]]" "Count the bits that are set"
        leaderless => Function(|t, a, r| read(t, a, strings::bit_count(a)?, r));
    "lcs" -3 Data [1 1 1 Read] "readonly" "string"
        "LCS key key [LEN|IDX] [MINMATCHLEN n] ..." "Find the longest common subsequence of two values"
        leaderless => Function(run::strings::lcs);
    "rename" 3 Data [1 0 1 Take, 2 0 1 Overwrite] "write" "keyspace"
        "RENAME key newkey" "Rename a key; an existing newkey is overwritten"
        => Function(run::keys::rename);
    "renamenx" 3 Data [1 0 1 Take, 2 0 1 Insert] "write fast" "keyspace"
        "RENAMENX key newkey" "Rename a key only if newkey does not exist; 1 if renamed, else 0"
        => Function(run::keys::renamenx);
    "copy" -3 Data [1 0 1 Read, 2 0 1 Overwrite] "write denyoom" "keyspace"
        "COPY source destination [DB n] [REPLACE]" "Copy the value to another key; 1 if copied, else 0"
        => Function(run::keys::copy);
    "move" 3 Data [1 0 1 Update] "write fast" "keyspace"
        "MOVE key db" "Move a key to another strong database; 1 if moved, else 0"
        => Function(run::keys::move_key);
    "swapdb" 3 Data [] "write fast" "keyspace dangerous"
        "SWAPDB db db" "Swap the keys of two strong databases"
        => Function(run::databases::swapdb);
    "del" -2 Data [1 -1 1 Delete] "write" "keyspace"
        "DEL key [key ...]" "Delete keys and return how many existed"
        leaderless => Function(run::keys::del);
    "unlink" -2 Data [1 -1 1 Delete] "write fast" "keyspace"
        "UNLINK key [key ...]" "Same as DEL"
        leaderless => Function(run::keys::del);
    "exists" -2 Data [1 -1 1 Look] "readonly fast" "keyspace"
        "EXISTS key [key ...]" "Count how many of the keys exist"
        leaderless => Function(run::keys::exists);
    "touch" -2 Data [1 -1 1 Look] "readonly fast" "keyspace"
        "TOUCH key [key ...]" "Same as EXISTS"
        leaderless => Function(run::keys::exists);
    "type" 2 Data [1 0 1 Look] "readonly fast" "keyspace"
        "TYPE key" "Return the type, such as string or hash; none if there is no key"
        leaderless => Function(|t, a, r| read(t, a, Action::Type, r));
    "object" -2 Data [] "" ""
        "OBJECT ENCODING key" "Show how Redis would store the value";
    "expire" -3 Data [1 0 1 Change] "write fast" "keyspace"
        "EXPIRE key seconds [NX|XX|GT|LT]" "Make a key expire after this many seconds; 1 if set, else 0"
        => Function(run::expiry::expire::<1000, false>);
    "pexpire" -3 Data [1 0 1 Change] "write fast" "keyspace"
        "PEXPIRE key milliseconds [NX|XX|GT|LT]" "Make a key expire after this many milliseconds; 1 if set, else 0"
        => Function(run::expiry::expire::<1, false>);
    "expireat" -3 Data [1 0 1 Change] "write fast" "keyspace"
        "EXPIREAT key time [NX|XX|GT|LT]" "Make a key expire at this Unix time in seconds; 1 if set, else 0"
        => Function(run::expiry::expire::<1000, true>);
    "pexpireat" -3 Data [1 0 1 Change] "write fast" "keyspace"
        "PEXPIREAT key time [NX|XX|GT|LT]" "Make a key expire at this Unix time in milliseconds; 1 if set, else 0"
        => Function(run::expiry::expire::<1, true>);
    "ttl" 2 Data [1 0 1 Read] "readonly fast" "keyspace"
        "TTL key" "Return the seconds until a key expires; -1 never, -2 no such key"
        leaderless => Function(|t, a, r| read(t, a, expiry::ttl(false, false), r));
    "pttl" 2 Data [1 0 1 Read] "readonly fast" "keyspace"
        "PTTL key" "Return the milliseconds until a key expires; -1 never, -2 no such key"
        leaderless => Function(|t, a, r| read(t, a, expiry::ttl(true, false), r));
    "expiretime" 2 Data [1 0 1 Read] "readonly fast" "keyspace"
        "EXPIRETIME key" "Return the Unix time in seconds at which a key expires; -1 never, -2 no such key"
        leaderless => Function(|t, a, r| read(t, a, expiry::ttl(false, true), r));
    "pexpiretime" 2 Data [1 0 1 Read] "readonly fast" "keyspace"
        "PEXPIRETIME key" "Like EXPIRETIME, but in milliseconds"
        leaderless => Function(|t, a, r| read(t, a, expiry::ttl(true, true), r));
    "persist" 2 Data [1 0 1 Change] "write fast" "keyspace"
        "PERSIST key" "Make a key never expire; 1 if it had an expiry, else 0"
        => Function(run::expiry::persist);
    "version" 2 Data [1 0 1 Look] "readonly fast" "keyspace"
        "VERSION key" "Return the version of a key, which rises with every write"
        leaderless => Function(|t, a, r| read(t, a, Action::Version, r));
    "replicas" 2 Data [1 0 1 Look] "readonly" "keyspace"
        "REPLICAS key" "Show which node holds which version of a key";
    "keys" 2 Data [] "readonly" "keyspace dangerous"
        "KEYS pattern" "List all matching keys"
        => Function(run::keys::keys);
    "scan" -2 Data [] "readonly" "keyspace"
        "SCAN cursor [MATCH p] [COUNT n] [TYPE t]"
        "Return the next cursor and some keys"
        => Function(run::keys::scan);
    "randomkey" 1 Data [] "readonly" "keyspace"
        "RANDOMKEY" "Return a random key"
        => Function(run::keys::randomkey);
    "dbsize" 1 Data [] "readonly fast" "keyspace"
        "DBSIZE" "Count the keys in the selected database"
        => Function(run::databases::dbsize);
    "flushdb" -1 Data [] "write" "keyspace dangerous"
        "FLUSHDB [ASYNC|SYNC]" "Delete all keys in the selected database"
        => Function(run::databases::flushdb);
    "flushall" -1 Data [] "write" "keyspace dangerous"
        "FLUSHALL [ASYNC|SYNC]" "Delete all keys in all databases"
        => Function(run::databases::flushall);
    "multi" 1 Data [] "noscript loading stale fast allow_busy" "transaction"
        "MULTI" "Start a transaction: the next requests are queued until EXEC";
    "exec" 1 Data [] "noscript loading stale skip_slowlog" "transaction"
        "EXEC" "Run the queued requests; atomically in a strong database";
    "discard" 1 Data [] "noscript loading stale fast allow_busy" "transaction"
        "DISCARD" "Drop the queued requests and leave the transaction";
    "watch" -2 Data [1 -1 1 Look] "noscript loading stale fast allow_busy" "transaction"
        "WATCH key [key ...]" "Make EXEC do nothing if one of these keys is written before it"
        => Function(run::keys::watch);
    "unwatch" 1 Data [] "noscript loading stale fast allow_busy" "transaction"
        "UNWATCH" "Stop watching keys"
        => Inside(run::other::unwatch);
    "eval" -3 Data [2 0 0 Update] "noscript stale skip_monitor no_mandatory_keys movablekeys" "scripting"
        "EVAL script numkeys [key ...] [arg ...]" "Run a Lua script atomically"
        => Run::Script;
    "evalsha" -3 Data [2 0 0 Update] "noscript stale skip_monitor no_mandatory_keys movablekeys" "scripting"
        "EVALSHA sha1 numkeys [key ...] [arg ...]" "Run a script by its SHA-1"
        => Run::Script;
    "eval_ro" -3 Data [2 0 0 Read] "readonly noscript stale skip_monitor no_mandatory_keys movablekeys" "scripting"
        "EVAL_RO script numkeys [key ...] ..." "Run a read-only script"
        => Run::Script;
    "evalsha_ro" -3 Data [2 0 0 Read] "readonly noscript stale skip_monitor no_mandatory_keys movablekeys" "scripting"
        "EVALSHA_RO sha1 numkeys [key ...] ..." "Run a read-only script by its SHA-1"
        => Run::Script;
    "fcall" -3 Data [2 0 0 Update] "noscript stale skip_monitor no_mandatory_keys movablekeys" "scripting"
        "FCALL function numkeys [key ...] ..." "Run a function of a library atomically"
        => Run::Script;
    "fcall_ro" -3 Data [2 0 0 Read] "readonly noscript stale skip_monitor no_mandatory_keys movablekeys" "scripting"
        "FCALL_RO function numkeys [key ...] ..." "Run a read-only function"
        => Run::Script;
    "script" -2 Data [] "" ""
        "SCRIPT LOAD|EXISTS|FLUSH ..." "Load a script, show which ones this node knows, or forget them";
    "function" -2 Data [] "" ""
        "FUNCTION LOAD|LIST|DELETE ..." "Load, list or delete libraries of Lua functions";
    "hello" -1 Connection [] "noscript loading stale fast no_auth allow_busy" "connection"
        "HELLO [2|3] [AUTH user pass] [SETNAME n]" "Choose the version of RESP";
    "auth" -2 Connection [] "noscript loading stale fast no_auth allow_busy" "connection"
        "AUTH [user] password" "Log in as a user, or as default";
    "client" -2 Connection [] "" ""
        "CLIENT LIST|KILL|INFO|ID|SETNAME|REPLY|..." "Show, name or close connections";
    "reset" 1 Connection [] "noscript loading stale fast no_auth allow_busy" "connection"
        "RESET" "Reset the connection to its initial state";
    "select" 2 Connection [] "loading stale fast" "connection"
        "SELECT 0..15|quorum|eventual" "Choose a database, or one of the weaker levels, which are also 1001 and 1002"
        leaderless => Inside(run::databases::select);
    "readonly" 1 Connection [] "loading stale fast" "connection"
        "READONLY" "Let this connection read possibly stale data from this node's copy";
    "readwrite" 1 Connection [] "loading stale fast" "connection"
        "READWRITE" "Undo READONLY";
    "asking" 1 Connection [] "fast" "connection"
        "ASKING" "On the cluster port: do nothing, because quorate never replies with ASK";
    "wait" 3 Connection [] "noscript" "connection"
        "WAIT replicas milliseconds" "Wait until this many other nodes have what this connection wrote";
    "ping" -1 Connection [] "fast" "connection"
        "PING [message]" "Return PONG, or the message"
        => Inside(run::other::ping);
    "echo" 2 Connection [] "loading stale fast" "connection"
        "ECHO message" "Return the message"
        => Inside(run::other::echo);
    "proto" 2 Connection [] "loading stale fast" "connection"
        "PROTO TEXT|RESP" "Set the protocol instead of detecting it for each request";
    "quit" -1 Connection [] "noscript loading stale fast no_auth allow_busy" "connection"
        "QUIT" "Close the connection";
    "help" -1 Server [] "loading stale" ""
        "HELP [command]" "List all commands or a group such as @list, or describe one command";
    "status" 1 Server [] "loading stale" ""
        "STATUS" "Show the state of this node and its peers";
    "statusjson" 1 Server [] "loading stale" ""
        "STATUSJSON" "Like STATUS, but as JSON and with the load and all problems";
    "members" -1 Server [] "loading stale" ""
        "MEMBERS [ADD|REMOVE|REPLACE|STOP|...]" "Show the members of the cluster, or change them";
    "info" -1 Server [] "loading stale" "dangerous"
        "INFO [section]" "Show counters and settings of this node";
    "bgsave" -1 Server [] "admin noscript no_async_loading" ""
        "BGSAVE" "Start a checkpoint of all data; as redis-server, start writing dump.rdb";
    "save" 1 Server [] "admin noscript no_async_loading no_multi" ""
        "SAVE" "Like BGSAVE, but return when it is complete";
    "lastsave" 1 Server [] "loading stale fast" "admin dangerous"
        "LASTSAVE" "Return the Unix time of the last complete save, or of the node's start";
    "records" 4 Server [] "readonly" "keyspace dangerous"
        "RECORDS slot layout place" "For quorate backup: return some of this node's keys, with values and versions";
    "snapshot" -1 Server [] "readonly" "keyspace dangerous"
        "SNAPSHOT [first last]"
        "For quorate backup: return the next part of a snapshot of the strong databases, or of some slots";
    "history" -2 Server [] "" ""
        "HISTORY FILES|READ ..." "For quorate history and backup --before: read this node's checkpoints and log";
    "config" -2 Server [] "" ""
        "CONFIG GET pattern | SET name value ..." "Show or set parameters by their Redis names";
    "command" -1 Server [] "loading stale" "connection"
        "COMMAND [LIST|INFO|DOCS|GETKEYS|...]" "Describe commands, in a form for clients";
    "time" 1 Server [] "loading stale fast" ""
        "TIME" "Return the Unix time in seconds and microseconds by this node's clock"
        => Inside(run::other::time);
    "lolwut" -1 Server [] "readonly fast" ""
        "LOLWUT [VERSION version]" "Return the versions of quorate and of Redis that it reports, without Redis' art"
        => Inside(run::other::lolwut);
    "role" 1 Server [] "noscript loading stale fast" "admin dangerous"
        "ROLE" "Return master at the leader, and slave at a follower, which accepts writes too";
    "psync" -3 Server [] "admin noscript no_async_loading no_multi" ""
        "PSYNC replicationid offset" "For a Redis replica: send the strong databases, and then their committed writes";
    "sync" 1 Server [] "admin noscript no_async_loading no_multi" ""
        "SYNC" "Like PSYNC, but always starts with a snapshot";
    "replconf" -1 Server [] "admin noscript loading stale allow_busy" ""
        "REPLCONF [option value ...]" "For a Redis replica: describe itself before PSYNC, or acknowledge an offset";
    "slowlog" -2 Server [] "" ""
        "SLOWLOG GET|LEN|RESET [count]" "Show the requests that took long to execute";
    "hotkeys" -2 Server [] "" ""
        "HOTKEYS START|GET|STOP|RESET" "Find the keys that take the most time or traffic";
    "latency" -2 Server [] "" ""
        "LATENCY LATEST|HISTORY|RESET|DOCTOR" "Show what took longer than latency-monitor-threshold";
    "monitor" 1 Server [] "admin noscript loading stale" ""
        "MONITOR" "Show every request that this node receives, until RESET or QUIT";
    "memory" -2 Server [] "" ""
        "MEMORY USAGE|STATS|DOCTOR [key]" "Show what uses memory on this node";
    "bgrewriteaof" 1 Server [] "admin noscript no_async_loading" ""
        "BGREWRITEAOF" "Start a checkpoint, which shortens the log";
    "shutdown" -1 Server [] "admin noscript loading stale no_multi allow_busy" ""
        "SHUTDOWN [NOSAVE|SAVE] [NOW] [FORCE]" "Finish open requests, bring peers up to date and stop the node";
    "failover" -1 Server [] "admin noscript stale" ""
        "FAILOVER [TO host port] [options]" "Transfer leadership to another member; options: TIMEOUT ms, FORCE, ABORT";
    "strongdatabases" 2 Server [] "admin noscript no_multi" ""
        "STRONGDATABASES ALL" "Open databases 1 and 2 where these numbers once selected the levels; moves no keys";
    "acl" -2 Server [] "" ""
        "ACL SETUSER|LIST|GETUSER|WHOAMI|..." "Show and change users, and what each may do";
    "cluster" -2 Server [] "" ""
        "CLUSTER INFO|NODES|SLOTS|..." "On the cluster port: show the slots and their nodes";
    "module" -2 Server [] "" ""
        "MODULE LIST" "List the built-in modules";
    "debug" -2 Server [] "admin noscript loading stale" ""
        "DEBUG SLEEP seconds | PROTOCOL type" "Delay a reply, or return a sample of a RESP type, to test clients";
    "waitaof" 4 Connection [] "noscript" "connection"
        "WAITAOF local replicas milliseconds" "Wait until what this connection wrote is on disk";
};

static INDEX: Index<COMMANDS> = Index::of(&TABLE);

/// Returns the command with this name, ignoring case.
#[inline]
#[must_use]
pub fn lookup(name: &[u8]) -> Option<&'static Spec> {
    let spec = &TABLE[INDEX.find(name)?];
    (name.len() < 8 || name.eq_ignore_ascii_case(spec.name.as_bytes())).then_some(spec)
}

/// Numbers the rows consecutively, starting at `first`.
const fn numbered<const N: usize>(mut specs: [Spec; N], first: usize) -> [Spec; N] {
    let mut at = 0;
    while at < N {
        specs[at].number = first + at;
        at += 1;
    }
    specs
}

/// Fills in the range of subcommands of each command.
const fn with_subcommands(mut specs: [Spec; COMMANDS]) -> [Spec; COMMANDS] {
    let mut at = 0;
    while at < specs.len() {
        let mut sub = 0;
        while sub < SUBCOMMANDS.len() {
            if SUBCOMMANDS[sub].is_below(&specs[at]) {
                specs[at].subcommands.1 += 1;
                specs[at].subcommands.0 = sub + 1 - specs[at].subcommands.1;
            }
            sub += 1;
        }
        at += 1;
    }
    specs
}

#[cold]
fn unknown_command(args: Args<'_>) -> CommandError<'_> {
    let is_missing =
        args.get(0).is_some_and(|name| !name.contains(&b'|') && redis_names::has_command(name));
    CommandError::UnknownCommand { args, is_missing }
}

impl Spec {
    /// How many commands and subcommands there are.
    pub const COUNT: usize = TABLE.len() + SUBCOMMANDS.len();

    /// Returns the command or subcommand that a request calls.
    ///
    /// # Errors
    /// If the command does not exist, or the request has the wrong number of arguments.
    #[inline(always)]
    pub fn of(args: Args<'_>) -> Result<&'static Self, CommandError<'_>> {
        match args.get(0).and_then(lookup) {
            None => Err(unknown_command(args)),
            Some(spec) if !spec.takes(args.len()) => Err(arity(spec)),
            Some(spec) if spec.has_subcommands() => spec.subcommand_of(args),
            Some(spec) => Ok(spec),
        }
    }

    #[inline(never)]
    fn subcommand_of<'a>(&'static self, args: Args<'a>) -> Result<&'static Self, CommandError<'a>> {
        let Some(subcommand) = args.get(1) else { return Ok(self) };
        let unknown = || {
            let (command, is_missing) =
                (self.title(), redis_names::has_subcommand(self.name, subcommand));
            CommandError::UnknownSubcommand { command, subcommand, is_missing }
        };
        let spec =
            self.subcommands().iter().find(|sub| sub.is_called(subcommand)).ok_or_else(unknown)?;
        if spec.takes(args.len()) { Ok(spec) } else { Err(arity(spec)) }
    }

    /// Returns the command or subcommand with this name, such as `client|id`, ignoring case.
    #[must_use]
    pub fn named(name: &[u8]) -> Option<&'static Self> {
        let command = lookup(name.split(|byte| *byte == b'|').next()?)?;
        let mut all = std::iter::once(command).chain(command.subcommands());
        all.find(|spec| name.eq_ignore_ascii_case(spec.name.as_bytes()))
    }

    /// Iterates over all commands, each followed by its subcommands.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        TABLE.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands()))
    }

    /// Whether the arguments are valid, for a command that [is split](Spec::is_split) among shards.
    pub(crate) fn is_fit_to_split(&self, args: Args<'_>) -> bool {
        match self.name {
            "mset" => strings::pairs(args, STRONG_VALUE_SIZE_MAX).is_ok(),
            _ => keys(args).is_ok(),
        }
    }

    #[must_use]
    pub fn subcommands(&self) -> &'static [Self] {
        let (first, count) = self.subcommands;
        SUBCOMMANDS.get(first..first + count).unwrap_or_default()
    }
}

impl CommandError<'_> {
    /// For an arity error, returns the command that received the wrong number of arguments.
    #[must_use]
    pub fn spec(&self) -> Option<&'static Spec> {
        if let Self::Arity { name, .. } = self { Spec::named(name.as_bytes()) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found_in_any_case() {
        for spec in &TABLE {
            let found = lookup(spec.name.to_ascii_uppercase().as_bytes());
            assert!(found.is_some_and(|found| std::ptr::eq(found, spec)), "{}", spec.name);
            assert_eq!(spec.name, spec.name.to_ascii_lowercase());
            assert_eq!(spec.title(), spec.name.to_ascii_uppercase());
        }
        let names: [&[u8]; 7] =
            [b"", b"ge", b"gett", b"\0get", b"get\0", b"g\xc5t", b"getgetgetgetgetget"];
        for name in names {
            assert!(lookup(name).is_none(), "{name:?}");
        }
    }

    #[test]
    fn subcommands_belong_to_their_commands() {
        let mut below = 0;
        for spec in &TABLE {
            for sub in spec.subcommands() {
                let (command, word) = sub.name.split_once('|').expect("two words");
                assert_eq!((command, sub.title()), (spec.name, spec.title()));
                assert!(sub.usage.starts_with(&format!("{} {word}", spec.title()).to_uppercase()));
                below += 1;
            }
        }
        assert_eq!(below, SUBCOMMANDS.len());
        let numbers: std::collections::BTreeSet<usize> = Spec::all().map(|s| s.number).collect();
        assert!(numbers.into_iter().eq(0..Spec::COUNT));
    }

    #[test]
    fn arity_is_redis_convention() {
        let takes = |name: &[u8], count| lookup(name).map(|spec| spec.takes(count));
        assert_eq!(takes(b"get", 1), Some(false));
        assert_eq!(takes(b"get", 2), Some(true));
        assert_eq!(takes(b"get", 3), Some(false));
        assert_eq!(takes(b"del", 1), Some(false));
        assert_eq!(takes(b"del", 900), Some(true));
    }
}
