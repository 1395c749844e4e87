# promtool test rules packaging/prometheus/rules.test.yml
rule_files: [rules.yml]
tests:
  - name: a dead cloud is reported, and the other two keep the quorum
    interval: 1m
    input_series:
      - { series: 'up{job="tercet", instance="aws-1", node_cloud="aws"}', values: 1x20 }
      - { series: 'up{job="tercet", instance="gcp-1", node_cloud="gcp"}', values: 1x4 0x15 }
      - { series: 'tercet_is_leader{job="tercet", instance="aws-1", node_cloud="aws"}', values: 1x20 }
      - { series: 'tercet_is_leader{job="tercet", instance="gcp-1", node_cloud="gcp"}', values: 1x4 stale }
      - { series: 'tercet_cloud_connected{job="tercet", instance="aws-1", node_cloud="aws", cloud="azure"}', values: 1x14 0x5 }
    alert_rule_test:
      - { eval_time: 4m, alertname: TercetNodeDown, exp_alerts: [] }
      - { eval_time: 4m, alertname: TercetCloudWithoutLeader, exp_alerts: [] }
      - eval_time: 10m
        alertname: TercetNodeDown
        exp_alerts:
          - exp_labels: { severity: medium, job: tercet, instance: gcp-1, node_cloud: gcp }
            exp_annotations:
              summary: node gcp-1 cannot be scraped
              runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetnodedown
      - eval_time: 10m
        alertname: TercetCloudWithoutLeader
        exp_alerts:
          - exp_labels: { severity: high, node_cloud: gcp }
            exp_annotations:
              summary: cloud gcp has no leader
              runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetcloudwithoutleader
      - { eval_time: 10m, alertname: TercetQuorumLost, exp_alerts: [] }
      - eval_time: 18m
        alertname: TercetQuorumLost
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: no two clouds are connected, so no event becomes FINAL
              runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetquorumlost

  - name: pending events are stuck only if more arrive and none is confirmed
    interval: 1m
    input_series:
      - { series: 'tercet_events{job="tercet", instance="aws-1", node_cloud="aws", level="PENDING"}', values: 1+5x20 }
      - { series: 'tercet_events{job="tercet", instance="aws-1", node_cloud="aws", level="SEALED"}', values: 9x20 }
      - { series: 'tercet_events{job="tercet", instance="gcp-1", node_cloud="gcp", level="PENDING"}', values: 1+5x20 }
      - { series: 'tercet_events{job="tercet", instance="gcp-1", node_cloud="gcp", level="SEALED"}', values: 9+100x20 }
      - { series: 'tercet_events{job="tercet", instance="azure-1", node_cloud="azure", level="PENDING"}', values: 3x20 }
      - { series: 'tercet_events{job="tercet", instance="azure-1", node_cloud="azure", level="SEALED"}', values: 9x20 }
    alert_rule_test:
      - eval_time: 15m
        alertname: TercetEventsStuck
        exp_alerts:
          - exp_labels: { severity: high, node_cloud: aws }
            exp_annotations:
              summary: cloud aws accepts events, but none becomes FINAL
              runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#terceteventsstuck

  - name: a disk fills up
    interval: 1m
    input_series:
      - { series: 'tercet_disk_free_bytes{job="tercet", instance="aws-1", node_cloud="aws"}', values: 50x9 5x10 }
      - { series: 'tercet_disk_total_bytes{job="tercet", instance="aws-1", node_cloud="aws"}', values: 100x20 }
    alert_rule_test:
      - { eval_time: 9m, alertname: TercetDiskAlmostFull, exp_alerts: [] }
      - eval_time: 16m
        alertname: TercetDiskAlmostFull
        exp_alerts:
          - exp_labels: { severity: high, job: tercet, instance: aws-1, node_cloud: aws }
            exp_annotations:
              summary: the disk of node aws-1 has 5% free
              runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetdiskalmostfull

  - name: failed API requests count, and failed health checks do not
    interval: 1m
    input_series:
      - { series: 'tercet_http_requests_total{job="tercet", instance="aws-1", node_cloud="aws", route="/v1/status", status="200"}', values: 0+90x20 }
      - { series: 'tercet_http_requests_total{job="tercet", instance="aws-1", node_cloud="aws", route="/v1/status", status="503"}', values: 0+30x20 }
      - { series: 'tercet_http_requests_total{job="tercet", instance="gcp-1", node_cloud="gcp", route="/readyz", status="503"}', values: 0+30x20 }
    alert_rule_test:
      - eval_time: 20m
        alertname: TercetServerErrors
        exp_alerts:
          - exp_labels: { severity: medium, instance: aws-1 }
            exp_annotations:
              summary: node aws-1 fails 25% of its API requests
              runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetservererrors

  - name: dead letters stay
    interval: 1m
    input_series:
      - { series: 'tercet_queue_messages{job="tercet", instance="aws-1", node_cloud="aws", stage="dead"}', values: 2x20 }
    alert_rule_test:
      - { eval_time: 10m, alertname: TercetDeadLetters, exp_alerts: [] }
      - eval_time: 16m
        alertname: TercetDeadLetters
        exp_alerts:
          - exp_labels: { severity: low, node_cloud: aws }
            exp_annotations:
              summary: the queues of cloud aws hold 2 dead letters
              runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetdeadletters

  - name: an alert that two clouds show is one alert
    interval: 1m
    input_series:
      - { series: 'tercet_alerts{job="tercet", instance="aws-1", node_cloud="aws", severity="critical"}', values: 0 1 }
      - { series: 'tercet_alerts{job="tercet", instance="gcp-1", node_cloud="gcp", severity="critical"}', values: 0 1 }
    alert_rule_test:
      - { eval_time: 0m, alertname: TercetAlertsActive, exp_alerts: [] }
      - eval_time: 1m
        alertname: TercetAlertsActive
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: Tercet has active alerts of the severity critical; run `tercet alert list`
              runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetalertsactive
