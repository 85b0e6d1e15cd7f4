global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - rules.yml

scrape_configs:
  - job_name: krakend-managers
    scheme: https
    tls_config: {ca_file: /run/ca/https-ca.pem}
    static_configs:
      - targets: ["manager-1:9897", "manager-2:9897", "manager-3:9897"]

  - job_name: krakend-nodes
    dns_sd_configs:
      - names: [node]
        type: A
        port: 7080
        refresh_interval: 5s
