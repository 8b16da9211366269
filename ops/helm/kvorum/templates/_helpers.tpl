{{/* Name of the StatefulSet and of its headless Service. */}}
{{- define "kvorum.name" -}}
{{- $name := contains "kvorum" .Release.Name | ternary .Release.Name (print .Release.Name "-kvorum") -}}
{{- /* Kubernetes adds 11 characters to this name in a label of each pod, which may have 63. */ -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) -}}
{{- fail (printf "cannot name the StatefulSet %s: choose a release name that begins with a letter, has no dots, and has at most 45 characters" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "kvorum.labels" -}}
app: {{ include "kvorum.name" . }}
app.kubernetes.io/name: kvorum
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{- define "kvorum.secret" -}}
{{- .Values.existingSecret | default (include "kvorum.name" .) -}}
{{- end -}}

{{/* Name of the secret with the certificate. Empty if the values ask for plain HTTP. */}}
{{- define "kvorum.tlsSecret" -}}
{{- if ne (toString .Values.tls.enabled) "false" -}}
{{- .Values.tls.existingSecret | default (print (include "kvorum.name" .) "-tls") -}}
{{- else if .Values.tls.existingSecret -}}
{{- fail "tls.enabled is false, but tls.existingSecret names a certificate: remove one of the two" -}}
{{- end -}}
{{- end -}}

{{- define "kvorum.scheme" -}}
{{- if include "kvorum.tlsSecret" . }}https{{ else }}http{{ end -}}
{{- end -}}

{{- define "kvorum.port" -}}
{{- if include "kvorum.tlsSecret" . }}7143{{ else }}7101{{ end -}}
{{- end -}}

{{/*
Istio takes a port with the name http for plain HTTP, unless appProtocol says otherwise. No port
names its default protocol, because kustomize would then ignore a patch that names none.
*/}}
{{- define "kvorum.servicePort" -}}
{ name: http, port: {{ include "kvorum.port" . }}{{ if include "kvorum.tlsSecret" . }}, appProtocol: https{{ end }} }
{{- end -}}

{{/* Fields of both Services. */}}
{{- define "kvorum.ipFamilies" -}}
  {{- with (.Values.service).ipFamilies }}
  ipFamilies: {{ toJson . }}
  {{- end }}
  {{- with (.Values.service).ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
{{- end -}}

{{/* Variables that the chart sets, as a list. */}}
{{- define "kvorum.ownVariables" -}}
{{- $name := include "kvorum.name" . -}}
{{- /* [::] includes IPv4, but is not the default, because a kernel without IPv6 refuses it. */ -}}
{{- $wildcard := has "IPv6" ((.Values.service).ipFamilies | default list) | ternary "[::]" "0.0.0.0" -}}
- name: KVORUM_NAME
  valueFrom: { fieldRef: { apiVersion: v1, fieldPath: metadata.name } }
- name: NAMESPACE
  valueFrom: { fieldRef: { apiVersion: v1, fieldPath: metadata.namespace } }
{{- /* The first three pods bootstrap the cluster, and all others join it. */}}
- name: KVORUM_INITIAL_CLUSTER
  value: {{ range $i := until 3 }}{{ if $i }},{{ end }}{{ $name }}-{{ $i }}={{ $name }}-{{ $i }}.{{ $name }}:7201{{ end }}
{{- /* The last name stands for all pods. If the first three have lost their volumes, they find the
others by it, and bootstrap no second cluster. */}}
- name: KVORUM_JOIN
  value: {{ range $i := until 3 }}{{ $name }}-{{ $i }}.{{ $name }}:7201,{{ end }}{{ $name }}:7201
{{- /* The leader moves the votes, so scaling and a lost volume need no command. The value is the
same for both sizes, so that scaling restarts no pod. */}}
- { name: KVORUM_VOTERS, value: '5' }
{{- /* The root of the volume belongs to root, so the node cannot make it private. */}}
- { name: KVORUM_DATA_DIR, value: /data/node }
- { name: NODE_COMPILE_CACHE, value: /data/.compile-cache }
- { name: KVORUM_LISTEN, value: '{{ $wildcard }}:7201' }
{{- /* Without the namespace, so that a copy of the volumes in another one does not dial these pods. */}}
- { name: KVORUM_ADVERTISE, value: '$(KVORUM_NAME).{{ $name }}:7201' }
{{- /* With TLS, the plain port serves only the commands of `kubectl exec`. */}}
- { name: KVORUM_HTTP, value: '{{ if include "kvorum.tlsSecret" . }}127.0.0.1{{ else }}{{ $wildcard }}{{ end }}:7101' }
- name: KVORUM_HTTP_ADVERTISE
  value: '{{ include "kvorum.scheme" . }}://$(KVORUM_NAME).{{ $name }}.$(NAMESPACE).svc:{{ include "kvorum.port" . }}'
- { name: KVORUM_ENDPOINTS, value: 'http://127.0.0.1:7101' }
- { name: KVORUM_SECRET_FILE, value: /secrets/secret }
- { name: KVORUM_HTTP_TOKEN_FILE, value: /secrets/http-token }
{{- if include "kvorum.tlsSecret" . }}
- { name: KVORUM_HTTPS, value: '{{ $wildcard }}:7143' }
- { name: KVORUM_TLS_CERT, value: /tls/tls.crt }
- { name: KVORUM_TLS_KEY, value: /tls/tls.key }
- { name: KVORUM_CA_FILE, value: /tls/ca.crt }
{{- end }}
{{- if .Values.initialPolicy }}
- { name: KVORUM_INITIAL_POLICY, value: /policy/access.json }
{{- end }}
{{- with .Values.backup }}
{{- /* YAML reads an unquoted `off` as false. */}}
{{- if has (toString .to) (list "off" "false") }}
- { name: KVORUM_BACKUP_TO, value: 'off' }
{{- else if .to }}
- { name: KVORUM_BACKUP_TO, value: {{ .to | quote }} }
- { name: KVORUM_BACKUP_EVERY, value: {{ .every | quote }} }
- { name: KVORUM_BACKUP_KEEP, value: {{ .keep | toJson | quote }} }
{{- else if .existingSecret }}
{{- fail "backup.existingSecret is set, but backup.to is empty, so there would be no backups: set backup.to to s3://BUCKET/PREFIX" }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "kvorum.variables" -}}
{{- $own := include "kvorum.ownVariables" . -}}
{{- range fromYamlArray $own -}}
{{- if hasKey $.Values.env .name -}}
{{- fail (printf "cannot set env.%s: the chart sets this variable from its other values" .name) -}}
{{- end -}}
{{- end -}}
{{- if hasKey .Values.env "KVORUM_TLS_CLIENT_CA" -}}
{{- fail "cannot set env.KVORUM_TLS_CLIENT_CA: the probes of Kubernetes have no client certificate. Use access tokens" -}}
{{- end -}}
{{- $own }}
{{- range $name, $value := .Values.env }}
- { name: {{ $name | quote }}, value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }} }
{{- end }}
{{- end -}}
