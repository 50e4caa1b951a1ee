//! Why the other commands have no costly requests.

/// Each reason with its commands.
pub(crate) const REASONS: &[(&str, &str)] = &[
    (
        "It takes constant or logarithmic work, and copies at most a key name or a few kilobytes.",
        "strlen getbit type version expire pexpire expireat pexpireat ttl pttl expiretime pexpiretime persist incr
        decr incrby decrby incrbyfloat increx swapdb dbsize object|encoding object|freq object|idletime
        object|refcount memory|usage hlen hexists hstrlen hincrby hincrbyfloat llen scard sismember zcard zscore zrank
        zrevrank zcount zlexcount geodist xlen xgroup|create xgroup|createconsumer xgroup|setid pfdebug
        pfselftest bf.card bf.info bf.debug bf.add bf.exists pubsub|numpat function|stats function|delete time select
        lolwut unwatch follow|set follow|start follow|status follow|synced",
    ),
    (
        "It takes constant work, except that lowering ENTRIESADDED reads each group of the stream once.",
        "xsetid",
    ),
    (
        "Its cost is proportional to its arguments, for which every command is charged.",
        "setnx setex psetex msetnx msetex exists touch watch ping echo hmset hsetnx hsetex httl hpttl hexpiretime
        hpexpiretime lpush lpushx rpushx lset smove smismember zincrby zmscore geopos geohash bitfield_ro bf.loadchunk
        xidmprecord pubsub|numsub pubsub|shardnumsub function|load",
    ),
    (
        "It passes once over each distinct key that it names, and copies nothing large.",
        "bitcount bitpos digest delex delifeq linsert sintercard sdiffcard pfcount pfmerge",
    ),
    ("It moves a large value without a copy.", "rename renamenx move"),
    ("It returns a chunk that fits, which the test of scans checks.", "bf.scandump"),
("It looks at a fixed number of keys at most.", "randomkey"),
    ("It only deletes what the shard has kept of its source.", "follow|stop"),
    ("All patterns together have a fixed number of steps for one message.", "publish spublish"),
    (
        "It matches patterns as KEYS does, over names whose total size has a fixed limit.",
        "pubsub|channels pubsub|shardchannels",
    ),
    (
        "It reads or changes definitions, whose total size has a fixed limit. The index is built after the request.",
        "ft.create ft.alter ft.aliasadd ft.aliasupdate ft.aliasdel ft.info ft._list ft._dump ft._createifnx
        ft._alterifnx ft._aliasaddifnx ft._aliasdelifx",
    ),
    ("It runs its commands as the transactions and scripts of these tests do.", "exec evalsha evalsha_ro follow|apply"),
    (
        "The client's node answers it under a meter, which `tests/node/meter.rs` tests.",
        "command command|info command|docs command|list config|get",
    ),
    (
        "The client's node answers it with one page or snapshot of the data, in slices of a fixed size.",
        "records snapshot psync sync history|read history|files bgsave bgrewriteaof save debug|loadaof debug|reload",
    ),
    (
        "The client's node answers it from one slot, or from the copies of one key.",
        "cluster|countkeysinslot cluster|getkeysinslot replicas",
    ),
    (
        "The client's node answers it in proportion to its arguments, and to clients, users, members, subscriptions or
        logs, whose numbers have limits of their own.",
        "acl|cat acl|deluser acl|dryrun acl|genpass acl|getuser acl|list acl|load acl|log acl|save acl|setuser
        acl|users acl|whoami asking auth client|caching client|getname client|getredir client|id client|info
        client|kill client|list client|no-evict client|no-touch client|pause client|reply client|setinfo
        client|setname client|tracking client|trackinginfo client|unblock client|unpause cluster|failover cluster|info
        cluster|keyslot cluster|links cluster|myid cluster|myshardid cluster|nodes cluster|replicas cluster|shards
        cluster|slaves cluster|slots command|count command|getkeys command|getkeysandflags config|resetstat
        config|rewrite config|set debug|error debug|protocol debug|set-active-expire debug|sleep discard failover
        follow|scripts function|kill hello help history|restored hotkeys|get hotkeys|reset hotkeys|start hotkeys|stop
        info lastsave latency|doctor latency|histogram latency|history latency|latest latency|reset members
        members|add members|json members|remove members|replace members|rescue members|set members|stop memory|doctor
        memory|purge memory|stats module|list monitor multi proto psubscribe punsubscribe quit readonly readwrite
        replconf reset role script|debug script|exists script|flush script|kill script|load shards shards|add
        shards|balance shards|crossslot shards|json shards|recover shards|remove shards|stop shutdown slowlog|get
        slowlog|len slowlog|reset ssubscribe status statusjson strongdatabases subscribe sunsubscribe unsubscribe wait
        waitaof",
    ),
];
