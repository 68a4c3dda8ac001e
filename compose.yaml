# Three members for trying Holdfast: `docker compose up`. The console is at http://127.0.0.1:2379/ui/.
# They have no TLS and no users, so their ports are open only to this machine.
name: holdfast

x-member: &member
  build:
    context: .
    dockerfile: Containerfile
  environment:
    ETCD_DATA_DIR: /var/lib/etcd
    ETCD_INITIAL_CLUSTER: m1=http://m1:2380,m2=http://m2:2380,m3=http://m3:2380
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_ENABLE_CONSOLE: "true"
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 5s

services:
  m1:
    <<: *member
    command: holdfast --name m1 --initial-advertise-peer-urls http://m1:2380 --advertise-client-urls http://m1:2379
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["m1:/var/lib/etcd"]
  m2:
    <<: *member
    command: holdfast --name m2 --initial-advertise-peer-urls http://m2:2380 --advertise-client-urls http://m2:2379
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["m2:/var/lib/etcd"]
  m3:
    <<: *member
    command: holdfast --name m3 --initial-advertise-peer-urls http://m3:2380 --advertise-client-urls http://m3:2379
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["m3:/var/lib/etcd"]

volumes:
  m1:
  m2:
  m3:
