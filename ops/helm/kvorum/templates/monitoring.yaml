{{- $name := include "kvorum.name" . }}
{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (dict) .Values.serviceMonitor.labels (include "kvorum.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  # The headless Service also has the pods that are not ready.
  selector:
    matchLabels: { app: {{ $name }}, app.kubernetes.io/component: members }
  endpoints:
    - port: http
      scheme: {{ include "kvorum.scheme" . }}
      interval: 10s
      authorization:
        {{- with .Values.serviceMonitor.tokenSecret }}
        credentials: { name: {{ . | quote }}, key: token }
        {{- else }}
        credentials: { name: {{ include "kvorum.secret" . | quote }}, key: http-token }
        {{- end }}
      {{- with include "kvorum.tlsSecret" . }}
      tlsConfig:
        serverName: {{ $name }}.{{ $.Release.Namespace }}.svc
        ca:
          secret: { name: {{ . | quote }}, key: ca.crt }
      {{- end }}
      relabelings:
        # The alerts need this job name, and tell clusters apart by the label `cell`.
        - { action: replace, targetLabel: job, replacement: kvorum }
        - { action: replace, targetLabel: cell, replacement: '{{ .Release.Namespace }}/{{ $name }}' }
        # The address of a pod changes with each restart.
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (dict) .Values.prometheusRule.labels (include "kvorum.labels" . | fromYaml) | toYaml | nindent 4 }}
spec: {{- .Files.Get "alerts.yml" | nindent 2 }}
{{- end }}
