# A cluster of three members on this machine, with etcd's names, ports and volumes:
#
#   docker compose up --wait
#   etcdctl --endpoints=localhost:2379,localhost:22379,localhost:32379 put greeting hello
#
# The image is the archive that `make packages` writes (docker load -i FILE); where it is not loaded, docker builds it from this clone.
name: quorate

x-member: &member
  image: quorate:dev
  pull_policy: never
  restart: unless-stopped
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 5s
    timeout: 6s
    start_period: 30s

services:
  etcd1:
    <<: *member
    # Only one service builds the image: concurrent builds of one tag fail with "already exists".
    build: {context: ., target: quorate}
    command:
      - --name=etcd1
      - --data-dir=/var/lib/quorate/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd1:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://etcd1:2380
      - --initial-cluster=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
      - --initial-cluster-wait-for-all
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["etcd1:/var/lib/quorate"]
  etcd2:
    <<: *member
    command:
      - --name=etcd2
      - --data-dir=/var/lib/quorate/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd2:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://etcd2:2380
      - --initial-cluster=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
      - --initial-cluster-wait-for-all
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["etcd2:/var/lib/quorate"]
  etcd3:
    <<: *member
    command:
      - --name=etcd3
      - --data-dir=/var/lib/quorate/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd3:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://etcd3:2380
      - --initial-cluster=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
      - --initial-cluster-wait-for-all
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["etcd3:/var/lib/quorate"]

volumes: {etcd1: , etcd2: , etcd3: }
