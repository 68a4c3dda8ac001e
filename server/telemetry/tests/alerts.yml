# Tests of the alert rules: `promtool test rules server/telemetry/tests/alerts.yml`.
# One Prometheus scrapes two clusters, once a minute. After two hours exactly one rule fires, and only for the cluster `sick`.
rule_files: [../../../docs/monitoring/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'holdfast_slow_writes_total{job="sick", instance="a", phase="disk"}', values: 0+60x120}
      - {series: 'holdfast_slow_writes_total{job="well", instance="c", phase="disk"}', values: 0+1x120}
    promql_expr_test:
      - <<: &firing {expr: 'group by (alertname, job) (ALERTS{alertstate="firing"})', eval_time: 2h}
        exp_samples: [{labels: '{alertname="HoldfastWritesSlow", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_watch_lag_seconds{job="sick", instance="a"}', values: 90x120}
      - {series: 'holdfast_watch_lag_seconds{job="well", instance="c"}', values: 30x120}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastWatchersLag", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_elections_won_total{job="sick", instance="a", reason="leader_silent"}', values: 0x90 2x30}
      - {series: 'holdfast_elections_won_total{job="well", instance="c", reason="leader_silent"}', values: 0x90 2x30}
      - {series: 'holdfast_elections_won_total{job="sick", instance="b", reason="leader_silent"}', values: 0x90 1x30}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastLeaderLost", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_slow_disk_offers_total{job="sick", instance="a"}', values: 0x90 1x30}
      - {series: 'holdfast_slow_disk_offers_total{job="well", instance="c"}', values: 1x120}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastLeaderDiskSlow", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_damage_found_total{job="sick", instance="a"}', values: 0x90 1x30}
      - {series: 'holdfast_damage_found_total{job="well", instance="c"}', values: 1x120}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastDiskDamaged", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_damaged_places{job="sick", instance="a"}', values: 0x9 1x110}
      - {series: 'holdfast_damaged_places{job="well", instance="c"}', values: 0x118 1x2}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastDamageUnrepaired", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_fenced{job="sick", instance="a"}', values: 0x9 1x110}
      - {series: 'holdfast_fenced{job="well", instance="c"}', values: 0x120}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastMemberFenced", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_prefix_bytes{job="sick", instance="a", prefix="/a/"}', values: 60x120}
      - {series: 'holdfast_prefix_bytes{job="well", instance="c", prefix="/a/"}', values: 60x120}
      - {series: 'etcd_server_quota_backend_bytes{job="sick", instance="a"}', values: 100x120}
      - {series: 'etcd_server_quota_backend_bytes{job="well", instance="c"}', values: 200x120}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastPrefixFillsQuota", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_archive_lag_seconds{job="sick", instance="a"}', values: 90x120}
      - {series: 'holdfast_archive_lag_seconds{job="well", instance="c"}', values: 30x120}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastArchiveBehind", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_archive_gaps_total{job="sick", instance="a"}', values: 0x90 1x30}
      - {series: 'holdfast_archive_gaps_total{job="well", instance="c"}', values: 1x120}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastArchiveGap", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_archive_failed_deletes_total{job="sick", instance="a"}', values: 0+1x120}
      - {series: 'holdfast_archive_failed_deletes_total{job="well", instance="c"}', values: 0x90 1x30}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastArchiveDeletesFail", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_tls_certificate_end_seconds{job="sick", instance="a", endpoint="peer"}', values: 500000x120}
      - {series: 'holdfast_tls_certificate_end_seconds{job="well", instance="c", endpoint="peer"}', values: 900000x120}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastCertificateEnds", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_tls_files_unusable{job="sick", instance="a", endpoint="peer"}', values: 0x9 1x110}
      - {series: 'holdfast_tls_files_unusable{job="well", instance="c", endpoint="peer"}', values: 0x118 1x2}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastCertificateFilesUnusable", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_withdrawn{job="sick", instance="a", reason="LacksState"}', values: 0x9 1x110}
      - {series: 'holdfast_withdrawn{job="well", instance="c", reason="LacksState"}', values: 0x119 1}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastMemberWithdrawn", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_withdrawn{job="sick", instance="a", reason="DiskFull"}', values: 0x9 1x110}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastMemberWithdrawn", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_withdrawn{job="sick", instance="a", reason="NoRoomForSnapshot"}', values: 0x9 1x110}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastMemberWithdrawn", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_withdrawn{job="sick", instance="a", reason="DiskHangs"}', values: 0x9 1x110}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastMemberWithdrawn", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_withdrawn{job="sick", instance="a", reason="CatchesUp"}', values: 0x9 1x110}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastMemberWithdrawn", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_withdrawn{job="sick", instance="a", reason="Stalled"}', values: 0x9 1x110}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastMemberWithdrawn", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_withdrawn{job="sick", instance="a", reason="FullBesideEtcd"}', values: 0x9 1x110}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastMemberWithdrawn", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_finding{job="sick", instance="a", finding="PeerContradicts"}', values: 0x9 1x110}
      - {series: 'holdfast_finding{job="well", instance="c", finding="PeerContradicts"}', values: 0x118 1x2}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastMemberNeedsHelp", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_finding{job="sick", instance="a", finding="PeersAreEmpty"}', values: 0x9 1x110}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastMemberNeedsHelp", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_finding{job="sick", instance="a", finding="AwaitsData"}', values: 0x9 1x110}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastMemberNeedsHelp", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_finding{job="sick", instance="a", finding="NoLeader"}', values: 0x9 1x110}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastMemberNeedsHelp", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'etcd_debugging_server_alarms{job="sick", instance="a", alarm_type="NOSPACE"}', values: 1x120}
      - {series: 'etcd_debugging_server_alarms{job="well", instance="c", alarm_type="NOSPACE"}', values: 1x60}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastNoSpace", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'etcd_debugging_server_alarms{job="sick", instance="a", alarm_type="CORRUPT"}', values: 1x120}
      - {series: 'etcd_debugging_server_alarms{job="well", instance="c", alarm_type="CORRUPT"}', values: 1x60}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastDataCorrupt", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_disk_free_bytes{job="sick", instance="a", volume="data"}', values: 540-2x120}
      - {series: 'holdfast_disk_free_bytes{job="well", instance="c", volume="data"}', values: 300x120}
      - {series: 'holdfast_disk_size_bytes{job="sick", instance="a", volume="data"}', values: 1000x120}
      - {series: 'holdfast_disk_size_bytes{job="well", instance="c", volume="data"}', values: 1000x120}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastDiskFillsUp", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_disk_free_bytes{job="sick", instance="a", volume="log"}', values: 40x120}
      - {series: 'holdfast_disk_free_bytes{job="well", instance="c", volume="log"}', values: 60x120}
      - {series: 'holdfast_disk_size_bytes{job="sick", instance="a", volume="log"}', values: 1000x120}
      - {series: 'holdfast_disk_size_bytes{job="well", instance="c", volume="log"}', values: 1000x120}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastDiskFillsUp", job="sick"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_differs_from_etcd{job="sick", instance="a"}', values: 0x9 1x110}
      - {series: 'holdfast_differs_from_etcd{job="well", instance="c"}', values: 0x120}
    promql_expr_test:
      - <<: *firing
        exp_samples: [{labels: '{alertname="HoldfastDiffersFromEtcd", job="sick"}', value: 1}]
