# Three instances on one host, each with its own volume. Clients connect to ports 8080 to 8082:
#
#   devts keygen cluster.keys
#   docker compose up --build --detach
#   docker compose exec store-0 devts init store-0:2233
#
# The last command creates the cluster, and the containers are not healthy before it. Run it by hand, and only at the
# first start. As a hook or a service, it would also create an empty cluster when the volumes are missing.
name: store
x-store: &store
  image: store:1
  pull_policy: never # `store-0` builds the image
  environment:
    DEVTS_SEEDS: store-0:2233,store-1:2233,store-2:2233
    DEVTS_EXPECT: "3"
    DEVTS_CLUSTER: store
    DEVTS_KEY_FILE: /run/secrets/cluster.keys
    DEVTS_DATA: /var/lib/store
  secrets:
    - cluster.keys
  user: "${STORE_USER:-1000}" # must be the owner of cluster.keys, which no other user can read: see `id -u`
  restart: unless-stopped # also restarts the container after a reboot
  stop_grace_period: 30s # enough for jobs with the default grace period of 20 s
  healthcheck: # requests `/ready` with bash, because the image has no curl
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/8080 && printf 'GET /ready HTTP/1.0\r\n\r\n' >&3 && grep -q '^HTTP/1.. 200' <&3
    interval: 5s
    timeout: 2s
    start_period: 60s
services:
  store-0:
    <<: *store
    build:
      context: ../..
      dockerfile: examples/deploy/Dockerfile
    ports: ["8080:8080"]
    volumes: ["data-0:/var/lib/store"]
  store-1:
    <<: *store
    ports: ["8081:8080"]
    volumes: ["data-1:/var/lib/store"]
  store-2:
    <<: *store
    ports: ["8082:8080"]
    volumes: ["data-2:/var/lib/store"]
volumes:
  data-0:
  data-1:
  data-2:
secrets:
  cluster.keys:
    file: cluster.keys
