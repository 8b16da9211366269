/**
 * EtcdServers runs a real etcd cluster on free ports of loopback, with its data in a temporary
 * directory. The processes and the directory never outlive this process.
 */
import { spawn, spawnSync, type ChildProcess } from 'node:child_process';
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { SERVER_VERSION } from '../../src/etcd/version.ts';
import { findProgram } from '../support/installed.ts';
import { until } from '../integration/until.ts';
import type { Probed } from '../support/needs.ts';
import { dieWithParent } from '../support/processes/bound-child.ts';
import { removeAfterDeath } from '../support/processes/leftovers.ts';
import { freePorts } from '../support/processes/ports.ts';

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

export class EtcdServers implements Servers {
  readonly urls: readonly string[];
  readonly #directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-etcd-'));
  readonly #members: { readonly child: ChildProcess; readonly ended: Promise<unknown> }[] = [];

  private constructor(urls: readonly string[]) {
    this.urls = urls;
    removeAfterDeath(this.#directory);
  }

  /** Resolves when each member answers a linearizable read. They are `n1`, `n2` and so on. */
  static async start({ program = 'etcd', members = 1, args = [], dataDir }: EtcdOptions = {}): Promise<EtcdServers> {
    if (program === 'etcd' && findProgram(program) === null) throw new Error('etcd-server is not installed');
    const urls = (await freePorts(2 * members)).map((port) => `http://127.0.0.1:${port}`);
    const peers = urls.slice(members);
    const servers = new EtcdServers(urls.slice(0, members));
    for (const [at, url] of servers.urls.entries()) {
      servers.#spawn([
        program,
        '--name',
        `n${at + 1}`,
        '--data-dir',
        dataDir ?? path.join(servers.#directory, `n${at + 1}`),
        '--listen-client-urls',
        url,
        '--advertise-client-urls',
        url,
        '--listen-peer-urls',
        peers[at]!,
        '--initial-advertise-peer-urls',
        peers[at]!,
        '--initial-cluster',
        peers.map((peer, index) => `n${index + 1}=${peer}`).join(','),
        ...args,
      ]);
    }
    try {
      const explain = (): string => servers.logTail();
      for (const url of servers.urls) await until(() => isHealthy(url), { what: `etcd at ${url}`, explain });
    } catch (error) {
      await servers.stop();
      throw error;
    }
    return servers;
  }

  #spawn(command: readonly string[]): void {
    const [program = '', ...words] = [...dieWithParent(), ...command];
    const log = openSync(path.join(this.#directory, 'log'), 'a');
    // etcd reads its options from ETCD_* variables too.
    const child = spawn(program, words, { stdio: ['ignore', log, log], env: { PATH: process.env['PATH'] } });
    closeSync(log);
    const ended = new Promise((resolve) => child.once('exit', resolve).once('error', resolve));
    this.#members.push({ child, ended });
  }

  /** End of the log that all members share. */
  logTail(): string {
    return readFileSync(path.join(this.#directory, 'log'), 'utf8').slice(-4000);
  }

  async stop(): Promise<void> {
    for (const { child } of this.#members) child.kill('SIGKILL');
    await Promise.all(this.#members.map(({ ended }) => ended));
    rmSync(this.#directory, { recursive: true, force: true });
  }
}

async function isHealthy(url: string): Promise<boolean> {
  const response = await fetch(`${url}/health`, { signal: AbortSignal.timeout(5000) });
  return ((await response.json()) as { health?: string }).health === 'true';
}
