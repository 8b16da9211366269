# Three Kvorum nodes, with an image built from ops/container/Dockerfile:
#
#   kubectl create secret generic kvorum \
#     --from-literal=secret="$(openssl rand -base64 32)" --from-literal=http-token="$(openssl rand -hex 32)"
#   kubectl apply --filename kvorum.yaml
#
# This is the cluster of ../helm/kvorum for those who do not use Helm. The first three pods bootstrap
# it, and all others join. docs/reference/plain-manifests.md has all tasks.
#
# - Backups, access policy: options in the secret `kvorum-options`, such as KVORUM_BACKUP_TO.
# - Change: applying this file restarts no pod. Run `sh rollout.sh` after it.
# - Scale down: `kvorum member remove kvorum-4`, lower `replicas`, `kubectl delete pvc data-kvorum-4`.
# - Cells: cells.sh prints this manifest once for each cell.
# - Metrics: ../prometheus/kubernetes.yml scrapes all pods.
apiVersion: v1
kind: Service
metadata:
  name: kvorum
spec:
  # One DNS name for each pod. Nodes need it before they are ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: kvorum }
  ports:
    - { name: http, port: 7101 }
    - { name: peers, port: 7201, appProtocol: tcp }
---
# For clients: one address that never changes, and only the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: kvorum-client
spec:
  selector: { app: kvorum }
  ports:
    - { name: http, port: 7101 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvorum
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: kvorum }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvorum
spec:
  serviceName: kvorum
  replicas: 3
  # The cluster forms when the first three pods have met. One after the other, they would wait.
  podManagementPolicy: Parallel
  # A restarted pod has a new address. With this wait, an update of three pods takes longer than the
  # 30 s of a DNS cache, so a cached response always has the address of a running member.
  minReadySeconds: 15
  # A rolling update would stop a pod while another one is down: see rollout.sh. `null` removes the
  # settings of a rolling update from a StatefulSet that has them.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector:
    matchLabels: { app: kvorum }
  # A restore scales to 0, which must not delete the volumes.
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  template:
    metadata:
      labels: { app: kvorum }
    spec:
      # 5 s for preStop. Then SIGTERM hands over leadership.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      # The Service kvorum-client would set variables that begin with KVORUM_.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        # Otherwise each mount opens all files of the node to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: kvorum }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          # A pod must run in the zone of its volume, and on machines without a zone.
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: kvorum }
      containers:
        - name: kvorum
          image: kvorum
          # Without a tag, the default is Always, which never uses an image that you have built.
          imagePullPolicy: IfNotPresent
          args: [start]
          workingDir: /tmp
          envFrom:
            - secretRef: { name: kvorum-options, optional: true }
          env:
            - name: KVORUM_NAME
              valueFrom: { fieldRef: { apiVersion: v1, fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { apiVersion: v1, fieldPath: metadata.namespace } }
            - name: KVORUM_INITIAL_CLUSTER
              value: kvorum-0=kvorum-0.kvorum:7201,kvorum-1=kvorum-1.kvorum:7201,kvorum-2=kvorum-2.kvorum:7201
            - name: KVORUM_JOIN
              value: kvorum-0.kvorum:7201,kvorum-1.kvorum:7201,kvorum-2.kvorum:7201,kvorum:7201
            # The root of the volume belongs to root, so the node cannot make it private. Keep /data
            # for volumes that have their data there.
            - { name: KVORUM_DATA_DIR, value: /data/node }
            # The image is read-only. With compiled code on the volume, a restart takes half the CPU.
            - { name: NODE_COMPILE_CACHE, value: /data/.compile-cache }
            - { name: KVORUM_LISTEN, value: '0.0.0.0:7201' }
            - { name: KVORUM_ADVERTISE, value: '$(KVORUM_NAME).kvorum:7201' }
            - { name: KVORUM_HTTP, value: '0.0.0.0:7101' }
            - { name: KVORUM_HTTP_ADVERTISE, value: 'http://$(KVORUM_NAME).kvorum.$(NAMESPACE).svc:7101' }
            # For commands of `kubectl exec`, whose default is the three ports of `kvorum local`.
            - { name: KVORUM_ENDPOINTS, value: 'http://127.0.0.1:7101' }
            - { name: KVORUM_SECRET_FILE, value: /secrets/secret }
            - { name: KVORUM_HTTP_TOKEN_FILE, value: /secrets/http-token }
          ports:
            - { name: http, containerPort: 7101 }
            - { name: peers, containerPort: 7201 }
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: HTTP }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: HTTP }
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # Requests still arrive until all proxies have heard that the pod stops.
            preStop:
              exec: { command: [sleep, '5'] }
          resources:
            requests: { cpu: 250m, memory: 512Mi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secrets, mountPath: /secrets, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        # For commands of `kubectl exec`, such as `kvorum undo`. A `sizeLimit` would evict the member.
        - { name: tmp, emptyDir: {} }
        - name: secrets
          secret: { secretName: kvorum, defaultMode: 0440 }
  # This list has all fields that the API server would add, because Argo CD compares it as a whole.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        volumeMode: Filesystem
        resources:
          requests: { storage: 10Gi }
      status: { phase: Pending }
