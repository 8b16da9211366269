{{/*
Settings of the pods that combine values with defaults. The defaults are here, because
`helm upgrade --reuse-values` ignores values.yaml: a value that the installed chart lacks is absent.
*/}}

{{/* Merges a list of maps into JSON. A later field replaces an earlier one, and null removes it. */}}
{{- define "kvorum.overlay" -}}
{{- $result := dict -}}
{{- range . -}}
{{- range $key, $value := . -}}
{{- $_ := set $result $key $value -}}
{{- if kindIs "invalid" $value }}{{ $_ := unset $result $key }}{{ end -}}
{{- end -}}
{{- end -}}
{{- toJson $result -}}
{{- end -}}

{{- define "kvorum.podDefaults" -}}
podSecurityContext:
  runAsNonRoot: true
  # Otherwise each mount opens all files of the node to the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: { app: {{ include "kvorum.name" . }} }
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    # A pod must run in the zone of its volume, and on machines without a zone.
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: { app: {{ include "kvorum.name" . }} }
{{- end -}}

{{- define "kvorum.podLabels" -}}
{{- $own := include "kvorum.labels" . -}}
{{- $own }}
{{- range $name, $value := .Values.podLabels }}
{{- if hasKey (fromYaml $own) $name }}
{{- fail (printf "cannot set podLabels.%s: the chart sets this label. Choose another name" $name) }}
{{- end }}
{{ $name | quote }}: {{ $value | quote }}
{{- end }}
{{- end -}}
