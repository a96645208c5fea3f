# /etc/prometheus/prometheus.yml on app3
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [/usr/share/muster/alerts.yml]
scrape_configs:
  - job_name: muster
    scheme: https
    tls_config: &tls {ca_file: /etc/muster/ca.crt}
    authorization: &token {credentials_file: /etc/muster/prometheus.token}
    static_configs: &nodes
      - targets: ["10.0.0.1:7300", "10.0.0.2:7300", "10.0.0.3:7300"]
  - job_name: muster-services
    metrics_path: /metrics/services
    scheme: https
    tls_config: *tls
    authorization: *token
    static_configs: *nodes
