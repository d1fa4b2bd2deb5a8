{{- if .Values.metrics.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "postgres-r.labels" . | nindent 4 }}
spec:
  # The alert rules expect the job postgres-r.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "postgres-r.labels" . | nindent 6 }}
  podMetricsEndpoints:
    - {port: health, path: /metrics}
{{- end }}
