{{- with .Values.initialPolicy }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "kvorum.name" $ }}-policy
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "kvorum.labels" $ | nindent 4 }}
data:
  access.json: {{ toJson . | quote }}
{{- end }}
