{{/* The template of the members' pods. Every change of it restarts them. */}}
{{- define "postgres-r.member" -}}
{{- $backups := .Values.backups | default dict -}}
{{- /* Volumes may tie the pods of a running release to one node. */ -}}
{{- $nodes := "DoNotSchedule" -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name -}}
{{- range dig "spec" "template" "spec" "topologySpreadConstraints" list $running -}}
{{- if eq .topologyKey "kubernetes.io/hostname" }}{{ $nodes = .whenUnsatisfiable }}{{ end -}}
{{- end -}}
metadata:
  labels: {{- include "postgres-r.labels" . | nindent 4 }}
  annotations:
    prometheus.io/scrape: "true"
    prometheus.io/port: "8008"
    prometheus.io/path: /metrics
    {{- range $name, $value := .Values.podAnnotations }}
    {{ quote $name }}: {{ quote $value }}
    {{- end }}
spec:
  {{- include "postgres-r.pod" . | nindent 2 }}
  terminationGracePeriodSeconds: 300
  {{- with .Values.serviceAccountName }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- /* The scheduler ignores all soft constraints below on a node without a zone. */}}
  {{- $others := dict "matchLabels" (include "postgres-r.labels" . | fromYaml) }}
  {{- $apart := dict "weight" 100 "podAffinityTerm" (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $others) }}
  {{- $own := dict "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list $apart)) }}
  affinity: {{ mergeOverwrite $own (deepCopy (.Values.affinity | default dict)) | toJson }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: {{ .Values.spread.zones }}
      labelSelector:
        matchLabels: {{- include "postgres-r.labels" . | nindent 10 }}
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      whenUnsatisfiable: {{ .Values.spread.nodes | default $nodes }}
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels: {{- include "postgres-r.labels" . | nindent 10 }}
  containers:
    - name: member
      {{- include "postgres-r.container" . | nindent 6 }}
      command:
        - pgr
        - run
        - "--"
        {{- range $name, $value := .Values.settings }}
        {{- $text := ternary $value (toJson $value) (kindIs "string" $value) }}
        - {{ include "postgres-r.literal" (printf "--%s=%s" $name $text) }}
        {{- end }}
      envFrom:
        - configMapRef: {name: {{ .Release.Name }}-group}
      env:
        {{- include "postgres-r.login" . | nindent 8 }}
        - {name: POSTGRES_DB, value: {{ include "postgres-r.literal" .Values.database }}}
        - {name: PGDATA, value: /var/lib/postgresql/member}
        - {name: PGR_SECRET_FILE, value: /etc/postgres-r/secret}
        - {name: PGR_INIT_SCRIPTS, value: /docker-entrypoint-initdb.d}
        - {name: PGR_HEALTH, value: "0.0.0.0:8008"}
        - {name: PGR_MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        {{- if .Values.tlsSecretName }}
        - {name: PGR_TLS_CERT_FILE, value: /etc/postgres-r-tls/tls.crt}
        - {name: PGR_TLS_KEY_FILE, value: /etc/postgres-r-tls/tls.key}
        {{- end }}
        {{- if $backups.secretName }}
        - {name: PGR_BACKUP_CONFIG, value: /etc/postgres-r-backups/pgbackrest.conf}
        {{- end }}
        {{- if $backups.claimName }}
        - {name: PGR_BACKUP_DIR, value: /var/lib/pgbackrest}
        {{- end }}
        {{- range $name, $value := pick $backups "interval" "time" "retention" }}
        {{- /* YAML reads a bare off as false. */}}
        {{- if or $value (kindIs "bool" $value) }}
        - {name: PGR_BACKUP_{{ upper $name }}, value: {{ $value | default "off" | quote }}}
        {{- end }}
        {{- end }}
        {{- range .Values.extraEnv }}
        - {{ toJson . }}
        {{- end }}
      ports:
        - {name: postgres, containerPort: 5432}
        - {name: members, containerPort: 7501}
        - {name: health, containerPort: 8008}
      readinessProbe:
        httpGet: {port: health, path: /writable}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 2
      # A restart helps no member that copies, recovers or lacks a majority.
      livenessProbe:
        httpGet: {port: health, path: /alive}
        timeoutSeconds: 5
        failureThreshold: 6
      lifecycle:
        preStop:
          exec: {command: [pgr, drain, --timeout, "20"]}
      resources: {{ toJson .Values.resources }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/postgresql}
        - {name: secret, mountPath: /etc/postgres-r, readOnly: true}
        - {name: init, mountPath: /docker-entrypoint-initdb.d, readOnly: true}
        - {name: tmp, mountPath: /tmp}
        - {name: shm, mountPath: /dev/shm}
        {{- if .Values.tlsSecretName }}
        - {name: tls, mountPath: /etc/postgres-r-tls, readOnly: true}
        {{- end }}
        {{- if $backups.secretName }}
        - {name: backup-config, mountPath: /etc/postgres-r-backups, readOnly: true}
        {{- end }}
        {{- if $backups.claimName }}
        - {name: backups, mountPath: /var/lib/pgbackrest}
        {{- end }}
        {{- range .Values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
    {{- range .Values.sidecars }}
    - {{ toJson . }}
    {{- end }}
  volumes:
    {{- include "postgres-r.secret" . | nindent 4 }}
    - {name: init, configMap: {name: {{ .Release.Name }}-init}}
    - {name: tmp, emptyDir: {}}
    - {name: shm, emptyDir: {medium: Memory}}
    {{- with .Values.tlsSecretName }}
    - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
    {{- end }}
    {{- with $backups.secretName }}
    - {name: backup-config, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
    {{- end }}
    {{- with $backups.claimName }}
    - {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
    {{- end }}
    {{- range .Values.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
