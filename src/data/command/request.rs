//! The types of parsed requests, with named and validated arguments.

use super::{lcs::LcsAsk, op::Op};
use crate::messages::Topic;
use base::{
    proto::{Args, Dialect},
    record::Db,
    time::Millis,
};

/// A parsed request. All keys and values are within their size limits.
#[derive(Clone, Copy, Debug)]
pub enum Command<'a> {
    /// A request about the node as a whole.
    Ask(Ask<'a>),
    Auth {
        /// `None` if only a password was given.
        user: Option<&'a [u8]>,
        password: &'a [u8],
    },
    Client(ClientAsk<'a>),
    /// COMMAND.
    Command {
        ask: CommandAsk,
        /// The commands to describe, or all commands if empty.
        names: Args<'a>,
    },
    DbSize,
    /// DEL, UNLINK.
    Del {
        keys: Args<'a>,
    },
    Discard,
    Echo {
        message: &'a [u8],
    },
    Eval(Eval<'a>),
    Exec,
    /// EXISTS, TOUCH.
    Exists {
        keys: Args<'a>,
    },
    /// Answered from the command table or a constant.
    Fact(Fact<'a>),
    FlushAll,
    FlushDb,
    Hello {
        /// The RESP version, 2 or 3. `None` keeps the current one.
        version: Option<u8>,
        /// AUTH: a user and a password.
        login: Option<(&'a [u8], &'a [u8])>,
        /// The new name of the connection.
        name: Option<&'a [u8]>,
    },
    Help {
        /// The command to explain. `None` shows all commands.
        topic: Option<&'a [u8]>,
    },
    Info {
        /// The sections to show, or the default sections if empty.
        sections: Args<'a>,
    },
    Keys {
        /// See [`super::glob`].
        pattern: &'a [u8],
    },
    LastSave,
    Lcs {
        /// Exactly two keys.
        keys: Args<'a>,
        ask: LcsAsk,
    },
    MGet {
        keys: Args<'a>,
    },
    MSet {
        /// Alternating keys and values.
        pairs: Args<'a>,
    },
    Multi,
    /// A command that reads before it writes, which databases 1 and 2 reject.
    NeedsStrong {
        /// The command in capital letters.
        name: &'static str,
    },
    /// An operation on one key: GET, SET and the like.
    Op {
        op: Op<'a>,
    },
    Ping {
        message: Option<&'a [u8]>,
    },
    /// PROTO: sets the protocol of the connection instead of detecting it.
    Proto {
        dialect: Dialect,
    },
    Quit,
    RandomKey,
    /// READONLY, READWRITE.
    ReadOnly {
        /// Whether the connection's reads may be served from this node's local replica.
        on: bool,
    },
    Records {
        /// The cursor: a slot, and two numbers for the position in that slot.
        at: [u64; 3],
    },
    Replicas {
        key: &'a [u8],
    },
    Reset,
    /// SAVE, BGSAVE.
    Save {
        /// Whether the reply is sent without waiting for the checkpoint.
        background: bool,
    },
    Scan {
        /// 0, or the cursor from the previous reply.
        cursor: u64,
        pattern: Option<&'a [u8]>,
        /// Approximate number of records to examine.
        count: u64,
        /// Whether TYPE names a type other than string, so that no key in database 1 or 2 can match.
        nothing: bool,
    },
    Script(ScriptAsk<'a>),
    Select {
        db: Db,
    },
    Snapshot {
        /// The first and the last slot to include, or `None` for all.
        slots: Option<[u16; 2]>,
    },
    Status,
    StatusJson,
    Subscribe(Subscribe<'a>),
    Time,
    Unwatch,
    Watch {
        keys: Args<'a>,
    },
    Wait {
        /// Number of other nodes that must have this connection's writes.
        replicas: u64,
        /// `None` waits forever.
        timeout: Option<Millis>,
    },
}

/// The subcommands of CLIENT that concern only the connection itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAsk<'a> {
    /// CACHING YES or NO.
    Caching(bool),
    GetName,
    GetRedirect,
    Id,
    /// SETINFO LIB-NAME.
    Library(&'a [u8]),
    /// SETINFO LIB-VER.
    LibraryVersion(&'a [u8]),
    /// NO-EVICT, NO-TOUCH: accepted without effect.
    Noted,
    ReplyOff,
    ReplyOn,
    ReplySkip,
    SetName(&'a [u8]),
    TrackingInfo,
    /// ACL WHOAMI.
    WhoAmI,
}

/// The subcommands of ACL that concern the users of the cluster.
#[derive(Clone, Copy, Debug)]
pub enum AclAsk<'a> {
    DelUser(Args<'a>),
    /// ACL DRYRUN: checks whether a user may make a request.
    DryRun {
        user: &'a [u8],
        request: Args<'a>,
    },
    /// ACL GENPASS: generates a password with this many hexadecimal digits.
    GenPass(usize),
    GetUser(&'a [u8]),
    List,
    /// ACL LOG: shows at most this many of the latest entries.
    Log(usize),
    LogReset,
    /// ACL LOAD and ACL SAVE, which have nothing to do because users are always stored.
    Stored,
    SetUser {
        user: &'a [u8],
        rules: Args<'a>,
    },
    Users,
}

/// EVAL, EVALSHA and their read-only forms.
#[derive(Clone, Copy, Debug)]
pub struct Eval<'a> {
    pub script: Script<'a>,
    /// KEYS followed by ARGV.
    pub(super) operands: Args<'a>,
    pub(super) key_count: usize,
    pub read_only: bool,
}

impl<'a> Eval<'a> {
    /// Returns KEYS and ARGV.
    #[must_use]
    pub fn operands(&self) -> (Args<'a>, Args<'a>) {
        (self.operands.first(self.key_count), self.operands.from(self.key_count))
    }
}

/// The script of EVAL or EVALSHA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Script<'a> {
    /// The script's SHA-1 in hexadecimal.
    Hash(&'a [u8]),
    Text(&'a [u8]),
}

#[derive(Clone, Copy, Debug)]
pub enum ScriptAsk<'a> {
    Exists {
        /// The SHA-1 of each script, in hexadecimal.
        hashes: Args<'a>,
    },
    Flush,
    Load {
        text: &'a [u8],
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandAsk {
    Count,
    Docs,
    GetKeys,
    GetKeysAndFlags,
    Info,
    List,
    ListMatching,
    ListOfCategory,
    ListOfModule,
}

/// A reply that is constant, or that follows from the command table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact<'a> {
    AclCat(Option<&'a [u8]>),
    Error(&'static str),
    FunctionStats,
    /// A list of bulk strings.
    Names(&'static [&'static str]),
    /// An empty map.
    NoMap,
    Number(i64),
    Ok,
    Role,
    /// DEBUG PROTOCOL.
    Sample(&'a [u8]),
    /// The HELP subcommand of the named command.
    SubHelp(&'static str),
}

/// A request that the node answers about itself.
#[derive(Clone, Copy, Debug)]
pub enum Ask<'a> {
    Acl(AclAsk<'a>),
    ClientInfo,
    ClientKill(Kill<&'a [u8]>),
    ClientList(List<'a>),
    /// CLIENT TRACKING ON with its options, or `None` for OFF.
    ClientTracking(Option<Track<'a>>),
    ClientUnblock {
        id: i64,
        with_error: bool,
    },
    /// CLUSTER or ASKING: the whole request. See [`super::cluster`].
    Cluster(Args<'a>),
    ConfigGet(Args<'a>),
    ConfigResetStat,
    ConfigRewrite,
    /// Alternating parameter names and values.
    ConfigSet(Args<'a>),
    Failover(super::failover::Failover<'a>),
    /// STRONGDATABASES: whether the numbers 1 and 2 should select strong databases.
    StrongDatabases(bool),
    LatencyDoctor,
    LatencyHistory(&'a [u8]),
    LatencyLatest,
    /// The events to reset, or all events if empty.
    LatencyReset(Args<'a>),
    Members {
        json: bool,
    },
    /// The arguments after MEMBERS.
    MembersChange(Args<'a>),
    MemoryDoctor,
    MemoryStats,
    MemoryUsage(&'a [u8]),
    Monitor,
    /// BGREWRITEAOF.
    Rewrite,
    Shards {
        json: bool,
    },
    ShardsCrossSlot {
        json: bool,
    },
    ShardsRecover,
    Shutdown,
    /// DEBUG SLEEP.
    Sleep(Millis),
    /// The number of entries to return, or `None` for all.
    SlowLogGet(Option<usize>),
    SlowLogLen,
    SlowLogReset,
    WaitAof {
        /// Whether this node must have the writes on its disk.
        local: bool,
        /// Number of other nodes that must have the writes on disk.
        replicas: u64,
        /// `None` waits forever.
        timeout: Option<Millis>,
    },
}

/// Which connections CLIENT KILL closes: those that match all filters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Kill<B> {
    pub id: Option<u64>,
    /// The client's address.
    pub from: Option<B>,
    /// The node's address.
    pub to: Option<B>,
    /// The name of the connection's user.
    pub user: Option<B>,
    /// MAXAGE: the minimum age of a connection to close.
    pub age: Option<Millis>,
    pub kind: Option<ClientKind>,
    /// SKIPME no: whether the connection that sends the command can be closed too.
    pub include_self: bool,
    /// Whether the request has the old form with only an address, which replies with OK or an error.
    pub one: bool,
}

impl Kill<&[u8]> {
    #[must_use]
    pub fn into_owned(self) -> Kill<Box<[u8]>> {
        let Self { id, from, to, user, age, kind, include_self, one } = self;
        Kill {
            id,
            from: from.map(Into::into),
            to: to.map(Into::into),
            user: user.map(Into::into),
            age,
            kind,
            include_self,
            one,
        }
    }
}

/// Which connections CLIENT LIST shows.
#[derive(Clone, Copy, Debug)]
pub struct List<'a> {
    pub kind: Option<ClientKind>,
    /// The IDs of the connections to show, or all connections if empty.
    pub ids: Args<'a>,
}

/// The argument of the TYPE option in CLIENT LIST and CLIENT KILL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ClientKind {
    /// A Redis client type that does not exist here: master or replica.
    Absent,
    Normal,
    Subscriber,
}

/// SUBSCRIBE, UNSUBSCRIBE, and their variants for patterns and shard channels.
#[derive(Clone, Copy, Debug)]
pub struct Subscribe<'a> {
    pub topic: Topic,
    pub is_on: bool,
    /// The channels or patterns. Unsubscribing without any ends all subscriptions of this kind.
    pub names: Args<'a>,
}

/// The options of CLIENT TRACKING ON.
#[derive(Clone, Copy, Debug)]
pub struct Track<'a> {
    pub mode: TrackingMode,
    /// The ID of the connection that gets the invalidations.
    pub redirect: Option<u64>,
    /// NOLOOP: whether the client gets no invalidations for its own changes.
    pub no_loop: bool,
    pub(super) options: Args<'a>,
}

/// The keys for which a client receives invalidations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TrackingMode {
    /// All keys that start with one of the client's prefixes.
    Broadcast,
    /// Keys that the client has read right after CLIENT CACHING YES.
    OptIn,
    /// Keys that the client has read, except right after CLIENT CACHING NO.
    OptOut,
    /// All keys that the client has read.
    Reads,
}

impl<'a> Track<'a> {
    pub fn prefixes(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let mut words = self.options.iter();
        std::iter::from_fn(move || {
            words.find(|word| word.eq_ignore_ascii_case(b"prefix")).and_then(|_| words.next())
        })
    }
}
