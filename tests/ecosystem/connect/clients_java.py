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
# Redisson's pause depends on when it polls, and which Sentinel, so a job is added only after six clients have written.
# The pause is then the longest of theirs. The codec only makes the stored numbers readable.
REDISSON = """import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.redisson.Redisson;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.Config;

var config = new Config().setCodec(StringCodec.INSTANCE);
config.MODE;
var clients = Stream.generate(() -> Redisson.create(config)).limit(6).toList();
var first = clients.get(0);
first.getPatternTopic("__keyspace@0__:" + System.getenv("KEY") + ":event:*")
    .addListener(String.class, (pattern, channel, event) -> System.out.println("received " + channel));
var queue = first.<String>getBlockingQueue(System.getenv("KEY"));
new Thread(() -> {
    for (int taken = 0; taken < Writer.NUMBERS_MAX; taken++) {
        try {
            System.out.println("done " + Integer.parseInt(queue.take()));
        } catch (InterruptedException | RuntimeException error) {
            System.err.println(error);
        }
    }
}).start();
"""
# Each number also creates a key, which causes one keyspace event even if the command is sent again.
ADDS_JOB = """{
    var writes = clients.stream().map(client -> client.getList(key + ":list").addAsync(value).toCompletableFuture());
    CompletableFuture.allOf(writes.toArray(CompletableFuture[]::new)).join();
    first.getBucket(key + ":event:" + value).setIfAbsentAsync(value);
    queue.add(value);
}"""
URI = '"redis://{}"'
SENTINEL_MODE = f'useSentinelServers().setMasterName("{MASTER_NAME}")'
SENTINEL_MODE += f".addSentinelAddress({for_each_address(URI, SENTINEL_PORT)})"
REPLICATED_MODE = f"useReplicatedServers().addNodeAddress({for_each_address(URI, PORT)})"


def application(name: str, library: str, code: str, appends: str, is_queue: bool = False) -> Application:
    return Application(
        name, "", "Writer.java", "javac", is_queue=is_queue, library=library, appends=appends, code=dict(java=code)
    )


def lettuce(name: str, connection: str) -> Application:
    code = f"{LETTUCE}var commands = {connection}.sync();\n"
    return application(name, "io.lettuce.core.RedisClient", code, "commands.rpush(key, value)")


def redisson(name: str, mode: str) -> Application:
    return application(name, "org.redisson.Redisson", REDISSON.replace("MODE", mode), ADDS_JOB, is_queue=True)


CLIENTS = [
    application("Jedis", "redis.clients.jedis.Jedis", JEDIS, "client.rpush(key, value)"),
    lettuce("Lettuce", f"client.connect({SENTINEL_URI})"),
    lettuce("Lettuce-MasterReplica", f"MasterReplica.connect(client, StringCodec.UTF8, {SENTINEL_URI})"),
    lettuce("Lettuce-list", f"MasterReplica.connect(client, StringCodec.UTF8, List.of({NODE_URIS}))"),
    redisson("Redisson", SENTINEL_MODE),
    redisson("Redisson-replicated", REPLICATED_MODE),
]
