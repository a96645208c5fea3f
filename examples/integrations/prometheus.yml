# Prometheus scrapes all instances with the tag metrics, also unhealthy ones. Both jobs find the same instances: keep one.
#
#   prometheus --config.file prometheus.yml --web.listen-address 127.0.0.1:9090

global:
  scrape_interval: 5s

scrape_configs:
  - job_name: muster
    http_sd_configs:
      - url: http://127.0.0.1:7300/v1/prometheus/targets?tag=metrics
        refresh_interval: 5s
    relabel_configs:
      - {source_labels: [__meta_muster_health], regex: maintenance, action: drop}
      - {source_labels: [__meta_muster_service], target_label: service}
      - {source_labels: [__meta_muster_id], target_label: instance}

  # A job that was written for Consul needs only another server.
  - job_name: consul
    consul_sd_configs:
      - server: 127.0.0.1:7300
        tags: [metrics]
        refresh_interval: 5s
    relabel_configs:
      - {source_labels: [__meta_consul_health], regex: maintenance, action: drop}
      - {source_labels: [__meta_consul_service], target_label: service}
      - {source_labels: [__meta_consul_service_id], target_label: instance}
