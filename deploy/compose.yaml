# Three nodes with TLS and tokens on one host. See docs/operators/deployment.md.
#
#   docker compose -f deploy/compose.yaml up --build
#   docker compose -f deploy/compose.yaml exec n1 quorate status
x-build: &build
  context: ..
  dockerfile: deploy/Dockerfile

x-environment: &environment
  QUORATE_BOOTSTRAP_NODES: n1=n1:7101,n2=n2:7101,n3=n3:7101
  QUORATE_LISTEN_REDIS: 0.0.0.0:7201
  QUORATE_MEMORY: 1GiB
  QUORATE_TLS_CERT_FILE: /etc/quorate/certs/{id}.crt
  QUORATE_TLS_KEY_FILE: /etc/quorate/certs/{id}.key
  QUORATE_TLS_CA_FILE: /etc/quorate/certs/ca.crt
  QUORATE_AUTH_ROOT_TOKEN_FILE: /etc/quorate/certs/root.token
  # For the CLI inside a container.
  QUORATE_ENDPOINTS: https://localhost:7001
  QUORATE_CA: /etc/quorate/certs/ca.crt
  QUORATE_TOKEN_FILE: /etc/quorate/certs/root.token

x-node: &node
  build: *build
  depends_on:
    certs: { condition: service_completed_successfully }
  restart: unless-stopped
  # Lets `up --wait` and dependent services wait until the cluster has formed.
  healthcheck:
    test: [CMD, quorate, probe, --ready]
  # The default of shutdown.grace_ms. Change both together.
  stop_grace_period: 60s

services:
  # Creates the CA, the node certificates and the root token, unless they exist.
  certs:
    build: *build
    command: certs create --dir /etc/quorate/certs --nodes n1,n2,n3
    healthcheck: { disable: true }
    volumes: ["certs:/etc/quorate/certs"]
  n1:
    <<: *node
    environment:
      <<: *environment
      QUORATE_ID: n1
      QUORATE_ADVERTISE_HTTP: n1:7001
      QUORATE_ADVERTISE_PEER: n1:7101
    ports: ["127.0.0.1:7001:7001", "127.0.0.1:7201:7201"]
    volumes: ["certs:/etc/quorate/certs:ro", "n1:/var/lib/quorate"]
  n2:
    <<: *node
    environment:
      <<: *environment
      QUORATE_ID: n2
      QUORATE_ADVERTISE_HTTP: n2:7001
      QUORATE_ADVERTISE_PEER: n2:7101
    ports: ["127.0.0.1:7002:7001", "127.0.0.1:7202:7201"]
    volumes: ["certs:/etc/quorate/certs:ro", "n2:/var/lib/quorate"]
  n3:
    <<: *node
    environment:
      <<: *environment
      QUORATE_ID: n3
      QUORATE_ADVERTISE_HTTP: n3:7001
      QUORATE_ADVERTISE_PEER: n3:7101
    ports: ["127.0.0.1:7003:7001", "127.0.0.1:7203:7201"]
    volumes: ["certs:/etc/quorate/certs:ro", "n3:/var/lib/quorate"]

volumes: { certs: {}, n1: {}, n2: {}, n3: {} }
