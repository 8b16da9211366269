/**
 * The key layout says for each kind of key of the kit where a move puts it. A key of no listed kind
 * stops the move, so a new kind cannot be left behind unnoticed.
 */
import { KvorumError } from '../../errors.ts';
import { cellOfKey, cellOfShard } from '../cells/cell-place.ts';
import { SHARDS } from '../keys.ts';
import { nameOfPart } from '../names/known-names.ts';
import type { TopicPublisher, LastEvent } from '../topic/topic-list.ts';
import { wantedVersions } from '../topic/versions/version-history.ts';
import type { VersionHistory } from '../topic/versions/version-history.ts';

export type Placement =
  /**
   * The key belongs to a shard. `range` is a prefix of the key that ends with the first digit of
   * the shard: ten ranges can be copied side by side, and need far fewer requests than 256.
   */
  | { readonly kind: 'range'; readonly shard: number; readonly range: string }
  /**
   * One cell of each set has the key. A copy in another cell is a remainder of a start with
   * `previousCluster`, unless `isAnywhere`.
   */
  | { readonly kind: 'one'; readonly cellIn: (count: number) => number; readonly isAnywhere?: true }
  /** Each cell has the key. `merge` gets the values of the old cells, that of cell 0 first. */
  | { readonly kind: 'all'; readonly merge: (values: readonly string[], key: string) => string }
  /** Event in the outbox of a service without a database. Its value names its cell. */
  | { readonly kind: 'outbox'; readonly range: string }
  /** The key belongs to a running instance, or the kit or the move writes it anew. */
  | { readonly kind: 'none' }
  /** The key belongs to the move itself, which neither copies nor deletes it with the others. */
  | { readonly kind: 'own' };

/** Prefix of all keys of the kit. */
export const KIT_PREFIX = 'kit/';

/** `parts`: the groups of the pattern. `owner`: prefix of the service or topic. */
type Rule = readonly [pattern: RegExp, place: (parts: readonly string[], owner: string) => Placement | null];

const NONE = (): Placement => ({ kind: 'none' });
const HOME = (): Placement => ({ kind: 'one', cellIn: () => 0 });

