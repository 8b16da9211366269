# Five equal instances of the order service. The image of ops/container/Dockerfile has the example.
#
#   kubectl create secret generic orders --from-literal=KVORUM_SECRET="$(openssl rand -base64 32)" \
#     --from-literal=KVORUM_HTTP_TOKEN="$(openssl rand -hex 32)"
#   kubectl apply --filename kubernetes.yaml
#   kubectl exec deployment/orders -- kvorum found --join orders-peers:7201   # once, when the pods run
#
# The data ends with the last pod, unless you add BACKUP_TO=s3://BUCKET/PREFIX and the AWS_*
# variables to the secret. Then you can scale to zero: the next pods resume automatically.
apiVersion: v1
kind: Service
metadata:
  name: orders-peers
spec:
  # One DNS name with the addresses of all pods. They must find each other before they are ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: orders }
  ports:
    - { name: peers, port: 7201 }
    - { name: kvorum, port: 7101 }
---
apiVersion: v1
kind: Service
metadata:
  name: orders
spec:
  selector: { app: orders }
  ports:
    - { name: http, port: 80, targetPort: http }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orders
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: orders }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orders
spec:
  replicas: 5
  # An old pod stops only when a new one is ready, which means that it could take the vote.
  # The wait stops the deploy of a release that crashes soon, and exceeds the 30 s until a new pod votes.
  minReadySeconds: 45
  strategy:
    type: RollingUpdate
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels: { app: orders }
  template:
    metadata:
      labels: { app: orders }
    spec:
      # 5 s for preStop, 10 s for the shards, 5 s for requests, and 20 s for the vote or a final backup.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      # A Service named api would set API_PORT to a URL.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: { app: orders }
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: { app: orders }
      containers:
        - name: orders
          image: kvorum
          imagePullPolicy: IfNotPresent
          command: [node, /opt/kvorum/dist/examples/peers/instance.js]
          workingDir: /tmp
          envFrom:
            - secretRef: { name: orders }
          env:
            - name: HOST
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - { name: JOIN, value: 'orders-peers:7201' }
            - { name: DATA_DIR, value: /data/node }
            - name: VERSION
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['pod-template-hash']" } }
            # Empty unless Kubernetes copies this label from the machine (PodTopologyLabelsAdmission).
            - name: ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            # For commands such as `kubectl exec deployment/orders -- kvorum doctor`. IPv6 needs [$(HOST)].
            - { name: KVORUM_ENDPOINTS, value: 'http://$(HOST):7101' }
          ports:
            - { name: http, containerPort: 8080 }
            - { name: peers, containerPort: 7201 }
            - { name: kvorum, containerPort: 7101 }
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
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
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: data, emptyDir: {} }
        - { name: tmp, emptyDir: {} }
