# Three access nodes and three data nodes with TLS, and two replicas of each chunk. See docs/operating/containers.md.
name: meridian

x-image: &image
  image: meridian
  pull_policy: never
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *image
  restart: unless-stopped
  stop_grace_period: 30s
  mem_limit: 2g
  depends_on:
    certs: { condition: service_completed_successfully }
  environment:
    MERIDIAN_NODE__CERTS: /run/certs
    MERIDIAN_CLUSTER__LISTEN: 0.0.0.0:5435
    MERIDIAN_CLUSTER__JOIN: an1:5435,an2:5435,an3:5435

services:
  certs:
    <<: *image
    entrypoint: [sh, -c]
    command:
      - >-
        test -e /run/certs/meridian/password || meridian cert setup --dir /run/certs
        --access an1=an1,localhost,127.0.0.1 an2=an2,localhost,127.0.0.1 an3=an3,localhost,127.0.0.1
        --data dn1=dn1 dn2=dn2 dn3=dn3
    volumes: ["certs:/run/certs"]

  init:
    <<: *image
    command: cluster init --if-needed --replication-factor 2 --timeout 120
    depends_on: [an1, an2, an3]
    environment:
      MERIDIAN_CERTS: /run/certs
      MERIDIAN_CLUSTER: an1:5435,an2:5435,an3:5435
    volumes:
      - { type: volume, source: certs, target: /run/certs, read_only: true, volume: { subpath: meridian } }

  an1:
    <<: *node
    command: start --role access --name an1 --cluster-advertise an1:5435 --set sql.advertise=an1:5433
    ports: ["127.0.0.1:5433:5433", "127.0.0.1:5434:5434"]
    volumes:
      - an1:/var/lib/meridian
      - { type: volume, source: certs, target: /run/certs, read_only: true, volume: { subpath: an1 } }

  an2:
    <<: *node
    command: start --role access --name an2 --cluster-advertise an2:5435 --set sql.advertise=an2:5433
    ports: ["127.0.0.1:5443:5433", "127.0.0.1:5444:5434"]
    volumes:
      - an2:/var/lib/meridian
      - { type: volume, source: certs, target: /run/certs, read_only: true, volume: { subpath: an2 } }

  an3:
    <<: *node
    command: start --role access --name an3 --cluster-advertise an3:5435 --set sql.advertise=an3:5433
    ports: ["127.0.0.1:5453:5433", "127.0.0.1:5454:5434"]
    volumes:
      - an3:/var/lib/meridian
      - { type: volume, source: certs, target: /run/certs, read_only: true, volume: { subpath: an3 } }

  dn1:
    <<: *node
    command: start --role data --shards 1 --name dn1 --cluster-advertise dn1:5435
    volumes:
      - dn1:/var/lib/meridian
      - { type: volume, source: certs, target: /run/certs, read_only: true, volume: { subpath: dn1 } }

  dn2:
    <<: *node
    command: start --role data --shards 1 --name dn2 --cluster-advertise dn2:5435
    volumes:
      - dn2:/var/lib/meridian
      - { type: volume, source: certs, target: /run/certs, read_only: true, volume: { subpath: dn2 } }

  dn3:
    <<: *node
    command: start --role data --shards 1 --name dn3 --cluster-advertise dn3:5435
    volumes:
      - dn3:/var/lib/meridian
      - { type: volume, source: certs, target: /run/certs, read_only: true, volume: { subpath: dn3 } }

  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v2.42.0
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["../monitoring:/etc/prometheus:ro"]

volumes: { certs: {}, an1: {}, an2: {}, an3: {}, dn1: {}, dn2: {}, dn3: {} }
