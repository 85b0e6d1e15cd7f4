# /etc/krakend/service.yml: the settings of krakend-node, key by key.
#
# Each key is also a flag of the program (seed: --seed) and a variable (KRAKEND_NODE_SEED); a flag wins over a variable, a
# variable over this file. An unknown key causes exit code 78 and a suggestion for the
# intended one; `krakend-node --check-settings` reports every error without starting anything. An empty value or variable counts
# as unset. Commented-out lines show the default, or an example where there is none. Changes take effect at the next start.

# A manager's address (7000/tcp), as host:port: this one line makes the node join the cluster. A list names several:
#   seed: [manager-1.example.org:7000, manager-2.example.org:7000]
# Names are resolved on each attempt. One reachable manager is enough: the node discovers the others from it, including those
# added later. Without this line the node runs standalone and needs `config`.
seed: 192.168.1.100:7000

# The join token, from `krakend-cluster-manager token create-join`; mode 0600, or 0440 for access through a group (systemd's
# credentials, Kubernetes' fsGroup). It is read only to enrol, once, and may be removed afterwards. The token itself never
# belongs in this file; KRAKEND_NODE_JOIN_TOKEN may hold it instead.
#join_token_file: /etc/krakend/join-token

# In place of a token: the fleet's join secret, which the managers have in their own `join_secret_file`. It has no expiry and no
# use count. KRAKEND_NODE_JOIN_SECRET may hold it instead.
#join_secret_file: /etc/krakend/join-secret

# For pods and other machines that do not come back: the node frees its seat when it stops, and is soon unlisted.
#ephemeral: false

# Identity, lease, last good configuration, unsent statistics. It must survive a reboot, and belongs to one machine: a
# copy on another one is detected, and does not get the original's seat.
#data_dir: /var/lib/krakend-node

# The display name; the id does not depend on it. Default: the host's name.
#name: gateway-1

# Rollouts choose their canaries by these (`each:zone`), and people find nodes by them. At most 32. A key has letters, digits and
# `_ - . /`, a value anything printable but a comma and `=`; each at most 63 characters. As flag or variable: zone=ams,rack=r12
#labels: {zone: ams, rack: r12}

# Values for ${NAME} in versions that were published with variables, and a directory with one file for each ${secret:NAME}
# (default: systemd's credentials directory). The environment is read after both.
#variables: {ORDERS_HOST: "http://orders.internal:8000"}
#secrets_dir: /etc/krakend/secrets

# A proxy for all connections to managers: http:// for CONNECT, or socks5://.
#manager_proxy: http://proxy.example.org:3128

# Turn gossip off where UDP does not pass between this node and the managers.
#gossip: true

# Gossip, UDP. Managers and nodes must reach each other here, all to all.
#gossip_listen: 0.0.0.0:7000

# The gossip address to advertise, if it differs from this machine's address towards the managers (NAT, containers).
#gossip_advertise: gateway-1.example.org:7000

# The rate limits that a fleet shares, UDP. Its nodes must reach each other here.
#limits_listen: 0.0.0.0:7002

# `auto` uses a real KrakenD if installed, else the embedded gateway; `krakend` and `embedded` force one.
# Only `auto` follows when the fleet changes its engine, and then keeps that one.
#gateway: auto

# The krakend program. Default: the one on the PATH.
#krakend_bin: /usr/bin/krakend

# The gateway's public address, overriding the configuration. Default: its `listen_ip` and `port`, or port 8080 on every
# IPv4 and IPv6 address; a new version that names others is served there without a restart.
#listen: 0.0.0.0:8080

# A configuration to serve until the fleet has a version; standalone, the only one. JSON, YAML, TOML, or with FC_ENABLE a template.
#config: /etc/krakend/krakend.json

# An ephemeral node serves `config` only after a manager has confirmed that the fleet has no version, because a file in an image may be
# outdated. With this it serves the file from its start.
#config_fallback: false

# /livez, /readyz, /metrics (Prometheus), /v1/status and /v1/members. They are read-only and unauthenticated: keep them
# on loopback, or behind a firewall. `krakend-node status` and `members` use this address.
#api_listen: 127.0.0.1:7080

# Where balancers ask whether this node takes traffic: HAProxy's agent-check, one line of TCP (`ready up`, `drain up`,
# `... down`). It is read-only and reveals nothing else. Default: disabled.
#agent_check: 0.0.0.0:8090

# Seconds from one statistics sample to the next. Must divide a minute.
#sample_period_s: 10

# Seconds for which the node reports not ready before it stops, keeps serving, and asks clients to reconnect. Balancers and
# Kubernetes need time to stop sending new connections. Without a seed, the default is 0.
#shutdown_delay_s: 5

# Seconds that open requests get to finish when the node stops. systemd's TimeoutStopSec must be 25 s longer than both together.
#shutdown_grace_s: 30

# Threads that serve requests. Default: one for each CPU core that the process may use.
#threads: 4

# Client connections that are served at once. Further clients get 503; health checks are still served.
#max_connections: 10000

# The largest request or response body that the embedded gateway buffers. Streamed bodies have no limit.
#max_body_bytes: 67108864

# Memory for the buffers of all requests; beyond it they get 503. Default: this, or a third of a container's memory if that is less.
#max_buffer_bytes: 536870912

# Memory for all caches of the embedded gateway together. Default: a sixth of a container's memory; elsewhere each cache has only its own limit.
#max_cache_bytes: 268435456

# Seconds for which a client may read nothing of its response, or send nothing of its body.
#send_timeout_s: 60

# Seconds for which the embedded gateway uses a backend's last known addresses while DNS is down.
#dns_max_stale_s: 86400

# Detail of the samples of failed and slow requests: full, routes (no paths or client addresses), or off.
#request_samples: full

# Milliseconds from which a successful request is sampled as slow.
#slow_request_ms: 1000

# The proxies that may name a client's address in X-Forwarded-For, or `none` if clients connect directly. A limit or filter by
# address needs this, or the configuration's `router.trusted_proxies`, which takes precedence.
#trusted_proxies: [10.0.0.0/24]

# Addresses or networks of the load balancers that speak the PROXY protocol. Default: none.
#proxy_protocol_from: [10.0.0.0/24]

# The maximum backoff between attempts to join, in seconds. Each delay is random, up to this value.
#retry_max_s: 5

# `text` as KrakenD's, or `json`, one object a line.
#log_format: text

# `error`, `warn`, `info`, `debug`, KrakenD's names for them (`WARNING`, `CRITICAL`), or a list such as `warn,krakend_node=debug`.
#log_level: info
