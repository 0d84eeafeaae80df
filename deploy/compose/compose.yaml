# Three nodes on one machine, each with its own container and volume. Load the image first (docs/guides/install.md).
#
#   openssl rand -hex 32 > root-secret-key
#   docker compose up -d one
#   until docker compose exec -T one stator join-secret > join-secret; do sleep 1; done
#   docker compose up -d
#   docker compose exec one stator status
#
# Clients connect to ports 8001, 8002 and 8003 with the access key STTRCOMPOSEROOT00001 and the secret in
# root-secret-key. Both secret files must be readable by the containers' user (UID 8000), so protect them with the
# permissions of this directory.

x-node: &node
  image: stator:0.1.0
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 60s
  ulimits:
    nofile: 65536
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  read_only: true
  tmpfs: [/tmp]
  secrets: [root-secret-key]
  environment: &environment
    STATOR_MEMORY: 1GiB
    # Containers cannot create namespaces, so functions run only if this is set to best-effort. docs/guides/install.md
    # describes the isolation that is lost.
    STATOR_FUNCTIONS_SANDBOX: required
    # Plain HTTP is safe here: ports are published only on loopback, and the container network is private.
    STATOR_INSECURE_HTTP: "true"
    STATOR_ROOT_ACCESS_KEY: STTRCOMPOSEROOT00001
    STATOR_ROOT_SECRET_KEY_FILE: /run/secrets/root-secret-key

x-joining: &joining
  <<: *node
  secrets: [root-secret-key, join-secret]

services:
  one:
    <<: *node
    hostname: one
    volumes: ["one:/data"]
    ports: ["127.0.0.1:8001:8000"]
    environment:
      <<: *environment
      STATOR_ZONE: one

  two:
    <<: *joining
    hostname: two
    volumes: ["two:/data"]
    ports: ["127.0.0.1:8002:8000"]
    environment: &two
      <<: *environment
      STATOR_ZONE: two
      STATOR_JOIN: one:8100
      STATOR_JOIN_SECRET_FILE: /run/secrets/join-secret

  three:
    <<: *joining
    hostname: three
    volumes: ["three:/data"]
    ports: ["127.0.0.1:8003:8000"]
    environment:
      <<: *two
      STATOR_ZONE: three

secrets:
  root-secret-key:
    file: ./root-secret-key
  join-secret:
    file: ./join-secret

volumes:
  one:
  two:
  three:
