{{- define "postgres-r.labels" -}}
app.kubernetes.io/name: postgres-r
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "postgres-r.peers" -}}
{{- range $i := until (int .Values.members) -}}
{{ if $i }},{{ end -}}
{{ $.Release.Name }}-{{ $i }}.{{ $.Release.Name }}-members.{{ $.Release.Namespace }}.svc
{{- end }}
{{- end }}

{{/* Kubernetes expands $(NAME) and $$ in arguments and variables. */}}
{{- define "postgres-r.literal" -}}
{{ toString . | replace "$" "$$" | quote }}
{{- end }}

{{- define "postgres-r.pod" -}}
automountServiceAccountToken: false
# A Service named pgr would set PGR_PORT.
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "postgres-r.container" -}}
image: {{ required "set image to your copy of the image postgres-r" .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "postgres-r.login" -}}
- {name: POSTGRES_USER, value: {{ include "postgres-r.literal" .Values.superuser }}}
- {name: POSTGRES_PASSWORD_FILE, value: /etc/postgres-r/password}
{{- end }}

{{- define "postgres-r.secret" -}}
{{- $missing := "set secretName to a Secret with the keys password and secret" -}}
- name: secret
  secret:
    secretName: {{ required $missing .Values.secretName | quote }}
    defaultMode: 0440
{{- end }}

{{/*
Fails if a rolling update would cost the majority. The controller replaces pods from the highest
number down, and waits only for those that it has passed. So it overlooks a pod that is not ready
below a ready one. Without a majority there is nothing to lose, and the update may be the remedy.
*/}}
{{- define "postgres-r.checkMajority" -}}
{{- $ready := 0 }}
{{- $away := list }}
{{- $overlooked := list }}
{{- range $i := until (int .members) }}
{{- $name := printf "%s-%d" $.Release.Name $i }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace $name }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $pod }}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $isReady = true }}{{ end }}
{{- end }}
{{- if and $isReady (not (dig "metadata" "deletionTimestamp" "" $pod)) }}
{{- $ready = add1 $ready }}
{{- $overlooked = $away }}
{{- else }}
{{- $away = append $away $name }}
{{- end }}
{{- end }}
{{- if and $overlooked (eq (int $ready) (int (add1 (div .members 2)))) }}
{{- fail (printf "%s is not ready, and the restart of another pod would cost the group its majority. Wait until it is ready, or set checkMajority=false" (join ", " $overlooked)) }}
{{- end }}
{{- end }}
