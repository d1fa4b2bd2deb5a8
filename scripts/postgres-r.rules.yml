# Alert rules for Prometheus. They expect a job "postgres-r" that scrapes `pgr health` of every member.
groups:
  - name: postgres-r
    rules:
      - alert: PostgresRDown
        expr: up{job="postgres-r"} == 0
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
