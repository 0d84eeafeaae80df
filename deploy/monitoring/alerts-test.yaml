# Each test lists all alerts that fire at a given time, so it also verifies that no others do.
rule_files:
  - alerts.yaml

tests:
  - name: a restart fires no alert, and a node that stays down opens a ticket
    interval: 1m
    input_series:
      - {series: 'up{job="stator", cluster="c", instance="1"}', values: 1x30}
      - {series: 'stator_node_ready{job="stator", cluster="c", instance="1"}', values: 1x30}
      - {series: 'stator_cluster_groups_without_majority{job="stator", cluster="c", instance="1"}', values: 0x30}
      - {series: 'up{job="stator", cluster="c", instance="2"}', values: 1 0 0 1 0x20}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="StatorNodeDown", severity="ticket"}', value: 1}

  - name: an isolated node does not page
    interval: 1m
    input_series:
      - {series: 'up{job="stator", cluster="c", instance="1"}', values: 1x30}
      - {series: 'stator_node_ready{job="stator", cluster="c", instance="1"}', values: 1x30}
      - {series: 'stator_cluster_groups_without_majority{job="stator", cluster="c", instance="1"}', values: 0x30}
      - {series: 'up{job="stator", cluster="c", instance="2"}', values: 1x30}
      - {series: 'stator_node_ready{job="stator", cluster="c", instance="2"}', values: 0x30}
      - {series: 'stator_cluster_groups_without_majority{job="stator", cluster="c", instance="2"}', values: 4x30}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="StatorNodeDown", severity="ticket"}', value: 1}

  - name: a node is reported down only by its peers
    interval: 1m
    input_series:
      - {series: 'up{job="stator", cluster="c", instance="1"}', values: 1x30}
      - {series: 'stator_node_ready{job="stator", cluster="c", instance="1"}', values: 1x30}
      - {series: 'stator_cluster_groups_without_majority{job="stator", cluster="c", instance="1"}', values: 0x30}
      - {series: 'stator_cluster_nodes{job="stator", cluster="c", instance="1"}', values: 3x30}
      - {series: 'stator_cluster_nodes_alive{job="stator", cluster="c", instance="1"}', values: 3x9 2x20}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="StatorNodeDown", severity="ticket"}', value: 1}

  - name: some partitions lose their majority and regain it
    interval: 1m
    input_series:
      - {series: 'up{job="stator", cluster="c", instance="1"}', values: 1x30}
      - {series: 'stator_node_ready{job="stator", cluster="c", instance="1"}', values: 1x30}
      - {series: 'stator_cluster_groups_without_majority{job="stator", cluster="c", instance="1"}', values: 0 2 2 2 0x9}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="StatorUnavailable", severity="page"}', value: 1}
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []

  - name: all nodes are down or still starting
    interval: 1m
    input_series:
      - {series: 'up{job="stator", cluster="c", instance="1"}', values: 1x30}
      - {series: 'stator_node_ready{job="stator", cluster="c", instance="1"}', values: 0x30}
      - {series: 'stator_cluster_groups_without_majority{job="stator", cluster="c", instance="1"}', values: 0x30}
      - {series: 'up{job="stator", cluster="c", instance="2"}', values: 0x30}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="StatorUnavailable", severity="page"}', value: 1}

  - name: a full disk is the only impairment that pages
    interval: 1m
    input_series:
      - {series: 'stator_cluster_impaired{job="stator", cluster="c", instance="1", reason="disk_full"}', values: 1x9}
      - {series: 'stator_cluster_impaired{job="stator", cluster="c", instance="1", reason="clock_wrong"}', values: 1x9}
      - series: 'stator_cluster_impaired{job="stator", cluster="c", instance="1", reason="disk_stalled"}'
        values: 0 0 1 0x9
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="StatorNodeImpaired", severity="page", instance="1", reason="disk_full"}', value: 1}
          - labels: '{alertname="StatorNodeImpaired", severity="ticket", instance="1", reason="clock_wrong"}'
            value: 1

  - name: a disk that fills within a day, missing room for repairs and a late scrubber open tickets
    interval: 1m
    input_series:
      - {series: 'stator_disk_full_in_seconds{job="stator", cluster="c", instance="1"}', values: 80000x40}
      - {series: 'stator_disk_full_in_seconds{job="stator", cluster="c", instance="2"}', values: -1x40}
      - {series: 'stator_disk_full_in_seconds{job="stator", cluster="c", instance="3"}', values: 90000x40}
      - {series: 'stator_balance_unrepaired_partitions{job="stator", cluster="c", instance="1"}', values: 0x40}
      - {series: 'stator_balance_unabsorbed_bytes{job="stator", cluster="c", instance="1"}', values: 5x40}
      - {series: 'stator_disk_scrub_age_seconds{job="stator", cluster="c", instance="1"}', values: 300000x40}
      - {series: 'stator_disk_scrub_age_seconds{job="stator", cluster="c", instance="2"}', values: 700000x40}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="StatorDiskFilling", severity="ticket", instance="1"}', value: 1}
          - {labels: '{alertname="StatorNoRoomForRepairs", severity="ticket"}', value: 1}
          - {labels: '{alertname="StatorScrubLate", severity="ticket", instance="2"}', value: 1}

  - name: sustained failures page, but client errors and a single burst do not
    interval: 1m
    input_series:
      - series: 'stator_gateway_requests_total{job="stator", cluster="c", instance="1", operation="PutItem"}'
        values: 0+1000x30
      - series: 'stator_gateway_errors_total{job="stator", cluster="c", instance="1", error="ValidationException"}'
        values: 0+500x30
      - series: 'stator_gateway_errors_total{job="stator", cluster="c", instance="1", error="InternalServerError"}'
        values: 0 400x9 400+20x20
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="StatorRequestsFail", severity="page"}', value: 1}

  - name: requests are shed
    interval: 1m
    input_series:
      - series: 'stator_gateway_requests_total{job="stator", cluster="c", instance="1", operation="PutItem"}'
        values: 0+1000x30
      - {series: 'stator_gateway_shed_requests_total{job="stator", cluster="c", instance="1"}', values: 0+20x30}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="StatorRequestsFail", severity="page"}', value: 1}

  - name: an index lags and a function fails, while another function batches records
    interval: 1m
    input_series:
      - series: 'stator_consumers_lag_seconds{job="stator", cluster="c", instance="1", consumer="indexes"}'
        values: 0+60x30
      - series: 'stator_consumers_lag_seconds{job="stator", cluster="c", instance="1", consumer="triggers"}'
        values: 300x30
      - {series: 'stator_triggers_failing{job="stator", cluster="c", instance="1", function="bad"}', values: 1x30}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="StatorConsumerBehind", severity="ticket", consumer="indexes"}', value: 1}
          - {labels: '{alertname="StatorConsumerBehind", severity="ticket", function="bad"}', value: 1}

  - name: one backup is slow and another never completes, while the archive fails once and later permanently
    interval: 1m
    input_series:
      - series: 'stator_archive_backup_overdue_seconds{job="stator", cluster="c", instance="1", table="large"}'
        values: 0+60x30 0x60
      - series: 'stator_archive_backup_overdue_seconds{job="stator", cluster="c", instance="1", table="orders"}'
        values: 0+60x90
      - {series: 'stator_archive_failures_total{job="stator", cluster="c", instance="1"}', values: 0x20 3x40 4+1x30}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 32m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="StatorBackupsLate", severity="ticket", table="orders"}', value: 1}
          - {labels: '{alertname="StatorBackupsLate", severity="ticket"}', value: 1}

  - name: a daily copy of the archive fails once, and later falls more than an hour behind its schedule
    interval: 1m
    input_series:
      - {series: 'stator_archive_copy_lag_seconds{job="stator", cluster="c", instance="1"}', values: 86400+60x90}
      - {series: 'stator_archive_copy_interval_seconds{job="stator", cluster="c", instance="1"}', values: 86400x90}
      - {series: 'stator_archive_copy_failures_total{job="stator", cluster="c", instance="1"}', values: 0x20 1x70}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 32m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="StatorArchiveCopyLate", severity="ticket"}', value: 1}

  - name: a stream grows towards its quota
    interval: 1m
    input_series:
      - {series: 'stator_streams_projected_bytes{job="stator", cluster="c", instance="1"}', values: 90+1x30}
      - {series: 'stator_streams_quota_bytes{job="stator", cluster="c", instance="1"}', values: 100x30}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="StatorStreamNearQuota", severity="page"}', value: 1}

  - name: messages grow towards their quota
    interval: 1m
    input_series:
      - {series: 'stator_messages_stored_bytes{job="stator", cluster="c", instance="1"}', values: 65+1x30}
      - {series: 'stator_messages_quota_bytes{job="stator", cluster="c", instance="1"}', values: 100x30}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="StatorMessagesNearQuota", severity="page"}', value: 1}

  - name: a topic discards its first message, and no further one
    interval: 1m
    input_series:
      - series: >-
          stator_discarded_last_timestamp_seconds{job="stator", cluster="c", instance="1", kind="topic", resource="t",
          reason="denied"}
        values: _x5 300x40
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster, kind, reason) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="StatorMessagesDiscarded", resource="t", severity="ticket"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples: []

  - name: a region misses one check, and later stays unreachable from one node
    interval: 1m
    input_series:
      - {series: 'stator_regions_up{job="stator", cluster="c", instance="1", region="eu"}', values: 1 0 1 1 1 0x10}
      - {series: 'stator_regions_up{job="stator", cluster="c", instance="2", region="eu"}', values: 1x15}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="StatorRegionUnreachable", severity="ticket", region="eu"}', value: 1}

  - name: a backfill is slow, a transaction stalls briefly, and an anti-entropy pass stalls permanently
    interval: 1m
    input_series:
      - series: 'stator_work_oldest_age_seconds{job="stator", cluster="c", instance="1", kind="index_backfill"}'
        values: 86400+60x20
      - series: 'stator_work_stalled_seconds{job="stator", cluster="c", instance="1", kind="index_backfill"}'
        values: 0x20
      - series: 'stator_work_stalled_seconds{job="stator", cluster="c", instance="1", kind="transaction", work="transaction in table t"}'
        values: 130 190 stale
      - series: 'stator_work_stalled_seconds{job="stator", cluster="c", instance="2", kind="anti_entropy", work="anti-entropy pass over table t"}'
        values: 3610+60x20
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="StatorWorkStalled", severity="ticket", kind="anti_entropy", work="anti-entropy pass over table t"}'
            value: 1

  - name: anti-entropy repairs one table, and cannot decide items of another until the operator resolves them
    interval: 1m
    input_series:
      - {series: 'stator_anti_entropy_repaired_items{job="stator", cluster="c", instance="1", table="a"}', values: 7x15}
      - series: 'stator_anti_entropy_undecided_items{job="stator", cluster="c", instance="1", table="a"}'
        values: 0x15
      - series: 'stator_anti_entropy_undecided_items{job="stator", cluster="c", instance="1", table="b"}'
        values: 0 3x9 0x4
      - series: 'stator_anti_entropy_undecided_items{job="stator", cluster="c", instance="2", table="b"}'
        values: 0 3x9 0x4
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="StatorRegionsDiffer", severity="ticket", table="b"}', value: 1}
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples: []

  - name: one split is cancelled, and later one every minute
    interval: 1m
    input_series:
      - series: 'stator_resize_cancelled_total{job="stator", cluster="c", instance="1"}'
        values: 0x4 1x34 2+1x10
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 46m
        exp_samples:
          - {labels: '{alertname="StatorResizesCancelled", severity="ticket"}', value: 1}

  - name: a key stays hot while the catalog's leader changes
    interval: 1m
    input_series:
      - {series: 'stator_balance_hot_keys{job="stator", cluster="c", instance="1"}', values: 1x15 stale}
      - {series: 'stator_balance_hot_keys{job="stator", cluster="c", instance="2"}', values: _x16 0 0 1x20}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples: []
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 32m
        exp_samples:
          - {labels: '{alertname="StatorHotKey", severity="ticket"}', value: 1}

  - name: a large partition cannot split
    interval: 1m
    input_series:
      - {series: 'stator_balance_oversized_partitions{job="stator", cluster="c", instance="1"}', values: 1x35}
    promql_expr_test:
      - expr: sum without (alertstate, job, cluster) (ALERTS{alertstate="firing"})
        eval_time: 32m
        exp_samples:
          - {labels: '{alertname="StatorPartitionTooLarge", severity="ticket"}', value: 1}
