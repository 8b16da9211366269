# Pod with the volume of kvorum-0 at /data, for `kvorum snapshot restore` and `kvorum recover`. They
# need a stopped node: see docs/reference/plain-manifests.md, also for the volumes of other members.
apiVersion: v1
kind: Pod
metadata:
  name: kvorum-maintenance
spec:
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    fsGroup: 1000
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: kvorum
      image: kvorum
      # Without a tag, the default is Always, which never uses an image that you have built.
      imagePullPolicy: IfNotPresent
      command: [sleep, infinity]
      workingDir: /tmp
      # Without a memory limit, the heap has at most 4 GiB. For larger members, add their `resources`.
      # For the bucket with the backups.
      envFrom:
        - secretRef: { name: kvorum-options, optional: true }
      env:
        # The same value as in kvorum.yaml.
        - { name: KVORUM_DATA_DIR, value: /data/node }
        # With the secret, a restore warns if the backup was made under another secret.
        - { name: KVORUM_SECRET_FILE, value: /secrets/secret }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: data, mountPath: /data }
        - { name: secrets, mountPath: /secrets, readOnly: true }
  volumes:
    - name: data
      persistentVolumeClaim: { claimName: data-kvorum-0 }
    - name: secrets
      secret: { secretName: kvorum, defaultMode: 0440, optional: true }
