# Grafana in ../compose.yaml loads muster.json from this directory.
apiVersion: 1
providers:
  - name: muster
    type: file
    options: {path: /etc/grafana/dashboards}
