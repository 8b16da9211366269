/**
 * Salvages the state of a damaged member for a recovery, and says what is lost.
 *
 * Invariant: a key that `Losses.keys` does not list has its last value, or it is missing because
 * all its versions were in `unknownRevisions`. Only records that match their own checksum are kept.
 * If the sum of the state confirms the heads of the others, the loss is known exactly. Otherwise
 * each record that a lost one may have replaced counts as uncertain.
 */
import { KvorumError } from '../../errors.ts';
import { RecordReader, historyKey, historyKeyRevision, historyKeySubOperation, isHistoryKey } from '../../kv/record.ts';
import { DEFAULT_KEEP_REVISIONS, decodeSettings, isSettingsKey, settingsKey } from '../../kv/settings.ts';
import type { ByteKey } from '../../kv/types.ts';
import { ACCESS_KEY, textOf } from '../../machine/access/policy.ts';
import { FEATURE_LEVEL } from '../../machine/feature-level.ts';
import { decodeMeta, encodeMeta, isMetaKey, metaKey, type MetaRecord } from '../../machine/meta.ts';
import { claimedOwner, nameOfRecord } from '../../machine/record-name.ts';
import { encodeRecord, recordKey } from '../../machine/record-table.ts';
import { StateSum } from '../../machine/state-sum.ts';
import { LEASE_CODEC, TABLES } from '../../machine/tables.ts';
import { byteString } from '../../storage/bytes.ts';
import { ALL_KEYS, type LostRange } from '../../storage/salvage/level-remains.ts';
import { readStateRemains, type FoundRecord, type StateRemains } from '../../storage/salvage/state-remains.ts';
import type { ReplicaStore, StateRecord, Store } from '../../storage/types.ts';
import type { Origin } from './new-cluster.ts';
import { entriesAfter } from './recover.ts';
import { followEntries, type Doubts, type KeyFate } from './replay-doubts.ts';

/** Both ends are included. `to` null: the last one is not known. */
export interface RevisionRange {
  readonly from: number;
  readonly to: number | null;
}

export interface Losses {
  /** `log`: the log begins at its first entry, and gives the whole state. */
  readonly source: 'log' | 'files';
  /** Damaged and missing files. */
  readonly findings: readonly string[];
  /** Names of the dropped records. */
  readonly dropped: readonly string[];
  /** The keys with a dropped version or an uncertain value, and the fate of their current value. */
  readonly keys: readonly { readonly key: string; readonly current: KeyFate }[];
  /** Names of other records that are kept, and may be out of date. */
  readonly uncertain: readonly string[];
  /** Revisions that may have writes whose keys are not known. */
  readonly unknownRevisions: readonly RevisionRange[];
  /** Records other than keys may be missing, and their names are not known. */
  readonly mayLackOthers: boolean;
  /** The access policy is lost or uncertain, or may have been in `unknownRevisions`. */
  readonly isPolicyAffected: boolean;
}

export interface Salvage {
  readonly origin: Origin;
  readonly losses: Losses;
}

type Kept = Pick<FoundRecord, 'key' | 'read'>;

interface Version {
  readonly revision: number;
  readonly lease: string | null;
  readonly isDamaged: boolean;
}

/** Bytes of records that are copied at once. */
const CHUNK_BYTES = 1024 * 1024;

/** Tables whose records refer to each other and to leases, so that only all of them are of use. */
const FAMILIES: readonly (readonly number[])[] = [
  [TABLES.locks, TABLES.contenders],
  [TABLES.shardSpaces, TABLES.shardInstances, TABLES.shardChunks],
  [TABLES.once],
];

const ALL_BUT_HISTORY: readonly LostRange[] = [
  { ...ALL_KEYS, to: byteString(historyKey(0, 0)) },
  { ...ALL_KEYS, from: byteString(settingsKey()) },
];

const NO_META: MetaRecord = {
  appliedIndex: 0,
  appliedTerm: 0,
  time: 0,
  featureLevel: FEATURE_LEVEL,
  numberOffset: 0,
  kv: { revision: 0, compactedRevision: 0, keepRevisions: DEFAULT_KEEP_REVISIONS, digest: [0, 0] },
  configurationData: new Uint8Array(0),
};

