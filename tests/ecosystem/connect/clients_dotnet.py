"""StackExchange.Redis as `defaults` measures it, with nothing but addresses."""

from __future__ import annotations

from applications import Application
from systems import ADDRESSES, MASTER_NAME, PORT, SENTINEL_PORT


def application(name: str, port: int, *options: str) -> Application:
    configuration = ",".join([*(f"{address}:{port}" for address in ADDRESSES), *options])
    code = f'using StackExchange.Redis;\nvar db = ConnectionMultiplexer.Connect("{configuration}").GetDatabase();\n'
    return Application(name, "", "Writer.cs", "dotnet", library="StackExchange.Redis", code=dict(csharp=code))


CLIENTS = [
    application("StackExchange.Redis", SENTINEL_PORT, f"serviceName={MASTER_NAME}"),
    application("StackExchange.Redis-list", PORT),
]
