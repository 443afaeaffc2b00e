# Three nodes and a balancer on one machine, at 127.0.0.1:8883, to try a cluster in
# containers:
#
#   make image && docker load -i dist/mqcluster_amd64.oci.tar
#   docker compose -f deploy/container/compose.yaml up --wait
#   docker compose -f deploy/container/compose.yaml exec a mqcluster status
#
# In earnest each node is on a machine of its own.
name: mqcluster

x-container: &container
  image: mqcluster:${TAG:-0.7.0}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# Every node runs the same command, in any order. One with an empty volume joins the
# others; a cluster is created only if all three are empty.
x-node: &node
  <<: *container
  command: [run]
  restart: unless-stopped
  depends_on:
    init:
      condition: service_completed_successfully
  ulimits:
    nofile: 1048576
  # drain.delay, drain.timeout and a margin.
  stop_grace_period: 40s
  healthcheck:
    test: [CMD, mqcluster, status, --check]
    interval: 2s
    timeout: 5s
    retries: 60

x-settings: &settings
  MQCLUSTER_BOOTSTRAP_PEERS: a:7883,b:7883,c:7883
  MQCLUSTER_BOOTSTRAP_SECRET_FILE: /run/mqcluster/secret
  # For the load balancer. It is not reachable from outside the containers' network.
  MQCLUSTER_HEALTH_LISTEN: 0.0.0.0:9883
  MQCLUSTER_LISTENERS: tls,address=0.0.0.0:8883,proxy_from=10.83.83.0/24
  MQCLUSTER_SERVER_NAMES: localhost,127.0.0.1

services:
  # Generates the bootstrap secret at the first start, and exits.
  init:
    <<: *container
    command: [secret, --out, /run/mqcluster/secret, --if-missing]
    volumes:
      - {type: volume, source: secret, target: /run/mqcluster}

  a:
    <<: *node
    environment:
      <<: *settings
      MQCLUSTER_NODE_ID: a
      MQCLUSTER_MESH_ADVERTISE: a:7883
    volumes:
      # Not the short form: Compose would read "a:/var" as a Windows drive and path.
      - {type: volume, source: a, target: /var/lib/mqcluster}
      - &secret {type: volume, source: secret, target: /run/mqcluster, read_only: true}

  b:
    <<: *node
    environment:
      <<: *settings
      MQCLUSTER_NODE_ID: b
      MQCLUSTER_MESH_ADVERTISE: b:7883
    volumes:
      - {type: volume, source: b, target: /var/lib/mqcluster}
      - *secret

  c:
    <<: *node
    environment:
      <<: *settings
      MQCLUSTER_NODE_ID: c
      MQCLUSTER_MESH_ADVERTISE: c:7883
    volumes:
      - {type: volume, source: c, target: /var/lib/mqcluster}
      - *secret

  balancer:
    image: haproxy:3.0
    restart: unless-stopped
    depends_on: [a, b, c]
    ports: ["127.0.0.1:8883:8883"]
    volumes: ["./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]

volumes:
  a:
  b:
  c:
  secret:

networks:
  default:
    ipam:
      config:
        - subnet: 10.83.83.0/24
