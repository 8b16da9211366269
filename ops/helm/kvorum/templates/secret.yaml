{{- /*
Creates the secret once, and never changes it, because a new secret would lock out the running
members and all access tokens. It is a hook and no part of the release, so a rollback does not bring
back an older content, and `helm uninstall` leaves it alongside the volumes.
*/}}
{{- if not .Values.existingSecret }}
{{- $name := include "kvorum.name" . }}
{{- $namespace := .Release.Namespace }}
{{- if not (lookup "v1" "Secret" $namespace $name) }}
{{- /* Without a cluster, `lookup` returns nothing at all. With a cluster, a list is never nothing. */}}
{{- if not (lookup "v1" "Secret" $namespace "") }}
{{- fail "cannot generate the cluster secret without access to Kubernetes, because each rendering would change it. Create a secret with the keys `secret` and `http-token`, and set existingSecret: see docs/reference/helm-chart.md. For a preview, use --dry-run=server" }}
{{- end }}
{{- if lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-0" $name) }}
{{- fail (printf "the secret %s is missing, but the volumes of its cluster exist. Restore the secret from your copy, or set existingSecret. To start over, delete the volume claims" $name) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ $namespace | quote }}
  labels: {{- include "kvorum.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    # The default policy would delete a secret that somebody has just created.
    helm.sh/hook-delete-policy: hook-failed
data:
  secret: {{ randAlphaNum 48 | b64enc }}
  http-token: {{ randAlphaNum 48 | b64enc }}
{{- end }}
{{- end }}
