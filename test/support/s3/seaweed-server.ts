/** A real server of S3 on loopback: SeaweedFS, which `.ci/setup nightly` installs. */
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { S3 } from '@aws-sdk/client-s3';

import { until } from '../../../src/lab/until.ts';
import { findProgram } from '../installed.ts';
import type { Probed } from '../needs.ts';
import { spawnBound } from '../processes/bound-child.ts';
import { freePorts } from '../processes/ports.ts';
import { KEYS, variablesFor } from './aws-variables.ts';

const START_TIMEOUT_MS = 120_000;
/** Each part takes two ports: one for HTTP, and one for gRPC. */
const PARTS = ['s3', 'master', 'volume', 'filer'];
const weed = findProgram('weed', path.join(import.meta.dirname, '../../../node_modules/.cache/seaweedfs/bin'));

/** For `needs` and `canRun`. */
export const SEAWEED: Probed = { name: 'program', obstacle: weed === null ? 'SeaweedFS is not installed' : null };

export interface SeaweedServer {
  /** Name of a bucket that exists, and is empty at first. */
  readonly bucket: string;
  /** All `AWS_*` variables that a node or a command needs. */
  readonly variables: Readonly<Record<string, string>>;
  /** Returns the names of the objects under a prefix. */
  list(prefix: string): Promise<string[]>;
  /** Stops the server, and removes its data. */
  stop(): Promise<void>;
}

/** Resolves when the bucket takes objects. A large one waits until the server is 20 s old. */
export async function startSeaweed(secretKey: string = KEYS.secretAccessKey): Promise<SeaweedServer> {
  if (weed === null) throw new Error(SEAWEED.obstacle!);
  const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-seaweed-'));
  const credentials = [{ accessKey: KEYS.accessKeyId, secretKey }];
  const identities = [{ name: 'test', credentials, actions: ['Admin', 'Read', 'Write', 'List'] }];
  writeFileSync(path.join(directory, 's3.json'), JSON.stringify({ identities }));
  const ports = await freePorts(2 * PARTS.length);
  const flags = [
    ['-ip=127.0.0.1', '-ip.bind=127.0.0.1', '-s3.ip.bind=127.0.0.1', '-master.telemetry=false'],
    ['-dir=.', '-s3', '-s3.config=s3.json', '-s3.port.iceberg=0', '-s3.localSocket=s3', '-filer.localSocket=filer'],
    ['-master.volumeSizeLimitMB=1024', '-volume.max=100', '-volume.minFreeSpace=0'],
    ['-master.raftHashicorp', '-master.electionTimeout=1s'],
    PARTS.flatMap((part, at) => [`-${part}.port=${ports[2 * at]}`, `-${part}.port.grpc=${ports[2 * at + 1]}`]),
  ].flat();
  const env = { PATH: process.env['PATH'], HOME: directory, TMPDIR: directory };
  const child = spawnBound([weed, 'server', ...flags], { cwd: directory, env, stdio: ['ignore', 'ignore', 'pipe'] });
  let log = '';
  child.stderr!.on('data', (chunk: Buffer) => (log = (log + chunk.toString()).slice(-10_000)));
  const exited = once(child, 'exit');
  const stop = async (): Promise<void> => {
    child.kill('SIGKILL');
    await exited;
    rmSync(directory, { recursive: true, force: true });
    // SeaweedFS puts these sockets into /tmp whatever TMPDIR says.
    for (const [at, part] of PARTS.entries())
      rmSync(`/tmp/seaweedfs-${part}-grpc-${ports[2 * at + 1]}.sock`, { force: true });
  };
  const bucket = 'backups';
  const variables = { ...variablesFor(`http://127.0.0.1:${ports[0]}`), AWS_SECRET_ACCESS_KEY: secretKey };
  const client = new S3({
    endpoint: `http://127.0.0.1:${ports[0]}`,
    region: 'us-east-1',
    credentials: { accessKeyId: KEYS.accessKeyId, secretAccessKey: secretKey },
    requestHandler: { httpAgent: { keepAlive: false } },
  });
  let hasBucket = false;
  const takesObjects = async (): Promise<boolean> => {
    if (!hasBucket) await client.createBucket({ Bucket: bucket });
    hasBucket = true;
    await client.putObject({ Bucket: bucket, Key: 'probe', Body: 'probe' });
    await client.deleteObject({ Bucket: bucket, Key: 'probe' });
    return true;
  };
  try {
    const isReady = (): Promise<boolean> =>
      takesObjects().catch((error: unknown) => ((log += `\n${String(error)}`), false));
    await until(isReady, { timeoutMs: START_TIMEOUT_MS, what: 'SeaweedFS takes objects' });
  } catch (cause) {
    await stop();
    throw new Error(`SeaweedFS did not start:\n${log}`, { cause });
  }
  const list = async (key: string): Promise<string[]> => {
    const { Contents = [] } = await client.listObjectsV2({ Bucket: bucket, Prefix: `${key}/` });
    return Contents.map(({ Key }) => Key!.slice(key.length + 1));
  };
  return { bucket, variables, list, stop };
}
