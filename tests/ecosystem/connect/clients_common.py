"""The clients for Python, JavaScript, Go, Ruby and PHP that `defaults` measures, with nothing but addresses."""

from __future__ import annotations

import json
import re

from applications import Application, Place, examples
from systems import ADDRESSES, PORT, SENTINEL_PORT

PAIRS = [(address, SENTINEL_PORT) for address in ADDRESSES]
OBJECTS = json.dumps([dict(host=host, port=port) for host, port in PAIRS])
SENTINELS = [f"{host}:{port}" for host, port in PAIRS]

REDIS_PY = f"""from redis.sentinel import Sentinel
client = Sentinel({PAIRS}).master_for("mymaster")
"""
IOREDIS = f"""import Redis from 'ioredis';
const client = new Redis({{ sentinels: {OBJECTS}, name: 'mymaster' }});
"""
# The subscriber gets each number as a message, and a keyspace event for a key that is named after it.
IOREDIS_EVENTS = f"""import Redis from 'ioredis';
const [writer, subscriber] = [1, 2].map(() => new Redis({{ sentinels: {OBJECTS}, name: 'mymaster' }}));
await subscriber.on('pmessage', (_, channel) => console.log(`received ${{channel}}`)).psubscribe('*ioredis-event:*');
const script = "if redis.call('SETNX', KEYS[1], 1) == 1 then redis.call('PUBLISH', KEYS[1], 1) end";
const client = {{
  rpush: (key, number) => writer.rpush(key, number).then(() => writer.eval(script, 1, `ioredis-event:${{number}}`)),
}};
"""
NODE_REDIS = f"""import {{ createSentinel }} from 'redis';
const client = createSentinel({{ name: 'mymaster', sentinelRootNodes: {OBJECTS} }});
await client.on('error', console.error).connect();
"""
# go-redis stays with whichever Sentinel answers first, and learns the others from it. Given only the one that will
# fail, it meets its worst case in every round, and not by chance.
GO_REDIS = f"""import "github.com/redis/go-redis/v9"
var client = redis.NewFailoverClient(&redis.FailoverOptions{{
    MasterName: "mymaster", SentinelAddrs: []string{{"{SENTINELS[0]}"}},
}})
"""
BULLMQ = f"""import {{ Queue }} from 'bullmq';
const connection = {{ sentinels: {OBJECTS}, name: 'mymaster' }};
const queue = new Queue(process.env.KEY, {{ connection }});
"""
CELERY = f"""from celery import Celery
app = Celery(broker="{';'.join(f'sentinel://{sentinel}' for sentinel in SENTINELS)}")
app.conf.broker_transport_options = {{"master_name": "mymaster"}}
"""
SIDEKIQ = f"""options = {{ url: "redis://mymaster", sentinels: {OBJECTS}, role: :master }}
Sidekiq.configure_client {{ |config| config.redis = options }}
Sidekiq.configure_server {{ |config| config.redis = options }}
"""
PREDIS = f"""$sentinels = {[f"tcp://{sentinel}" for sentinel in SENTINELS]};
$client = new Predis\\Client($sentinels, ['replication' => 'sentinel', 'service' => 'mymaster']);
"""
# HAProxy has no defaults that would work, so this is the manual's example.
HAPROXY = examples("HAProxy", Place({}, {}))["haproxy"]
HAPROXY = re.sub(r"127.0.0.1:900(\d)", lambda found: f"{ADDRESSES[int(found[1])]}:{PORT}", HAPROXY)


def one_address(host: str) -> str:
    return f'from redis import Redis\nclient = Redis("{host}", {PORT})\n'


CLIENTS = [
    Application("redis-py", "", "writer.py", "python3", code=dict(python=REDIS_PY)),
    Application("ioredis", "", "writer.mjs", "node", code=dict(js=IOREDIS)),
    Application("ioredis-subscriber", "", "writer.mjs", "node", code=dict(js=IOREDIS_EVENTS)),
    Application("node-redis", "", "writer.mjs", "node", code=dict(js=NODE_REDIS)),
    Application("go-redis", "", "writer.go", "go", code=dict(go=GO_REDIS)),
    Application("BullMQ", "", "jobs.mjs", "node", is_queue=True, code=dict(js=BULLMQ)),
    Application("Celery", "", "jobs.py", "python3", is_queue=True, code=dict(python=CELERY, flags="")),
    Application("Sidekiq", "", "jobs.rb", "sidekiq", is_queue=True, code=dict(ruby=SIDEKIQ)),
    Application("Predis", "", "writer.php", "php", library="Predis\\Client", code=dict(php=PREDIS)),
    Application(
        "HAProxy", "", "writer.py", "haproxy", is_proxied=True,
        code=dict(python=one_address("127.0.0.1"), haproxy=HAPROXY),
    ),
    Application("DNS", "", "writer.py", "python3", code=dict(python=one_address("quorate.internal"))),
]
