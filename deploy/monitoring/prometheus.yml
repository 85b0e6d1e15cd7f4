# Prometheus for a cluster: two jobs, because managers want a token and nodes must not get one.
# A token of the role viewer is enough:
#   krakend-cluster-manager token create prometheus --role viewer
# Put it into the file below, readable by Prometheus alone. Any manager may be asked; the list names all, so that one may be down.
# `krakend-ca.pem` is a copy of `https-ca.pem` in a manager's data directory, or the CA of your own certificates.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
  # The alerts link to the runbooks that this manager serves.
  #external_labels:
  #  krakend_dashboard: https://manager-1.example.org:9897

rule_files:
  - rules.yml

scrape_configs:
  - job_name: krakend-managers
    authorization:
      credentials_file: /etc/prometheus/krakend-token
    tls_config: {ca_file: /etc/prometheus/krakend-ca.pem}
    http_sd_configs:
      - &managers
        url: https://manager-1.example.org:9897/v1/discovery/prometheus?role=manager
        refresh_interval: 30s
        authorization:
          type: Bearer # the discovery of Prometheus 2.42 has no default
          credentials_file: /etc/prometheus/krakend-token
        tls_config: {ca_file: /etc/prometheus/krakend-ca.pem}
      - <<: *managers
        url: https://manager-2.example.org:9897/v1/discovery/prometheus?role=manager
      - <<: *managers
        url: https://manager-3.example.org:9897/v1/discovery/prometheus?role=manager

  # Nodes whose `api_listen` is an address that others reach (keep it inside the network: it asks for no token).
  - job_name: krakend-nodes
    http_sd_configs:
      - &nodes
        url: https://manager-1.example.org:9897/v1/discovery/prometheus?role=node
        refresh_interval: 30s
        authorization:
          type: Bearer # the discovery of Prometheus 2.42 has no default
          credentials_file: /etc/prometheus/krakend-token
        tls_config: {ca_file: /etc/prometheus/krakend-ca.pem}
      - <<: *nodes
        url: https://manager-2.example.org:9897/v1/discovery/prometheus?role=node
      - <<: *nodes
        url: https://manager-3.example.org:9897/v1/discovery/prometheus?role=node
