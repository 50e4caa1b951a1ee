# Three nodes on one machine, with a secret and a password that the first start makes.
#   ./build-static --image quorate && docker compose up --wait
name: quorate

x-confined: &confined
  # Without capabilities, the image can't change to this user itself.
  user: "10001:10001"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-settings: &settings
  # A volume belongs to the list that it was first started with.
  QUORATE_PEERS: quorate-0:9000,quorate-1:9000,quorate-2:9000
  QUORATE_SECRET_FILE: /secrets/cluster.secret
  QUORATE_PASSWORD_FILE: /secrets/client.password
  QUORATE_TLS_NAMES: quorate
  # For clients of quorate:6379. That name leads to any node, and on this port each node says that it is the master.
  QUORATE_SHARED_PORT: "6379"

x-node: &node
  <<: *confined
  image: quorate
  pull_policy: never
  depends_on:
    secrets: { condition: service_completed_successfully }
  restart: unless-stopped
  # A node finishes its running request before it stops. That takes at most 260 s plus twice script-timeout.
  stop_grace_period: 360s
  networks:
    # One name with the addresses of all nodes that run.
    default: { aliases: [quorate] }
  # A read, so that `--wait` and `service_healthy` wait for a majority. Compose restarts nothing for its health.
  healthcheck:
    test: [CMD, quorate, cli, --password-file, /secrets/client.password, EXISTS, health-check]
    interval: 2s
    start_period: 10m

services:
  # Makes the files that are missing, and ends.
  secrets:
    <<: *confined
    image: quorate
    pull_policy: never
    network_mode: none
    healthcheck: { disable: true }
    # A new volume gets the mode that the image has at this path, with which every user may write.
    volumes: ["secrets:/data"]
    entrypoint: [sh, -euc]
    command:
      - |
        cd /data
        umask 077
        [ -s cluster.secret ] || quorate secret > cluster.secret
        [ -s client.password ] || od -An -N16 -tx1 /dev/urandom | tr -d ' ' > client.password
        sync cluster.secret client.password .

  quorate-0:
    <<: *node
    environment:
      <<: *settings
      QUORATE_ADVERTISE: quorate-0
      # Nodes tell clients each other's sentinel ports, so these are published under the same numbers.
      QUORATE_SENTINEL_PORT: "26379"
      # For clients on this machine. Without it, the sentinels give names that only other services can resolve.
      QUORATE_SENTINEL_ADVERTISE: 127.0.0.1:9000
    volumes: ["data-0:/data", "secrets:/secrets:ro"]
    ports: ["127.0.0.1:9000:9000", "127.0.0.1:26379:26379"]

  quorate-1:
    <<: *node
    environment:
      <<: *settings
      QUORATE_ADVERTISE: quorate-1
      QUORATE_SENTINEL_PORT: "26380"
      QUORATE_SENTINEL_ADVERTISE: 127.0.0.1:9001
    volumes: ["data-1:/data", "secrets:/secrets:ro"]
    ports: ["127.0.0.1:9001:9000", "127.0.0.1:26380:26380"]

  quorate-2:
    <<: *node
    environment:
      <<: *settings
      QUORATE_ADVERTISE: quorate-2
      QUORATE_SENTINEL_PORT: "26381"
      QUORATE_SENTINEL_ADVERTISE: 127.0.0.1:9002
    volumes: ["data-2:/data", "secrets:/secrets:ro"]
    ports: ["127.0.0.1:9002:9000", "127.0.0.1:26381:26381"]

volumes:
  secrets:
  data-0:
  data-1:
  data-2:
