//! What a request asks for, with its arguments named and checked.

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
    /// About the node as a whole.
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
        /// About these commands; about all if it is empty.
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
        /// 2 or 3; `None` keeps the version.
        version: Option<u8>,
        /// AUTH: a user and a password.
        login: Option<(&'a [u8], &'a [u8])>,
        /// The new name of the connection.
        name: Option<&'a [u8]>,
    },
    Help {
        /// Explain this command; all if it is `None`.
        topic: Option<&'a [u8]>,
    },
    Info {
        /// The default sections if it is empty.
        sections: Args<'a>,
    },
    Keys {
        /// See [`super::glob`].
        pattern: &'a [u8],
    },
    LastSave,
    Lcs {
        /// Two.
        keys: Args<'a>,
        ask: LcsAsk,
    },
    MGet {
        keys: Args<'a>,
    },
    MSet {
        /// Keys and values in turn.
        pairs: Args<'a>,
    },
    Multi,
    /// It reads before it writes, so databases 1 and 2 refuse it.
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
    /// PROTO: fixes the protocol of the connection.
    Proto {
        dialect: Dialect,
    },
    Quit,
    RandomKey,
    /// READONLY, READWRITE.
    ReadOnly {
        /// Whether this node's copy may answer the connection's reads.
        on: bool,
    },
    Records {
        /// The slot, and two numbers for the position in it.
        at: [u64; 3],
    },
    Replicas {
        key: &'a [u8],
    },
    Reset,
    /// SAVE, BGSAVE.
    Save {
        /// The reply does not wait for the checkpoint.
        background: bool,
    },
    Scan {
        /// 0, or what the last reply said.
        cursor: u64,
        pattern: Option<&'a [u8]>,
        /// About how many records to look at.
        count: u64,
        /// Whether keys of a type are wanted that does not exist here.
        nothing: bool,
    },
    Script(ScriptAsk<'a>),
    Select {
        db: Db,
    },
    Snapshot {
        /// The first and the last one.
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
        /// How many other nodes must have what this connection has written.
        replicas: u64,
        /// `None` waits forever.
        timeout: Option<Millis>,
    },
}

/// CLIENT, as far as it concerns the connection alone.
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

/// ACL, as far as it concerns the users of the cluster.
#[derive(Clone, Copy, Debug)]
pub enum AclAsk<'a> {
    DelUser(Args<'a>),
    /// Whether a user may make a request.
    DryRun {
        user: &'a [u8],
        request: Args<'a>,
    },
    /// Makes a password of so many hexadecimal digits.
    GenPass(usize),
    GetUser(&'a [u8]),
    List,
    /// The latest entries, at most so many.
    Log(usize),
    LogReset,
    /// LOAD and SAVE: users are always stored.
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
    /// KEYS and ARGV.
    #[must_use]
    pub fn operands(&self) -> (Args<'a>, Args<'a>) {
        (self.operands.first(self.key_count), self.operands.from(self.key_count))
    }
}

/// The script of EVAL or EVALSHA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Script<'a> {
    /// In hexadecimal digits.
    Hash(&'a [u8]),
    Text(&'a [u8]),
}

#[derive(Clone, Copy, Debug)]
pub enum ScriptAsk<'a> {
    Exists {
        /// In hexadecimal digits.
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

/// What is always the same, or follows from the command table.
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
    /// HELP as the subcommand of this command.
    SubHelp(&'static str),
}

/// What the node answers about itself.
#[derive(Clone, Copy, Debug)]
pub enum Ask<'a> {
    Acl(AclAsk<'a>),
    ClientInfo,
    ClientKill(Kill<&'a [u8]>),
    ClientList(List<'a>),
    /// CLIENT TRACKING ON. None is OFF.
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
    /// Names and values in turn.
    ConfigSet(Args<'a>),
    Failover(super::failover::Failover<'a>),
    /// Whether the numbers 1 and 2 are to name strong databases.
    StrongDatabases(bool),
    LatencyDoctor,
    LatencyHistory(&'a [u8]),
    LatencyLatest,
    /// Of all events if it is empty.
    LatencyReset(Args<'a>),
    Members {
        json: bool,
    },
    /// The words after MEMBERS.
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
    /// How many entries; `None` for all.
    SlowLogGet(Option<usize>),
    SlowLogLen,
    SlowLogReset,
    WaitAof {
        /// Whether this node must have the writes on its disk.
        local: bool,
        /// How many other nodes must.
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
    /// The name of its user.
    pub user: Option<B>,
    /// The least age.
    pub age: Option<Millis>,
    pub kind: Option<ClientKind>,
    /// SKIPME no: also the connection that asks.
    pub include_self: bool,
    /// The old form with an address only, which answers OK or an error.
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
    /// All if it is empty.
    pub ids: Args<'a>,
}

/// What TYPE names in CLIENT LIST and CLIENT KILL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ClientKind {
    /// A kind of Redis that does not exist here.
    Absent,
    Normal,
    Subscriber,
}

/// SUBSCRIBE, UNSUBSCRIBE and their kin.
#[derive(Clone, Copy, Debug)]
pub struct Subscribe<'a> {
    pub topic: Topic,
    pub is_on: bool,
    /// Without any, all subscriptions of the topic end.
    pub names: Args<'a>,
}

/// The options of CLIENT TRACKING ON.
#[derive(Clone, Copy, Debug)]
pub struct Track<'a> {
    pub mode: TrackingMode,
    /// The ID of the connection that gets the invalidations.
    pub redirect: Option<u64>,
    /// The client is not told of its own changes.
    pub no_loop: bool,
    pub(super) options: Args<'a>,
}

/// Of which keys a client is told that they have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TrackingMode {
    /// All that begin with one of its prefixes.
    Broadcast,
    /// Those that it has read right after CLIENT CACHING YES.
    OptIn,
    /// Those that it has read, unless right after CLIENT CACHING NO.
    OptOut,
    /// Those that it has read.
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
