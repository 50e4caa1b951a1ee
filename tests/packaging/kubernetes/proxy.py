"""Plays kube-proxy: the address of a service leads to one of its ready pods, at the port that its endpoint names."""

import random
import socket
import threading
from contextlib import suppress

from containers import GATEWAY
from control_plane import SERVICE_NETWORK, Object, key_of
from nodes import run

CONNECT_S = 5


def copy(source: socket.socket, sink: socket.socket) -> None:
    with suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            sink.sendall(data)
    with suppress(OSError):
        sink.shutdown(socket.SHUT_WR)


class Proxy:
    def __init__(self, slices: dict[tuple[str, str], Object]) -> None:
        self.slices = slices
        # The address of each service that has one, by namespace and name.
        self.addresses: dict[tuple[str, str], str] = {}
        # The namespace, the service and the port's name for each address and port that is served.
        self.targets: dict[tuple[str, int], tuple[str, str, str]] = {}
        run("ip", "route", "add", "local", SERVICE_NETWORK, "dev", "lo")

    def add_route(self, network_namespace: str) -> None:
        run("ip", "-netns", network_namespace, "route", "add", SERVICE_NETWORK, "via", GATEWAY)

    def add(self, service: Object) -> None:
        if (address := service["spec"]["clusterIP"]) == "None":
            return
        for port in service["spec"]["ports"]:
            is_new = (place := (address, port["port"])) not in self.targets
            self.targets[place] = (*key_of(service), port["name"])
            if is_new:
                threading.Thread(target=self.serve, args=[socket.create_server(place)], daemon=True).start()
        self.addresses[key_of(service)] = address

    def endpoints(self, namespace: str, service: str, port_name: str) -> list[tuple[str, int]]:
        """Pods that have different numbers for a port's name are in different slices."""
        return [
            (endpoint["addresses"][0], port["port"])
            for (space, _), one in list(self.slices.items())
            if (space, one["metadata"]["labels"]["kubernetes.io/service-name"]) == (namespace, service)
            for port in one["ports"] or []
            for endpoint in one["endpoints"] or []
            if port["name"] == port_name and endpoint["conditions"]["ready"]
        ]

    def serve(self, listener: socket.socket) -> None:
        while True:
            threading.Thread(target=self.relay, args=[listener.accept()[0]], daemon=True).start()

    def relay(self, client: socket.socket) -> None:
        with client, suppress(OSError):
            if endpoints := self.endpoints(*self.targets[client.getsockname()]):
                with socket.create_connection(random.choice(endpoints), CONNECT_S) as pod:
                    pod.settimeout(None)
                    threading.Thread(target=copy, args=[client, pod], daemon=True).start()
                    copy(pod, client)
