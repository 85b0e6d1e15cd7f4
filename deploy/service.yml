# /etc/krakend/service.yml: the settings of krakend-node, key by key.
#
# Each key is also a flag of the program (seed: --seed) and a variable (KRAKEND_NODE_SEED); a flag wins over a variable, a
# variable over this file. A key that the program does not know ends it with exit code 78, and it names the one that was
# probably meant; `krakend-node --check-settings` says all that is wrong without starting anything. An empty value or variable
# is not set. What is commented out shows the default, or an example where there is none. Changes count from the next start on.

# A manager's address (7000/tcp), as host:port: this one line makes the node join the cluster. A list names several:
#   seed: [manager-1.example.org:7000, manager-2.example.org:7000]
# Names are resolved anew at each attempt. One that answers is enough: from it the node learns all others, also those that
# come later. Without the line the node stands alone and needs `config`.
seed: 192.168.1.100:7000

# The join token, from `krakend-cluster-manager token create-join`; mode 0600, or 0440 where a group hands it over (systemd's
# credentials, Kubernetes' fsGroup). It is read only to enrol, once, and may be removed afterwards. The token itself never
# belongs into this file; KRAKEND_NODE_JOIN_TOKEN may hold it instead.
#join_token_file: /etc/krakend/join-token

# In place of a token: the fleet's join secret, which the managers have in their own `join_secret_file`. It has no expiry and no
# use count. KRAKEND_NODE_JOIN_SECRET may hold it instead.
#join_secret_file: /etc/krakend/join-secret

# For pods and other machines that do not come back: the node frees its seat when it stops, and soon leaves the lists.
#ephemeral: false

# Identity, lease, last good configuration, waiting statistics. It must survive a reboot, and belongs to one machine: a
# copy on another one is noticed, and does not get the original's seat.
#data_dir: /var/lib/krakend-node

# What people see; the id does not depend on it. Default: the host's name.
#name: gateway-1

# Rollouts choose their canaries by these (`each:zone`), and people find nodes by them. At most 32. A key has letters, digits and
# `_ - . /`, a value anything printable but a comma and `=`; each at most 63 characters. As flag or variable: zone=ams,rack=r12
#labels: {zone: ams, rack: r12}

# Values for ${NAME} in versions that were published with variables, and a directory with one file for each ${secret:NAME}
# (default: systemd's credentials directory). The environment is read after both.
#variables: {ORDERS_HOST: "http://orders.internal:8000"}
#secrets_dir: /etc/krakend/secrets

# Gossip, UDP. Managers and nodes must reach each other here, all to all.
#gossip_listen: 0.0.0.0:7000

# Where others reach it, when that is not the address that this machine has towards the managers (NAT, containers).
#gossip_advertise: gateway-1.example.org:7000

# `auto` takes a real KrakenD where there is one, else the engine inside the program; `krakend` and `embedded` insist.
# Only `auto` follows when the fleet changes its engine, and then keeps that one.
#gateway: auto

# The krakend program. Default: the one on the PATH.
#krakend_bin: /usr/bin/krakend

# The gateway's public address, whatever the configuration says. Default: its `listen_ip` and `port`, or port 8080 on every
# IPv4 and IPv6 address; a new version that names others is served there without a restart.
#listen: 0.0.0.0:8080

# A configuration to serve until the fleet has a version; alone, the one to serve. JSON, YAML, TOML, or with FC_ENABLE a template.
#config: /etc/krakend/krakend.json

# An ephemeral node serves `config` only after a manager has said that the fleet has no version, because a file in an image may be
# outdated. With this it serves the file from its start.
#config_fallback: false

# /livez, /readyz, /metrics (Prometheus), /v1/status and /v1/members. They change nothing and ask for no token: keep them
# on loopback, or let a firewall decide who may read them. `krakend-node status` and `members` ask here.
#api_listen: 127.0.0.1:7080

# Where balancers ask whether this node takes traffic: HAProxy's agent-check, one line of TCP (`ready up`, `drain up`,
# `... down`). It tells nothing else and changes nothing. Default: nobody is answered.
#agent_check: 0.0.0.0:8090

# Seconds from one statistics sample to the next. Must divide a minute.
#sample_period_s: 10

# Seconds for which the node reports not ready after SIGTERM, keeps serving, and asks clients to reconnect. Balancers and
# Kubernetes need some to stop sending new connections.
#shutdown_delay_s: 0

# Seconds that open requests have to end when the node stops. systemd's TimeoutStopSec must be at least 30 s longer.
#shutdown_grace_s: 30

# Client connections that are served at once. Further clients get 503; health checks are still served.
#max_connections: 10000

# The largest request or response body that the embedded gateway buffers. Streamed bodies have no limit.
#max_body_bytes: 67108864

# Memory for the buffers of all requests; beyond it they get 503. Default: this, or a third of a container's memory if that is less.
#max_buffer_bytes: 536870912

# Seconds for which a client may read nothing of its response, or send nothing of its body.
#send_timeout_s: 60

# Addresses or networks of the load balancers that speak the PROXY protocol. Default: none.
#proxy_protocol_from: [10.0.0.0/24]

# The longest pause between two attempts to join, in seconds. Attempts are spread at random below it.
#retry_max_s: 5

# `text` as KrakenD's, or `json`, one object a line.
#log_format: text

# `error`, `warn`, `info`, `debug`, KrakenD's names for them (`WARNING`, `CRITICAL`), or a list such as `warn,krakend_node=debug`.
#log_level: info
