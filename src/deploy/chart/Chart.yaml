apiVersion: v2
name: quorate
description: A replicated store for Redis clients, with failover behind one address
type: application
version: 0.5.0
appVersion: 0.5.0
# The pods use the sleep action of lifecycle hooks.
kubeVersion: ">=1.30.0-0"
keywords: [redis, valkey, raft, database]
