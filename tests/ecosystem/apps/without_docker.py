"""A pytest plugin that replaces the package `testcontainers`: every container is the server at SUITE_SERVER."""

from __future__ import annotations

import os
import sys
from types import ModuleType

from redis import Redis

HOST, _, PORT = os.environ["SUITE_SERVER"].rpartition(":")


class Container:
    def __init__(self, *_: object, **__: object) -> None:
        """Ignores the image and its options."""

    def __enter__(self) -> Container:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> Container:
        """Empties the server, as a new container would be empty."""
        with Redis(HOST, int(PORT)) as client:
            client.flushall()
        return self

    def stop(self) -> None:
        """Leaves the server running for the next test."""

    def get_container_host_ip(self) -> str:
        return HOST

    def get_exposed_port(self, _port: int) -> int:
        return int(PORT)

    def get_service_host_and_port(self, _service: str, _port: int) -> tuple[str, int]:
        return HOST, int(PORT)


module = ModuleType("testcontainers")
vars(module).update(DockerCompose=Container, RedisContainer=Container)
sys.modules.update(dict.fromkeys(["testcontainers", "testcontainers.compose", "testcontainers.redis"], module))
