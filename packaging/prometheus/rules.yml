# Prometheus alerting rules for Tercet. They expect the job `tercet`, with the label `node_cloud` on each target; see
# docs/operate/notifications.md. Replace the start of each runbook_url with the address of your copy of the guide.
groups:
  - name: tercet
    rules:
      - alert: TercetNodeDown
        expr: up{job="tercet"} == 0
        for: 2m
        labels: { severity: medium }
        annotations:
          summary: "node {{ $labels.instance }} cannot be scraped"
          runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetnodedown

      - alert: TercetCloudWithoutLeader
        expr: count by (node_cloud) (up{job="tercet"}) unless on (node_cloud) tercet_is_leader{job="tercet"} == 1
        for: 1m
        labels: { severity: high }
        annotations:
          summary: "cloud {{ $labels.node_cloud }} has no leader"
          runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetcloudwithoutleader

      - alert: TercetQuorumLost
        expr: absent(tercet_cloud_connected{job="tercet"} == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: no two clouds are connected, so no event becomes FINAL
          runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetquorumlost

      - alert: TercetEventsStuck
        expr: >-
          max by (node_cloud) (min_over_time(tercet_events{job="tercet", level="PENDING"}[5m])) > 0
          and max by (node_cloud) (changes(tercet_events{job="tercet", level=~"FINAL|SEALED"}[5m])) == 0
          and max by (node_cloud) (delta(tercet_events{job="tercet", level="PENDING"}[5m])) > 0
        for: 5m
        labels: { severity: high }
        annotations:
          summary: "cloud {{ $labels.node_cloud }} accepts events, but none becomes FINAL"
          runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#terceteventsstuck

      - alert: TercetDiskAlmostFull
        expr: tercet_disk_free_bytes{job="tercet"} / tercet_disk_total_bytes{job="tercet"} < 0.1
        for: 5m
        labels: { severity: high }
        annotations:
          summary: "the disk of node {{ $labels.instance }} has {{ $value | humanizePercentage }} free"
          runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetdiskalmostfull

      - alert: TercetServerErrors
        expr: >-
          sum by (instance) (rate(tercet_http_requests_total{job="tercet", route=~"/v1/.*", status=~"5.."}[5m]))
          / sum by (instance) (rate(tercet_http_requests_total{job="tercet", route=~"/v1/.*"}[5m])) > 0.05
        for: 10m
        labels: { severity: medium }
        annotations:
          summary: "node {{ $labels.instance }} fails {{ $value | humanizePercentage }} of its API requests"
          runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetservererrors

      - alert: TercetDeadLetters
        expr: max by (node_cloud) (tercet_queue_messages{job="tercet", stage="dead"}) > 0
        for: 15m
        labels: { severity: low }
        annotations:
          summary: "the queues of cloud {{ $labels.node_cloud }} hold {{ $value }} dead letters"
          runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetdeadletters

  # Delete this group if notifications.toml names your Alertmanager, which then gets each of these alerts by name.
  - name: tercet-own-alerts
    rules:
      - alert: TercetAlertsActive
        expr: max by (severity) (tercet_alerts{job="tercet"}) > 0
        annotations:
          summary: "Tercet has active alerts of the severity {{ $labels.severity }}; run `tercet alert list`"
          runbook_url: file:///usr/share/doc/tercet/docs/alerts.md#tercetalertsactive
