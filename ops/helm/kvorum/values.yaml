# Values of the chart. docs/operate/kubernetes.md shows how to install and operate the cluster.

image:
  # No image is published. Build ops/container/Dockerfile, and push it to your registry.
  repository: kvorum
  # Empty: the version of the chart.
  tag: ''
  pullPolicy: IfNotPresent
  # Names of the secrets for a private registry.
  pullSecrets: []

# 3 or 5. Three members survive one failure, and five survive two. Scale down only while the first
# three pods are ready; `helm upgrade` refuses it otherwise.
replicas: 3

# With OnDelete, an upgrade restarts no pod until you run ops/kubernetes/rollout.sh.
updateStrategy: RollingUpdate

# Kubernetes refuses a change of these values after the installation. To get more room, enlarge the
# claims themselves.
storage:
  size: 10Gi
  # Empty: the default class.
  className: ''

# The memory limit also sets the size of the heap, which holds the index of all keys: 1536 MiB in 2Gi.
resources:
  requests: { cpu: 250m, memory: 512Mi }
  limits: { memory: 2Gi }

# Secret with the keys `secret` (the cluster secret) and `http-token`. If this is empty, the first
# installation generates one. Argo CD and `helm template` cannot see whether it exists, so they need
# this value.
existingSecret: ''

tls:
  # By default, clients use HTTPS on port 7143. false: plain HTTP on port 7101, which shows the tokens to
  # the network unless a service mesh encrypts it. An upgrade of a release with plain HTTP needs true
  # or false here, because TLS changes the URL of all clients.
  enabled: null
  # Secret with tls.crt, tls.key and ca.crt, as cert-manager writes it. The certificate needs the names
  # NAME-client.NAMESPACE.svc, NAME.NAMESPACE.svc and *.NAME.NAMESPACE.svc. If this is empty, the chart
  # generates the secret NAME-tls once, with a CA and a certificate for ten years. Argo CD and
  # `helm template` need this value, or `enabled: false`.
  existingSecret: ''

# Access policy for a cluster that has none yet. Change a stored policy with `kvorum access apply`.
# Without a policy, every caller needs the HTTP token, which gives full access.
initialPolicy: {}

backup:
  # s3://BUCKET/PREFIX, or off if the cluster needs no backups.
  to: ''
  every: 1h
  keep: 72
  # Secret with variables such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. For a role in place of
  # keys, set serviceAccountName. Changed variables take effect only after a restart of the pods.
  existingSecret: ''

# Further variables of the members, such as KVORUM_QUOTA: 4GiB. See docs/api/configuration.md.
env: {}

# Starts the pods without their nodes, for `kvorum snapshot restore` and `kvorum recover`.
maintenance: false

# These two need the Prometheus Operator. `labels` are those by which your Prometheus selects them.
serviceMonitor:
  enabled: false
  labels: {}
  # Secret with the key `token`, for a principal with the role monitor. Empty: the HTTP token,
  # which Prometheus cannot send while it has several lines.
  tokenSecret: ''
prometheusRule:
  enabled: false
  labels: {}

networkPolicy:
  enabled: false
  # Pods that may call the members, in the form of `from` of a NetworkPolicy. Name Prometheus too.
  # The default admits all pods of the namespace.
  clients:
    - podSelector: {}

# Fields of both Services. Set ipFamilies to [IPv6] in a cluster whose only or first family is IPv6,
# because the members listen on IPv6 only if this list has it.
service:
  ipFamilies: []
  ipFamilyPolicy: ''

# The chart adds the fields of the Pod Security Standard "restricted" to both contexts. A field that you
# set replaces that of the chart as a whole, so your own `capabilities` need `drop: [ALL]`. Choose the ids
# before the installation, because the data is private to its user. On OpenShift, set both ids to null.
podSecurityContext:
  runAsUser: 1000
  fsGroup: 1000
containerSecurityContext: {}

# Further volumes of the pods and their mounts, for example with the private CA of an S3 server.
extraVolumes: []
extraVolumeMounts: []

# Unless you set podAntiAffinity here, the members prefer different machines.
affinity: {}
# Empty: the members prefer different zones.
topologySpreadConstraints: []

priorityClassName: ''
serviceAccountName: ''
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
