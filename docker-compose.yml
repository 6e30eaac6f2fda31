# Three etcd servers, three members behind HAProxy, NATS for event subscribers, and a trace viewer.
#
#   docker compose up --build --detach
#   docker compose exec member1 regnalctl list
#   psql "host=127.0.0.1 port=5000 user=postgres password=demo-superuser"    the primary
#   psql "host=127.0.0.1 port=5001 user=postgres password=demo-superuser"    a replica
#
# HAProxy statistics: http://127.0.0.1:7000.  Traces: http://127.0.0.1:16686.
# All ports are bound to the loopback interface because the passwords below are public.
name: regnal-demo

# Only etcd1 and member1 build an image, because concurrent builds of one tag conflict.
x-etcd: &etcd
  image: regnal-etcd:0.5.0
  pull_policy: never
  restart: unless-stopped
  networks: [cluster]

x-etcd-environment: &etcd-environment
  ETCD_DATA_DIR: /var/lib/etcd/data
  ETCD_AUTO_COMPACTION_RETENTION: 1h
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
  ETCD_INITIAL_CLUSTER_STATE: new
  ETCD_INITIAL_CLUSTER_TOKEN: regnal-demo

x-member: &member
  image: regnal:0.5.0
  pull_policy: never
  shm_size: 256m # parallel queries need more than the default of 64 MB
  ulimits: { memlock: 33554432, rtprio: 1 } # keep the guard in memory and scheduled
  restart: unless-stopped
  stop_grace_period: 60s # the shutdown checkpoint must reach a standby
  networks: [cluster]
  depends_on:
    etcd1: { condition: service_healthy }
    etcd2: { condition: service_healthy }
    etcd3: { condition: service_healthy }

x-member-environment: &member-environment
  PATRONI_ETCD3_HOSTS: etcd1:2379,etcd2:2379,etcd3:2379
  PATRONI_SUPERUSER_PASSWORD: demo-superuser
  PATRONI_REPLICATION_PASSWORD: demo-replication
  PATRONI_REWIND_PASSWORD: demo-rewind
  REGNAL_NATS_SERVERS: nats://nats:4222
  REGNAL_NATS_JOURNAL: "on"
  REGNAL_OTEL_ENDPOINT: http://otel-collector:4318

services:
  etcd1:
    <<: *etcd
    build: { context: ., target: etcd }
    hostname: etcd1
    environment:
      <<: *etcd-environment
      ETCD_NAME: etcd1
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380
    volumes: [etcd1:/var/lib/etcd]

  etcd2:
    <<: *etcd
    hostname: etcd2
    environment:
      <<: *etcd-environment
      ETCD_NAME: etcd2
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380
    volumes: [etcd2:/var/lib/etcd]

  etcd3:
    <<: *etcd
    hostname: etcd3
    environment:
      <<: *etcd-environment
      ETCD_NAME: etcd3
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd3:2380
    volumes: [etcd3:/var/lib/etcd]

  member1:
    <<: *member
    build: { context: ., target: member }
    hostname: member1
    environment:
      <<: *member-environment
      PATRONI_NAME: member1
      PATRONI_RESTAPI_CONNECT_ADDRESS: member1:8008
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: member1:5432
    volumes: [member1:/var/lib/regnal]

  member2:
    <<: *member
    hostname: member2
    environment:
      <<: *member-environment
      PATRONI_NAME: member2
      PATRONI_RESTAPI_CONNECT_ADDRESS: member2:8008
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: member2:5432
    volumes: [member2:/var/lib/regnal]

  member3:
    <<: *member
    hostname: member3
    environment:
      <<: *member-environment
      PATRONI_NAME: member3
      PATRONI_RESTAPI_CONNECT_ADDRESS: member3:8008
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: member3:5432
    volumes: [member3:/var/lib/regnal]

  haproxy:
    image: haproxy:2.8.14
    restart: unless-stopped
    networks: [cluster]
    depends_on: [member1, member2, member3]
    environment: {FOLLOW_DNS: "1", PUBLISH_STATISTICS: "1"}
    volumes:
      - ./deploy/haproxy/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro
    ports:
      - 127.0.0.1:5000:5000 # the primary
      - 127.0.0.1:5001:5001 # the replicas
      - 127.0.0.1:7000:7000 # statistics

  # The members publish their events and journals here.
  nats:
    image: nats:2.10.26-alpine
    command: [--jetstream, --store_dir, /data]
    restart: unless-stopped
    networks: [cluster]
    volumes: [nats:/data]
    ports:
      - 127.0.0.1:4222:4222

  # The members send their traces here.
  otel-collector:
    image: otel/opentelemetry-collector:0.123.0
    command: [--config=/etc/otelcol/config.yaml]
    restart: unless-stopped
    networks: [cluster]
    depends_on: [jaeger]
    volumes:
      - ./deploy/otel/collector.yaml:/etc/otelcol/config.yaml:ro
    ports:
      - 127.0.0.1:4318:4318 # OTLP over HTTP

  jaeger:
    image: jaegertracing/all-in-one:1.62.0
    restart: unless-stopped
    networks: [cluster]
    ports:
      - 127.0.0.1:16686:16686 # the trace viewer

networks:
  cluster: {}

volumes:
  etcd1: {}
  etcd2: {}
  etcd3: {}
  member1: {}
  member2: {}
  member3: {}
  nats: {}
