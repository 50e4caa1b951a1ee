"""redis-cli and redis-py with a user, a password and TLS. `run` has made the user ann, who may use the keys ann:*."""

import os
import ssl
import subprocess

import redis
from checks import PORTS, check, raises, same
from redis.backoff import NoBackoff
from redis.retry import Retry
from support.skip import installed

CA = os.environ["QUORATE_CA"]
USER, PASSWORD = "ann", "p@ss:w/rd"
URL = "rediss://ann:p%40ss%3Aw%2Frd@localhost"


def client(node=0, **options):
    login = {"username": USER, "password": PASSWORD, "ssl": True, "ssl_ca_certs": CA}
    return redis.Redis(port=PORTS[node], **{"socket_timeout": 10, "retry": Retry(NoBackoff(), 0), **login, **options})


def every_node():
    for protocol in (2, 3):
        for node in range(3):
            r = client(node, protocol=protocol)
            same((r.set("ann:py", node), r.get("ann:py")), (True, str(node).encode()))
            pipe = r.pipeline(transaction=True)
            same(pipe.set("ann:{py}n", 1).incr("ann:{py}n").execute(), [True, 2])
            pipe = r.pipeline(transaction=False)
            for n in range(2000):
                pipe.set(f"ann:{n}", "x" * n)
            assert all(pipe.execute())


def refusals():
    raises(redis.exceptions.NoPermissionError, lambda: client().get("other"), "access a key")
    raises(redis.AuthenticationError, lambda: client(password="wrong").ping(), "invalid username-password pair")
    raises(redis.AuthenticationError, lambda: client(username=None, password=None).ping(), "uthenticated")
    raises(redis.ConnectionError, lambda: client(ssl_ca_certs=ssl.get_default_verify_paths().openssl_cafile).ping())


def url():
    r = redis.from_url(f"{URL}:{PORTS[1]}/1", ssl_ca_certs=CA)
    same((r.set("ann:url", "x"), r.get("ann:url")), (True, b"x"))


def redis_cli():
    def ask(*words, flags=()):
        command = ["redis-cli", "-p", str(PORTS[2]), "--tls", "--cacert", CA, *flags, *words]
        done = subprocess.run(command, capture_output=True, text=True, timeout=20)
        return (done.stdout + done.stderr).strip()

    login = ("--user", USER, "--pass", PASSWORD, "--no-auth-warning")
    same(ask("ACL", "WHOAMI", flags=login), USER)
    same(ask("SET", "ann:cli", "x", flags=login), "OK")
    assert ask("GET", "other", flags=login).startswith("NOPERM")
    assert ask("PING").startswith("NOAUTH")
    same(ask("PING", flags=("-u", f"{URL}:{PORTS[0]}", "--no-auth-warning")), "PONG")


check(f"redis-py {redis.__version__} with user, password and TLS at each node", every_node)
check(f"redis-py {redis.__version__} is refused what ann may not do", refusals)
check(f"redis-py {redis.__version__} with a rediss:// URL", url)
if installed("redis-cli"):
    check("redis-cli with user, password and TLS", redis_cli)
