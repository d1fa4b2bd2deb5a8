# For `promtool test rules`: every alert fires for a sick member, and none for a sound one.
rule_files: [../../scripts/postgres-r.rules.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="postgres-r",instance="sound"}', values: 1+0x20}
      - {series: 'up{job="postgres-r",instance="sick"}', values: 0+0x20}
      - {series: 'postgres_r_state{instance="sound",state="stalled"}', values: 0+0x20}
      - {series: 'postgres_r_state{instance="sick",state="stalled"}', values: 1+0x20}
      - {series: 'postgres_r_state{instance="sound",state="joining"}', values: 0+0x20}
      - {series: 'postgres_r_state{instance="sick",state="joining"}', values: 1+0x20}
      - {series: 'postgres_r_state{instance="sound",state="online"}', values: 1+0x20}
      - {series: 'postgres_r_state{instance="sick",state="online"}', values: 1+0x20}
      - {series: 'postgres_r_release{instance="sound",release="0.1"}', values: 1+0x20}
      - {series: 'postgres_r_failure{instance="sound"}', values: 0+0x20}
      - {series: 'postgres_r_failure{instance="sick"}', values: 1+0x20}
      - {series: 'postgres_r_member_connected{instance="sound"}', values: 1+0x20}
      - {series: 'postgres_r_member_connected{instance="sick"}', values: 0+0x20}
      - {series: 'postgres_r_member_lag_seconds{instance="sound"}', values: 1+0x20}
      - {series: 'postgres_r_member_lag_seconds{instance="sick"}', values: 90+0x20}
      - {series: 'postgres_r_member_elections_total{instance="sound"}', values: 7+0x20}
      - {series: 'postgres_r_member_elections_total{instance="sick"}', values: 0+1x20}
      - {series: 'postgres_r_member_flush_seconds{instance="sound"}', values: 0.002+0x20}
      - {series: 'postgres_r_member_flush_seconds{instance="sick"}', values: 0.5+0x20}
      - {series: 'postgres_r_trigger_errors_total{instance="sound"}', values: 3+0x20}
      - {series: 'postgres_r_trigger_errors_total{instance="sick"}', values: 0+1x20}
      - {series: 'postgres_r_member_is_self{instance="sound"}', values: 1+0x20}
      - {series: 'postgres_r_member_is_self{instance="sick"}', values: 1+0x20}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="PostgresRDown", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRNoWrites", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRNotOpen", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRNotChecked", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRFailure", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRMemberAway", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRLag", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRElections", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRSlowDisk", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRTriggerErrors", instance="sick"}', value: 1}
  # A day of two groups. The sound one has a member that never archives.
  - interval: 5m
    input_series:
      - {series: 'postgres_r_failure{job="pods",instance="sick"}', values: 0+0x200}
      - {series: 'postgres_r_failure{job="pods",instance="sound"}', values: 0+0x300}
      - {series: 'up{job="pods",instance="sick"}', values: 0+0x300}
      - {series: 'up{job="pods",instance="stranger"}', values: 0+0x300}
      - {series: 'postgres_r_release{system_id="sound",member_id="1",release="0.1"}', values: 1+0x300}
      - {series: 'postgres_r_settings_checksum{system_id="sound",member_id="1"}', values: 5+0x300}
      - {series: 'postgres_r_rules_checksum{system_id="sound",member_id="1"}', values: 5+0x300}
      - {series: 'postgres_r_release{system_id="sound",member_id="2",release="0.1"}', values: 1+0x300}
      - {series: 'postgres_r_settings_checksum{system_id="sound",member_id="2"}', values: 5+0x300}
      - {series: 'postgres_r_rules_checksum{system_id="sound",member_id="2"}', values: 5+0x300}
      - {series: 'postgres_r_release{system_id="sick",member_id="1",release="0.1"}', values: 1+0x300}
      - {series: 'postgres_r_settings_checksum{system_id="sick",member_id="1"}', values: 7+0x300}
      - {series: 'postgres_r_rules_checksum{system_id="sick",member_id="1"}', values: 7+0x300}
      - {series: 'postgres_r_release{system_id="sick",member_id="2",release="0.2"}', values: 1+0x300}
      - {series: 'postgres_r_release{system_id="minors",member_id="1",release="0.1",postgresql_version="18.6"}', values: 1+0x300}
      - {series: 'postgres_r_release{system_id="minors",member_id="2",release="0.1",postgresql_version="18.7"}', values: 1+0x300}
      - {series: 'postgres_r_settings_checksum{system_id="sick",member_id="2"}', values: 8+0x300}
      - {series: 'postgres_r_rules_checksum{system_id="sick",member_id="2"}', values: 8+0x300}
      - {series: 'postgres_r_configuration_errors{instance="sound"}', values: 0+0x300}
      - {series: 'postgres_r_configuration_errors{instance="sick"}', values: 1+0x300}
      - {series: 'postgres_r_pending_restart_settings{instance="sound"}', values: 0+0x300}
      - {series: 'postgres_r_pending_restart_settings{instance="sick"}', values: 1+0x300}
      - {series: 'postgres_r_archiving_fails{instance="sound"}', values: 0+0x300}
      - {series: 'postgres_r_archiving_fails{instance="sick"}', values: 1+0x300}
      - {series: 'postgres_r_archiving{instance="sound"}', values: 0+0x300}
      - {series: 'postgres_r_archiving{instance="sick"}', values: 1+0x200 0+0x99}
      - {series: 'postgres_r_backup_fails{instance="sound"}', values: 0+0x300}
      - {series: 'postgres_r_backup_fails{instance="sick"}', values: 1+0x300}
      - {series: 'postgres_r_backup_overdue{instance="sound"}', values: 0+0x300}
      - {series: 'postgres_r_backup_overdue{instance="sick"}', values: 1+0x300}
      - {series: 'postgres_r_voters{instance="sound"}', values: 3+0x200 5+0x99}
      - {series: 'postgres_r_voters{instance="sick",member_id="1"}', values: 3+0x200}
      - {series: 'postgres_r_voters{instance="sick",member_id="4"}', values: _x202 2+0x99}
      - {series: 'postgres_r_disk_free_bytes{instance="sound"}', values: 50+0x300}
      - {series: 'postgres_r_disk_free_bytes{instance="sick"}', values: 5+0x300}
      - {series: 'postgres_r_disk_size_bytes{instance="sound"}', values: 100+0x300}
      - {series: 'postgres_r_disk_size_bytes{instance="sick"}', values: 100+0x300}
      - {series: 'postgres_r_clock_seconds{instance="sound"}', values: 1+300x300}
      - {series: 'postgres_r_clock_seconds{instance="sick"}', values: 60+300x300}
      - {series: 'postgres_r_slots_lost{instance="sound"}', values: 0+0x300}
      - {series: 'postgres_r_slots_lost{instance="sick"}', values: 1+0x300}
      - {series: 'postgres_r_slots_idle{instance="sound"}', values: 0+0x300}
      - {series: 'postgres_r_slots_idle{instance="sick"}', values: 1+0x300}
      - {series: 'postgres_r_failover_slots_unready{instance="sound"}', values: 0+0x300}
      - {series: 'postgres_r_failover_slots_unready{instance="sick"}', values: 1+0x300}
    promql_expr_test:
      - expr: count by (alertname, instance, system_id) (ALERTS{alertstate="firing"})
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="PostgresRDown", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRReleasesDiffer", system_id="sick"}', value: 1}
          - {labels: '{alertname="PostgresRReleasesDiffer", system_id="minors"}', value: 1}
          - {labels: '{alertname="PostgresRSettingsDiffer", system_id="sick"}', value: 1}
          - {labels: '{alertname="PostgresRRulesDiffer", system_id="sick"}', value: 1}
          - {labels: '{alertname="PostgresRBadConfiguration", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRRestartPending", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRArchivingFails", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRArchivingEnded", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRBackupFails", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRBackupOverdue", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRFewerVoters", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRDiskFills", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRClock", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRSlotLost", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRSlotIdle", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRFailoverSlot", instance="sick"}', value: 1}
  - name: all targets have vanished
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="PostgresRGone"}', value: 1}
