# Three members on one machine, to try Kvorum or to develop against it. In this folder:
#
#   (umask 077; printf 'KVORUM_SECRET=%s\nKVORUM_HTTP_TOKEN=%s\n' \
#     "$(openssl rand -hex 32)" "$(openssl rand -hex 32)" > .env)
#   docker compose up --build --wait
#   docker compose exec n1 kvorum status
#
# The members listen at 127.0.0.1:7101 to 7103, and other containers reach them as http://n1:7101.
# `docker compose down` keeps the data, and `docker compose down --volumes` deletes it.
name: kvorum

x-environment: &environment
  KVORUM_INITIAL_CLUSTER: n1=n1:7201,n2=n2:7201,n3=n3:7201
  KVORUM_JOIN: n1:7201,n2:7201,n3:7201
  KVORUM_LISTEN: 0.0.0.0:7201
  KVORUM_HTTP: 0.0.0.0:7101
  # For commands of `docker compose exec`.
  KVORUM_ENDPOINTS: http://127.0.0.1:7101
  KVORUM_SECRET: ${KVORUM_SECRET:?write the file .env as the head of compose.yaml shows}
  KVORUM_HTTP_TOKEN: ${KVORUM_HTTP_TOKEN:?write the file .env as the head of compose.yaml shows}

x-member: &member # Each service gets an image name of its own. The build cache makes them the same image.
  build: { context: ../.., dockerfile: ops/container/Dockerfile }
  restart: unless-stopped
  working_dir: /tmp
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  healthcheck:
    test: [CMD, node, --eval, "fetch('http://127.0.0.1:7101/readyz').then(({ ok }) => process.exit(ok ? 0 : 1))"]
    interval: 5s
    timeout: 5s
    start_period: 60s

services:
  n1:
    <<: *member
    environment: { <<: *environment, KVORUM_NAME: n1, KVORUM_HTTP_ADVERTISE: 'http://n1:7101' }
    ports: ['127.0.0.1:7101:7101']
    volumes: ['n1:/data']
  n2:
    <<: *member
    environment: { <<: *environment, KVORUM_NAME: n2, KVORUM_HTTP_ADVERTISE: 'http://n2:7101' }
    ports: ['127.0.0.1:7102:7101']
    volumes: ['n2:/data']
  n3:
    <<: *member
    environment: { <<: *environment, KVORUM_NAME: n3, KVORUM_HTTP_ADVERTISE: 'http://n3:7101' }
    ports: ['127.0.0.1:7103:7101']
    volumes: ['n3:/data']

volumes:
  n1:
  n2:
  n3:
