"""The deployment's S3 server, and BullMQ for the record of writes."""

import hashlib
import json
import os
import select
import subprocess
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from ecosystem.apps import packages
from hosts import SWITCH, Host
from support.cluster import TIMEOUT_SECONDS, Failed, Machine, run, until
from support.resp import ErrorReply

MINIO = os.environ.get("QUORATE_MINIO", "minio")
VALKEY = os.environ.get("QUORATE_VALKEY_SERVER", "valkey-server")
BUCKET, S3_PORT = "bucket", 9900
VERSIONING = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


class BullMQ:
    def __init__(self, machine: Machine, files: Path) -> None:
        packages.for_node(machine.folder, Path(__file__).with_name("jobs.mjs"))
        pipe = subprocess.PIPE
        process = subprocess.Popen(["node", "jobs.mjs", files], cwd=machine.folder, stdin=pipe, stdout=pipe, text=True)
        machine.stack.enter_context(process)
        machine.stack.callback(process.kill)
        assert process.stdin and process.stdout
        self.requests, self.replies = process.stdin, process.stdout

    def call(self, action: str, host: Host, *, db: int = 0, number: int = 0) -> Any:
        print(json.dumps(dict(action=action, host=host.name, db=db, number=number)), file=self.requests, flush=True)
        if not select.select([self.replies], [], [], TIMEOUT_SECONDS)[0]:
            raise Failed(f"BullMQ does not answer `{action}` at {host.name}")
        reply = json.loads(self.replies.readline())
        if "error" in reply:
            raise ErrorReply(reply["error"])
        return reply["result"]


def start_minio(machine: Machine, login: str) -> str:
    """Starts MinIO with these variables as its login, and one bucket that keeps versions. Returns one more variable."""
    variables = dict(line.split("=") for line in login.splitlines())
    user, password = variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"]
    objects = machine.folder / "objects"
    objects.mkdir()
    settings = [f"MINIO_{name}=off" for name in ("BROWSER", "UPDATE", "CALLHOME_ENABLE")]
    settings += [f"MINIO_ROOT_USER={user}", f"MINIO_ROOT_PASSWORD={password}", f"HOME={machine.folder}"]
    machine.start(S3_PORT, "env", *settings, MINIO, "server", "--quiet", "--address", f"{SWITCH}:{S3_PORT}", objects)
    until(is_healthy, "MinIO starts")
    put(f"{user}:{password}", BUCKET, "")
    put(f"{user}:{password}", f"{BUCKET}?versioning=", VERSIONING)
    return f"AWS_ENDPOINT_URL=http://{SWITCH}:{S3_PORT}\n"


def put(user: str, path: str, body: str) -> None:
    """Sends a signed request to MinIO, which must succeed."""
    login = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", user]
    content = ["--header", f"x-amz-content-sha256: {hashlib.sha256(body.encode()).hexdigest()}", "--data", body]
    url = f"http://{SWITCH}:{S3_PORT}/{path}"
    run("curl", "--silent", "--fail-with-body", "--noproxy", SWITCH, "--request", "PUT", *login, *content, url)


def is_healthy() -> bool:
    with suppress(OSError), closing(HTTPConnection(SWITCH, S3_PORT, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request("GET", "/minio/health/cluster")
        return connection.getresponse().status == 200
    return False
