{{- $pod := include "postgres-r.member" . }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $former := dig "metadata" "annotations" "postgres-r/pod-checksum" "" $running }}
{{- if and $running (ne (toString .Values.checkMajority) "false") (ne $former (sha256sum $pod)) }}
{{- include "postgres-r.checkMajority" (dict "Release" .Release "members" (min $running.spec.replicas .Values.members)) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "postgres-r.labels" . | nindent 4 }}
  annotations:
    postgres-r/pod-checksum: {{ sha256sum $pod | quote }}
spec:
  replicas: {{ .Values.members }}
  serviceName: {{ .Release.Name }}-members
  # No pod gets ready alone. Updates still go one by one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "postgres-r.labels" . | nindent 6 }}
  template: {{- $pod | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size | quote }}}
