//! Commands and categories of Redis and Valkey that do not exist here.
//!
//! Rules that were written for Redis name them. Such a rule is kept and has no effect. Any other unknown
//! name is refused, so that a misspelled `-flushal` does not pass for a ban.

const COMMANDS: &str = "\
    asking bitfield bitfield_ro bitop bitpos blmove blmpop blpop brpop brpoplpush \
    client|capa client|import-source client|pause cluster|addslots cluster|addslotsrange cluster|bumpepoch \
    cluster|count-failure-reports cluster|delslots cluster|delslotsrange cluster|failover cluster|flushslots \
    cluster|forget cluster|meet cluster|migration cluster|myshardid cluster|replicas cluster|replicate \
    cluster|reset cluster|saveconfig cluster|set-config-epoch cluster|setslot cluster|slaves \
    cluster|slot-stats cluster|syncslots commandlog commandlog|get commandlog|help commandlog|len \
    commandlog|reset delifeq failover function|dump function|restore \
    hdel hexists \
    hexpire hexpireat hexpiretime hget hgetall hgetdel hgetex hincrby hincrbyfloat hkeys hlen hmget hmset \
    hpersist hpexpire hpexpireat hpexpiretime hpttl hrandfield hscan hset hsetex hsetnx hstrlen httl hvals \
    latency|graph lindex linsert llen lmove lmpop lolwut lpop lpos lpush lpushx lrange lrem lset ltrim \
    memory|malloc-stats migrate module|load module|loadex module|unload msetex pfadd pfcount pfdebug \
    pfmerge pfselftest psubscribe psync publish pubsub pubsub|channels pubsub|help pubsub|numpat \
    pubsub|numsub pubsub|shardchannels pubsub|shardnumsub punsubscribe replconf replicaof \
    restore-asking rpop rpoplpush rpush rpushx sadd scard script|show sdiff sdiffstore sentinel sinter \
    sintercard sinterstore sismember slaveof smembers smismember smove sort sort_ro spop spublish \
    srandmember srem sscan ssubscribe subscribe sunion sunionstore sunsubscribe sync trimslots \
    unsubscribe vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim \
    xack xackdel xadd xautoclaim xcfgset xclaim xdel xdelex xgroup xgroup|create xgroup|createconsumer \
    xgroup|delconsumer xgroup|destroy xgroup|help xgroup|setid xinfo xinfo|consumers xinfo|groups xinfo|help \
    xinfo|stream xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim";

/// The modules that come with Redis 8: their categories, and how the names of their commands begin.
const MODULES: [(&str, &str); 8] = [
    ("bloom", "bf."),
    ("cms", "cms."),
    ("cuckoo", "cf."),
    ("json", "json."),
    ("search", "ft."),
    ("tdigest", "tdigest."),
    ("timeseries", "ts."),
    ("topk", "topk."),
];

/// Whether a rule names such a command, subcommand or category. `rule` is in lower case, without its sign.
pub(super) fn is_named(rule: &str) -> bool {
    let is_command = |name: &str| COMMANDS.split(' ').any(|absent| absent == name);
    let is_word = |word: &str| {
        !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    match rule.strip_prefix('@') {
        Some(category) => MODULES.iter().any(|(module, _)| *module == category),
        None => {
            is_command(rule)
                || MODULES.iter().any(|(_, start)| rule.strip_prefix(start).is_some_and(is_word))
        }
    }
}
