# Three managers, three nodes, a balancer, a sample backend and Prometheus on one machine: docker compose up -d
# The first run builds our two images, unless they are loaded already. See ../handbook/guides/compose.md.
name: krakend

x-hardened: &hardened
  user: "1000:1000"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-manager-image: &manager-image
  image: krakend-cluster-manager:0.5.0
  pull_policy: never

x-node-image: &node-image
  image: krakend-node:0.5.0
  pull_policy: never

x-manager: &manager
  <<: [*manager-image, *hardened]
  restart: unless-stopped
  stop_grace_period: 30s
  depends_on:
    secrets: {condition: service_completed_successfully}
  environment:
    KRAKEND_CM_PEERS: manager-1:7001,manager-2:7001,manager-3:7001
    KRAKEND_CM_BOOTSTRAP_EXPECT: "3"
    KRAKEND_CM_SECRET_FILE: /run/secrets/manager/group-secret
    KRAKEND_CM_ADMIN_TOKEN_FILE: /run/secrets/manager/admin-token
    KRAKEND_CM_JOIN_SECRET_FILE: /run/secrets/join/default
    KRAKEND_CM_METRICS_OPEN: "true"
    # For commands run by `docker compose exec`.
    KRAKEND_CM_TOKEN_FILE: /run/secrets/manager/admin-token
  healthcheck:
    test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1:9897/readyz"]
    interval: 2s
    start_period: 1m

services:
  # Generates the secrets once. Nodes get the join secret only.
  secrets:
    <<: *manager-image
    build: {context: ../.., dockerfile: deploy/image/Dockerfile, target: krakend-cluster-manager}
    user: root
    network_mode: none
    entrypoint: [sh, -ec]
    command:
      - |
        umask 077
        for file in /manager/group-secret /manager/admin-token /join/default; do
          [ -s $$file ] || { head -c 32 /dev/urandom | xxd -p -c 32 >$$file.new; chown 1000:1000 $$file.new; mv $$file.new $$file; }
        done
    volumes: [manager-secrets:/manager, join-secrets:/join]

  manager-1:
    <<: *manager
    hostname: manager-1
    command: [--advertise, manager-1]
    ports: ["127.0.0.1:${DASHBOARD_PORT:-9897}:9897"]
    volumes: [manager-1:/var/lib/krakend-cluster-manager, manager-secrets:/run/secrets/manager:ro, join-secrets:/run/secrets/join:ro]

  manager-2:
    <<: *manager
    hostname: manager-2
    command: [--advertise, manager-2]
    volumes: [manager-2:/var/lib/krakend-cluster-manager, manager-secrets:/run/secrets/manager:ro, join-secrets:/run/secrets/join:ro]

  manager-3:
    <<: *manager
    hostname: manager-3
    command: [--advertise, manager-3]
    volumes: [manager-3:/var/lib/krakend-cluster-manager, manager-secrets:/run/secrets/manager:ro, join-secrets:/run/secrets/join:ro]

  # Fetches the CA of the managers' certificates. The join secret proves that it is theirs.
  https-ca:
    <<: *manager-image
    user: root
    depends_on: [manager-1]
    entrypoint: [sh, -ec]
    command:
      - |
        krakend-cluster-manager https-ca --seed manager-1:7000 --join-secret-file /run/secrets/join/default >/ca/https-ca.pem.new
        mv /ca/https-ca.pem.new /ca/https-ca.pem
    volumes: [https-ca:/ca, join-secrets:/run/secrets/join:ro]

  # Publishes ./gateway if it has changed. After an edit: docker compose run --rm publish
  publish:
    <<: [*manager-image, *hardened]
    depends_on:
      manager-2: {condition: service_started}
      manager-3: {condition: service_started}
      https-ca: {condition: service_completed_successfully}
    command: [config, publish, /etc/krakend, --if-changed, --wait]
    environment:
      KRAKEND_CM_SERVER: https://manager-1:9897,https://manager-2:9897,https://manager-3:9897
      KRAKEND_CM_CA_FILE: /run/ca/https-ca.pem
      KRAKEND_CM_TOKEN_FILE: /run/secrets/manager/admin-token
    volumes: [./gateway:/etc/krakend:ro, https-ca:/run/ca:ro, manager-secrets:/run/secrets/manager:ro]

  node:
    <<: [*node-image, *hardened]
    build: {context: ../.., dockerfile: deploy/image/Dockerfile, target: krakend-node}
    restart: unless-stopped
    stop_grace_period: 1m
    deploy: {replicas: 3}
    # Also stops the nodes first, while there is a leader to free their seats.
    depends_on:
      manager-1: {condition: service_healthy}
      manager-2: {condition: service_healthy}
      manager-3: {condition: service_healthy}
    environment:
      KRAKEND_NODE_SEED: manager-1:7000,manager-2:7000,manager-3:7000
      KRAKEND_NODE_JOIN_SECRET_FILE: /run/secrets/join/default
      KRAKEND_NODE_API_LISTEN: 0.0.0.0:7080
      # Docker's networks. Nodes publish no port, so clients come only through the balancer.
      KRAKEND_NODE_TRUSTED_PROXIES: 172.16.0.0/12,192.168.0.0/16
    volumes: [join-secrets:/run/secrets/join:ro]
    healthcheck:
      test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1:7080/readyz"]
      interval: 2s
      start_period: 1m

  balancer:
    image: haproxy:3.4-alpine
    restart: unless-stopped
    depends_on:
      publish: {condition: service_completed_successfully}
      node: {condition: service_healthy}
    ports: ["127.0.0.1:${GATEWAY_PORT:-8080}:8080"]
    volumes: [./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro]

  # BusyBox's web server, from the node's image.
  backend:
    <<: [*node-image, *hardened]
    restart: unless-stopped
    init: true
    command: [httpd, -f, -p, "8000", -h, /srv]
    volumes: [./backend:/srv:ro]

  prometheus:
    image: prom/prometheus:v3.17.1
    restart: unless-stopped
    depends_on:
      https-ca: {condition: service_completed_successfully}
    ports: ["127.0.0.1:${PROMETHEUS_PORT:-9090}:9090"]
    volumes: [./prometheus.yml:/etc/prometheus/prometheus.yml:ro, ../monitoring/rules.yml:/etc/prometheus/rules.yml:ro, https-ca:/run/ca:ro]

volumes:
  manager-1:
  manager-2:
  manager-3:
  manager-secrets:
  join-secrets:
  https-ca:
