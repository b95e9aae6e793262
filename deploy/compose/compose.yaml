# A development cluster of 3 servers and 2 workers. `deploy/compose/smoke` starts, tests and removes it. The volume
# `founding` has the cluster's root key: use it for tests only.
version: "3.8"

x-node: &node
  image: grey-worker:${GREY_TAG:-latest}
  # Volumes of containers belong to root.
  user: root
  restart: on-failure
  stop_grace_period: 30s
  depends_on:
    found: { condition: service_completed_successfully }
x-environment: &environment
  GREY_DATA: /data/node
  GREY_JOIN: server1:7654,server2:7654,server3:7654
  GREY_JOIN_TOKEN_FILE: /data/join.token
  GREY_ADDR: https://server1:7654,https://server2:7654,https://server3:7654
  GREY_OPERATOR: /founding
  GREY_FOUNDER: server1
  GREY_FOUNDING: /founding
  # These containers may create no namespaces, so their workers cannot separate the tasks of different people.
  GREY_TRUSTED_SUBMITTERS: "true"
x-server: &server
  <<: *node
  entrypoint: ["sh", "-c", "grey-join server && exec grey server"]
x-worker: &worker
  <<: *node
  entrypoint: ["sh", "-c", "until test -e /join/token; do sleep 1; done; exec grey worker --ephemeral"]

services:
  found:
    image: grey-worker:${GREY_TAG:-latest}
    user: root
    command: cluster init --data-dir /founding --name server1 --listen 0.0.0.0:7654 --advertise server1:7654
    volumes: ["founding:/founding"]
  server1:
    <<: *server
    environment: { <<: *environment, GREY_NODE_NAME: server1, GREY_ADVERTISE: "server1:7654" }
    volumes: ["founding:/founding:ro", "server1:/data"]
  server2:
    <<: *server
    environment: { <<: *environment, GREY_NODE_NAME: server2, GREY_ADVERTISE: "server2:7654" }
    volumes: ["founding:/founding:ro", "server2:/data"]
  server3:
    <<: *server
    environment: { <<: *environment, GREY_NODE_NAME: server3, GREY_ADVERTISE: "server3:7654" }
    volumes: ["founding:/founding:ro", "server3:/data"]
  worker1:
    <<: *worker
    environment: { <<: *environment, GREY_NODE_NAME: worker1, GREY_JOIN_TOKEN_FILE: /join/token }
    volumes: ["join:/join:ro", "worker1:/data"]
  worker2:
    <<: *worker
    environment: { <<: *environment, GREY_NODE_NAME: worker2, GREY_JOIN_TOKEN_FILE: /join/token }
    volumes: ["join:/join:ro", "worker2:/data"]
  # `docker compose exec client grey cluster status` runs a command as the operator.
  client:
    image: grey-worker:${GREY_TAG:-latest}
    user: root
    stop_signal: SIGKILL
    depends_on:
      found: { condition: service_completed_successfully }
    environment: { HOME: /tmp }
    entrypoint:
      - sh
      - -c
      - >-
        grey context add compose https://server1:7654 https://server2:7654 https://server3:7654 --use --replace
        --ca /founding/ca.pem --token-file /founding/operator.token &&
        until grey cluster token --role worker --uses unlimited >/join/new; do sleep 1; done &&
        mv /join/new /join/token && exec sleep 1000000
    volumes: ["founding:/founding:ro", "join:/join"]

volumes:
  join:
  founding:
  server1:
  server2:
  server3:
  worker1:
  worker2:
