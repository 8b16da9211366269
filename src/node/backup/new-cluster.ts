/**
 * Makes a cluster of one member from the state of another cluster: of its snapshot file, or of a
 * member that has lost the others.
 *
 * The new cluster gives no number that the old one may have given, whatever the old one did after
 * that state: its revisions, lease ids, wait ids and fencing tokens continue from the clock (see
 * first-number.ts). It has another id and its member another key, so members of the old cluster
 * cannot take part.
 *
 * The old cluster did nothing after a final backup. So a resumption keeps numbers, history and
 * leases, and never reads the clock.
 */
import type { PrivateKey } from '@libp2p/interface';
import { KvorumError } from '../../errors.ts';
import { FEATURE_LEVEL } from '../../machine/feature-level.ts';
import { MAX_NUMBER, numberAt, numberOfToken } from '../../machine/first-number.ts';
import type { Machine } from '../../machine/machine.ts';
import { EMPTY_CONFIGURATION, encodeConfiguration } from '../../raft/configuration.ts';
import type { Configuration, Entry } from '../../raft/types.ts';
import type { SnapshotHeader } from '../../storage/snapshot-file/snapshot-format.ts';
import type { AppliedPosition, StateRecord, Store } from '../../storage/types.ts';
import { makeClusterMap, stageClusterMap, withFeatureLevel, type ClusterMap } from '../records/cluster-map.ts';
import { commit, openIdentity } from '../identity/identity.ts';
import { lineageAfter, stageFirstStart, tokenIssuersOf, type FirstStart } from '../records/lineage.ts';
import { loadMachine } from '../replica/load-machine.ts';
import type { BackupSecret } from './backup-secret.ts';

/** The state to begin with. */
export interface Origin {
  readonly position: AppliedPosition;
  /** Records of the state at this position, in key order. None at index 0. */
  readonly records: AsyncIterable<readonly StateRecord[]>;
  /** Entries after the position, in order. They are applied too, committed or not. */
  readonly entries: Iterable<readonly Entry[]>;
  /** Entries up to this index are committed. The old cluster may have replaced the others. */
  readonly committed: number;
  /** True for the state of an etcd, whose history and leases stay. */
  readonly isImport?: boolean;
  /** The cluster of the state. A file in etcd's format does not name it. */
  readonly cluster?: Pick<SnapshotHeader, 'clusterId' | 'leadMs' | 'lineage' | 'secretFingerprint'>;
}

export interface NewClusterOptions {
  readonly name: string;
  /** HOST:PORT of the peer port. */
  readonly address: string;
  /** Largest number that was ever given, if the clock cannot tell. Null: the clock is right. */
  readonly above: number | null;
  /** True: the access tokens of the old cluster are refused. Default false. */
  readonly endTokens?: boolean;
  /** Default `restore`. `resumption`: the member must claim the final backup before it runs. */
  readonly madeBy?: FirstStart | 'resumption';
  /** Feature level of the new cluster. Default: that of this version. */
  readonly featureLevel?: number | undefined;
  /** Returns the time in milliseconds since the epoch. Read after the state was copied. */
  readonly wallTime: () => number;
  readonly startId: string;
  readonly createKey: () => Promise<PrivateKey>;
}

export interface NewCluster extends BackupSecret {
  readonly clusterId: string;
  /** Revision of the last write in the old state, and its time in milliseconds since the epoch. */
  readonly revision: number;
  readonly time: number;
  readonly nextRevision: number;
  readonly endedLeases: number;
  /** Fate of the access tokens of the old cluster; null if it had no access policy. */
  readonly tokens: 'kept' | 'ended' | null;
}

/** Tolerated difference between the clocks of the old cluster and of this machine. */
const CLOCK_TOLERANCE_MS = 10_000;
/** Bytes of applied state flushed in one batch. */
const FLUSH_BYTES = 4 * 1024 * 1024;

/**
 * Writes the cluster into an empty store. Resolves when it is on disk. After an error or a crash,
 * the store is incomplete and must not be used. Rejects with ERR_CONFIG if the clock is wrong, with
 * ERR_DATA_VERSION or ERR_CORRUPT, or with the error of `origin`.
 */
