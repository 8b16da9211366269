{{- $name := include "kvorum.name" . }}
{{- $scheme := include "kvorum.scheme" . | upper }}
{{- $defaults := include "kvorum.podDefaults" . | fromYaml }}
{{- /* While pods are down, their votes move to the others, which may be those that would go. */}}
{{- $current := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if gt (dig "spec" "replicas" 0 $current | int) (int .Values.replicas) }}
{{- range $i := until (int .Values.replicas) }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $i) }}
{{- $isReady := false }}
{{- range dig "status" "conditions" (list) $pod }}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $isReady = true }}{{ end }}
{{- end }}
{{- if or (not $isReady) (dig "metadata" "deletionTimestamp" "" $pod) }}
{{- fail (printf "cannot scale down while %s-%d is not ready, because the remaining members might have no majority. Repair that pod first" $name $i) }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "kvorum.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.replicas }}
  # The cluster forms when the first three pods have met. One after the other, they would wait.
  podManagementPolicy: Parallel
  # A restarted pod has a new address. With this wait, an update of three pods takes longer than the
  # 30 s of a DNS cache, so a cached response always has the address of a running member.
  minReadySeconds: 15
  {{- if eq .Values.updateStrategy "OnDelete" }}
  updateStrategy: { type: OnDelete }
  {{- else }}
  # Without a partition, a pod that you delete during an update may return in its old version.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: 0 } }
  {{- end }}
  selector:
    matchLabels: { app: {{ $name }} }
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  template:
    metadata:
      labels: {{- include "kvorum.podLabels" . | nindent 8 }}
      {{- if or .Values.initialPolicy .Values.podAnnotations }}
      annotations:
        {{- with .Values.initialPolicy }}
        # An invalid policy then stops the update at its first pod, and not some later restart.
        checksum/policy: {{ toJson . | sha256sum | quote }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
    spec:
      # 5 s for preStop, up to 20 s to hand over the vote, and 2 s for running requests.
      terminationGracePeriodSeconds: {{ .Values.maintenance | ternary 1 30 }}
      automountServiceAccountToken: false
      # The Service kvorum-client would set variables that begin with KVORUM_.
      enableServiceLinks: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . | quote }}
        {{- end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{ toJson . }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- /* Helm removes an id that is set to null, so the ids apply only if the whole value is absent. */}}
      {{- $context := hasKey .Values "podSecurityContext" | ternary .Values.podSecurityContext (dict "runAsUser" 1000 "fsGroup" 1000) }}
      securityContext: {{ include "kvorum.overlay" (list $defaults.podSecurityContext $context) }}
      affinity: {{ include "kvorum.overlay" (list $defaults.affinity .Values.affinity) }}
      topologySpreadConstraints: {{ .Values.topologySpreadConstraints | default $defaults.topologySpreadConstraints | toJson }}
      containers:
        - name: kvorum
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if .Values.maintenance }}
          # Such a pod never gets ready, so this value alone stops only one member.
          command: [sleep, infinity]
          {{- else }}
          args: [start]
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: {{ $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            # Requests still arrive until all proxies have heard that the pod stops.
            preStop:
              exec: { command: [sleep, '5'] }
          {{- end }}
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
          workingDir: /tmp
          {{- with .Values.backup.existingSecret }}
          envFrom:
            - secretRef: { name: {{ . | quote }} }
          {{- end }}
          env: {{- include "kvorum.variables" . | nindent 12 }}
          ports:
            - { name: http, containerPort: {{ include "kvorum.port" . }} }
            - { name: peers, containerPort: 7201 }
          resources: {{ toJson .Values.resources }}
          securityContext: {{ include "kvorum.overlay" (list $defaults.containerSecurityContext .Values.containerSecurityContext) }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secrets, mountPath: /secrets, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            {{- if include "kvorum.tlsSecret" . }}
            - { name: tls, mountPath: /tls, readOnly: true }
            {{- end }}
            {{- if .Values.initialPolicy }}
            - { name: policy, mountPath: /policy, readOnly: true }
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        # For commands of `kubectl exec`, such as `kvorum undo`. A `sizeLimit` would evict the member.
        - { name: tmp, emptyDir: {} }
        - name: secrets
          secret: { secretName: {{ include "kvorum.secret" . | quote }}, defaultMode: 288 } # 0440
        {{- with include "kvorum.tlsSecret" . }}
        - name: tls
          secret:
            secretName: {{ . | quote }}
            defaultMode: 288
            # With this list, the events of the pod name a missing key.
            items: [{ key: tls.crt, path: tls.crt }, { key: tls.key, path: tls.key }, { key: ca.crt, path: ca.crt }]
        {{- end }}
        {{- if .Values.initialPolicy }}
        - name: policy
          configMap: { name: {{ $name }}-policy }
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  # This list has all fields that the API server would add, because Argo CD compares it as a whole.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        volumeMode: Filesystem
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
      status: { phase: Pending }