const NO_LOSSES: Losses = {
  source: 'log',
  findings: [],
  dropped: [],
  keys: [],
  uncertain: [],
  unknownRevisions: [],
  mayLackOthers: false,
  isPolicyAffected: false,
};

/** Reads the files of `dataDir`, whose store is open with `skipsState`. Changes nothing. */
export async function salvage(store: Store, dataDir: string): Promise<Salvage> {
  const { log } = store;
  const logBase = log.firstIndex() - 1;
  if (logBase > 0) return salvageRemains(await readStateRemains(dataDir, logBase), store);
  const origin = { position: { index: 0, term: 0 }, records: chunksOf([]), entries: entriesAfter(store, 0) };
  return { origin: { ...origin, committed: log.hardState.commit }, losses: NO_LOSSES };
}

function salvageRemains(remains: StateRemains, store: ReplicaStore): Salvage {
  const { log } = store;
  const { intact, damaged, sum } = sortOut(remains.records);
  const valueOf = (is: (key: Uint8Array) => boolean): Uint8Array | undefined =>
    intact.find(({ key }) => is(key))?.read();
  const [metaBytes, settingsBytes] = [valueOf(isMetaKey), valueOf(isSettingsKey)];
  const meta = metaBytes === undefined ? NO_META : decodeMeta(metaBytes);
  const settings = settingsBytes === undefined ? null : decodeSettings(settingsBytes);
  const index = Math.max(meta.appliedIndex, remains.position?.index ?? 0, log.firstIndex() - 1);
  const position = { index, term: log.term(index) ?? 0 };
  const isMetaCurrent = meta.appliedIndex === index;
  const storedSum = remains.position?.index === meta.appliedIndex ? remains.position.sum : undefined;
  const hasFindings = damaged.length + remains.lost.length > 0;
  // An earlier release has stored no sum.
  const isExact = isMetaCurrent && (storedSum === undefined ? !hasFindings : storedSum === sum);

  const dropped = damaged.filter(({ isOfDamagedBlock }) => isExact || !isOfDamagedBlock);
  const isLocated = isMetaCurrent && hasFindings && dropped.every(({ isKeyVerified }) => isKeyVerified);
  // A whole state that the log does not reach lacks only later writes.
  const isOnlyOld = storedSum === sum && damaged.length === 0;
  const lost = isExact ? [] : isOnlyOld ? ALL_BUT_HISTORY : [...remains.lost, ...(isLocated ? [] : [ALL_KEYS])];

  const history = intact.filter(({ key }) => isHistoryKey(key));
  const droppedHistory = dropped.filter(({ key, isKeyVerified }) => isHistoryKey(key) && (isExact || isKeyVerified));
  const places = [...history, ...droppedHistory].map(({ key }) => key).toSorted((a, b) => Buffer.compare(a, b));
  const compactedRevision = Math.max(meta.kv.compactedRevision, settings?.floor ?? 0);
  const revision = Math.max(meta.kv.revision, compactedRevision, historyKeyRevision(places.at(-1) ?? historyKey(0, 0)));
  const sparseUpTo = Math.max(1, compactedRevision, settings?.importedRevision ?? 0);
  const unknownRevisions = isExact
    ? []
    : merged([
        ...droppedHistory.map(({ key }) => ({ from: historyKeyRevision(key), to: historyKeyRevision(key) })),
        ...lostRevisions(lost, places, sparseUpTo, revision),
        ...(isMetaCurrent ? [] : [{ from: meta.kv.revision + 1, to: null }]),
      ]);

  const newest = newestVersions(history, isExact ? droppedHistory : []);
  const fates = new Map<ByteKey, KeyFate>();
  const lastUnknown = unknownRevisions.length === 0 ? 0 : (unknownRevisions.at(-1)!.to ?? Infinity);
  for (const { key, read } of isExact ? droppedHistory : []) fates.set(claimedOwner(key, read())!, 'intact');
  for (const [key, version] of newest) {
    if (version.isDamaged) fates.set(key, 'lost');
    else if (version.revision <= lastUnknown) fates.set(key, 'uncertain');
  }

  const isLost = (from: string, to = from): boolean => lost.some((range) => range.from <= to && from <= range.to);
  const mayLack = (table: number): boolean => isLost(String.fromCharCode(table), `${String.fromCharCode(table)}\xff`);
  const isTouched = (table: number): boolean => mayLack(table) || dropped.some(({ key }) => key[0] === table);
  const broken = FAMILIES.filter((tables) => [TABLES.leases, ...tables].some(isTouched)).flat();
  const hasLostKey = [...fates.values()].includes('lost');
  // An older version must not take the place of a lost one.
  const isUseless = ({ key, read }: Kept): boolean =>
    isHistoryKey(key) ? hasLostKey && fates.get(claimedOwner(key, read())!) === 'lost' : broken.includes(key[0]!);
  const useless = new Set(intact.filter(isUseless));
  const kept = intact.filter((record) => !useless.has(record) && !isMetaKey(record.key));
  // Leases end anyway.
  const others = kept.filter(({ key }) => !isHistoryKey(key) && key[0] !== TABLES.leases);
  const doubts: Doubts = {
    fates,
    keys: new Set(newest.keys()),
    others: new Set(others.filter(({ key }) => isLost(byteString(key))).map(({ key }) => nameOfRecord(key))),
    areResultsLost: broken.includes(TABLES.once) || !isMetaCurrent,
  };
  const isReplayExact = isExact && !hasLostKey && dropped.length === droppedHistory.length;
  if (!isReplayExact) followEntries(entriesAfter(store, index), doubts);

  const kv = { ...meta.kv, revision, compactedRevision };
  const newMeta = encodeMeta({ ...meta, appliedIndex: index, appliedTerm: position.term, kv });
  const records = [...kept, ...missingLeases(newest, kept), { key: metaKey(), read: () => newMeta }];
  const named = ({ key, read }: Kept): string => nameOfRecord(key, claimedOwner(key, read()));
  return {
    origin: {
      position,
      records: chunksOf(records.toSorted((a, b) => Buffer.compare(a.key, b.key))),
      entries: entriesAfter(store, index),
      // Another outcome of an entry shifts the later revisions, so their keys need new ones.
      committed: isReplayExact ? log.hardState.commit : index,
    },
    losses: {
      source: 'files',
      findings: remains.findings,
      dropped: [
        ...dropped.map((record) => named(record) + (record.place === null ? '' : ` (${record.place})`)),
        ...[...useless].map(named),
      ],
      keys: [...fates.keys()].toSorted().map((key) => ({ key: textOf(key), current: fates.get(key)! })),
      uncertain: [...doubts.others],
      unknownRevisions,
      mayLackOthers: Object.values(TABLES).some(mayLack),
      isPolicyAffected: newest.has(ACCESS_KEY) ? (fates.get(ACCESS_KEY) ?? 'intact') !== 'intact' : lastUnknown > 0,
    },
  };
}

/** Verifies each record. The sum includes what the heads of the damaged records claim. */
function sortOut(records: readonly FoundRecord[]): {
  intact: FoundRecord[];
  damaged: FoundRecord[];
  sum: number | null;
} {
  const [intact, damaged]: [FoundRecord[], FoundRecord[]] = [[], []];
  const sum = new StateSum();
  const reader = new RecordReader();
  let claimed: number | null = 0;
  for (const record of records) {
    const { key } = record;
    const value = record.read();
    try {
      sum.add({ key, value });
      intact.push(record);
    } catch (error) {
      // Without a checksum of the store over it, a later format is a flipped bit.
      const isVerified = record.isKeyVerified && record.place === null;
      if (!KvorumError.is(error, 'ERR_CORRUPT') && (isVerified || !KvorumError.is(error))) throw error;
      damaged.push(record);
      if (claimed === null || claimedOwner(key, value) === undefined) {
        claimed = null;
        continue;
      }
      reader.read(historyKeyRevision(key), historyKeySubOperation(key), value, true);
      claimed += reader.headHash;
    }
  }
  return { intact, damaged, sum: claimed === null ? null : (sum.value + claimed) >>> 0 };
}

/** Returns the newest version of each key. The heads of the `damaged` records are confirmed. */
function newestVersions(intact: readonly Kept[], damaged: readonly Kept[]): ReadonlyMap<ByteKey, Version> {
  const newest = new Map<ByteKey, Version>();
  const reader = new RecordReader();
  const isDamaged = new Set(damaged);
  for (const record of [...intact, ...damaged].toSorted((a, b) => Buffer.compare(a.key, b.key))) {
    const revision = historyKeyRevision(record.key);
    reader.read(revision, historyKeySubOperation(record.key), record.read(), true);
    newest.set(reader.key, { revision, lease: reader.lease, isDamaged: isDamaged.has(record) });
  }
  return newest;
}

/**
 * Returns the revisions in which writes may be missing. `places`: the keys of the known writes, in
 * order. Above `sparseUpTo`, each revision up to `last` has a write, so a gap shows a loss.
 */
function lostRevisions(
  lost: readonly LostRange[],
  places: readonly Uint8Array[],
  sparseUpTo: number,
  last: number,
): RevisionRange[] {
  const gaps: RevisionRange[] = [];
  let [before, nextSubOperation] = [sparseUpTo, 0];
  for (const key of [...places, historyKey(last + 1, 0)]) {
    const [revision, subOperation] = [historyKeyRevision(key), historyKeySubOperation(key)];
    if (revision <= sparseUpTo) continue;
    const isNext =
      revision === before ? subOperation === nextSubOperation : revision === before + 1 && subOperation === 0;
    // The revision before a gap may have had more writes.
    if (!isNext) gaps.push({ from: before, to: subOperation === 0 ? revision - 1 : revision });
    [before, nextSubOperation] = [revision, subOperation + 1];
  }
  const [first, end] = [byteString(historyKey(1, 0)), byteString(historyKey(last + 1, 0))];
  const revisionAt = (key: string): number =>
    key <= first ? 1 : key >= end ? last : historyKeyRevision(Buffer.from(key, 'latin1'));
  const ranges = lost
    .filter(({ from, to }) => from < end && to >= first)
    .flatMap(({ from, to, isOfBatches }): RevisionRange[] => {
      const isShownByGaps = isOfBatches && from <= first && to >= end && gaps.length > 0;
      if (!isShownByGaps) return [{ from: revisionAt(from), to: revisionAt(to) }];
      return sparseUpTo > 1 ? [{ from: 1, to: sparseUpTo }] : [];
    });
  return [...gaps, ...ranges];
}

function merged(ranges: readonly RevisionRange[]): readonly RevisionRange[] {
  const result: { from: number; to: number | null }[] = [];
  for (const { from, to } of ranges.toSorted((a, b) => a.from - b.from)) {
    const last = result.at(-1);
    if (last === undefined || (last.to !== null && from > last.to + 1)) result.push({ from, to });
    else last.to = last.to === null || to === null ? null : Math.max(last.to, to);
  }
  return result;
}

/** Returns records for the lost leases that keys have, so that these keys end with them. */
function missingLeases(newest: ReadonlyMap<ByteKey, Version>, kept: readonly Kept[]): readonly Kept[] {
  const known = new Set(kept.filter(({ key }) => key[0] === TABLES.leases).map(({ key }) => byteString(key)));
  const lease = LEASE_CODEC.encode({ ttlMs: 1, owner: null, counter: 0, remainingMs: 1, ofLock: false });
  return [...new Set([...newest.values()].flatMap((version) => version.lease ?? []))]
    .map((id) => recordKey(TABLES.leases, id))
    .filter((key) => !known.has(byteString(key)))
    .map((key) => ({ key, read: () => encodeRecord(key, lease).bytes }));
}

async function* chunksOf(records: readonly Kept[]): AsyncGenerator<readonly StateRecord[], void, undefined> {
  let [chunk, bytes]: [StateRecord[], number] = [[], 0];
  for (const { key, read } of records) {
    const value = read();
    chunk.push({ key, value });
    if ((bytes += value.length) < CHUNK_BYTES) continue;
    yield chunk;
    [chunk, bytes] = [[], 0];
  }
  yield chunk;
}
