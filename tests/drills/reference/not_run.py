"""The procedures of the guides that can't run on the reference deployment, by their reason."""

NOT_RUN = {
    "needs Kubernetes; tests/packaging/kubernetes runs it": {
        "kubernetes.md": """install upgrade-or-change-the-size upgrade-from-040 while-a-pod-is-down users-and-passwords
            tls back-up return-to-an-earlier-time two-regions switch-and-switch-back if-a-region-is-lost""",
    },
    "builds or installs the program, which comes before the deployment; tests/packaging/deploy has the packages": {
        "install.md": """in-place-of-redis-server from-a-release tarball container-image docker-compose
            man-pages-and-completions""",
    },
    "is an example for a client; tests/ecosystem/zones runs it": {"zones.md": "ioredis lettuce redisson glide"},
    "sets up another cluster; tests/network runs it": {"install.md": "three-machines-without-a-package"},
    "needs nodes with little memory; tests/cluster/slow/spill.rs sets them up": {"spilling.md": "turn-it-on"},
    "is a benchmark, which needs control groups": {"spilling.md": "measurements"},
    "is about a server that was started as redis-server": {
        "redis-server.md": "in-place-of-redis-server in-tests several-nodes",
    },
    "needs faulty memory or a bug; its remedy is that of a lost node, which is run": {"failures.md": "keys-differ"},
    "needs a shard that has lost slots, and gives up keys that no client can name; the simulator has it": {
        "shards.md": "older-disks",
    },
}
