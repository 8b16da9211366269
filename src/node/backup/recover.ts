/**
 * Recovers a cluster that has lost the majority of its voters: makes a new cluster of one member
 * from the state and the log of a remaining one.
 */
import { KvorumError } from '../../errors.ts';
import type { Entry } from '../../raft/types.ts';
import type { DirectoryReplacement } from '../../storage/directory/directory-replacement.ts';
import type { ReplicaStore, StateRecord, StateSnapshot, Store } from '../../storage/types.ts';
import { copyAddresses } from '../identity/addresses.ts';
import { loadClusterMap } from '../records/cluster-map.ts';
import { loadSecret, stageSecret } from '../records/join-records.ts';
import type { Platform } from '../platform/platform.ts';
import { loadStateClockOffset } from '../replica/state-clock-offset.ts';
import { createClusterFrom, type NewCluster, type NewClusterOptions, type Origin } from './new-cluster.ts';
import { buildStore, optionsOf } from './restore.ts';
import type { Survivor } from './survivor.ts';

/** Bytes of records or entries that are copied at once. */
const COPIED_BYTES = 1024 * 1024;

export interface RecoverOptions {
  /** Names of the lost voters. */
  readonly lost: readonly string[];
  /** A damaged state is a reason for a recovery even if no voter is lost. */
  readonly isDamaged?: boolean;
  /** See `NewClusterOptions`. */
  readonly above: number | null;
  /** Returns the peer ids of the nodes at these addresses, null where none answers. */
  readonly peersAt: (addresses: readonly string[]) => Promise<readonly (string | null)[]>;
}

/**
 * Refuses with ERR_CONFIG unless `lost` names exactly the other voters, and none of them answers.
 * Any of them could still have writes that the survivor lacks.
 */
export async function checkLost(
  { name, otherVoters }: Survivor,
  { lost, peersAt, isDamaged = false }: Omit<RecoverOptions, 'above'>,
): Promise<void> {
  const names = otherVoters.map((member) => member.name);
  if (names.length === 0) {
    if (isDamaged && lost.length === 0) return;
    const advice = isDamaged ? 'no other voter is lost: name none' : 'nothing is lost: start it';
    throw new KvorumError('ERR_CONFIG', `${name} is the only voter, so ${advice}`);
  }
  const isSame = names.length === new Set(lost).size && names.every((other) => lost.includes(other));
  if (!isSame) {
    throw new KvorumError(
      'ERR_CONFIG',
      `the other voters are ${names.join(', ')}: name exactly these, if all of them are lost or stopped for good`,
    );
  }
  const reachable = otherVoters.filter(({ address }) => address !== '');
  const found = await peersAt(reachable.map(({ address }) => address));
  const alive = reachable.filter(({ peerId }, at) => found[at] === peerId);
  if (alive.length > 0) {
    const which = alive.map((member) => `${member.name} (${member.address})`).join(', ');
    throw new KvorumError('ERR_CONFIG', `still running: ${which}. Stop them, or continue with the cluster as it is`);
  }
}

/**
 * Replaces the content of the survivor's directory, whose store is `old`. The old content is kept
 * in a folder of the directory. Rejects as `createClusterFrom`; then the directory is as it was.
 * Close the store and the replacement afterwards, also after an error. `salvaged`: the state to
 * use instead of that of the store.
 */
export async function recoverCluster(
  replacement: DirectoryReplacement,
  old: Store,
  { clusterId, name, address }: Survivor,
  choices: Pick<NewClusterOptions, 'above' | 'endTokens'>,
  platform: Platform,
  salvaged: Origin | null,
): Promise<NewCluster & { readonly kept: string | null }> {
  const cluster = await buildStore(replacement, platform, async (store) => {
    const secret = loadSecret(old);
    if (secret !== null) stageSecret(store, secret);
    copyAddresses(old, store);
    const former = { clusterId, lineage: loadClusterMap(old)?.lineage, leadMs: loadStateClockOffset(old.node) };
    const options = { ...optionsOf(platform), ...choices, name, address, madeBy: 'recover' } as const;
    const create = (origin: Origin): Promise<NewCluster> =>
      createClusterFrom(store, { ...origin, cluster: former }, options);
    return await (salvaged === null ? withOriginOf(old, create) : create(salvaged));
  });
  const kept = await replacement.commit(`cluster-${clusterId}`);
  await old.close();
  await replacement.finish();
  return { ...cluster, kept };
}

/** Calls `use` with the state on disk and the entries after it, committed or not. */
export async function withOriginOf<T>(store: Store, use: (origin: Origin) => Promise<T>): Promise<T> {
  const snapshot = store.state.openSnapshot();
  try {
    const { position } = snapshot;
    return await use({
      position,
      records: recordsOf(snapshot),
      entries: entriesAfter(store, position.index),
      committed: store.log.hardState.commit,
    });
  } finally {
    snapshot.close();
  }
}

async function* recordsOf(snapshot: StateSnapshot): AsyncGenerator<readonly StateRecord[], void, undefined> {
  for (let after: Uint8Array | null = null, done = false; !done;) {
    const read = await snapshot.read(after, COPIED_BYTES);
    after = read.records.at(-1)?.key ?? after;
    ({ done } = read);
    if (read.records.length > 0) yield read.records;
  }
}

export function* entriesAfter({ log }: ReplicaStore, index: number): Generator<readonly Entry[], void, undefined> {
  const end = log.lastIndex() + 1;
  for (let from = index + 1; from < end;) {
    const entries = log.entries(from, end, COPIED_BYTES);
    yield entries;
    from += entries.length;
  }
}
