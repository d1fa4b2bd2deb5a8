{{- $backups := .Values.backups | default dict }}
{{- $restore := .Values.restore | default dict }}
{{- if and (not $backups.secretName) (not $backups.claimName) (or $restore.from $backups.interval $backups.time $backups.retention) }}
{{- fail "set backups.secretName or backups.claimName to name the repository" }}
{{- end }}
{{- if and $restore.to (not $restore.from) }}
{{- fail "restore.to needs restore.from" }}
{{- end }}
{{- if eq ($restore.from | default "") (.Values.group | default "main") }}
{{- fail "the restored group is a new one: set group to another name than restore.from" }}
{{- end }}
# Apart from the pods' template, so that another number of members restarts none of them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-group
  labels: {{- include "postgres-r.labels" . | nindent 4 }}
data:
  PGR_PEERS: {{ include "postgres-r.peers" . | quote }}
  PGR_FORM: {{ .Values.form | quote }}
  {{- with .Values.group }}
  PGR_GROUP: {{ quote . }}
  {{- end }}
  {{- with $restore.from }}
  PGR_RESTORE: {{ quote . }}
  {{- end }}
  {{- with $restore.to }}
  PGR_RESTORE_TO: {{ ternary . (toJson .) (kindIs "string" .) | quote }}
  {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-init
  labels: {{- include "postgres-r.labels" . | nindent 4 }}
data: {{ toJson .Values.initScripts }}
