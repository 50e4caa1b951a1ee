"""The processes that all rounds share: BullMQ and an S3 server."""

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
from support.cluster import TIMEOUT_SECONDS, Failed, Machine, run, until
from support.resp import LOOPBACK, ErrorReply

BUCKET, ACCESS_KEY, SECRET_KEY = "bucket", "the-access-key", "the-secret-key"
VERSIONING = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


class BullMQ:
    def __init__(self, machine: Machine) -> None:
        packages.for_node(machine.folder, Path(__file__).with_name("jobs.mjs"))
        pipe = subprocess.PIPE
        process = subprocess.Popen(["node", "jobs.mjs"], cwd=machine.folder, stdin=pipe, stdout=pipe, text=True)
        machine.stack.enter_context(process)
        machine.stack.callback(process.kill)
        assert process.stdin and process.stdout
        self.requests, self.replies = process.stdin, process.stdout

    def call(self, action: str, port: int, *, db: int = 0, number: int = 0) -> Any:
        print(json.dumps(dict(action=action, port=port, db=db, number=number)), file=self.requests, flush=True)
        if not select.select([self.replies], [], [], TIMEOUT_SECONDS)[0]:
            raise Failed(f"BullMQ does not answer `{action}` at port {port}")
        reply = json.loads(self.replies.readline())
        if "error" in reply:
            raise ErrorReply(reply["error"])
        return reply["result"]


def start_minio(machine: Machine, program: str) -> None:
    """Starts MinIO with one bucket that keeps versions, and points all later child processes at it."""
    port, objects = machine.port(), machine.folder / "objects"
    objects.mkdir()
    settings = [f"MINIO_{name}=off" for name in ("BROWSER", "UPDATE", "CALLHOME_ENABLE")]
    settings += [f"MINIO_ROOT_USER={ACCESS_KEY}", f"MINIO_ROOT_PASSWORD={SECRET_KEY}", f"HOME={machine.folder}"]
    machine.start(port, "env", *settings, program, "server", "--quiet", "--address", f"{LOOPBACK}:{port}", objects)
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]
    os.environ.update(
        AWS_ENDPOINT_URL=f"http://{LOOPBACK}:{port}", AWS_ACCESS_KEY_ID=ACCESS_KEY, AWS_SECRET_ACCESS_KEY=SECRET_KEY
    )
    until(lambda: is_healthy(port), "MinIO starts")
    put(port, BUCKET, "")
    put(port, f"{BUCKET}?versioning=", VERSIONING)


def put(port: int, path: str, body: str) -> None:
    """Sends a signed request to MinIO, which must succeed."""
    login = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{ACCESS_KEY}:{SECRET_KEY}"]
    content = ["--header", f"x-amz-content-sha256: {hashlib.sha256(body.encode()).hexdigest()}", "--data", body]
    url = f"http://{LOOPBACK}:{port}/{path}"
    run("curl", "--silent", "--fail-with-body", "--noproxy", LOOPBACK, "--request", "PUT", *login, *content, url)


def is_healthy(port: int) -> bool:
    with suppress(OSError), closing(HTTPConnection(LOOPBACK, port, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request("GET", "/minio/health/cluster")
        return connection.getresponse().status == 200
    return False
