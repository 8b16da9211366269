/**
 * Starts of a member, by which peers recognise a copy of its data directory.
 *
 * Each start gets an id, and the data directory keeps the ids of the last starts. Two copies of a
 * directory begin with the same ids and differ from their first starts on. A peer remembers the
 * last start that it admitted. It refuses a node that has had another start at that boot epoch,
 * however often that node was started since. Reasons and limits: docs/adr/0017-starts-have-ids.md.
 */
import type { Store } from '../../storage/types.ts';
import type { Hello } from '../../transport/types.ts';

/** The id is valid from this boot epoch on, until the next start with an id. */
export type Start = readonly [bootEpoch: number, id: string];

/**
 * Number of starts that a member keeps and sends. A peer that missed more of them cannot compare,
 * and admits the member.
 */
export const MAX_STARTS = 32;
const MAX_ID_LENGTH = 100;

const STARTS = 'identity/starts';
const REFUSED = 'identity/refused';

/** Stages this start. Returns it after the earlier ones. */
export function stageStart(store: Store, bootEpoch: number, id: string): readonly Start[] {
  const before = parseStarts(store.node.get(STARTS));
  // A copy that is restarted again and again must not forget where it differs from the member.
  const keepsId = store.node.get(REFUSED) === true && before.length > 0;
  const starts = keepsId ? before : [...before, [bootEpoch, id] as const].slice(-MAX_STARTS);
  store.node.set(STARTS, starts);
  store.node.set(REFUSED, undefined);
  return starts;
}

/** A peer has refused this start, because it knows another copy. The next start keeps this id. */
export function stageRefusal(store: Store): void {
  store.node.set(REFUSED, true);
}

/** Starts in the Hello of a member, in order. */
export function startsOf(hello: Hello): readonly Start[] {
  return parseStarts(hello.extra['starts']);
}

/** Start of a member at a boot epoch; undefined if it is too long ago. */
export function startAt(starts: readonly Start[], bootEpoch: number): Start | undefined {
  return starts.findLast(([first]) => first <= bootEpoch);
}

export function isStart(value: unknown): value is Start {
  if (!Array.isArray(value) || value.length !== 2) return false;
  const [bootEpoch, id] = value as unknown[];
  return Number.isSafeInteger(bootEpoch) && isStartId(id);
}

export function isStartId(value: unknown): value is string {
  return typeof value === 'string' && value.length <= MAX_ID_LENGTH;
}

function parseStarts(value: unknown): readonly Start[] {
  return Array.isArray(value) && value.length <= MAX_STARTS && value.every(isStart) ? value : [];
}
