/** Restores a snapshot file into an empty data directory, as a cluster of one member. */
import type { StoreContent } from '../../api/snapshot.ts';
import { DirectoryReplacement } from '../../storage/directory/directory-replacement.ts';
import { SnapshotReader } from '../../storage/snapshot-file/snapshot-reader.ts';
import type { Store } from '../../storage/types.ts';
import { stageAddresses } from '../identity/addresses.ts';
import { processId, type Platform } from '../platform/platform.ts';
import { originOfEtcdFile, originOfFile } from './backup-check.ts';
import { createClusterFrom, type NewCluster, type NewClusterOptions, type Origin } from './new-cluster.ts';

/** Address of a node that was given none. It announces the right one when it starts. */
export const ANY_ADDRESS = '127.0.0.1:0';

export interface RestoreOptions extends Pick<NewClusterOptions, 'name' | 'above' | 'endTokens' | 'featureLevel'> {
  /** Empty or new directory. */
  readonly dataDir: string;
  /** HOST:PORT. Null: the node chooses when it starts. */
  readonly listen: string | null;
  readonly advertise: string | null;
}

/**
 * Rejects as `originOfFile`, `DirectoryReplacement.ofEmpty` and `createClusterFrom`. Then the
 * directory is as it was.
 */
export async function restoreSnapshot(
  file: AsyncIterable<Uint8Array>,
  options: RestoreOptions,
  platform: Platform,
): Promise<NewCluster> {
  return await restoreFrom(originOfFile(await SnapshotReader.open(file)), options, platform);
}

/** Restores a file in etcd's format. Rejects as `restoreSnapshot`. */
export async function restoreContent(
  content: StoreContent & { readonly isOfKvorum: boolean },
  options: RestoreOptions,
  platform: Platform,
): Promise<NewCluster> {
  return { ...(await restoreFrom(originOfEtcdFile(content), options, platform)), revision: content.revision };
}

async function restoreFrom(
  origin: Origin,
  { dataDir, listen, advertise, ...member }: RestoreOptions,
  platform: Platform,
): Promise<NewCluster> {
  const replacement = await DirectoryReplacement.ofEmpty(dataDir);
  try {
    const cluster = await buildStore(replacement, platform, async (store) => {
      if (listen !== null) stageAddresses(store, { listen, advertise });
      const address = advertise ?? listen ?? ANY_ADDRESS;
      return await createClusterFrom(store, origin, { ...optionsOf(platform), ...member, address });
    });
    await replacement.commit(null);
    await replacement.finish();
    return cluster;
  } finally {
    await replacement.close();
  }
}

/** Opens a store for the new content of a directory, and closes it after `build`. */
export async function buildStore<T>(
  { newPath }: DirectoryReplacement,
  platform: Platform,
  build: (store: Store) => Promise<T>,
): Promise<T> {
  const store = await platform.openStore({ directory: newPath, log: () => undefined });
  try {
    return await build(store);
  } finally {
    await store.close();
  }
}

export function optionsOf(platform: Platform): Pick<NewClusterOptions, 'wallTime' | 'startId' | 'createKey'> {
  return {
    wallTime: () => platform.env.wallTime(),
    startId: processId(platform),
    createKey: () => platform.createKey(),
  };
}
