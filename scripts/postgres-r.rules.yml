# Alert rules for Prometheus. They expect a job "postgres-r" that scrapes `pgr health` of every member.
# Under another job's name, PostgresRDown knows only the members that have answered in the last day.
groups:
  - name: postgres-r
    rules:
      - alert: PostgresRDown
        expr: up{job="postgres-r"} == 0 or up == 0 and on (job, instance) last_over_time(postgres_r_failure[1d])
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} does not answer, or belongs to no group"}
      - alert: PostgresRNoWrites
        expr: postgres_r_state{state=~"no_quorum|stalled|failed"} == 1
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} takes no writes: it is {{ $labels.state }}"}
      - alert: PostgresRNotOpen
        expr: postgres_r_state{state=~"joining|recovering|lagging|draining|drained"} == 1
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is still {{ $labels.state }}"}
      - alert: PostgresRFailure
        expr: postgres_r_failure == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} reports a failure; pgr status shows it"}
      - alert: PostgresRMemberAway
        expr: postgres_r_member_connected == 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} does not reach member {{ $labels.member_id }}"}
      - alert: PostgresRFewerVoters
        expr: postgres_r_voters < on (job, instance) group_left max by (job, instance) (max_over_time(postgres_r_voters[1d]))
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "the group of {{ $labels.instance }} has fewer voters than it had in the last day"}
      - alert: PostgresRLag
        expr: postgres_r_member_lag_seconds > 60 and postgres_r_member_is_self == 1
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is more than a minute behind"}
      - alert: PostgresRElections
        expr: increase(postgres_r_member_elections_total[10m]) > 5 and postgres_r_member_is_self == 1
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has seen more than 5 elections in 10 minutes"}
      - alert: PostgresRSlowDisk
        expr: postgres_r_member_flush_seconds > 0.1 and postgres_r_member_is_self == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} takes more than 100 ms to flush the group log"}
      - alert: PostgresRTriggerErrors
        expr: increase(postgres_r_trigger_errors_total[10m]) > 0
        labels: {severity: warning}
        annotations: {summary: "triggers fail on {{ $labels.instance }} where changes are applied"}
      - alert: PostgresRGone
        expr: absent(postgres_r_failure)
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "no member gives any metrics"}
      - alert: PostgresRNotChecked
        expr: postgres_r_state{state="online"} == 1 unless on (job, instance) postgres_r_release
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} gives no metrics of its disk, backups and configuration"}
      - alert: PostgresRReleasesDiffer
        expr: count by (job, system_id) (count by (job, system_id, release, postgresql_version) (postgres_r_release)) > 1
        for: 1d
        labels: {severity: warning}
        annotations: {summary: "the members of a group run different releases of Postgres-R or of PostgreSQL"}
      - alert: PostgresRSettingsDiffer
        expr: count by (job, system_id) (count_values by (job, system_id) ("checksum", postgres_r_settings_checksum)) > 1
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "the members of a group have different settings; pgr status names them"}
      - alert: PostgresRRulesDiffer
        expr: count by (job, system_id) (count_values by (job, system_id) ("checksum", postgres_r_rules_checksum)) > 1
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "the members of a group differ in pg_hba.conf or pg_ident.conf"}
      - alert: PostgresRBadConfiguration
        expr: postgres_r_configuration_errors > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} would not start again; pgr status names the line"}
      - alert: PostgresRRestartPending
        expr: postgres_r_pending_restart_settings > 0
        for: 1d
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} needs a restart for a setting"}
      - alert: PostgresRArchivingFails
        expr: postgres_r_archiving_fails == 1
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} fails to archive its WAL"}
      - alert: PostgresRArchivingEnded
        expr: postgres_r_archiving == 0 and on (job, instance) max_over_time(postgres_r_archiving[1d]) == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} no longer archives its WAL"}
      - alert: PostgresRBackupFails
        expr: postgres_r_backup_fails == 1
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} fails to take backups; the log of pgr run has the reason"}
      - alert: PostgresRBackupOverdue
        expr: postgres_r_backup_overdue == 1
        for: 15m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has missed two backups"}
      - alert: PostgresRDiskFills
        expr: postgres_r_disk_free_bytes / postgres_r_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has less than a tenth of its disk free"}
      - alert: PostgresRClock
        expr: abs(postgres_r_clock_seconds - timestamp(postgres_r_clock_seconds)) > 5
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "the clock of {{ $labels.instance }} is more than 5 seconds from that of Prometheus"}
      - alert: PostgresRSlotLost
        expr: postgres_r_slots_lost > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has invalidated a replication slot"}
      - alert: PostgresRSlotIdle
        expr: postgres_r_slots_idle > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "a slot that nobody reads keeps WAL on {{ $labels.instance }}"}
      - alert: PostgresRFailoverSlot
        expr: postgres_r_failover_slots_unready > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "the consumer of a failover slot could not move to {{ $labels.instance }}"}
