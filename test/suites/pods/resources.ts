/** Resources that several drills need: secrets, plain pods, and a server of S3. */
import { randomBytes } from 'node:crypto';

import { PATIENCE_S, type Namespace } from './namespace.ts';

export function secret(name: string, stringData: Readonly<Record<string, string>>): object {
  return { apiVersion: 'v1', kind: 'Secret', metadata: { name }, stringData };
}

export function service(name: string, spec: object): object {
  return { apiVersion: 'v1', kind: 'Service', metadata: { name }, spec: { selector: { app: name }, ...spec } };
}

/** Returns a pod with a read-only image. `volumes` has the source of the volume for each folder. */
export function pod(name: string, container: object, volumes: Readonly<Record<string, object>>): object {
  const mounts = Object.entries(volumes).map(([mountPath, source], at) => ({ name: `v${at}`, mountPath, source }));
  return {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name, labels: { app: name } },
    spec: {
      restartPolicy: 'Never',
      terminationGracePeriodSeconds: 1,
      automountServiceAccountToken: false,
      enableServiceLinks: false,
      securityContext: { runAsNonRoot: true, runAsUser: 1000, seccompProfile: { type: 'RuntimeDefault' } },
      containers: [
        {
          name: 'main',
          imagePullPolicy: 'IfNotPresent',
          securityContext: {
            allowPrivilegeEscalation: false,
            readOnlyRootFilesystem: true,
            capabilities: { drop: ['ALL'] },
          },
          volumeMounts: mounts.map((mount) => ({ name: mount.name, mountPath: mount.mountPath })),
          ...container,
        },
      ],
      volumes: mounts.map((mount) => ({ name: mount.name, ...mount.source })),
    },
  };
}

export async function awaitReady(namespace: Namespace, ...pods: readonly string[]): Promise<void> {
  await namespace.kubectl('wait', '--for=condition=Ready', `--timeout=${PATIENCE_S}s`, 'pod', ...pods);
}

/** Runs MinIO, and starts it again with the password that `changeS3Key` has written. */
const RUN_MINIO = `mkdir /data/backups
while true; do
  minio server /data --certs-dir /tmp & echo $! > /tmp/pid
  wait
  MINIO_ROOT_PASSWORD=$(cat /tmp/password)
done`;

/** Starts MinIO with the bucket `backups`, and returns the variables with which a node uses it. */
export async function startS3(namespace: Namespace, image: string): Promise<Record<string, string>> {
  const password = randomBytes(16).toString('hex');
  const container = {
    image,
    command: ['sh', '-ec', RUN_MINIO],
    env: [
      { name: 'MINIO_ROOT_USER', value: 'drill' },
      { name: 'MINIO_ROOT_PASSWORD', value: password },
      { name: 'MINIO_UPDATE', value: 'off' },
      { name: 'MINIO_BROWSER', value: 'off' },
    ],
    readinessProbe: { httpGet: { path: '/minio/health/cluster', port: 9000 }, periodSeconds: 2 },
  };
  const volumes = { '/data': { emptyDir: {} }, '/tmp': { emptyDir: {} } };
  await namespace.apply(pod('s3', container, volumes), service('s3', { ports: [{ port: 9000 }] }));
  await awaitReady(namespace, 's3');
  return {
    AWS_ENDPOINT_URL: `http://s3.${namespace.name}.svc:9000`,
    AWS_ACCESS_KEY_ID: 'drill',
    AWS_SECRET_ACCESS_KEY: password,
    AWS_EC2_METADATA_DISABLED: 'true',
  };
}

/** Revokes the secret access key of MinIO, and returns the new key. */
export async function changeS3Key(namespace: Namespace): Promise<string> {
  const password = randomBytes(16).toString('hex');
  await namespace.shell('s3', `echo ${password} > /tmp/password; kill -KILL "$(cat /tmp/pid)"`);
  return password;
}
