/** Decides what an undo does with each key, by comparing its past with its present. */
import { KIT_PREFIX } from '../../src/base/kit-prefix.ts';
import { RESERVED_START } from '../../src/kv/keys.ts';
import type { ByteKey } from '../../src/kv/types.ts';
import type { KeyState } from './key-states.ts';

/**
 * - restored: the key is missing, and gets its past value
 * - replaced, deleted: the key was written later, and `overwrite` puts it back
 * - kept: the key was written later, and stays
 * - skipped: the key belongs to a lease, to the kit or to the cluster, and stays
 * - unchanged: the key is as it was
 */
export const VERDICTS = ['restored', 'replaced', 'deleted', 'kept', 'skipped', 'unchanged'] as const;
export type Verdict = (typeof VERDICTS)[number];
export type Counts = Record<Verdict, number>;

/** A write that takes effect only if the key still has `modRevision`, which is 0 without a key. */
export interface Change {
  readonly verdict: Verdict;
  readonly key: ByteKey;
  readonly modRevision: number;
  /** Null: the key is deleted. */
  readonly put: Pick<KeyState, 'value' | 'contentType'> | null;
}

export interface Plan {
  readonly counts: Readonly<Counts>;
  /** The first keys of each verdict. */
  readonly examples: Readonly<Record<Verdict, readonly ByteKey[]>>;
  /** Number of keys in the past. */
  readonly pastKeys: number;
  /** Number of changes that cannot restore the content type. */
  readonly lostTypes: number;
}

const EXAMPLES = 10;
/** Content types that a transaction accepts. An embedded node stores any text. */
export const WRITABLE_TYPE = /^[\x20-\x7e]{1,256}$/u;
export const DEFAULT_TYPE = 'application/octet-stream';

/** Returns whether an undo never writes this key, nor any key that begins with it. */
export function isOwnedKey(key: ByteKey): boolean {
  return key.startsWith(RESERVED_START) || key.startsWith(KIT_PREFIX);
}

export function changesIn({ restored, replaced, deleted }: Readonly<Counts>): number {
  return restored + replaced + deleted;
}

function verdictOf(key: ByteKey, past: KeyState | null, present: KeyState | null, overwrite: boolean): Verdict {
  if (past !== null && present !== null && isSame(past, present)) return 'unchanged';
  if (isOwnedKey(key) || past?.isLeased === true || present?.isLeased === true) return 'skipped';
  if (present === null) return 'restored';
  if (!overwrite) return 'kept';
  return past === null ? 'deleted' : 'replaced';
}

function isSame(past: KeyState, present: KeyState): boolean {
  return past.value === present.value && [past.contentType, writableType(past)].includes(present.contentType);
}

export function writableType({ contentType }: KeyState): string {
  return WRITABLE_TYPE.test(contentType) ? contentType : DEFAULT_TYPE;
}

/** Compares two lists in the order of their keys, and calls `take` with each change. */
export async function planUndo(
  lists: { readonly past: Iterable<KeyState>; readonly present: AsyncIterable<readonly KeyState[]> },
  overwrite: boolean,
  take: (change: Change) => void,
  progress: (keys: number) => void,
): Promise<Plan> {
  const counts = Object.fromEntries(VERDICTS.map((verdict) => [verdict, 0])) as Counts;
  const examples = Object.fromEntries(VERDICTS.map((verdict) => [verdict, [] as ByteKey[]]));
  let [keys, pastKeys, lostTypes] = [0, 0, 0];
  const compare = (key: ByteKey, past: KeyState | null, present: KeyState | null): void => {
    const verdict = verdictOf(key, past, present, overwrite);
    if (counts[verdict]++ < EXAMPLES) examples[verdict]!.push(key);
    if (past !== null) pastKeys++;
    progress(++keys);
    if (verdict !== 'restored' && verdict !== 'replaced' && verdict !== 'deleted') return;
    const put = past === null ? null : { value: past.value, contentType: writableType(past) };
    if (put?.contentType !== past?.contentType) lostTypes++;
    take({ verdict, key, modRevision: present?.modRevision ?? 0, put });
  };
  const pasts: Iterator<KeyState, undefined> = lists.past[Symbol.iterator]();
  let past = pasts.next().value;
  for await (const page of lists.present) {
    for (const present of page) {
      for (; past !== undefined && past.key < present.key; past = pasts.next().value) compare(past.key, past, null);
      const isInBoth = past?.key === present.key;
      compare(present.key, isInBoth ? past! : null, present);
      if (isInBoth) past = pasts.next().value;
    }
  }
  for (; past !== undefined; past = pasts.next().value) compare(past.key, past, null);
  return { counts, examples: examples as Record<Verdict, ByteKey[]>, pastKeys, lostTypes };
}
