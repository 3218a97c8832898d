# Recording rules and alerts for leasehold. docs/OPERATIONS.md says what to do about each alert.
# The thresholds assume the default lease interval of 5 s, and a cluster that runs in real time (`--speed 1`).
groups:
  - name: leasehold
    rules:
      - record: leasehold:renewal_lateness_seconds:p99
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(leasehold_renewal_lateness_seconds_bucket[5m])))
      - record: leasehold:renewal_margin_seconds:p01
        expr: histogram_quantile(0.01, sum by (job, instance, le) (rate(leasehold_renewal_margin_seconds_bucket[5m])))
      - record: leasehold:partitions_unserved
        expr: leasehold_partitions - leasehold_partitions_served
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
          description: Read the error in /healthz, and check whether the disk is full.
      - alert: LeaseholdRenewalsStopped
        expr: increase(leasehold_renewals_total[1m]) == 0 and on (job, instance) leasehold_partitions > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has not renewed any lease for a minute"
      - alert: LeaseholdPartitionsUnserved
        expr: leasehold:partitions_unserved > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have not been served for 30 s"
          description: When a node fails, other nodes should serve its partitions within 10 s. Run `leasehold nodes` to see which nodes are down.
      - alert: LeaseholdPartitionsWithoutCandidate
        expr: leasehold_partitions_without_candidate > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have no replica on a node that is up"
      - alert: LeaseholdRenewalsLate
        expr: leasehold:renewal_margin_seconds:p01 < 0.75
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Renewals have a margin of only {{ $value | humanizeDuration }}"
          description: The margin is the time that a renewal has to spare. With the default timings, it is normally about 2 s.
      - alert: LeaseholdLeasesLost
        expr: increase(leasehold_leases_expired_total[10m]) > on (job, instance) (0.1 * leasehold_partitions)
        labels: {severity: warning}
        annotations:
          summary: 'About {{ $value | printf "%.0f" }} leases expired in the last ten minutes'
          description: This is expected if a node has restarted, because the node loses its leases. Otherwise the renewals came too late.
      - alert: LeaseholdWritesUncertain
        expr: sum by (job, instance) (increase(leasehold_batch_writes_total{result=~"conflict|unknown"}[10m])) > 5
        labels: {severity: warning}
        annotations:
          summary: 'About {{ $value | printf "%.0f" }} batch writes had a conflict or an unknown outcome in the last ten minutes'
      - alert: LeaseholdBatchNearsRequestLimit
        expr: leasehold_largest_record_bytes / leasehold_store_request_limit_bytes > 0.8
        labels: {severity: warning}
        annotations:
          summary: "A recent batch has {{ $value | humanizePercentage }} of the size of the largest request that the store accepts"
          description: "Run `leasehold sizes --since 1h --largest 3` to see why. Use `--format columnar`, or raise etcd's --max-request-bytes."
      - alert: LeaseholdDiskLow
        expr: leasehold_store_free_bytes < 268435456
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store's disk has only {{ $value | humanize1024 }}B of free space"
          description: The store refuses writes when less than 64 MiB is free.
      - alert: LeaseholdDiskFillsUp
        expr: predict_linear(leasehold_store_free_bytes[6h], 86400) < 134217728
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: At the current rate, the store's disk will be almost full within a day
      - alert: LeaseholdHistoryNotCompacted
        expr: leasehold_history_not_compacted == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports that etcd's history is not compacted, or too rarely"
          description: All leases stop when etcd reaches its quota. Set etcd's --auto-compaction-retention, or give the etcd user the role root and the driver `--history-compaction driver`. `compaction_warning` in /v1/status has the cause.
      - alert: LeaseholdClockSet
        expr: increase(leasehold_clock_steps_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} has jumped by more than the maximum skew
      - alert: LeaseholdNodeClockWrong
        expr: abs(leasehold_node_clock_ahead_seconds) > 0.5
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.node }} is off by {{ $value | humanizeDuration }}, which is more than the maximum skew"
          description: The node gets no new leases until its clock is right. If its clock is ahead, the node also loses its current leases to other nodes.
      - alert: LeaseholdNodeBusy
        expr: leasehold_node_load_to_average > 1.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has {{ $value | humanize }} times the average load of a node"
          description: "Run `leasehold hot` to see which tables and keys cause the load."
      # This alert fires a week before a certificate expires. If you normally renew certificates later, lower the threshold.
      - alert: LeaseholdCertificateExpires
        expr: leasehold_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.file }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Replace the file. The process reads the new file without a restart, and logs a warning if the file is not valid.
