{{- /* Only with fewer members: any other upgrade must work while the group is down. */}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- if gt (int (dig "spec" "replicas" 0 $running)) (int .Values.members) }}
# Surplus members leave before their pods end, or the rest might be no majority.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-shrink
  labels: {{- include "postgres-r.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  activeDeadlineSeconds: 240
  template:
    spec:
      {{- include "postgres-r.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: shrink
          {{- include "postgres-r.container" . | nindent 10 }}
          command: [pgr, shrink, --peers, {{ include "postgres-r.peers" . | quote }}]
          env:
            {{- include "postgres-r.login" . | nindent 12 }}
          volumeMounts:
            - {name: secret, mountPath: /etc/postgres-r, readOnly: true}
      volumes:
        {{- include "postgres-r.secret" . | nindent 8 }}
{{- end }}
