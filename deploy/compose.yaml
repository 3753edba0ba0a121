# Three nodes on one Docker host: `docker compose -f deploy/compose.yaml up --build`, then http://127.0.0.1:7001.
# Each node's configuration comes from the environment (QUORATE_*, see docs/configuration.md) on top of deploy/node.yaml.
x-node: &node
  build:
    context: ..
    dockerfile: deploy/Dockerfile
  restart: unless-stopped
  # Long enough for in-flight requests to finish.
  stop_grace_period: 15s

services:
  n1:
    <<: *node
    environment: { QUORATE_ID: n1, QUORATE_ADVERTISE_HTTP: "127.0.0.1:7001", QUORATE_ADVERTISE_PEER: "n1:7101" }
    ports: ["127.0.0.1:7001:7001"]
    volumes: ["./node.yaml:/etc/quorate/node.yaml:ro", "n1:/var/lib/quorate"]
  n2:
    <<: *node
    environment: { QUORATE_ID: n2, QUORATE_ADVERTISE_HTTP: "127.0.0.1:7002", QUORATE_ADVERTISE_PEER: "n2:7101" }
    ports: ["127.0.0.1:7002:7001"]
    volumes: ["./node.yaml:/etc/quorate/node.yaml:ro", "n2:/var/lib/quorate"]
  n3:
    <<: *node
    environment: { QUORATE_ID: n3, QUORATE_ADVERTISE_HTTP: "127.0.0.1:7003", QUORATE_ADVERTISE_PEER: "n3:7101" }
    ports: ["127.0.0.1:7003:7001"]
    volumes: ["./node.yaml:/etc/quorate/node.yaml:ro", "n3:/var/lib/quorate"]

volumes: { n1: {}, n2: {}, n3: {} }
