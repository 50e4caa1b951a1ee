"""One container of the image at a time, started and checked as the users of Redis' image do."""

import os
import shlex
import shutil
import signal
import socket
import subprocess
from pathlib import Path

from containers import GATEWAY, Container, Mount, Spec
from nodes import PATIENCE_S, run, wait
from runc import Runc
from support.skip import skip

MEMORY_MAX = 192 * 1024 * 1024
VALUE_SIZE = 256 * 1024


class Host:
    """Runs one container after the other, with the same volume until `new_volume`."""

    container: Container

    def __init__(self, engine: Runc) -> None:
        self.engine, self.image, self.volume = engine, engine.image, engine.place / "volume"

    def new_volume(self, owner: int | None = None, mode: int = 0o755) -> None:
        """Makes /data a new volume, or a folder with this owner and mode."""
        shutil.rmtree(self.volume, ignore_errors=True)
        self.image.create_volume(self.volume, "/data")
        if owner is not None:
            os.chown(self.volume, owner, owner)
            self.volume.chmod(mode)

    def file(self, target: str, text: str, owner: int = 0, mode: int = 0o600) -> Mount:
        path = self.engine.place / target.replace("/", "-")
        path.write_text(text)
        path.chmod(mode)
        os.chown(path, owner, owner)
        return Mount(path, target, True)

    def create(
        self,
        line: str = "",
        *mounts: Mount,
        user: int = 0,
        is_confined: bool = False,
        memory_max: int | None = None,
        **variables: str,
    ) -> None:
        command, environment = self.image.command(None, shlex.split(line)), self.image.environment | variables
        volumes = [Mount(self.volume, "/data", False), *mounts]
        spec = Spec("server", command, environment, user, [user], is_confined, is_confined, volumes)
        spec.memory_max = memory_max
        self.container = self.engine.start(spec)

    def await_health(self) -> None:
        wait("a start", lambda: self.container.has_ended() or "\ntry " in self.log())
        assert self.is_healthy()

    def start(self, line: str = "", *mounts: Mount, **variables: str) -> None:
        self.create(line, *mounts, **variables)  # type: ignore[arg-type]
        self.await_health()

    def refuses(self, text: str, line: str = "", *mounts: Mount) -> None:
        self.create(line, *mounts)
        assert self.container.process.wait(PATIENCE_S) == 2 and text in self.log(), line

    def stop(self) -> None:
        assert self.container.end(signal.SIGTERM) == 0

    def log(self) -> str:
        return self.container.log.read_text()

    def is_healthy(self) -> bool:
        return self.container.execute(*self.image.health_check()).returncode == 0

    def output(self, line: str) -> str:
        done = self.container.execute("sh", "-c", line)
        assert done.returncode == 0, done
        return done.stdout.strip()

    def error(self, line: str) -> str:
        done = self.container.execute("sh", "-c", line)
        assert done.returncode != 0, done
        return done.stdout + done.stderr

    def ask(self, port: int, request: str) -> str:
        """Returns the first line of the reply that a client outside the container gets."""
        with socket.create_connection((self.container.address, port), PATIENCE_S) as link:
            link.sendall(f"{request}\r\n".encode())
            return link.makefile().readline().strip()

    def identity(self) -> str:
        """Returns the user and the groups of the container's first process, which must be the server."""
        status = dict(line.split(":", 1) for line in Path(f"/proc/{self.container.pid()}/status").open())
        assert status["Name"].strip() == "quorate", status
        return " ".join([status["Uid"].split()[0], status["Gid"].split()[0], *status["Groups"].split()])


def no_arguments(host: Host) -> None:
    modes = [(host.image.root / path).stat().st_mode & 0o7777 for path in ("data", "tmp", "usr/local/bin/quorate")]
    assert modes == [0o777, 0o1777, 0o755], "every user may write to a new volume, and none to the program"
    host.start()
    assert host.identity() == "999 999"
    assert host.ask(6379, "LPUSH list a") == ":1"
    assert host.output("redis-cli ping") == "PONG"
    assert host.output("redis-cli -n 1 lpush list -p") == "1"
    for tool in ("status", "top --once", "members", "backup --from 6379 /tmp/backup"):
        host.output(f"quorate {tool}")
    assert host.output("quorate cli LLEN list") == "1"
    assert (host.volume / "quorate-data/.gitignore").is_file() and not (host.volume / ".gitignore").exists()
    host.stop()


def stop_and_kill(host: Host) -> None:
    for count, (how, code) in enumerate([(signal.SIGTERM, 0), (signal.SIGKILL, 137), (signal.SIGINT, 0)], 1):
        host.start("--appendonly yes")
        assert host.ask(6379, "INCR starts") == f":{count}"
        assert host.container.end(how) == code, how
    host.start("--appendonly yes")
    assert host.output("redis-cli get starts") == "3"
    host.container.execute("redis-cli", "shutdown")
    assert host.container.process.wait(PATIENCE_S) == 0


def health_check(host: Host) -> None:
    """The container outlives its server here, so that the check can fail."""
    for server in ("redis-server --port 6380", "quorate 7000 --trust-network"):
        host.new_volume()
        host.start(f"sh -c '{server}; echo has ended; exec sleep {PATIENCE_S}'")
        host.container.execute("quorate", "cli", "SHUTDOWN")
        wait("the server ends", lambda: "has ended" in host.log())
        assert not host.is_healthy(), server
        host.container.end(signal.SIGKILL)


def passwords(host: Host) -> None:
    of_root, conf = host.file("/etc/of-root", "sesame\n"), "requirepass sesame\nport 6379\n"
    ways: list[tuple[str, list[Mount], dict[str, str]]] = [
        ("--appendonly yes --requirepass sesame", [], {}),
        ("valkey-server --masterauth sesame --user default on >sesame +@all ~*", [], {}),
        ("", [], {"REDIS_ARGS": "--requirepass sesame"}),
        ("", [], {"REDIS_PASSWORD": "sesame"}),
        ("", [of_root], {"REDIS_PASSWORD_FILE": of_root.target}),
        ("", [host.file("/redis-stack.conf", conf, mode=0o644)], {}),
    ]
    for line, mounts, variables in ways:
        host.new_volume()
        host.start(line, *mounts, **variables)
        assert host.ask(6379, "GET a").startswith("-NOAUTH") and host.ask(6379, "AUTH sesame") == "+OK"
        assert "sesame" not in run("ps", "-Aww", "-o", "args") + host.log(), (line, variables)
        assert host.output("redis-cli ping").startswith("NOAUTH")
        if any("PASSWORD" in name for name in variables):
            host.output("quorate status")
        else:
            assert "password" in host.error("quorate status")
            host.output("REDISCLI_AUTH=sesame quorate status")
        host.stop()
    host.start("--requirepass sesame")
    host.output("redis-cli --raw incr ping")
    host.error("redis-cli -e ping")
    host.error("redis-cli -a wrong ping")
    assert host.output("REDISCLI_AUTH=sesame redis-cli --raw incr ping") == "1"
    host.output("redis-cli -a sesame -r -1 -i 1 ping >/tmp/pings 2>&1 &")
    wait("a client that goes on", lambda: "PONG" in host.output("cat /tmp/pings"))
    assert "sesame" not in run("ps", "-Aww", "-o", "args")
    host.stop()


def other_addresses(host: Host) -> None:
    conf = host.file("/etc/redis.conf", "port 6381\nprotected-mode yes\n", mode=0o644)
    host.start("/etc/redis.conf --maxmemory 100mb", conf)
    assert host.output("redis-cli -u redis://localhost:6381 config get maxmemory").split()[1] == "104857600"
    assert host.ask(6381, "PING").startswith("-DENIED")
    host.output("quorate status")
    host.stop()
    for line, client in (
        ("sh -c 'exec redis-server --port 0 --save \"\" --unixsocket /tmp/redis.sock'", "-s /tmp/redis.sock"),
        ("sh -c 'exec redis-server --bind $(hostname -i)'", "-h $(hostname -i)"),
        ("sh -c 'echo port 6382 >/tmp/flags; exec redis-server - </tmp/flags'", "-p 6382"),
    ):
        host.start(line)
        assert host.output(f"redis-cli {client} ping") == "PONG"
        host.output("quorate status && quorate top --once && quorate cli PING")
        host.stop()


def ordinary_node(host: Host) -> None:
    host.refuses("--trust-network", "--listen 0.0.0.0")
    host.create("secret")
    assert host.container.process.wait(PATIENCE_S) == 0
    files = host.file("/etc/password", "sesame\n", 10001), host.file("/etc/secret", host.log(), 10001)
    host.start("--password-file /etc/password --secret-file /etc/secret", *files)
    assert host.identity() == "10001 10001"
    client = "quorate cli -h localhost --password-file /etc/password"
    assert host.output(f"{client} SET name john") == "OK"
    assert host.output(f"{client} EVAL \"return redis.call('GET', 'name')\" 0") == "john"
    host.stop()
    # Without a command, its data or its variables make it an ordinary node.
    host.refuses("--trust-network")
    for expected in ("john", ""):
        host.start("", *files, QUORATE_PASSWORD_FILE="/etc/password", QUORATE_SECRET_FILE="/etc/secret")
        assert host.output("quorate cli GET name") == expected
        host.output("quorate status")
        host.stop()
        host.new_volume(0)


def users_and_folders(host: Host) -> None:
    # The owner and mode of the folder, the user of the container, and the user of the server.
    for owner, mode, user, server in (
        (0, 0o755, 0, 999),
        (999, 0o700, 0, 999),
        (1000, 0o755, 0, 1000),
        (10001, 0o750, 0, 10001),
        (0, 0o777, 999, 999),
        (999, 0o755, 999, 999),
    ):
        host.new_volume(owner, mode)
        for count in (1, 2):
            host.create("sh -c 'exec redis-server --appendonly yes'", user=user)
            host.await_health()
            assert host.identity() == f"{server} {server}"
            assert host.ask(6379, "INCR starts") == f":{count}"
            host.stop()
    host.new_volume()
    host.create(is_confined=True)
    host.await_health()
    assert "staying root" in host.log()
    host.output("quorate status")
    host.stop()


def dump_of_root(host: Host) -> None:
    host.start()
    host.output("redis-cli set name john && redis-cli --rdb /tmp/dump.rdb")
    dump = host.container.root / "tmp/dump.rdb"
    host.stop()
    host.new_volume(999)
    run("install", "-m", "600", dump, host.volume)
    host.start()
    assert host.output("redis-cli --scan") == "name"
    host.stop()


def refusals(host: Host) -> None:
    host.refuses("mount the data at /data", "", Mount(host.volume, "/bitnami/redis/data", False))
    conf = host.file("/etc/sentinel.conf", "sentinel monitor mymaster redis 6379 2\n", mode=0o644)
    for line in (
        "redis-sentinel /etc/sentinel.conf",
        "sh -c 'valkey-sentinel /etc/sentinel.conf'",
        "redis-server /etc/sentinel.conf --sentinel",
        "--sentinel",
    ):
        host.refuses("--sentinel-port", line, conf)


def memory_limit(host: Host) -> None:
    """The server refuses writes before the kernel kills it, and starts again within the same limit."""
    if why := host.engine.refusal(MEMORY_MAX):
        skip(f"this machine refuses a memory limit: {why}")
        return
    host.create(memory_max=MEMORY_MAX)
    host.await_health()
    reply, stored = b"", 0
    with socket.create_connection((host.container.address, 6379), PATIENCE_S) as link:
        replies = link.makefile("rb")
        for stored in range(2 * MEMORY_MAX // VALUE_SIZE):
            head = b"*3\r\n$3\r\nSET\r\n$6\r\n%06d\r\n$%d\r\n" % (stored, VALUE_SIZE)
            link.sendall(head + os.urandom(VALUE_SIZE) + b"\r\n")
            if (reply := replies.readline()) != b"+OK\r\n":
                break
    assert reply.startswith(b"-OOM") and stored * VALUE_SIZE > MEMORY_MAX / 4, (reply, stored)
    assert host.is_healthy()
    host.stop()
    host.create(memory_max=MEMORY_MAX)
    host.await_health()
    assert host.ask(6379, "DBSIZE") == f":{stored}"
    host.stop()
    print(f"    {stored * VALUE_SIZE >> 20} MiB of values in a container of {MEMORY_MAX >> 20} MiB")


def s3_over_https(host: Host) -> None:
    """A node reaches S3 only if the image's CA certificates vouch for the server."""
    if not (minio := shutil.which(os.environ.get("QUORATE_MINIO", ""))):
        skip("QUORATE_MINIO names no program")
        return
    home, address, bundle = host.engine.place / "s3", f"{GATEWAY}:4443", "/etc/ssl/certs/ca-certificates.crt"
    for folder in ("certificates", "objects/bucket"):
        (home / folder).mkdir(parents=True)
    certify = f"env -C {home} openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    run(*f"{certify} -subj /CN=authority -keyout ca.key -out ca.crt".split())
    extensions = f"-addext subjectAltName=IP:{GATEWAY} -addext basicConstraints=CA:false"
    files = "-CA ca.crt -CAkey ca.key -keyout certificates/private.key -out certificates/public.crt"
    run(*f"{certify} -subj /CN=s3 {extensions} {files}".split())
    login = {"MINIO_ROOT_USER": "the-user", "MINIO_ROOT_PASSWORD": "the-password"}
    environment = {"HOME": str(home), "MINIO_BROWSER": "off", "MINIO_UPDATE": "off", **login}
    words = [minio, "server", "--address", address, "-S", home / "certificates", home / "objects"]
    server = subprocess.Popen(words, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    probe = ["curl", "-fs", "--noproxy", "*", "--cacert", home / "ca.crt", f"https://{address}/minio/health/cluster"]
    wait("MinIO serves", lambda: subprocess.run(probe).returncode == 0)
    line = "--trust-network --archive s3://bucket/archive"
    variables = {"AWS_ACCESS_KEY_ID": "the-user", "AWS_SECRET_ACCESS_KEY": "the-password"}
    # An empty node does not serve until it has read its archive, and a signal ends that wait at once.
    host.create(line, AWS_ENDPOINT_URL=f"https://{address}", **variables)
    wait("the node distrusts the server", lambda: "UnknownIssuer" in host.log())
    assert host.container.end(signal.SIGTERM) == 128 + signal.SIGTERM
    host.new_volume()
    authorities = host.file(bundle, (home / "ca.crt").read_text(), mode=0o644)
    host.start(line, authorities, AWS_ENDPOINT_URL=f"https://{address}", **variables)
    wait("an upload", (home / "objects/bucket/archive").is_dir)
    host.stop()
    server.kill()
    server.wait()


CHECKS = (
    no_arguments,
    stop_and_kill,
    health_check,
    passwords,
    other_addresses,
    ordinary_node,
    users_and_folders,
    dump_of_root,
    refusals,
    memory_limit,
    s3_over_https,
)
