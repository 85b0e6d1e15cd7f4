# /etc/krakend/cluster-manager.yml: the settings of krakend-cluster-manager.
#
# Nothing has to be set: a manager alone is a group of one. Those that are set most often are below, with an example or the default;
# `krakend-cluster-manager --help` has all. Each key is also a flag (data_dir: --data-dir) and a variable (KRAKEND_CM_DATA_DIR); a
# flag wins over a variable, a variable over this file. `krakend-cluster-manager --check-settings` says what is wrong without
# starting anything. Changes count from the next start on.

# Three managers form one group: the same list and the same secret on each (`openssl rand -hex 32`), readable only by
# krakend-manager. One that has run before has a group of its own, and does not start with these lines. If nothing of that group is wanted:
#   systemctl stop krakend-cluster-manager
#   find /var/lib/krakend-cluster-manager -mindepth 1 -delete
#   systemctl start krakend-cluster-manager
#peers: [manager-1.example.org:7001, manager-2.example.org:7001, manager-3.example.org:7001]
#bootstrap_expect: 3
#secret_file: /etc/krakend/group-secret

# Under which host or address nodes and other managers reach this one. Default: the host's name.
#advertise: manager-1.example.org

# The address on which all ports listen.
#listen: 0.0.0.0

# Your own certificate for the dashboard and API. Default: one that the group signs.
#https_certificate_file: /etc/krakend/tls/fullchain.pem
#https_key_file: /etc/krakend/tls/key.pem

# Group, configurations, statistics, keys. It must survive a reboot.
#data_dir: /var/lib/krakend-cluster-manager

# `error`, `warn`, `info`, `debug`, `trace`, or a list such as `warn,krakend_cluster_manager=debug`.
#log_level: info
