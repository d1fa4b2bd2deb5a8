# Apart from the pods' template, so that another number of members restarts none of them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-group
  labels: {{- include "postgres-r.labels" . | nindent 4 }}
data:
  PGR_PEERS: {{ include "postgres-r.peers" . | quote }}
  PGR_FORM: {{ .Values.form | quote }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-init
  labels: {{- include "postgres-r.labels" . | nindent 4 }}
data: {{ toJson .Values.initScripts }}
