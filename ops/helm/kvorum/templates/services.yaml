{{- $name := include "kvorum.name" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvorum.labels" . | nindent 4 }}
    app.kubernetes.io/component: members
spec:
  # One DNS name for each pod. Nodes need it before they are ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: {{ $name }} }
  {{- include "kvorum.ipFamilies" . }}
  ports:
    - {{ include "kvorum.servicePort" . }}
    - { name: peers, port: 7201, appProtocol: tcp }
---
# For clients: one address that never changes, and only the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-client
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "kvorum.labels" . | nindent 4 }}
spec:
  selector: { app: {{ $name }} }
  {{- include "kvorum.ipFamilies" . }}
  ports:
    - {{ include "kvorum.servicePort" . }}
