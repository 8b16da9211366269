{{- /*
Creates a CA and a certificate once, and never changes them, because all clients trust that CA. The
key of the CA is discarded, so nobody can sign another certificate with it. Like the cluster secret,
this secret is a hook, which a rollback and `helm uninstall` leave alone.
*/}}
{{- $name := include "kvorum.name" . }}
{{- $secret := include "kvorum.tlsSecret" . }}
{{- if and $secret (not .Values.tls.existingSecret) }}
{{- $namespace := .Release.Namespace }}
{{- $plain := "tls.enabled=false, which sends tokens in plain text unless a service mesh encrypts them" }}
{{- if not (lookup "v1" "Secret" $namespace "") }}
{{- fail (printf "cannot generate a certificate without access to Kubernetes, because each rendering would change it. Set tls.existingSecret, or %s. For a preview, use --dry-run=server" $plain) }}
{{- end }}
{{- $isStored := not (empty (lookup "v1" "Secret" $namespace $secret)) }}
{{- $current := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $mounted := "" }}
{{- range dig "spec" "template" "spec" "volumes" (list) $current }}
{{- if eq .name "tls" }}{{ $mounted = dig "secret" "secretName" "" . }}{{ end }}
{{- end }}
{{- if and (eq $mounted $secret) (not $isStored) }}
{{- fail (printf "the secret %s is missing, but the pods use it, and their clients trust its CA. Restore it, or set tls.existingSecret" $secret) }}
{{- end }}
{{- /* The clients of an existing cluster know its URL and its CA, so only its owner may change them. */}}
{{- $hasVolume := not (empty (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-0" $name))) }}
{{- $isChange := empty $current | ternary (and $hasVolume (not $isStored)) (ne $mounted $secret) }}
{{- if and $isChange (not .Values.tls.enabled) }}
{{- if $mounted }}
{{- fail (printf "the pods use the certificate in the secret %s, but tls.existingSecret is empty. Set it again, or set tls.enabled=true for a generated CA, which all clients then need" $mounted) }}
{{- end }}
{{- fail (printf "this cluster serves plain HTTP, and the default of the chart is TLS. Choose one: tls.enabled=true, after which all clients need the port 7143 and the generated CA; or %s" $plain) }}
{{- end }}
{{- if not $isStored }}
{{- $hosts := list }}
{{- range $service := list (print $name "-client") $name (print "*." $name) }}
{{- range list "" (print "." $namespace) (print "." $namespace ".svc") (print "." $namespace ".svc.cluster.local") }}
{{- $hosts = append $hosts (print $service .) }}
{{- end }}
{{- end }}
{{- $ca := genCA (print $name "-ca") 3650 }}
{{- $certificate := genSignedCert $name nil $hosts 3650 $ca }}
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $secret }}
  namespace: {{ $namespace | quote }}
  labels: {{- include "kvorum.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: hook-failed
data:
  ca.crt: {{ $ca.Cert | b64enc }}
  tls.crt: {{ $certificate.Cert | b64enc }}
  tls.key: {{ $certificate.Key | b64enc }}
{{- end }}
{{- end }}
