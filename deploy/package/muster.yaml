# Settings of the node that muster.service runs. The keys are the flags that `muster server --help` lists.
# The node reads this file at its start. To check it: sudo muster server --config /etc/muster/muster.yaml --check
#
# As installed, the node forms a cluster of one, and listens only on 127.0.0.1.

data-dir: /var/lib/muster

# For a cluster of three machines, `muster tls init` writes this file and the certificates. Copy them here before the first start.
# With certificates from elsewhere, set these:
#node-id: n1
# With services.crt and services.key in this directory, the node also issues certificates to services.
#tls-dir: /etc/muster
#http-addr: 10.0.0.1:7300
#peer-addr: 10.0.0.1:7301
#gossip-addr: 10.0.0.1:7302
#join: [10.0.0.1:7302, 10.0.0.2:7302, 10.0.0.3:7302]
#bootstrap-expect: 3

# DNS, for names such as payments.service.muster. A query has no token, so a secure node answers only for the public services.
#dns-addr: 10.0.0.1:7303
#public: ["*"]
