apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "postgres-r.labels" . | nindent 4 }}
spec:
  # Two members need each other for their majority.
  maxUnavailable: {{ ternary 0 1 (eq (int .Values.members) 2) }}
  selector:
    matchLabels: {{- include "postgres-r.labels" . | nindent 6 }}
