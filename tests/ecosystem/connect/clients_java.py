"""The clients for Java that `defaults` measures, with nothing but addresses. They are found through CLASSPATH."""

from __future__ import annotations

from applications import Application
from systems import ADDRESSES, MASTER_NAME, PORT, SENTINEL_PORT


def for_each_address(template: str, port: int) -> str:
    return ", ".join(template.format(f"{address}:{port}") for address in ADDRESSES)


SENTINELS = ",".join(f"{address}:{SENTINEL_PORT}" for address in ADDRESSES)
SENTINEL_URI = f'RedisURI.create("redis-sentinel://{SENTINELS}?sentinelMasterId={MASTER_NAME}")'
NODE_URIS = for_each_address('RedisURI.create("redis://{}")', PORT)

JEDIS = f"""import java.util.Set;
import redis.clients.jedis.*;

var sentinels = Set.of({for_each_address('HostAndPort.from("{}")', SENTINEL_PORT)});
var client = RedisSentinelClient.builder().masterName("{MASTER_NAME}").sentinels(sentinels).build();
"""
LETTUCE = """import java.util.List;
import io.lettuce.core.*;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.masterreplica.MasterReplica;

var client = RedisClient.create();
"""
# The codec only makes the stored numbers readable.
REDISSON = """import org.redisson.Redisson;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.Config;

var config = new Config().setCodec(StringCodec.INSTANCE);
config.{mode};
var client = Redisson.create(config);
var name = System.getenv("KEY");
"""
REDISSON_MODES = {
    "Redisson": f'useSentinelServers().setMasterName("{MASTER_NAME}")'
    f""".addSentinelAddress({for_each_address('"redis://{}"', SENTINEL_PORT)})""",
    "Redisson-replicated": f"""useReplicatedServers().addNodeAddress({for_each_address('"redis://{}"', PORT)})""",
}
# Each number also creates a key, which causes one keyspace event even if the command is sent again.
SUBSCRIBER = """client.getPatternTopic("__keyspace@0__:" + name + ":*")
    .addListener(String.class, (pattern, channel, event) -> System.out.println("received " + channel));
"""
APPENDS_WITH_EVENT = """{
    client.getList(key).add(value);
    client.getBucket(key + ":" + value).setIfAbsentAsync(value);
}"""
WORKER = """var queue = client.<String>getBlockingQueue(name);
new Thread(() -> {
    for (int taken = 0; taken < Writer.NUMBERS_MAX; taken++) {
        try {
            System.out.println("done " + queue.take());
        } catch (InterruptedException | RuntimeException error) {
            System.err.println(error);
        }
    }
}).start();
"""
LOCK = 'var lock = client.getLock(name + ":lock");\n'
APPENDS_UNDER_LOCK = "{ lock.lock(); try { client.getList(key).add(value); } finally { lock.unlock(); } }"


def application(name: str, library: str, code: str, appends: str, is_queue: bool = False) -> Application:
    return Application(
        name, "", "Writer.java", "javac", is_queue=is_queue, library=library, appends=appends, code=dict(java=code)
    )


def lettuce(name: str, connection: str) -> Application:
    code = f"{LETTUCE}var commands = {connection}.sync();\n"
    return application(name, "io.lettuce.core.RedisClient", code, "commands.rpush(key, value)")


def redisson(name: str, mode: str) -> list[Application]:
    library, setup = "org.redisson.Redisson", REDISSON.format(mode=mode)
    return [
        application(name, library, setup + SUBSCRIBER, APPENDS_WITH_EVENT),
        application(f"{name}-queue", library, setup + WORKER, "queue.add(value)", is_queue=True),
        application(f"{name}-lock", library, setup + LOCK, APPENDS_UNDER_LOCK),
    ]


CLIENTS = [
    application("Jedis", "redis.clients.jedis.Jedis", JEDIS, "client.rpush(key, value)"),
    lettuce("Lettuce", f"client.connect({SENTINEL_URI})"),
    lettuce("Lettuce-MasterReplica", f"MasterReplica.connect(client, StringCodec.UTF8, {SENTINEL_URI})"),
    lettuce("Lettuce-list", f"MasterReplica.connect(client, StringCodec.UTF8, List.of({NODE_URIS}))"),
    *(one for name, mode in REDISSON_MODES.items() for one in redisson(name, mode)),
]
