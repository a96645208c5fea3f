# The configuration of Prometheus in ../compose.yaml.
global:
  scrape_interval: 5s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: muster
    static_configs: &nodes
      - targets: ["muster1:7300", "muster2:7300", "muster3:7300"]
  - job_name: muster-services
    metrics_path: /metrics/services
    static_configs: *nodes
