# Adds TLS, tokens and the CA for services to compose.yaml. docs/guides/compose.md says how to make the files in pki.
#
#   docker compose -f deploy/compose.yaml -f deploy/compose.secure.yaml up --wait
x-node: &node
  environment:
    MUSTER_INSECURE: "false"
    # The health check has no token. It may list the public services, and DNS answers for them.
    MUSTER_PUBLIC: public-*
  healthcheck:
    test: [CMD, /usr/local/bin/muster, services, --consistent, --timeout=3s, --ca-file=/etc/muster/tls/ca.crt]

# Each directory has ca.crt, tls.crt, tls.key, gossip.keys, services.crt and services.key.
services:
  muster1:
    <<: *node
    command: server --advertise-http muster1:7300 --peer-addr muster1:7301 --gossip-addr muster1:7302 --tls-dir /etc/muster/tls
    volumes: [../pki/muster1:/etc/muster/tls:ro]
  muster2:
    <<: *node
    command: server --advertise-http muster2:7300 --peer-addr muster2:7301 --gossip-addr muster2:7302 --tls-dir /etc/muster/tls
    volumes: [../pki/muster2:/etc/muster/tls:ro]
  muster3:
    <<: *node
    command: server --advertise-http muster3:7300 --peer-addr muster3:7301 --gossip-addr muster3:7302 --tls-dir /etc/muster/tls
    volumes: [../pki/muster3:/etc/muster/tls:ro]
  sync:
    environment:
      MUSTER_CA_FILE: /etc/muster/ca.crt
      MUSTER_TOKEN: ${MUSTER_SYNC_TOKEN:-}
    volumes: [../pki/operator/ca.crt:/etc/muster/ca.crt:ro]
