/**
 * The key layout has the rules by which a move puts keys into cells. Each kind of key in keys.ts
 * names one. A key of no listed kind stops the move, so it cannot be left behind unnoticed.
 */
import { KvorumError } from '../../errors.ts';
import { cellOfKey, cellOfShard } from '../cells/cell-place.ts';
import { SERVICE_KINDS, shardOf, SHARDS, TOPIC_KINDS } from '../keys.ts';
import { nameOfPart } from '../names/known-names.ts';
import type { TopicPublisher, LastEvent } from '../topic/topic-list.ts';
import { wantedEvents, withEvents, type HandlerHistory } from '../topic/versions/handler-history.ts';

export type Placement =
  /**
   * The key moves with a shard. `range` is a prefix of the key, and is copied page by page. If the
   * key names its shard, the range ends with the first digit: ten ranges can be copied side by
   * side, and need far fewer requests than 256.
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

type Kind = readonly [path: string, move: keyof typeof RULES, rest?: RegExp];

/** `part`: the group in the pattern of the kind. `folder`: the key up to the end of the path. */
type Rule = (part: string, folder: string) => Placement | null;

const RULES = {
  byShard: (shard, folder) =>
    Number(shard) < SHARDS ? { kind: 'range', shard: Number(shard), range: folder + shard[0] } : null,
  singlyByShard: (shard) => ({ kind: 'one', cellIn: (count) => cellOfShard(Number(shard), count) }),
  // For keys that end with the id of a run, and are too many for the memory.
  byId: (id, folder) =>
    nameOfPart(id) === null ? null : { kind: 'range', shard: shardOf(nameOfPart(id)!), range: folder },
  byName: (name) => byName(name),
  byNameFromAnyCell: (name) => byName(name, { isAnywhere: true }),
  byEvent: (_, folder) => ({ kind: 'outbox', range: folder }),
  // For keys of the home cell that are too many for the memory. Shard 0 is always in that cell.
  rangeToHome: (_, folder) => ({ kind: 'range', shard: 0, range: folder }),
  home: () => ({ kind: 'one', cellIn: () => 0 }),
  firstToAll: () => ({ kind: 'all', merge: ([first]) => first! }),
  historiesToAll: () => ({ kind: 'all', merge: mergeHistories }),
  registrationToAll: () => ({ kind: 'all', merge: mergeRegistrations }),
  lastEventToAll: () => ({ kind: 'all', merge: highest((text) => (JSON.parse(text) as LastEvent).position) }),
  highestToAll: () => ({ kind: 'all', merge: highest(Number) }),
  none: () => ({ kind: 'none' }),
  own: () => ({ kind: 'own' }),
} satisfies Record<string, Rule>;

const KINDS: Readonly<Record<string, readonly Kind[]>> = {
  s: Object.values(SERVICE_KINDS),
  t: Object.values(TOPIC_KINDS),
};

/** Throws ERR_CONFIG for a key below KIT_PREFIX that this version does not know. */
export function placementOf(key: string): Placement {
  if (/^kit\/move-(?:out$|in$|cell$|lease\/)/u.test(key)) return { kind: 'own' };
  const [owner = '', type = '', name = ''] = /^kit\/([st])\/([^/]+)\//u.exec(key) ?? [];
  for (const [path, move, rest] of nameOfPart(name) === null ? [] : KINDS[type]!) {
    if (!key.startsWith(path, owner.length)) continue;
    const folder = owner + path;
    const match = (rest ?? (path.endsWith('/') ? /^/u : /^$/u)).exec(key.slice(folder.length));
    const placement = match === null ? null : (RULES[move] as Rule)(match[1] ?? '', folder);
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

/** Whether a range has results or kept ids, of which the lowest revisions are deleted first. */
export function isRangeOfResults(range: string): boolean {
  return /^kit\/s\/[^/]+\/(?:d|ids)\//u.test(range);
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

/** An event that any cell wants stays wanted. */
function mergeHistories(values: readonly string[]): string {
  const [first, ...others] = values.map((value) => JSON.parse(value) as HandlerHistory);
  return JSON.stringify(withEvents(first!, others.flatMap(wantedEvents)));
}
