# Alert rules for Prometheus. Scrape each cluster, with all its shards, as one job whose name begins with "quorate".
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job=~"quorate.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          runbook: docs/operate/failures.md#one-node-lost

      - alert: QuorateMemberUnreachable
        expr: quorate_peer_up == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} can't reach {{ $labels.peer }}"
          runbook: docs/operate/failures.md#one-node-lost

      - alert: QuorateReplicationLag
        expr: quorate_peer_lag_seconds > 30 and quorate_peer_up == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.peer }} is more than 30 seconds behind {{ $labels.instance }}"
          runbook: docs/operate/failures.md#one-node-lost

      # One node that is cut off is no outage. Nodes that are all down report nothing.
      - alert: QuorateMajorityLost
        expr: >-
          min by (job) (max by (job, instance) (quorate_problem{problem=~"no_majority|no_leader|stuck"})) == 1
          or max by (job) (up{job=~"quorate.*"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} reports a working majority"
          runbook: docs/operate/failures.md#majority-lost

      # An election that ends within the deadline of requests does not count.
      - alert: QuorateNoLeader
        expr: quorate_problem{problem="no_leader"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reaches a majority but no leader, and refuses requests"
          runbook: docs/operate/failures.md#majority-lost

      # The busy leader answers no scrape, so its followers report it.
      - alert: QuorateLeaderBusy
        expr: max by (job) (quorate_problem{problem="leader_busy"}) == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "A leader of {{ $labels.job }} is busy with one request, and all others wait"
          runbook: docs/reference/failures.md#a-leader-that-stays-busy

      # A node that is cut off itself is not ready, and does not count.
      - alert: QuorateShardDown
        expr: max by (job) (quorate_problem{problem="shard_down"} and on (job, instance) quorate_ready == 1) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Nodes of {{ $labels.job }} reach no leader of a shard, and refuse requests for its slots"
          runbook: docs/operate/shards.md#failures

      - alert: QuorateShardBehind
        expr: max by (job) (quorate_problem{problem="shard_behind"}) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "A shard of {{ $labels.job }} has gone back to older data, and requests for its slots fail"
          runbook: docs/operate/shards.md#older-disks

      - alert: QuorateMoveStuck
        expr: max by (job) (quorate_problem{problem="move_stuck"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Slots of {{ $labels.job }} should move, and don't"
          runbook: docs/operate/shards.md#failures

      # `for` outlasts a rolling upgrade, after which a cluster without old keys opens the numbers by itself.
      - alert: QuorateOldDatabaseNumbers
        expr: max by (job) (quorate_problem{problem="old_database_numbers"}) == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} refuses the databases 1 and 2, which were consistency levels before its upgrade"
          runbook: docs/develop/weaker-databases.md#old-database-numbers

      - alert: QuorateKeysDiffer
        expr: quorate_problem{problem="keys_differ"} == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has other keys than the leader"
          runbook: docs/operate/failures.md#keys-differ

      - alert: QuorateMemberDiverged
        expr: max by (job) (quorate_problem{problem="member_diverged"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "A member of {{ $labels.job }} has acknowledged writes that the leader lacks"
          runbook: docs/operate/failures.md#diverged-logs

      - alert: QuorateCatchUpBlocked
        expr: max by (job) (quorate_problem{problem="catch_up_blocked"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The quorum level of {{ $labels.job }} waits for a member that is down"
          runbook: docs/develop/weaker-databases.md#the-quorum-level-waits-for-a-member

      - alert: QuorateDataDamaged
        expr: quorate_problem{problem="data_damaged"} == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found damage in its files"
          runbook: docs/operate/failures.md#damaged-files

      - alert: QuorateDisplaced
        expr: quorate_problem{problem="displaced"} == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a wrong data directory, and serves no data"
          runbook: docs/operate/failures.md#a-wrong-directory

      - alert: QuorateDiskLow
        expr: quorate_problem{problem="disk_low"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is filling up"
          runbook: docs/operate/failures.md#disk-full

      - alert: QuorateArchiveBehind
        expr: quorate_problem{problem="archive_behind"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The archive of {{ $labels.instance }} lacks the latest writes"
          runbook: docs/operate/disasters.md#keep-an-archive

      - alert: QuorateArchiveForeign
        expr: quorate_problem{problem="archive_foreign"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The archive of {{ $labels.instance }} has an earlier cluster's data, which was not restored"
          runbook: docs/operate/disasters.md#all-disks-lost

      - alert: QuorateStandbyBehind
        expr: quorate_problem{problem="standby_behind"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The standby of which {{ $labels.instance }} is a node has an old copy, or none"
          runbook: docs/operate/two-regions.md#keep-a-standby

      - alert: QuorateStandbyLogin
        expr: quorate_problem{problem="standby_login"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a login that its standby or source refuses"
          runbook: docs/operate/security.md#change-a-password

      - alert: QuorateFormerSourceUnfenced
        expr: max by (job) (quorate_problem{problem="former_source_unfenced"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} was promoted by force, and its former source may take writes too"
          runbook: docs/operate/two-regions.md#a-region-lost

      # `for` outlasts a planned switch.
      - alert: QuorateFenced
        expr: max by (job) (quorate_problem{problem=~"fenced|former_source_fenced"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} or its former source is fenced, so there is no standby"
          runbook: docs/operate/two-regions.md#a-region-lost

      - alert: QuorateFileRefused
        expr: quorate_problem{problem="file_refused"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses a changed password, ACL or TLS file, and would not start with it"
          runbook: docs/operate/security.md#changed-files

      - alert: QuorateAclFileDiffers
        expr: quorate_problem{problem="acl_file_differs"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The ACL file of {{ $labels.instance }} is not the one in force"
          runbook: docs/operate/security.md#keep-users-in-a-file

      - alert: QuorateZoneHasMajority
        expr: max by (job) (quorate_problem{problem="zone_has_majority"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The loss of one zone would stop {{ $labels.job }}"
          runbook: docs/operate/zones.md#what-a-layout-survives

      - alert: QuorateLeaseLapses
        expr: quorate_problem{problem="lease_lapses"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not keep its lease, so its reads take a round trip"
          runbook: docs/operate/zones.md#reads-without-a-round-trip

      - alert: QuorateSpillDiffers
        expr: max by (job) (quorate_problem{problem="spill_differs"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The members of {{ $labels.job }} differ in max-spill"
          runbook: docs/reference/monitoring.md#problems

      - alert: QuorateSpillFull
        expr: quorate_problem{problem="spill_full"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} can't write to its scratch file"
          runbook: docs/reference/monitoring.md#problems

      - alert: QuorateSpillSlow
        expr: quorate_problem{problem="spill_slow"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} waits for its scratch file most of the time"
          runbook: docs/reference/monitoring.md#problems

      - alert: QuorateEvictsNothing
        expr: quorate_problem{problem="evicts_nothing"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The eviction policy of {{ $labels.instance }} can evict nothing"
          runbook: docs/operate/sizing.md#run-a-cache

      - alert: QuorateIndexFailed
        expr: quorate_problem{problem="index_failed"} == 1
        labels: { severity: warning }
        annotations:
          summary: "A search index does not fit into the memory of {{ $labels.instance }}"
          runbook: docs/reference/search.md#the-state-of-an-index

      - alert: QuorateDiskFull
        expr: quorate_problem{problem="disk_full"} == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, and it refuses writes"
          runbook: docs/operate/failures.md#disk-full

      - alert: QuorateDiskStalled
        expr: quorate_problem{problem="disk_stalled"} == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} has stalled, so that node does not store writes"
          runbook: docs/operate/failures.md#slow-disk

      - alert: QuorateMemoryLow
        expr: quorate_problem{problem="memory_low"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses more than 90 % of its memory, or requests wait for it"
          runbook: docs/operate/failures.md#memory-full

      - alert: QuorateMemoryFull
        expr: quorate_problem{problem="memory_full"} == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has reached its limit for data, and refuses writes"
          runbook: docs/operate/failures.md#memory-full

      - alert: QuorateClockWrong
        expr: quorate_problem{problem="clock_wrong"} == 1
        labels: { severity: critical }
        annotations:
          summary: "The clock of {{ $labels.instance }} is wrong"
          runbook: docs/operate/failures.md#clock-wrong

      - alert: QuorateClockOffset
        expr: abs(quorate_peer_clock_offset_seconds) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clocks of {{ $labels.instance }} and {{ $labels.peer }} differ by more than a second"
          runbook: docs/operate/failures.md#clock-wrong

      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_log_sync_duration_seconds_bucket[5m])) > 0.128
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "More than 1 % of the syncs at {{ $labels.instance }} take over 128 ms"
          runbook: docs/operate/failures.md#slow-disk

      - alert: QuorateWritesInDoubt
        expr: increase(quorate_errors_total{code="INDOUBT"}[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} could not tell clients whether their writes took effect"
          runbook: docs/operate/failures.md#slow-disk

      # `for` outlasts the range, so the elections of one restart don't count.
      - alert: QuorateManyElections
        expr: increase(quorate_elections_total[5m]) > 3
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps beginning elections"
          runbook: docs/operate/failures.md#slow-disk

      - alert: QuorateFailedLogins
        expr: increase(quorate_access_denied_total{reason="auth"}[5m]) > 10
        labels: { severity: warning }
        annotations:
          summary: "More than 10 logins failed at {{ $labels.instance }} in 5 minutes"
          runbook: docs/operate/security.md#change-a-password

      - alert: QuorateCertificateExpires
        expr: quorate_certificate_expiry_time_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} has less than 14 days left"
          runbook: docs/operate/security.md#renew-a-certificate

      - alert: QuorateVersionsDiffer
        expr: count by (job) (count by (job, version) (quorate_info)) > 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The nodes of {{ $labels.job }} run different versions"
          runbook: docs/operate/restarts-and-upgrades.md#upgrade

      # The nightly job writes this gauge for the textfile collector of node_exporter.
      - alert: QuorateBackupOld
        expr: time() - quorate_backup_time_seconds > 26 * 3600
        labels: { severity: warning }
        annotations:
          summary: "The last backup at {{ $labels.instance }} is more than 26 hours old"
          runbook: docs/operate/backups.md#back-up-each-night
