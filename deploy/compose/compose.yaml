# Three Ottla nodes, each a broker and a controller. From the root of the repository:
#
#   docker build -t ottla .
#   docker compose -f deploy/compose/compose.yaml up -d --wait
#
# Clients on the host connect to 127.0.0.1:19092, containers on this network to ottla-1:9092.
name: ottla

x-node: &node
  image: ottla
  pull_policy: never
  command: [serve, --quiet, /etc/ottla/server.properties]
  configs:
    - {source: server, target: /etc/ottla/server.properties}
  read_only: true
  restart: unless-stopped
  stop_grace_period: 60s
  # Healthy while this node serves and is in sync, so `up --wait` returns when the next one may be stopped.
  healthcheck:
    test: [CMD, wget, -q, -Y, "off", -O, "-", "http://127.0.0.1:8080/readyz?check=restart"]
    interval: 5s
    timeout: 20s
    start_period: 2m

services:
  ottla-1:
    <<: *node
    environment: {OTTLA_NODE: "1", OTTLA_HOST: ottla-1, OTTLA_HOST_PORT: "19092"}
    ports: ["127.0.0.1:19092:9094"]
    volumes: ["data-1:/data"]
  ottla-2:
    <<: *node
    environment: {OTTLA_NODE: "2", OTTLA_HOST: ottla-2, OTTLA_HOST_PORT: "19093"}
    ports: ["127.0.0.1:19093:9094"]
    volumes: ["data-2:/data"]
  ottla-3:
    <<: *node
    environment: {OTTLA_NODE: "3", OTTLA_HOST: ottla-3, OTTLA_HOST_PORT: "19094"}
    ports: ["127.0.0.1:19094:9094"]
    volumes: ["data-3:/data"]

configs:
  server: {file: ./server.properties}

volumes:
  data-1:
  data-2:
  data-3:
