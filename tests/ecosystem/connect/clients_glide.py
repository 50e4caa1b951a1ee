"""GLIDE's standalone client as `defaults` measures it, with the addresses of all nodes."""

from __future__ import annotations

from applications import Application
from systems import ADDRESSES, PORT

GLIDE = f"""from glide_sync import GlideClient, GlideClientConfiguration, NodeAddress
client = GlideClient.create(GlideClientConfiguration([NodeAddress(host, {PORT}) for host in {ADDRESSES}]))
"""
CLIENTS = [Application("GLIDE", "", "writer_glide.py", "python3", code=dict(python=GLIDE))]
