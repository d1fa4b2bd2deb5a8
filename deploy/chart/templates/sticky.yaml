# For tools that split a table by ctid over several connections, which must all lead to one member.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-sticky
  labels: {{- include "postgres-r.labels" . | nindent 4 }}
spec:
  sessionAffinity: ClientIP
  selector: {{- include "postgres-r.labels" . | nindent 4 }}
  ports:
    - {name: postgres, port: 5433, targetPort: 5432}
