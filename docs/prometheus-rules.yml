# Recording rules and alerts for leasehold. docs/OPERATIONS.md says what to do about each alert.
# The thresholds are for the default lease interval of 5 s and for real time (`--speed 1`).
groups:
  - name: leasehold
    rules:
      - record: leasehold:renewal_lateness_seconds:p99
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(leasehold_renewal_lateness_seconds_bucket[5m])))
      - record: leasehold:renewal_margin_seconds:p01
        expr: histogram_quantile(0.01, sum by (job, instance, le) (rate(leasehold_renewal_margin_seconds_bucket[5m])))
      - record: leasehold:groups_unserved
        expr: leasehold_groups - leasehold_groups_served
      - record: leasehold:naive_to_stored:ratio
        expr: rate(leasehold_naive_bytes_total[1h]) / on (job, instance) sum by (job, instance) (rate(leasehold_stored_bytes_total[1h]))

      - alert: LeaseholdDown
        expr: up{job="leasehold"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
      - alert: LeaseholdNothingStored
        expr: leasehold_degraded == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} can't store batches, or no partition is served"
          description: /healthz has the error. The most frequent cause is a full disk.
      - alert: LeaseholdRenewalsStopped
        expr: increase(leasehold_renewals_total[1m]) == 0 and on (job, instance) leasehold_groups > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has not renewed any lease for a minute"
      - alert: LeaseholdGroupsUnserved
        expr: leasehold:groups_unserved > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have not been served for 30 s"
          description: After the failure of a node, others should serve its partitions within 10 s.
      - alert: LeaseholdGroupsWithoutCandidate
        expr: leasehold_groups_without_candidate > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have no replica that is up"
      - alert: LeaseholdRenewalsLate
        expr: leasehold:renewal_margin_seconds:p01 < 0.75
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Renewals have a margin of only {{ $value | humanizeDuration }}; with default timings 2 s is normal"
      - alert: LeaseholdLeasesLost
        expr: increase(leasehold_leases_expired_total[10m]) > on (job, instance) (0.1 * leasehold_groups)
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} leases expired within ten minutes"
          description: A node that restarts loses its leases. If no node has restarted, renewals were late.
      - alert: LeaseholdWritesUncertain
        expr: sum by (job, instance) (increase(leasehold_batch_writes_total{result=~"conflict|unknown"}[10m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} batch writes had a conflict or an unknown outcome within ten minutes"
      - alert: LeaseholdDiskLow
        expr: leasehold_store_free_bytes < 268435456
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store's disk has {{ $value | humanize1024 }}B of free space. Writes stop below 64 MiB"
      - alert: LeaseholdDiskFillsUp
        expr: predict_linear(leasehold_store_free_bytes[6h], 86400) < 134217728
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The store's disk will be full within a day
      - alert: LeaseholdClockSet
        expr: increase(leasehold_clock_steps_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} was set by more than the maximum skew
      - alert: LeaseholdNodeClockWrong
        expr: abs(leasehold_node_clock_ahead_seconds) > 0.5
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.node }} is {{ $value | humanizeDuration }} off, more than the maximum skew"
          description: The node gets no new leases until its clock is right. If the clock is fast, other nodes get its current leases.
      - alert: LeaseholdNodeBusy
        expr: leasehold_node_load_to_average > 1.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has {{ $value | humanize }} times the average load of a node"
          description: "`leasehold hot` shows which tables and keys cause it."
      # Choose a shorter time if your certificates are renewed later than a week before they expire.
      - alert: LeaseholdCertificateExpires
        expr: leasehold_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.file }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Replace the file. The process reads it without a restart, and logs a warning if it is not valid.
