# Alert rules for Holdfast's own metrics. They complement etcd's rules, which work with Holdfast without a change.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastWritesSlow
        expr: rate(holdfast_slow_writes_total[5m]) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Writes are slow on {{ $labels.instance }}.
          description: >-
            Writes on {{ $labels.instance }} take more than 100 ms, mostly in the phase {{ $labels.phase }}.

      - alert: HoldfastWatchersLag
        expr: holdfast_watch_lag_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A watcher of {{ $labels.instance }} lags.
          description: >-
            The slowest watcher of {{ $labels.instance }} lags {{ $value | humanizeDuration }}. It does not read its
            events, or reads them too slowly.

      - alert: HoldfastLeaderLost
        expr: sum without (instance, pod) (increase(holdfast_elections_won_total{reason!~"start|handed_over|nearer_to_majority"}[1h])) >= 3
        labels:
          severity: warning
        annotations:
          summary: The cluster loses its leader again and again.
          description: >-
            {{ $value | humanize }} leaders were replaced within an hour. Reason: {{ $labels.reason }}.

      - alert: HoldfastLeaderDiskSlow
        expr: increase(holdfast_slow_disk_offers_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} is too slow for a leader.
          description: >-
            {{ $labels.instance }} offered its leadership to another member, because its disk took too long to write the
            log.

      - alert: HoldfastDiskDamaged
        expr: holdfast_damage_found_total > 0 unless holdfast_damage_found_total == holdfast_damage_found_total offset 1h
        labels:
          severity: warning
        annotations:
          summary: Files of {{ $labels.instance }} were damaged.
          description: >-
            {{ $labels.instance }} has found damage within the last hour. Its log names the files. Check the disk.

      - alert: HoldfastDamageUnrepaired
        expr: holdfast_damaged_places > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Files of {{ $labels.instance }} stay damaged.
          description: >-
            {{ $labels.instance }} cannot repair {{ $value }} places of its files. Its log says what is missing.

      - alert: HoldfastMemberFenced
        expr: holdfast_fenced > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is fenced."
          description: >-
            {{ $labels.instance }} neither votes nor serves. Its log says what it has seen, and what to do.

      # This rule needs members with --metrics-key-names.
      - alert: HoldfastPrefixFillsQuota
        expr: >-
          holdfast_prefix_bytes
          > on (job, instance) group_left () 0.5 * (etcd_server_quota_backend_bytes > 0)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: One prefix takes more than half of the quota.
          description: >-
            The keys with the prefix {{ $labels.prefix }} take {{ $value | humanize1024 }}B on {{ $labels.instance }}.

      - alert: HoldfastArchiveBehind
        expr: holdfast_archive_lag_seconds > 60
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A member cannot write to the archive.
          description: >-
            {{ $labels.instance }} has been unable to archive changes for {{ $value | humanizeDuration }}. Its log shows the
            cause. Unless another member has archived them, these changes are lost if the cluster is lost.

      - alert: HoldfastArchiveGap
        expr: increase(holdfast_archive_gaps_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: The archive of the cluster has a gap.
          description: >-
            {{ $labels.instance }} found that changes are missing from the archive, or that the archive was emptied. You
            cannot restore to a moment inside the gap. After the next snapshot, later moments can be restored again.

      - alert: HoldfastArchiveDeletesFail
        expr: increase(holdfast_archive_failed_deletes_total[2h]) > 2
        labels:
          severity: warning
        annotations:
          summary: A member cannot delete objects of the archive.
          description: >-
            The archive that {{ $labels.instance }} writes grows beyond its limits. The member's log shows the cause.
            Check its permission to delete objects.

      - alert: HoldfastCertificateEnds
        expr: holdfast_tls_certificate_end_seconds - time() < 7 * 24 * 3600
        labels:
          severity: critical
        annotations:
          summary: A certificate of {{ $labels.instance }} ends soon.
          description: >-
            The certificate for {{ $labels.endpoint }} connections, or its authority, ends in {{ $value | humanizeDuration }}.

      - alert: HoldfastCertificateFilesUnusable
        expr: holdfast_tls_files_unusable == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: New certificate files of {{ $labels.instance }} cannot be used.
          description: >-
            The member continues with the old certificate for {{ $labels.endpoint }} connections. Its log has the cause.

      - alert: HoldfastMemberWithdrawn
        expr: sum without (reason) (holdfast_withdrawn) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} serves no clients."
          description: >-
            {{ $labels.instance }} cannot follow the log, so the cluster has lost a part of its redundancy. The member's log
            and the metric holdfast_withdrawn give the reason.

      - alert: HoldfastMemberNeedsHelp
        expr: holdfast_finding > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} reports the problem {{ $labels.finding }}."
          description: >-
            {{ $labels.instance }} cannot solve this problem by itself. Its log says what it has seen, and what to do.

      - alert: HoldfastNoSpace
        expr: etcd_debugging_server_alarms{alarm_type="NOSPACE"} > 0
        labels:
          severity: critical
        annotations:
          summary: The cluster refuses puts.
          description: >-
            The member {{ $labels.server_id }} has reached its quota, or has a full disk. Delete keys and compact, or
            enlarge the volumes.

      - alert: HoldfastDataCorrupt
        expr: etcd_debugging_server_alarms{alarm_type="CORRUPT"} > 0
        labels:
          severity: critical
        annotations:
          summary: The data of the members differ.
          description: >-
            The member {{ $labels.server_id }} has the alarm CORRUPT, and the cluster refuses writes. Replace that member.

      - alert: HoldfastDiskFillsUp
        expr: >-
          holdfast_disk_free_bytes < 0.05 * holdfast_disk_size_bytes
          or holdfast_disk_free_bytes < 0.4 * holdfast_disk_size_bytes
          and predict_linear(holdfast_disk_free_bytes[1h], 4 * 3600) < 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} will soon be full.
          description: >-
            The {{ $labels.volume }} volume of {{ $labels.instance }} has {{ $value | humanize1024 }}B left. That is less
            than a twentieth, or will be used up within four hours.

      - alert: HoldfastDiffersFromEtcd
        expr: holdfast_differs_from_etcd > 0
        labels:
          severity: critical
        annotations:
          summary: The data of {{ $labels.instance }} differ from etcd's.
          description: >-
            Do not go on with the take-over. Keep the data directory of {{ $labels.instance }}, and run
            `holdfast ctl takeover back`.
