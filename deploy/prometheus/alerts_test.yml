# Tests of the rules whose expressions are not simple comparisons: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: writes fail for changing reasons
    interval: 15s
    input_series:
      - {series: 'muster_is_leader{job="muster", instance="n1"}', values: 1x4}
      - {series: 'muster_writes_available{job="muster", instance="n2", reason="no_leader"}', values: 0 stale 0 stale 0}
      - {series: 'muster_writes_available{job="muster", instance="n2", reason="timeout"}', values: _ 0 stale 0 stale}
    alert_rule_test:
      - {alertname: MusterWritesFailing, eval_time: 15s, exp_alerts: []}
      - alertname: MusterWritesFailing
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: muster, instance: n2}
            exp_annotations: {summary: Writes are failing. Run 'muster cluster' on any node.}

  - name: all nodes are down
    interval: 15s
    input_series:
      - {series: 'up{job="muster", instance="n1"}', values: 0x4}
    alert_rule_test:
      - alertname: MusterWritesFailing
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: Writes are failing. Run 'muster cluster' on any node.}

  - name: a node restarts, and later there are four elections
    interval: 1m
    input_series:
      - {series: 'muster_elections_total{job="muster", instance="n1"}', values: 20x63 21 22 23 24}
      - {series: 'muster_elections_total{job="muster", instance="n2"}', values: 20x60 1 1 1 2 3 4 5}
    alert_rule_test:
      - {alertname: MusterFrequentElections, eval_time: 66m, exp_alerts: []}
      - alertname: MusterFrequentElections
        eval_time: 67m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: Leader elections are unusually frequent. Run 'muster cluster events --since 1h'.}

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
            exp_annotations: {summary: Writes are slow. Check disk latency and the network between the nodes.}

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
      - alertname: MusterProxyHighErrorRate
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, service: payments}
            exp_annotations: {summary: Proxies are failing to get a response for over 5% of calls to payments. Run 'muster why payments'.}

  - name: one of two proxies has lost the registry
    interval: 1m
    input_series:
      - {series: 'muster_proxy_cache_age_seconds{instance="alone"}', values: 0+60x10}
      - {series: 'muster_proxy_cache_age_seconds{instance="connected"}', values: 3x10}
    alert_rule_test:
      - alertname: MusterProxyCacheStale
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, instance: alone}
            exp_annotations: {summary: The proxy alone cannot reach the registry and is routing to cached instances.}

  - name: a service is down in one of two clusters while n3 is cut off, one is in maintenance, and one is deregistered
    interval: 1m
    input_series:
      - {series: 'muster_service_condition{job="muster-services", instance="n1", service="web", condition="down"}', values: _ 1 1 1 stale}
      - {series: 'muster_service_condition{job="muster-services", instance="n1", service="web", condition="working"}', values: 1 stale _ _ 1}
      - {series: 'muster_service_condition{job="muster-services", instance="n3", service="web", condition="working"}', values: 1 stale}
      - {series: 'muster_service_condition{job="eu-services", instance="m1", service="web", condition="working"}', values: 1x4}
      - {series: 'muster_service_condition{job="muster-services", instance="n1", service="db", condition="maintenance"}', values: 1x4}
      - {series: 'muster_service_instances{job="muster-services", instance="n1", service="web", status="healthy"}', values: 2 0 0 0 2}
      - {series: 'muster_service_instances{job="muster-services", instance="n1", service="db", status="healthy"}', values: 0x4}
      - {series: 'muster_service_instances{job="muster-services", instance="n1", service="old", status="healthy"}', values: 0x4}
      - {series: 'up{job="muster-services", instance="n1"}', values: 1x4}
      - {series: 'up{job="muster-services", instance="n3"}', values: 1 0x3}
    alert_rule_test:
      - {alertname: MusterServiceDown, eval_time: 1m45s, exp_alerts: []}
      - alertname: MusterServiceDown
        eval_time: 2m
        exp_alerts: &down
          - exp_labels: {severity: critical, job: muster-services, service: web}
            exp_annotations: {summary: "web is down. Run 'muster why web'."}
      - {alertname: MusterServiceDown, eval_time: 4m, exp_alerts: []}
      - alertname: MusterServiceGone
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: muster-services, service: old}
            exp_annotations: {summary: "old has no instances left. If that is unexpected, run 'muster why old'."}
      - {alertname: MusterNodeNotReady, eval_time: 4m, exp_alerts: []}

  - name: alerts keep firing while no node responds, and end when the service is retired
    interval: 1m
    input_series:
      - {series: 'muster_service_condition{job="muster-services", instance="n1", service="web", condition="down"}', values: 1x4 stale _ _ _ 1 stale}
      - {series: 'muster_service_calls_per_second{job="muster-services", instance="n1", service="web"}', values: 5x4 stale _ _ _ 5 stale}
      - {series: 'muster_service_failed_calls_per_second{job="muster-services", instance="n1", service="web"}', values: 5x4 stale _ _ _ 5 stale}
      - {series: 'up{job="muster-services", instance="n1"}', values: 1x4 0x3 1x3}
    alert_rule_test:
      - {alertname: MusterServiceDown, eval_time: 8m, exp_alerts: *down}
      - {alertname: MusterServiceDown, eval_time: 9m, exp_alerts: *down}
      - {alertname: MusterServiceDown, eval_time: 10m, exp_alerts: []}
      - alertname: MusterServiceHighErrorRate
        eval_time: 8m
        exp_alerts: &failing
          - exp_labels: {severity: critical, job: muster-services, service: web}
            exp_annotations: {summary: "At least 1% of calls to web are failing. Run 'muster calls web'."}
      - {alertname: MusterServiceHighErrorRate, eval_time: 9m, exp_alerts: *failing}
      - {alertname: MusterServiceHighErrorRate, eval_time: 12m, exp_alerts: []}

  - name: no alert begins while no node responds
    interval: 1m
    input_series:
      - {series: 'muster_service_condition{job="muster-services", instance="n1", service="web", condition="down"}', values: 1 stale}
      - {series: 'muster_service_calls_per_second{job="muster-services", instance="n1", service="web"}', values: 5 stale}
      - {series: 'muster_service_failed_calls_per_second{job="muster-services", instance="n1", service="web"}', values: 5 stale}
      - {series: 'up{job="muster-services", instance="n1"}', values: 1 0x4}
    alert_rule_test:
      - {alertname: MusterServiceDown, eval_time: 4m, exp_alerts: []}
      - {alertname: MusterServiceHighErrorRate, eval_time: 4m, exp_alerts: []}

  - name: calls fail, their reports are lost with a node, and later few calls fail
    interval: 1m
    input_series:
      - {series: 'muster_service_calls_per_second{job="muster-services", instance="n1", service="web"}', values: 100x4 stale 100x4}
      - {series: 'muster_service_failed_calls_per_second{job="muster-services", instance="n1", service="web"}', values: 2x4 stale 2 0.5x3}
      - {series: 'muster_service_calls_per_second{job="muster-services", instance="n2", service="web"}', values: 100x4 stale}
      - {series: 'muster_service_failed_calls_per_second{job="muster-services", instance="n2", service="web"}', values: 2x4 stale}
      - {series: 'up{job="muster-services", instance="n1"}', values: 1x10}
    alert_rule_test:
      - {alertname: MusterServiceHighErrorRate, eval_time: 4m, exp_alerts: *failing}
      - {alertname: MusterServiceHighErrorRate, eval_time: 5m30s, exp_alerts: *failing}
      - {alertname: MusterServiceHighErrorRate, eval_time: 6m, exp_alerts: *failing}
      - {alertname: MusterServiceHighErrorRate, eval_time: 9m, exp_alerts: []}

  - name: a node that lacks most reports sees only failed calls
    interval: 1m
    input_series:
      - {series: 'muster_service_calls_per_second{job="muster-services", instance="n1", service="web"}', values: 200x4}
      - {series: 'muster_service_failed_calls_per_second{job="muster-services", instance="n1", service="web"}', values: 1x4}
      - {series: 'muster_service_calls_per_second{job="muster-services", instance="n2", service="web"}', values: 1x4}
      - {series: 'muster_service_failed_calls_per_second{job="muster-services", instance="n2", service="web"}', values: 1x4}
    alert_rule_test:
      - {alertname: MusterServiceHighErrorRate, eval_time: 4m, exp_alerts: []}

  - name: the only call of a quiet service fails, in a large registry
    interval: 1m
    input_series:
      - {series: 'muster_service_calls_per_second{job="muster-services", instance="n1", service="web"}', values: 0.2 0.2 0.015 0.008 0.005 stale}
      - {series: 'muster_service_failed_calls_per_second{job="muster-services", instance="n1", service="web"}', values: 0.2 0.2 0.015 0.008 0.005 stale}
      - {series: 'up{job="muster-services", instance="n1"}', values: 1x4}
    alert_rule_test:
      - {alertname: MusterServiceHighErrorRate, eval_time: 2m45s, exp_alerts: []}
      - {alertname: MusterServiceHighErrorRate, eval_time: 3m, exp_alerts: []}

  - name: the registry is empty, then its services are scraped, and then they are not
    interval: 1m
    input_series:
      - {series: 'muster_registry_services{job="muster", instance="n1"}', values: 0x6 1x13}
      - {series: 'muster_service_instances{job="muster-services", instance="n1", service="web", status="healthy"}', values: _x7 1x6 stale}
    alert_rule_test:
      - {alertname: MusterServiceMetricsMissing, eval_time: 6m, exp_alerts: []}
      - {alertname: MusterServiceMetricsMissing, eval_time: 13m, exp_alerts: []}
      - alertname: MusterServiceMetricsMissing
        eval_time: 19m
        exp_alerts:
          - exp_labels: {severity: warning, job: muster-services}
            exp_annotations: {summary: "Service metrics are missing, so service alerts cannot fire. Check that the muster-services scrape job is working and that its token has read access."}

  - name: both CAs expire in 90 days and 10 minutes
    interval: 1m
    input_series:
      - {series: 'muster_certificate_expiry_time_seconds{job="muster", instance="n1", certificate="ca"}', values: 7776600x11}
      - {series: 'muster_certificate_expiry_time_seconds{job="muster", instance="n2", certificate="ca"}', values: 7776600x11}
      - {series: 'muster_services_ca_expiry_time_seconds{job="muster", instance="n1"}', values: 7776600x11}
      - {series: 'muster_services_ca_expiry_time_seconds{job="muster", instance="n2"}', values: 7776600x11}
    alert_rule_test:
      - {alertname: MusterCAExpiring, eval_time: 9m, exp_alerts: []}
      - {alertname: MusterServicesCAExpiring, eval_time: 9m, exp_alerts: []}
      - alertname: MusterCAExpiring
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The CA expires in less than 90 days. Once it expires, the cluster will stop working. To rotate it, see docs/guides/rotation.md."}
      - alertname: MusterServicesCAExpiring
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The services CA expires in less than 90 days. Once it expires, mTLS will fail. To rotate it, see docs/guides/mutual-tls.md."}

  - name: the certificate of n1 ends with the CA, and that of n2 before it
    interval: 1m
    input_series:
      - {series: 'muster_certificate_expiry_time_seconds{job="muster", instance="n1", certificate="ca"}', values: 9000x1}
      - {series: 'muster_certificate_expiry_time_seconds{job="muster", instance="n1", certificate="node"}', values: 9000x1}
      - {series: 'muster_certificate_expiry_time_seconds{job="muster", instance="n2", certificate="ca"}', values: 9000x1}
      - {series: 'muster_certificate_expiry_time_seconds{job="muster", instance="n2", certificate="node"}', values: 8000x1}
    alert_rule_test:
      - alertname: MusterCertificateExpiring
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, instance: n2}
            exp_annotations: {summary: "The certificate of n2 expires within 14 days. Renew it with 'muster tls issue'."}

  - name: the CA for services is missing on one node, then the same, and then different
    interval: 1m
    input_series:
      - {series: 'muster_ready{job="muster", instance="n1"}', values: 1x45}
      - {series: 'muster_ready{job="muster", instance="n2"}', values: 1x45}
      - {series: 'muster_services_ca_expiry_time_seconds{job="muster", instance="n1", issuer="a", trusted="a"}', values: 1e9x45}
      - {series: 'muster_services_ca_expiry_time_seconds{job="muster", instance="n2", issuer="a", trusted="a"}', values: _x15 1e9x14 stale}
      - {series: 'muster_services_ca_expiry_time_seconds{job="muster", instance="n2", issuer="b", trusted="b"}', values: _x30 1e9x15}
    alert_rule_test:
      - alertname: MusterServicesCAMismatch
        eval_time: 14m
        exp_alerts: &differ
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The services CA differs between nodes or is missing on some of them. Run 'muster doctor'."}
      - {alertname: MusterServicesCAMismatch, eval_time: 29m, exp_alerts: []}
      - {alertname: MusterServicesCAMismatch, eval_time: 44m, exp_alerts: *differ}

  - name: a rollback, which the next rollout soon replaces, an old one, and rollouts that were just enabled
    interval: 1m
    input_series:
      - {series: 'muster_service_rollout_timestamp_seconds{job="j", service="web", version="2", state="running"}', values: 0 0 stale}
      - {series: 'muster_service_rollout_timestamp_seconds{job="j", service="web", version="2", state="rolled_back"}', values: _ _ 100 stale}
      - {series: 'muster_service_rollout_timestamp_seconds{job="j", service="web", version="3", state="promoted"}', values: _ _ _ 170x40}
      - {series: 'muster_service_rollout_timestamp_seconds{job="j", service="old", version="2", state="rolled_back"}', values: -3600x40}
      - series: 'muster_service_rollout_timestamp_seconds{job="j", service="enabled", version="1", state="skipped"}'
        values: 0x40
    alert_rule_test:
      - {alertname: MusterRolloutFailed, eval_time: 1m, exp_alerts: []}
      - alertname: MusterRolloutFailed
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: j, service: web, version: "2", state: rolled_back}
            exp_annotations: {summary: "The rollout of web 2 failed. Run 'muster why web'."}
      - {alertname: MusterRolloutFailed, eval_time: 33m, exp_alerts: []}

  - name: a failover of three hours with an election, and a service that runs only at the other site
    interval: 1m
    input_series:
      - {series: 'up{job="j", instance="a"}', values: 1x119 0 1x80}
      - {series: 'muster_service_instances{job="j", instance="a", service="web", status="healthy"}', values: 2x119 stale 2x80}
      - series: 'muster_service_failover_timestamp_seconds{job="j", instance="a", service="web", site="west"}'
        values: _x10 600x109 stale 600x69 stale
      - {series: 'muster_service_instances{job="j", instance="a", service="search", status="healthy"}', values: 1x20 0 1x97 stale 1x80}
      - series: 'muster_service_failover_timestamp_seconds{job="j", instance="a", service="search", site="west"}'
        values: 0x20 stale 1320x97 stale 1320x80
    alert_rule_test:
      - {alertname: MusterServiceFailedOver, eval_time: 10m, exp_alerts: []}
      - alertname: MusterServiceFailedOver
        eval_time: 11m
        exp_alerts: &failedOver
          - exp_labels: {severity: warning, job: j, service: web, site: west}
            exp_annotations: {summary: "web has failed over to west. Run 'muster why web'."}
      - {alertname: MusterServiceFailedOver, eval_time: 30m, exp_alerts: *failedOver}
      - {alertname: MusterServiceFailedOver, eval_time: 120m, exp_alerts: *failedOver}
      - {alertname: MusterServiceFailedOver, eval_time: 190m, exp_alerts: *failedOver}
      - {alertname: MusterServiceFailedOver, eval_time: 192m, exp_alerts: []}

  - name: one sync loses its source, one loses the registry, and one has a short outage
    interval: 1m
    input_series:
      - {series: 'muster_sync_source_age_seconds{instance="a"}', values: 5+60x5}
      - {series: 'muster_sync_registry_age_seconds{instance="a"}', values: 25+60x5}
      - {series: 'muster_sync_source_age_seconds{instance="b"}', values: 5x5}
      - {series: 'muster_sync_registry_age_seconds{instance="b"}', values: 25+60x5}
      - {series: 'muster_sync_source_age_seconds{instance="c"}', values: 5 5 5 65 5}
      - {series: 'muster_sync_registry_age_seconds{instance="c"}', values: 25 25 25 85 25}
    alert_rule_test:
      - alertname: MusterSyncSourceFailing
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations: {summary: "Sync process a cannot read its source, so the instances it copied may be stale. Check its log for the cause."}
      - alertname: MusterSyncRegistryFailing
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, instance: b}
            exp_annotations: {summary: "Sync process b cannot update the registry, so the instances it copied may expire. Check its log for the cause."}

  - name: one sync keeps refusing an entry, and one refuses it briefly
    interval: 1m
    input_series:
      - {series: 'muster_sync_refused_entries{instance="a"}', values: 0 1x5}
      - {series: 'muster_sync_refused_entries{instance="b"}', values: 0 1 0x4}
    alert_rule_test:
      - alertname: MusterSyncRefusingEntries
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "Sync process a rejected some entries from its source and may not be registering new instances for them. Check its log for the cause."}

  - name: one sync dies, the pod of one vanishes, and the pod of one is replaced
    interval: 1m
    input_series:
      - {series: 'up{job="muster-sync", instance="a"}', values: 1 0x70}
      - {series: 'up{job="muster-sync-gone", instance="b"}', values: 1 stale}
      - {series: 'up{job="muster-sync-replaced", instance="c"}', values: 1 stale}
      - {series: 'up{job="muster-sync-replaced", instance="d"}', values: _ _ 1x70}
      - {series: 'up{job="other", instance="e"}', values: 1 0x70}
    alert_rule_test:
      - {alertname: MusterSyncDown, eval_time: 3m, exp_alerts: []}
      - alertname: MusterSyncDown
        eval_time: 4m
        exp_alerts:
          - &dead
            exp_labels: {severity: critical, job: muster-sync, instance: a}
            exp_annotations: {summary: "A sync process in job muster-sync is down. Unless another one is running, the instances it copied drop out of discovery after 15 minutes."}
          - exp_labels: {severity: critical, job: muster-sync-gone}
            exp_annotations: {summary: "A sync process in job muster-sync-gone is down. Unless another one is running, the instances it copied drop out of discovery after 15 minutes."}
      - {alertname: MusterSyncDown, eval_time: 65m, exp_alerts: [*dead]}