const SERVICE_RULES: readonly Rule[] = [
  // Runs with journals and messages, timers, results, inputs, parked events and their requests.
  [/^(f|w|d|input|p|q)\/(0|[1-9]\d*)\//u, inRange],
  [/^rows\/[^/]+\/([^/]+)\/\d+$/u, ([id]) => byName(id!, { isAnywhere: true })],
  [/^c\/([^/]+)$/u, ([flow]) => byName(flow!)],
  [/^i\/[^/]+$/u, (_, owner) => ({ kind: 'outbox', range: `${owner}i/` })],
  // Settings, their last valid values, rate limits, and the declaration.
  [/^(?:s\/[^/]+|fallback\/[^/]+\/[^/]+|r\/[^/]+|declared)$/u, HOME],
  [/^t\/[^/]*$/u, () => ({ kind: 'all', merge: ([first]) => first! })],
  [/^handlers$/u, () => ({ kind: 'all', merge: mergeHistories })],
  // The move writes these for the new cells.
  [/^(?:o|cell\/o|cell\/admitted)$/u, NONE],
  // These describe an old cell or its relay, or copy what the home cell has.
  [/^(?:without-database$|moved-to-cells$|published\/|cell\/settings\/)/u, NONE],
  // These concern running instances only: breakers, caches, leases, handlers, answers, proposals.
  [/^(?:(?:b|v|l|h|delegated|declared|refused)\/|s\/[^/]+\/proposal$)/u, NONE],
  [/^moved$/u, () => ({ kind: 'own' })],
];

const TOPIC_RULES: readonly Rule[] = [
  [/^(e)\/(0|[1-9]\d*)\//u, inRange],
  [/^c\/[^/]+\/(\d+)$/u, ([shard]) => ({ kind: 'one', cellIn: (count) => cellOfShard(Number(shard), count) })],
  [/^(?:schema|publisher)$/u, () => ({ kind: 'all', merge: mergeRegistrations })],
  [/^last$/u, () => ({ kind: 'all', merge: highest((text) => (JSON.parse(text) as LastEvent).position) })],
  [/^deleted$/u, () => ({ kind: 'all', merge: highest(Number) })],
  // The publisher lists its subscribers again, and the move writes the mark of the cells.
  [/^(?:subscribers|cells)$/u, NONE],
];

/** Throws ERR_CONFIG for a key below KIT_PREFIX that this version does not know. */
export function placementOf(key: string): Placement {
  if (/^kit\/move-(?:out$|in$|cell$|lease\/)/u.test(key)) return { kind: 'own' };
  const [owner, type, name = ''] = /^kit\/([st])\/([^/]+)\//u.exec(key) ?? [];
  const rules = owner === undefined || nameOfPart(name) === null ? [] : type === 's' ? SERVICE_RULES : TOPIC_RULES;
  for (const [pattern, place] of rules) {
    const match = pattern.exec(key.slice(owner!.length));
    const placement = match === null ? null : place(match.slice(1), owner!);
    if (placement !== null) return placement;
  }
  const message =
    `cannot move the key ${JSON.stringify(key)}, whose kind is unknown: use the command of the version that the ` +
    'services run, or delete the key if the kit has not written it';
  throw new KvorumError('ERR_CONFIG', message, { details: { key } });
}

/** Returns the prefix of the messages of a run for one of them, and null for any other key. */
export function messagesOf(key: string): string | null {
  return /^kit\/s\/[^/]+\/f\/\d+\/[^/]+\/[^/]+\/m\//u.exec(key)?.[0] ?? null;
}

/** Whether a range has results, of which a full store deletes those with the lowest revisions. */
export function isRangeOfResults(range: string): boolean {
  return /^kit\/s\/[^/]+\/d\//u.test(range);
}

function inRange([folder, shard]: readonly string[], owner: string): Placement | null {
  return Number(shard) < SHARDS
    ? { kind: 'range', shard: Number(shard), range: `${owner}${folder}/${shard![0]}` }
    : null;
}

function byName(part: string, more: { readonly isAnywhere?: true } = {}): Placement | null {
  const name = nameOfPart(part);
  return name === null ? null : { kind: 'one', cellIn: (count) => cellOfKey(name, count), ...more };
}

function highest(rank: (value: string) => number): (values: readonly string[]) => string {
  return (values) => values.reduce((best, value) => (rank(value) > rank(best) ? value : best));
}

/** A cell that has missed a deploy lacks its schemas, so the longest registration is the newest. */
function mergeRegistrations(values: readonly string[], key: string): string {
  const registrationOf = (value: string): TopicPublisher => JSON.parse(value) as TopicPublisher;
  if (new Set(values.map((value) => registrationOf(value).service)).size > 1) {
    const message = `cannot move ${key}: the cells name different publishers. Repeat \`kvorum kit transfer\` first`;
    throw new KvorumError('ERR_CONFIG', message, { details: { key } });
  }
  const keeping = values.filter((value) => registrationOf(value).retention === 'latest');
  return highest(({ length }) => length)(keeping.length > 0 ? keeping : values);
}

/** Adds the versions that only other cells want, as an instance does: no event is given up. */
function mergeHistories(values: readonly string[]): string {
  const [first, ...others] = values.map((value) => JSON.parse(value) as VersionHistory);
  const { starts } = first!;
  const versions = new Map(first!.versions.map((version) => [version.id, version]));
  for (const version of others.flatMap(wantedVersions)) {
    if (versions.has(version.id)) continue;
    versions.set(version.id, { ...version, joined: 0, deployed: 0, resumed: starts, started: starts });
  }
  return JSON.stringify({ starts, versions: [...versions.values()] } satisfies VersionHistory);
}
