apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "postgres-r.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- range $name, $value := . }}
    {{ quote $name }}: {{ quote $value }}
    {{- end }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "postgres-r.labels" . | nindent 4 }}
  ports:
    - {name: postgres, port: 5432}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-members
  labels: {{- include "postgres-r.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Members get ready only when they have found each other.
  publishNotReadyAddresses: true
  selector: {{- include "postgres-r.labels" . | nindent 4 }}
  ports:
    - {name: postgres, port: 5432}
    - {name: members, port: 7501}
    - {name: health, port: 8008}
