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
        expr: postgres_r_state{state=~"no_quorum|failed"} == 1
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} takes no writes: it is {{ $labels.state }}"}
      - alert: PostgresRNotOpen
        expr: postgres_r_state{state=~"joining|recovering"} == 1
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
      - alert: PostgresRTriggerErrors
        expr: increase(postgres_r_trigger_errors_total[10m]) > 0
        labels: {severity: warning}
        annotations: {summary: "triggers fail on {{ $labels.instance }} where changes are applied"}
