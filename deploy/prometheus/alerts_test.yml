# Tests of the rules whose expressions are not simple comparisons: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: writes fail for changing reasons
    interval: 15s
    input_series:
      - {series: 'muster_leader{job="muster", instance="n1"}', values: 1x4}
      - {series: 'muster_writes_available{job="muster", instance="n2", reason="no_leader"}', values: 0 stale 0 stale 0}
      - {series: 'muster_writes_available{job="muster", instance="n2", reason="timeout"}', values: _ 0 stale 0 stale}
    alert_rule_test:
      - {alertname: MusterWritesFail, eval_time: 15s, exp_alerts: []}
      - alertname: MusterWritesFail
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: muster, instance: n2}
            exp_annotations: {summary: Writes fail. Run 'muster cluster' on any node.}

  - name: all nodes are down
    interval: 15s
    input_series:
      - {series: 'up{job="muster", instance="n1"}', values: 0x4}
    alert_rule_test:
      - alertname: MusterWritesFail
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: Writes fail. Run 'muster cluster' on any node.}

  - name: a node restarts, and later there are four elections
    interval: 1m
    input_series:
      - {series: 'muster_elections_total{job="muster", instance="n1"}', values: 20x63 21 22 23 24}
      - {series: 'muster_elections_total{job="muster", instance="n2"}', values: 20x60 1 1 1 2 3 4 5}
    alert_rule_test:
      - {alertname: MusterManyElections, eval_time: 66m, exp_alerts: []}
      - alertname: MusterManyElections
        eval_time: 67m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: The leader changes often. Run 'muster cluster events --since 1h'.}

  - name: one commit in ten is slow
    interval: 1m
    input_series:
      - {series: 'muster_raft_commit_duration_seconds_bucket{job="muster", le="0.25"}', values: 0+90x15}
      - {series: 'muster_raft_commit_duration_seconds_bucket{job="muster", le="0.5"}', values: 0+100x15}
      - {series: 'muster_raft_commit_duration_seconds_bucket{job="muster", le="+Inf"}', values: 0+100x15}
    alert_rule_test:
      - alertname: MusterSlowCommits
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: Writes are slow. Check the disks of the nodes and the network between them.}

  - name: a proxy fails one call in ten to payments, one in a hundred to orders, and all to unknown names
    interval: 1m
    input_series:
      - {series: 'muster_proxy_requests_total{service="payments", code="200"}', values: 0+90x10}
      - {series: 'muster_proxy_requests_total{service="payments", code="503"}', values: 0+10x10}
      - {series: 'muster_proxy_errors_total{service="payments", type="destination_unavailable"}', values: 0+10x10}
      - {series: 'muster_proxy_requests_total{service="orders", code="200"}', values: 0+99x10}
      - {series: 'muster_proxy_requests_total{service="orders", code="502"}', values: 0+1x10}
      - {series: 'muster_proxy_errors_total{service="orders", type="connection_refused"}', values: 0+1x10}
      - {series: 'muster_proxy_requests_total{code="503"}', values: 0+10x10}
      - {series: 'muster_proxy_errors_total{type="destination_not_found"}', values: 0+10x10}
    alert_rule_test:
      - alertname: MusterProxyCallsFail
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, service: payments}
            exp_annotations: {summary: Proxies get no response from payments. Run 'muster why payments'.}

  - name: one of two proxies has lost the registry
    interval: 1m
    input_series:
      - {series: 'muster_proxy_cache_age_seconds{instance="alone"}', values: 0+60x10}
      - {series: 'muster_proxy_cache_age_seconds{instance="connected"}', values: 3x10}
    alert_rule_test:
      - alertname: MusterProxyCacheOld
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, instance: alone}
            exp_annotations: {summary: The proxy alone can't reach the registry. It still calls the instances that it knows.}
