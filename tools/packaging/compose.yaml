# Three nodes with the same options. See raftkv manual containers.
name: raftkv

x-node: &node
  image: raftkv
  pull_policy: never
  entrypoint: [raftkv]
  command: [node]
  environment:
    # The host raftkv-0 is node 1.
    RAFTKV_NODE_ID: hostname
    RAFTKV_NODE_LISTEN: 0.0.0.0:5001
    RAFTKV_NODE_HTTP: 0.0.0.0:8001
    # Every node names all members. A node without peers would form a new cluster after the loss of its volume.
    RAFTKV_NODE_PEER: 1=raftkv-0:5001,2=raftkv-1:5001,3=raftkv-2:5001
    # A node that has lost its volume gets its vote back from the other nodes.
    RAFTKV_NODE_AUTO_REJOIN: "on"
    # Empty, except while nodes join a recovered cluster.
    RAFTKV_NODE_JOIN: ${JOIN:-}
    RAFTKV_NODE_DATA_DIR: /var/lib/raftkv/data
  user: "5001:5001"
  ulimits: { nofile: 65536 }
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped
  healthcheck:
    # The image has no client for HTTP. This command asks /ready, which needs a leader and a majority, but no login.
    test: [CMD, raftkv, ready, "127.0.0.1:8001"]
    interval: 10s

services:
  raftkv-0:
    <<: *node
    hostname: raftkv-0
    volumes: ["data-0:/var/lib/raftkv"]
    ports: ["127.0.0.1:5001:5001", "127.0.0.1:8001:8001"]
  raftkv-1:
    <<: *node
    hostname: raftkv-1
    volumes: ["data-1:/var/lib/raftkv"]
    ports: ["127.0.0.1:5002:5001", "127.0.0.1:8002:8001"]
  raftkv-2:
    <<: *node
    hostname: raftkv-2
    volumes: ["data-2:/var/lib/raftkv"]
    ports: ["127.0.0.1:5003:5001", "127.0.0.1:8003:8001"]

volumes:
  data-0:
  data-1:
  data-2:
