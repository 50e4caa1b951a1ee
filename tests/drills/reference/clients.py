"""The applications: ioredis, redis-py and BullMQ, set up as the manual says, with the Sentinels of both regions.

They are restarted only where a guide says to give clients other settings. Each write has a key or a job of its own.
"""

import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

from ecosystem.apps import packages
from guides import section
from hosts import Host
from support.cluster import Failed, Machine, until

HERE = Path(__file__).resolve().parent
PYTHON_PACKAGES = packages.INSTALLED / "reference"
# How long after a cluster serves every application must work again. BullMQ's timeout takes 12 s of that.
RECOVERY_SECONDS = 25
KEYS_PER_REQUEST = 1000


def install_packages(scratch: Path) -> None:
    """Installs the libraries, which is impossible once the run is in its namespaces."""
    packages.for_node(scratch)
    pins = scratch / "requirements.txt"
    lines = re.findall("(?m)^(?:redis|valkey-glide-sync)==.*\n", (packages.HERE / "requirements.txt").read_text())
    pins.write_text("".join(lines))
    if not packages.is_current(PYTHON_PACKAGES, pins):
        packages.install(sys.executable, "-m", "pip", "install", "--upgrade", "--target", PYTHON_PACKAGES, "-r", pins)
        shutil.copy(pins, PYTHON_PACKAGES / "installed")


def examples(ioredis: str, sentinels: list[str], password: str) -> dict[str, str]:
    """Returns each application's client. Only ioredis' example is for this deployment, so the others get its login."""
    ioredis = re.sub(r"\['db1'.*?\]", str(sentinels), ioredis)
    addresses, timeout, login = (
        re.findall(pattern, ioredis)[0]
        for pattern in ("const sentinels.*", r"sentinelCommandTimeout: \d+", r"(?s)username:.*(?=}\))")
    )
    bull = section("../develop/sentinel-clients.md#bullmq").file("js").replace("'jobs'", "'{jobs}'")
    bull = re.sub("const sentinels.*", addresses, bull).replace("const connection = {", "const connection = {" + login)
    bull = re.sub(r"sentinelCommandTimeout: \d+", timeout, bull)
    preamble = "\n".join(re.findall("import fs.*|const ca.*", ioredis))
    python = section("../develop/sentinel-clients.md#redis-py").file("python").partition("sentinels = ")[0]
    python += section("../develop/connecting.md#passwords-and-tls").file("python")
    python = re.sub("(?m)^sentinels = .*", f"sentinels = {[(name, 26379) for name in sentinels]}", python)
    return {
        "ioredis": ioredis + "export { client };",
        "BullMQ": f"{preamble}\n{bull}export {{ connection, queue }};",
        "redis-py": python.replace('"ann"', '"app"').replace('"sesame"', repr(password)),
    }


class Application:
    def __init__(self, machine: Machine, name: str) -> None:
        self.machine, self.name, self.folder = machine, name, machine.folder / name
        self.folder.mkdir()
        packages.for_node(self.folder, HERE / "clients.mjs")
        shutil.copy(HERE / "writer.py", self.folder)
        self.process: subprocess.Popen[bytes] | None = None
        self.starts = 0
        self.output = machine.stack.enter_context(open(self.folder / "output", "a+"))
        self.bytes_read = 0
        # When each write was acknowledged, and when each job was done.
        self.times: dict[str, dict[str, float]] = {"acknowledged": {}, "done": {}}
        self.given_up: set[str] = set()
        machine.stack.callback(self.stop)

    def start(self, example: str, files: Path) -> None:
        self.stop()
        self.starts += 1
        is_python = self.name == "redis-py"
        (self.folder / ("example.py" if is_python else "example.mjs")).write_text(example)
        for name in ("ca.pem", "app.password"):
            shutil.copy(files / name, self.folder)
        words = [sys.executable, "writer.py"] if is_python else ["node", "clients.mjs"]
        variables = os.environ | {"PYTHONPATH": str(PYTHON_PACKAGES)}
        with open(self.machine.folder / f"{self.name}.log", "a") as log:
            words.append(f"{self.name}:{self.starts}")
            self.process = subprocess.Popen(words, cwd=self.folder, env=variables, stdout=self.output, stderr=log)

    def stop(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def read(self) -> dict[str, float]:
        """Returns when each write was acknowledged."""
        if self.process and self.process.poll() is not None:
            raise Failed(f"{self.name} has ended with code {self.process.returncode}")
        with open(self.output.name) as file:
            file.seek(self.bytes_read)
            lines = file.read().rpartition("\n")[0].splitlines()
        for line in lines:
            self.bytes_read += len(line) + 1
            what, key, moment = line.split()
            self.times[what][key] = float(moment)
        return self.times["acknowledged"]

    def works_since(self, moment: float) -> bool:
        keys = [key for key, at in self.read().items() if at > moment]
        # The first of them may have been sent earlier.
        return any(self.name != "BullMQ" or key in self.times["done"] for key in keys[1:])

    def missing(self, host: Host, moment: float) -> list[str]:
        """Returns the writes up to that moment whose key this node lacks, or whose job has not run."""
        keys = [key for key, at in self.read().items() if at <= moment and key not in self.given_up]
        if self.name == "BullMQ":
            return [key for key in keys if key not in self.times["done"]]
        with host.connect("app") as connection:
            parts = (keys[at : at + KEYS_PER_REQUEST] for at in range(0, len(keys), KEYS_PER_REQUEST))
            values = [value for part in parts for value in connection.call("MGET", *part)]
        return [key for key, value in zip(keys, values) if value != "1"]

    def longest_pause(self, since: float) -> float:
        moments = [since, *(at for at in self.read().values() if at > since)]
        return max((later - earlier for earlier, later in zip(moments, moments[1:])), default=0)


class Clients:
    def __init__(self, machine: Machine, ioredis: str, files: Path) -> None:
        self.ioredis, self.files = ioredis, files
        self.applications = [Application(machine, name) for name in ("ioredis", "redis-py", "BullMQ")]

    def start(self, sentinels: list[Host]) -> None:
        password = (self.files / "app.password").read_text().strip()
        texts = examples(self.ioredis, [host.name for host in sentinels], password)
        for application in self.applications:
            application.start(texts[application.name], self.files)
        self.await_writes(2 * RECOVERY_SECONDS)

    def stop(self) -> None:
        for application in self.applications:
            application.stop()

    def await_writes(self, seconds: float = RECOVERY_SECONDS) -> None:
        now = time.time()
        for application in self.applications:
            left = round(now + seconds - time.time(), 1)
            until(lambda it=application: it.works_since(now), f"{application.name} works again", left)

    def check(self, host: Host, is_standby: bool = False) -> None:
        """Fails unless the cluster has every acknowledged write, and every job has run."""
        now = time.time()
        for application in self.applications:
            if is_standby or application.name == "BullMQ":
                what = f"{host.name} has the writes of {application.name}"
                until(lambda it=application: not it.missing(host, now), what)
            elif keys := application.missing(host, now):
                raise Failed(f"{host.name} lacks {len(keys)} acknowledged writes, from {keys[0]} to {keys[-1]}")

    def give_up(self, since: float, before: float, only: str = "") -> None:
        """Allows the loss of what was acknowledged in this time, where a guide announces it."""
        for application in self.applications:
            if only in ("", application.name):
                application.given_up |= {key for key, at in application.read().items() if since <= at <= before}

    def pauses(self, since: float) -> str:
        return ", ".join(f"{it.name} {it.longest_pause(since):.1f} s" for it in self.applications)

    def count(self) -> int:
        return sum(len(it.read()) - len(it.given_up) for it in self.applications)
