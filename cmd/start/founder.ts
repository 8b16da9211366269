/** Runs the node of `kvorum found`, on a private folder that ends with the command. */
import { rmSync } from 'node:fs';
import { mkdtemp } from 'node:fs/promises';
import path from 'node:path';

import type { Logger, NodeOptions } from '../../src/api/kvorum-node.ts';
import type { NewCluster, NewClusterOptions } from '../../src/node/backup/new-cluster.ts';
import { restoreSnapshot } from '../../src/node/backup/restore.ts';
import { foundIfNeeded } from '../../src/node/membership/founding/resumption.ts';
import { withdraw } from '../../src/node/membership/founding/withdrawal.ts';
import { Node } from '../../src/node/node.ts';
import type { Resumption } from '../../src/node/platform/platform.ts';
import { realPlatform } from '../../src/node/platform/real-platform.ts';
import { EXIT } from '../exit.ts';
import { listenForStop } from '../process/shutdown.ts';
import { findRepository, findSnapshot, type SnapshotInput } from '../snapshot/snapshot-address.ts';
import { refuseEtcdSnapshot } from '../snapshot/snapshot-input.ts';
import { workFolder } from '../undo/work-folder.ts';

export interface FounderOptions
  extends Pick<NodeOptions, 'join' | 'secret'>, Pick<NewClusterOptions, 'above' | 'endTokens' | 'featureLevel'> {
  /** Null: the cluster begins empty. */
  readonly input: SnapshotInput | null;
  /** Limit on the wait for the pledges of the instances. */
  readonly timeoutMs: number;
  readonly resumption?: Resumption;
}

export interface Founded {
  readonly clusterId: string;
  readonly voters: readonly string[];
  readonly restored: NewCluster | null;
  readonly file: string | null;
}

const NAME = 'founder';
/** A signal during the first founder of `resumeCluster` also stops the second one. */
const stopped = new AbortController();

/** Rejects as `restoreSnapshot`, `Canvass.run` and `withdraw`. */
export async function foundCluster({
  input,
  join,
  secret,
  timeoutMs,
  resumption,
  ...numbers
}: FounderOptions): Promise<Founded> {
  if (typeof input?.path === 'string') await refuseEtcdSnapshot(input.path);
  const dataDir = await mkdtemp(path.join(workFolder(), 'found-'));
  process.once('exit', () => rmSync(dataDir, { recursive: true, force: true }));
  // At Ctrl-C, the founder gives its pledges back.
  listenForStop({ stop: () => stopped.abort(), force: () => process.exit(EXIT.failure) });
  const member = { ...numbers, dataDir, name: NAME, listen: null, advertise: null };
  const restored = (await input?.read((bytes) => restoreSnapshot(bytes, member, realPlatform))) ?? null;
  const late = new AbortController();
  // Without data, the node keeps the time itself.
  const timer = resumption?.backup === null ? undefined : setTimeout(() => late.abort(), timeoutMs);
  const signal = AbortSignal.any([stopped.signal, late.signal]);
  const options = { name: NAME, dataDir, join, secret, signal, backup: false, logger: PROGRESS } as const;
  const node = await Node.open(options, { ...realPlatform, isFounder: true, resumption });
  try {
    await node.join();
    if (restored !== null) console.error('kvorum: copying the data to the instances');
    const voters = await withdraw(node, realPlatform.env, stopped.signal, resumption !== undefined);
    return { clusterId: node.clusterId, voters, restored, file: input?.address ?? null };
  } finally {
    clearTimeout(timer);
    await node.close();
  }
}

/** See `foundIfNeeded`. `given`: the place of the backups, under its name on this machine. */
export async function resumeCluster(
  options: Omit<FounderOptions, 'input'>,
  given: string | undefined,
  config: string | undefined,
): Promise<Founded | string> {
  const restoresItself = options.above !== null || options.endTokens === true;
  const resumption = { backup: null, timeoutMs: options.timeoutMs, restoresItself };
  const result = await foundIfNeeded({
    ask: () => foundCluster({ ...options, input: null, resumption }),
    open: (place) => findRepository(given ?? `${place}/`, { config }),
    found: async (repository, backup, featureLevel) => {
      const input = await findSnapshot(repository.addressOf(backup), { config });
      return await foundCluster({ ...options, input, featureLevel, resumption: { backup } });
    },
  });
  if ('voters' in result) return result;
  if (result.resumed === null) return result.clusterId;
  const { file, name, ...restored } = result.resumed;
  return { clusterId: result.clusterId, voters: [name], restored, file };
}

/** Shows why the command waits. The rest of a node's log would only confuse here. */
function showWait(_: object, message: string): void {
  if (message.startsWith('waiting to found')) console.error(`kvorum: ${message}`);
}

const PROGRESS: Logger = { debug() {}, info: showWait, warn: showWait, error: showWait };
