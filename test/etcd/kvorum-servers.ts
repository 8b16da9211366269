/** Starts a cluster of `kvorum start` processes that stands in for `EtcdServers`. */
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { removeAfterDeath } from '../processes/leftovers.ts';
import { NodeProcess, startArguments } from '../processes/node-process.ts';
import { freePorts } from '../processes/ports.ts';
import type { EtcdOptions, Servers } from './etcd-server.ts';

export interface KvorumServers extends Servers {
  readonly nodes: readonly NodeProcess[];
  readonly secretFile: string;
}

export interface KvorumOptions extends Pick<EtcdOptions, 'members' | 'args'> {
  /** Returns additional arguments of the member with this index. */
  readonly argsOf?: (at: number) => readonly string[];
}

/** Resolves when all members are ready. They are `n1`, `n2` and so on. */
export async function startKvorumServers(options: KvorumOptions = {}): Promise<KvorumServers> {
  const { members: count = 1, args = [], argsOf = () => [] } = options;
  const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-test-'));
  removeAfterDeath(directory);
  const secretFile = path.join(directory, 'secret');
  writeFileSync(secretFile, randomBytes(24).toString('base64url'), { mode: 0o600 });
  const addresses = (await freePorts(2 * count)).map((port) => `127.0.0.1:${port}`);
  const members = addresses.slice(count).map((address, at) => `n${at + 1}=${address}`);
  const nodes = addresses.slice(0, count).map((http, at) => {
    const name = `n${at + 1}`;
    const spec = { name, http, dataDir: path.join(directory, name), logFile: path.join(directory, `${name}.log`) };
    const common = startArguments({ ...spec, members: members.join(','), secretFile });
    return new NodeProcess({ ...spec, args: [...common, ...args, ...argsOf(at)] });
  });
  const stop = async (): Promise<void> => {
    await Promise.all(nodes.map((node) => node.destroy()));
    rmSync(directory, { recursive: true, force: true });
  };
  try {
    await Promise.all(nodes.map((node) => node.restart()));
  } catch (error) {
    await stop();
    throw error;
  }
  return { urls: nodes.map(({ url }) => url), nodes, secretFile, stop };
}