export async function createClusterFrom(store: Store, origin: Origin, options: NewClusterOptions): Promise<NewCluster> {
  const { featureLevel = FEATURE_LEVEL } = options;
  const isResumed = options.madeBy === 'resumption';
  const { isImport = false, cluster } = origin;
  const { leadMs = 0, secretFingerprint } = cluster ?? {};
  if (origin.position.index > 0) await copyState(store, origin);
  const machine = await loadMachine(store);
  let committedRevision = machine.revision;
  for (const entries of origin.entries) {
    for (const entry of entries) {
      machine.apply(entry);
      if (entry.index <= origin.committed) committedRevision = machine.revision;
    }
    await flush(store, machine);
  }
  const { revision } = machine;
  const time = machine.time - leadMs;
  const wallTime = options.wallTime();
  const above = isResumed ? null : largestNumber(machine, time, wallTime, options.above);
  const map = await createMember(store, origin, { ...options, featureLevel });
  const keepsTokens = !isImport && (map.lineage?.tokenIssuers.length ?? 0) > 0;
  const configuration = configurationOf(map);
  const next = { featureLevel, configuration: encodeConfiguration(configuration) };
  const since = { committedRevision, timeMs: wallTime, elapsedMs: elapsedSince(time, wallTime), isImport };
  let endedLeases = 0;
  if (above === null) machine.resumeIn(next);
  else {
    const steps = machine.enterClusterInSteps({ ...next, ...since, above });
    let step = steps.next();
    for (; step.done !== true; step = steps.next()) await flush(store, machine);
    endedLeases = step.value;
  }
  const keepsHistory = isImport || isResumed;
  // Versions that can no longer be read would take part of the quota.
  do {
    if (!keepsHistory) machine.kv.compact(machine.revision);
    await flush(store, machine);
  } while (!keepsHistory && machine.kv.supersededVersions > 0);

  const { appliedIndex: index, appliedTerm: term } = machine;
  store.log.reset(index, term);
  store.log.setHardState({ term, vote: null, commit: index });
  store.log.setConfigurations([{ index, configuration }]);
  await commitAll(store);
  const tokens = machine.access === null ? null : keepsTokens ? 'kept' : 'ended';
  return {
    clusterId: map.clusterId,
    revision,
    time,
    nextRevision: machine.revision + 1,
    endedLeases,
    tokens,
    ...(secretFingerprint !== undefined && { secretFingerprint }),
  };
}

async function copyState(store: Store, { position, records }: Origin): Promise<void> {
  const { log, state } = store;
  const { index, term } = position;
  const receiver = await state.receiveFirst({ source: 'backup', ...position });
  for await (const chunk of records) await receiver.write(chunk);
  await receiver.finish();
  receiver.stageInstall({ index, term, configuration: EMPTY_CONFIGURATION });
  log.reset(index, term);
  await commitAll(store);
}

/** Creates the identity of the only member, and the map of its cluster. */
async function createMember(
  store: Store,
  { cluster: former, isImport = false }: Origin,
  {
    name,
    address,
    createKey,
    startId,
    endTokens = false,
    madeBy = 'restore',
    featureLevel,
  }: NewClusterOptions & { readonly featureLevel: number },
): Promise<ClusterMap> {
  const { id, peerId } = await openIdentity(store, createKey, startId);
  // An import from etcd makes a first cluster, for which `kvorum init` has signed its token.
  const tokenIssuers = isImport && !endTokens ? tokenIssuersOf(undefined) : [];
  const map = {
    ...withFeatureLevel(makeClusterMap([{ id, name, peerId, address }]), featureLevel),
    lineage:
      former === undefined
        ? { ancestors: [], tokenIssuers }
        : lineageAfter(former, !endTokens, madeBy === 'resumption'),
  };
  stageClusterMap(store, map);
  // The claim of the final backup rules out a second cluster, so the first start looks for none.
  if (madeBy !== 'resumption') stageFirstStart(store, madeBy);
  await commit(store);
  return map;
}

function configurationOf({ clusterId, members }: ClusterMap): Configuration {
  return { ...EMPTY_CONFIGURATION, voters: members.map(({ id }) => id), context: { clusterId, members } };
}

/** Returns a number that the old cluster cannot have exceeded. `time`: of its last command. */
function largestNumber(machine: Machine, time: number, wallTime: number, above: number | null): number {
  // Numbers count from 2026, so an earlier time is certainly wrong.
  const isWrong = wallTime + CLOCK_TOLERANCE_MS < time || numberAt(wallTime) === 0;
  if (above === null && isWrong) {
    throw new KvorumError(
      'ERR_CONFIG',
      `the clock is wrong: it shows ${new Date(wallTime).toISOString()}, and the last command of the old cluster is ` +
        `of ${new Date(time).toISOString()}. Set the clock, or give the largest revision or fencing token, of ` +
        'locks and of shards, that the old cluster may have reached',
    );
  }
  const now = latestTime(time, wallTime);
  // The numbers of a state can be ahead of the clock. Then the old cluster may have given one in
  // each microsecond since.
  const since = Math.ceil(elapsedSince(time, wallTime) * 1000);
  const least = Math.max(numberAt(now), Math.max(machine.appliedNumber, machine.revision) + since);
  if (above === null) return least;
  // The same state may be restored again with the same `above`. The clock separates the numbers of
  // these clusters, also if it is behind the state.
  const given = Math.max(numberOfToken(above), isWrong ? least : 0);
  return Math.max(least, given, Math.min(MAX_NUMBER, given + numberAt(wallTime)));
}

/** Later than the old cluster's clock, and increasing with this one even within the tolerance. */
function latestTime(time: number, wallTime: number): number {
  return Math.max(wallTime + 2 * CLOCK_TOLERANCE_MS, time + CLOCK_TOLERANCE_MS);
}

/** Returns for how long the old cluster may have run after its command of `time`. */
function elapsedSince(time: number, wallTime: number): number {
  return time === 0 ? 0 : latestTime(time, wallTime) - time;
}

/** Writes the applied state, so that memory stays bounded. */
async function flush(store: Store, machine: Machine): Promise<void> {
  const { state } = store;
  state.seal(machine.writeMeta());
  machine.takeEffects();
  while (state.stageFlush(FLUSH_BYTES) > 0) await commitAll(store);
}

function commitAll(store: Store): Promise<void> {
  return new Promise((resolve, reject) => {
    store.commitAll((error) => (error === null ? resolve() : reject(error)));
  });
}
