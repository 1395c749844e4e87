# Three clouds of one node each, on one engine. docs/start/compose.md explains it.
#
#   docker compose up -d
#   docker compose run --rm tercet status
#
# The volume `cluster` is the cluster folder, with the root keys. Each node has its own volume, and never sees that one.

x-image: &image
  image: ${TERCET_IMAGE:-tercet}
  # No image is published, so a registry could only offer somebody else's.
  pull_policy: never

x-node: &node
  <<: *image
  depends_on:
    create:
      condition: service_completed_successfully
  restart: unless-stopped
  # Time to finish requests and flush the state.
  stop_grace_period: 60s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  aws-1:
    <<: *node
    command: run --config cluster.toml --node aws-1
    volumes: ["aws-1:/etc/tercet"]
  azure-1:
    <<: *node
    command: run --config cluster.toml --node azure-1
    volumes: ["azure-1:/etc/tercet"]
  gcp-1:
    <<: *node
    command: run --config cluster.toml --node gcp-1
    volumes: ["gcp-1:/etc/tercet"]

  # Creates the cluster on the first start, and gives each node its files if its volume is empty.
  create:
    <<: *image
    user: root
    network_mode: none
    entrypoint: [sh, /setup/create]
    volumes: ["./:/setup:ro", "cluster:/etc/tercet", "aws-1:/volumes/aws-1", "azure-1:/volumes/azure-1", "gcp-1:/volumes/gcp-1"]

  # Creates the first administrator and the tenant `default`, once.
  administrator:
    <<: *image
    depends_on: [aws-1, azure-1, gcp-1]
    environment: &context
      TERCET_CONTEXT: /etc/tercet/context.toml
    entrypoint: [sh, /setup/administrator]
    volumes: ["./:/setup:ro", "cluster:/etc/tercet"]

  # The command line. `up` does not start it.
  tercet:
    <<: *image
    profiles: [tools]
    environment: *context
    entrypoint: [tercet]
    volumes: ["cluster:/etc/tercet"]

volumes:
  cluster:
  aws-1:
  azure-1:
  gcp-1:
