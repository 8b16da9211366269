/**
 * Decides how much of the reserve a write may use once the store is full (ADR 0093). The quota and
 * the heap each have a reserve, and follow the same rule:
 *
 * **The nearer a write is to making room, the more of the reserve it may use.**
 *
 * For example, a queue of payouts fills the store. Further payouts are refused first. The loop can
 * still start the next payout as its child, and that child can still write its steps and end, which
 * makes room. If all of them had the same share, the backlog would take it, and nothing would end.
 *
 * The same holds among runs. If a thousand orders wake up at once, their first steps could use up
 * a common share. So the share of a run grows with the bytes that it holds. The run that has
 * written last then has room for its next write, until it ends and frees them all.
 *
 * Replicas refuse writes by this file, so it belongs to feature levels 10 and 11, and must not
 * change. That includes the paths, which are those of src/kit/keys.ts and
 * src/kit/flow/stored/child-keys.ts.
 */
import { presentVersion, type Growth, type Writes } from './growth.ts';
import { RESERVED_START } from './keys.ts';
import type { ByteKey, Compare } from './types.ts';
import { costOf } from './versions/history.ts';
import type { KeyIndex } from './versions/key-index.ts';

/** Part of the reserve up to which each kind of growth is taken. */
export const SHARES = {
  /** New keys and new runs. */
  none: 0,
  /** Values that grow, long queues, counters, and leases for keys. Open runs begin here. */
  backlog: 0.1,
  /** Most open runs end here. Low, because each may start several children. */
  run: 0.25,
  /** A run that works off a long queue ends here, so that sleeping runs do not stop it. */
  loop: 0.5,
  /** The start of a child. Children and their parents begin here. */
  family: 0.7,
  /** The end of a run, the outcome of a child, and the progress of a subscriber. */
  end: 0.95,
  /** Keys of the cluster itself, such as the health of an instance. */
  cluster: 1,
} as const;

/** Begins the keys of a service of `kvorum/kit`, after the scope of its client. */
export const OF_SERVICE = 'kit/s/';
/** Below feature level 11, all keys that begin with this count as those of the cluster itself. */
export const OF_CLUSTER_BELOW_11 = '_';
/** Matches the beginning of a key of a run (`f`), or of one of its timers (`w`). */
const OF_RUN = /(kit\/s\/[^/]+\/)(?:f\/(\d+)|w\/(\d+)\/\d+)(\/[^/]+\/[^/]+\/)/u;
/** Follows the record of a child, and that of a run that has started a child. */
const FAMILY_MARK = 'm/+';
/** Follows the record of a parent, in the slots and outcomes of its children. */
const OF_CHILDREN = '~/';
/** Matches the position of a subscriber. */
const POSITION = /kit\/t\/[^/]+\/c\//u;
/** More unread messages are a backlog. */
const SHORT_QUEUE_KEYS = 16;
/** More children of one run are a backlog. */
const FEW_CHILDREN = 128;
/** Bounds the work for one write. Runs with longer journals have about the same share anyway. */
const MAX_COUNTED_KEYS = 200;
/** A run of this size is halfway between its first and its last share. */
const HALFWAY_BYTES = 2048;

/** A write has the larger of two shares: that of its keys, and that of the step that makes it. */
export function shareOf(writes: Writes, growth: Growth, index: KeyIndex): number {
  const { compare = [] } = writes;
  const others = compare.filter((each) => !namesCaller(each));
  const least = writes.isOfOwner === true && beginsTurn(growth, index) ? SHARES.loop : SHARES.none;
  const ofKeys = Math.max(least, shareOfKeys({ ...writes, compare: others }, growth, index, RESERVED_START));
  const callers = compare.flatMap((each) => (namesCaller(each) && 'key' in each ? [each.key] : []));
  if (callers.length === 0) return ofKeys;
  return Math.max(ofKeys, Math.min(...callers.map((run) => shareOfStep(run, index))));
}

export function shareAtLevel10(writes: Writes, growth: Growth, index: KeyIndex): number {
  return shareOfKeys(writes, growth, index, OF_CLUSTER_BELOW_11);
}

/**
 * Whether a run whose record was replaced takes a message and starts a child, as a loop does in
 * each round. If its share fell with the length of its queue, the last runs could not start.
 */
function beginsTurn({ created, deleted }: Growth, index: KeyIndex): boolean {
  const run = created.find((key) => key.endsWith(FAMILY_MARK))?.slice(0, -FAMILY_MARK.length);
  if (run === undefined || (presentVersion(index, run)?.version ?? 0) < 2) return false;
  return created.every((key) => runOf(key) === run) && deleted.values().some((key) => key.startsWith(`${run}m/`));
}

/** Recognizes the condition `onBehalfOf` of src/client/txn.ts, which always holds. */
function namesCaller(compare: Compare): boolean {
  return compare.target === 'version' && compare.operator === '<' && compare.value === Number.MAX_SAFE_INTEGER;
}

/**
 * A step writes between two entries of its journal, so its share lies between theirs, however much
 * it writes. With a larger share, it could leave no room for the entry that stores its result.
 */
function shareOfStep(run: ByteKey, index: KeyIndex): number {
  if (runOf(run) !== run || presentVersion(index, run) === undefined) return SHARES.none;
  return shareOfRun(run, costOf(run, 0) / 2, index);
}

/** `ofCluster`: begins the keys that the cluster itself uses. */
function shareOfKeys(writes: Writes, growth: Growth, index: KeyIndex, ofCluster: ByteKey): number {
  const { created, deleted } = growth;
  const keys = created.length > 0 ? created : writes.puts.map(({ key }) => key);
  if (keys.every((key) => key.startsWith(ofCluster))) return SHARES.cluster;
  if (writes.isOfOwner === true && keys.every((key) => POSITION.test(key))) return SHARES.end;
  const isOfService = keys.every((key) => key.includes(OF_SERVICE));
  const share = isOfService ? shareOfService(writes, growth, index) : SHARES.none;
  return created.length <= deleted.size ? Math.max(share, SHARES.backlog) : share;
}

function shareOfService({ puts, compare = [], isOfOwner = false }: Writes, growth: Growth, index: KeyIndex): number {
  const { created, deleted } = growth;
  const records = created.filter((key) => runOf(key) === key);
  if (records.length > 0 && records.every((record) => created.includes(record + FAMILY_MARK))) return SHARES.family;
  // The owner of a run writes its journal. Others write on the condition that the run is open.
  const guarded = compare.flatMap((each) => ('key' in each ? [each.key] : []));
  const named = isOfOwner ? [...guarded, ...puts.map(({ key }) => key)] : guarded;
  const runs = [...new Set(named.flatMap((key) => runOf(key) ?? []))].filter((run) => presentVersion(index, run));
  if (runs.length === 0) {
    if (!isOfOwner) return SHARES.none;
    return created.length <= deleted.size ? SHARES.end : SHARES.backlog;
  }
  if (records.length > 0) return SHARES.backlog;
  // A shared commit must leave each of its runs room for the next write.
  const addedBytes = runs.length === 1 ? Math.max(0, growth.quotaBytes) : 0;
  const shares = runs.map((run) => {
    if (deleted.has(run) || guarded.some((key) => key.startsWith(run + OF_CHILDREN))) return SHARES.end;
    return addsToBacklog(run, created, index) ? SHARES.backlog : shareOfRun(run, addedBytes, index);
  });
  return Math.min(...shares);
}

function shareOfRun(run: ByteKey, addedBytes: number, index: KeyIndex): number {
  const [first, last] = sharesOfRun(run, index);
  const bytes = bytesOfRun(run, index) + addedBytes;
  return first + ((last - first) * bytes) / (bytes + HALFWAY_BYTES);
}

/** Returns the shares between which that of an open run grows. */
function sharesOfRun(run: ByteKey, index: KeyIndex): readonly [number, number] {
  if (presentVersion(index, run + FAMILY_MARK) !== undefined) return [SHARES.family, SHARES.end];
  return countIn(`${run}m/`, index) > SHORT_QUEUE_KEYS ? [SHARES.run, SHARES.loop] : [SHARES.backlog, SHARES.run];
}

function addsToBacklog(run: ByteKey, created: readonly ByteKey[], index: KeyIndex): boolean {
  const [messages, children] = [`${run}m/`, run + OF_CHILDREN];
  const addedTo = (folder: ByteKey): number =>
    created.filter((key) => key.startsWith(folder) && key !== run + FAMILY_MARK).length;
  const exceeds = (folder: ByteKey, most: number): boolean =>
    addedTo(folder) > 0 && countIn(folder, index) + addedTo(folder) > most;
  // A parent takes its mark and one message, since its share is above that of its children.
  const mostMessages = countIn(children, index) > 0 ? 2 : SHORT_QUEUE_KEYS;
  return exceeds(messages, mostMessages) || exceeds(children, FEW_CHILDREN);
}

/** Returns the key of the run's record, which begins all its other keys except the timers. */
function runOf(key: ByteKey): ByteKey | undefined {
  const match = OF_RUN.exec(key);
  if (match === null) return undefined;
  const [, service, shard, shardOfTimer, name] = match;
  return `${key.slice(0, match.index)}${service}f/${shard ?? shardOfTimer}${name}`;
}

/** Counts only the head of a long queue of messages, which would otherwise hide the journal. */
function bytesOfRun(run: ByteKey, index: KeyIndex): number {
  const bytesIn = (start: ByteKey, end: ByteKey, maxKeys: number): number => {
    let bytes = 0;
    let found = index.firstLive(start, false, end);
    for (let count = 0; found !== undefined && count < maxKeys; count++) {
      bytes += costOf(found.key, found.size);
      found = index.firstLive(found.key, true, end);
    }
    return bytes;
  };
  return (
    bytesIn(run, `${run}m/`, MAX_COUNTED_KEYS) +
    bytesIn(`${run}m/`, `${run}m0`, SHORT_QUEUE_KEYS) +
    bytesIn(`${run}m0`, endOf(run), MAX_COUNTED_KEYS)
  );
}

function countIn(folder: ByteKey, index: KeyIndex): number {
  return index.count(folder, endOf(folder));
}

/** Returns the first key after all keys of a folder. */
function endOf(folder: ByteKey): ByteKey {
  return `${folder.slice(0, -1)}0`;
}
