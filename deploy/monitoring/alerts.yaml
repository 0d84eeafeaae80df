# What to do about each: docs/operations.md. Tried by `promtool test rules alerts-test.yaml`.
groups:
  - name: stator
    rules:
      # One node that is cut off wakes nobody: it takes all of them.
      - alert: StatorUnavailable
        expr: |
          count by (cluster) (up{job="stator"})
          unless count by (cluster) (stator_node_ready == 1 and stator_cluster_groups_without_majority == 0)
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no majority, or no node answers"
          runbook_url: https://github.com/stator-db/stator/blob/main/docs/operations.md#statorunavailable

      # The last line finds a node that is no target any more, and still belongs to its cluster.
      - alert: StatorNodeDown
        expr: |
          count by (cluster) (up{job="stator"} == 0 or stator_node_ready == 0)
          or count by (cluster) (stator_cluster_nodes_alive < stator_cluster_nodes)
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "A node of cluster {{ $labels.cluster }} is down or cut off; stator status names it"
          runbook_url: https://github.com/stator-db/stator/blob/main/docs/operations.md#statornodedown

      # The others stand in for a stalled disk or a wrong clock. With a full disk writes are refused.
      - alert: StatorNodeImpaired
        expr: |
          stator_cluster_impaired == 1
        for: 2m
        labels:
          severity: '{{ if eq $labels.reason "disk_full" }}page{{ else }}ticket{{ end }}'
        annotations:
          summary: "Node {{ $labels.instance }} is impaired ({{ $labels.reason }})"
          runbook_url: https://github.com/stator-db/stator/blob/main/docs/operations.md#statornodeimpaired

      # Clients' own mistakes, and throttling by capacity, do not count. The window is shorter than `for`, so one burst wakes nobody.
      - alert: StatorRequestsFail
        expr: |
          sum by (cluster) (
            rate(stator_gateway_errors_total{error=~"InternalServerError|ServiceUnavailableException|ServiceException"}[2m])
            or rate(stator_gateway_shed_requests_total[2m])
          ) / sum by (cluster) (rate(stator_gateway_requests_total[2m])) > 0.01
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "Cluster {{ $labels.cluster }} fails {{ $value | humanizePercentage }} of its requests"
          runbook_url: https://github.com/stator-db/stator/blob/main/docs/operations.md#statorrequestsfail

      # A mapping may gather records for five minutes.
      - alert: StatorConsumerBehind
        expr: |
          max by (cluster, consumer) (stator_consumers_lag_seconds) > 600
          or max by (cluster, function) (stator_triggers_failing)
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Changes in cluster {{ $labels.cluster }} wait for {{ $labels.consumer }}{{ $labels.function }}"
          runbook_url: https://github.com/stator-db/stator/blob/main/docs/operations.md#statorconsumerbehind

      # Making a backup counts as part of its lateness. Failed attempts are repeated at least once a minute; one alone wakes nobody.
      - alert: StatorBackupsLate
        expr: |
          max by (cluster, table) (stator_archive_backup_late_seconds) > 3600
          or sum by (cluster) (rate(stator_archive_failures_total[5m])) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Cluster {{ $labels.cluster }} is late with backups{{ with $labels.table }} of {{ . }}{{ end }}; stator status says why"
          runbook_url: https://github.com/stator-db/stator/blob/main/docs/operations.md#statorbackupslate

      # Records stay for a day, so a partition at its quota takes no writes for hours.
      - alert: StatorStreamNearQuota
        expr: |
          max by (cluster) (stator_streams_fullest_bytes / stator_streams_quota_bytes) >= 0.8
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "A stream in cluster {{ $labels.cluster }} is at {{ $value | humanizePercentage }} of its quota"
          runbook_url: https://github.com/stator-db/stator/blob/main/docs/operations.md#statorstreamnearquota

      # One node is enough, because each node sends the changes of the partitions that it leads.
      - alert: StatorRegionUnreachable
        expr: |
          min by (cluster, region) (stator_regions_up) == 0
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "Cluster {{ $labels.cluster }} cannot reach region {{ $labels.region }}"
          runbook_url: https://github.com/stator-db/stator/blob/main/docs/operations.md#statorregionunreachable

      # The node applies the limit of each kind of work. Slow work that advances and disabled mappings stay at 0.
      - alert: StatorWorkStalled
        expr: |
          max by (cluster, kind, work) (stator_work_stalled_seconds) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "In cluster {{ $labels.cluster }}, {{ $labels.work }} does not advance; stator status says what to do"
          runbook_url: https://github.com/stator-db/stator/blob/main/docs/operations.md#statorworkstalled

      # Every node of the region that ran the pass reports the same count. Other regions may report none.
      - alert: StatorRegionsDiffer
        expr: |
          max by (cluster, table) (stator_anti_entropy_undecided_items) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Cluster {{ $labels.cluster }} found {{ $value }} items of {{ $labels.table }} that differ between regions"
          runbook_url: https://github.com/stator-db/stator/blob/main/docs/operations.md#statorregionsdiffer
