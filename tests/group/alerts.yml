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
          - {labels: '{alertname="PostgresRFailure", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRMemberAway", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRLag", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRElections", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRSlowDisk", instance="sick"}', value: 1}
          - {labels: '{alertname="PostgresRTriggerErrors", instance="sick"}', value: 1}
