/** Finds a real etcd, and starts clusters of it on free ports of loopback. */
import { spawnSync } from 'node:child_process';
import path from 'node:path';

import { etcdArguments, loopback, membersAt } from '../../bench/members.ts';
import { SERVER_VERSION } from '../../src/etcd/version.ts';
import { NodeProcess } from '../../src/lab/processes/node-process.ts';
import { ProcessCluster } from '../../src/lab/processes/process-cluster.ts';
import { findProgram } from '../support/installed.ts';
import type { Probed } from '../support/needs.ts';
import { PORTS } from '../support/processes/ports.ts';

const INSTALLED_REFERENCE = path.join(import.meta.dirname, '../../node_modules/.cache/etcd/etcd');

/** Returns the etcd of the version that Kvorum reports; null if there is none. */
export function findReference(): string | null {
  const isReference = (program: string): boolean => {
    const { status, stdout } = spawnSync(program, ['--version'], { encoding: 'utf8' });
    return status === 0 && stdout.startsWith(`etcd Version: ${SERVER_VERSION}\n`);
  };
  return ['etcd', INSTALLED_REFERENCE].find(isReference) ?? null;
}

export const NO_REFERENCE = `etcd ${SERVER_VERSION} is not in the PATH, nor has test/etcd/install-reference.sh got it`;

/** Need of the tests that compare Kvorum with `findReference()`. */
export function referenceNeed(): Probed {
  const hasOtherVersion = spawnSync(INSTALLED_REFERENCE, ['--version'], { stdio: 'ignore' }).status === 0;
  return {
    name: hasOtherVersion ? 'version of etcd' : 'reference etcd',
    obstacle: findReference() === null ? NO_REFERENCE : null,
  };
}

/** Running cluster that serves etcd's API. */
export interface Servers {
  /** Client URL of each member, such as `http://127.0.0.1:15001`. */
  readonly urls: readonly string[];
  /** Kills all members and removes their data. */
  stop(): Promise<void>;
}

export interface EtcdOptions {
  /** Default: `etcd` in the PATH. */
  readonly program?: string;
  /** Default 1. */
  readonly members?: number;
  /** Additional arguments of each member. */
  readonly args?: readonly string[];
  /** Existing data directory of a single member, such as that of `etcdctl snapshot restore`. */
  readonly dataDir?: string;
}

/** Resolves when each member answers a linearizable read. They are `n1`, `n2` and so on. */
export async function startEtcdServers(options: EtcdOptions = {}): Promise<Servers> {
  const { program = 'etcd', members = 1, args = [], dataDir } = options;
  if (program === 'etcd' && findProgram(program) === null) throw new Error('etcd-server is not installed');
  const cluster = new ProcessCluster({ ports: PORTS, makeNode: (spec) => new NodeProcess(spec) });
  const all = membersAt(cluster.directory, loopback(await PORTS.take(2 * members)));
  for (const member of all.map((each) => ({ ...each, dataDir: dataDir ?? each.dataDir }))) {
    cluster.add({
      ...member,
      // etcd reads its options from ETCD_* variables too.
      wrap: ['env', '-i', `PATH=${process.env['PATH']}`],
      program: { command: [program], isReady: () => isHealthy(`http://${member.http}`) },
      args: [...etcdArguments(member, all), ...args],
    });
  }
  await cluster.startAll().catch(async (error: unknown) => {
    await cluster.destroy();
    throw error;
  });
  return { urls: cluster.urls, stop: () => cluster.destroy() };
}

async function isHealthy(url: string): Promise<boolean> {
  const response = await fetch(`${url}/health`, { signal: AbortSignal.timeout(5000) });
  return ((await response.json()) as { health?: string }).health === 'true';
}
