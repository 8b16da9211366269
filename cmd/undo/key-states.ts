/** Reads the keys of a range from a cluster, as they are or as they were, in their order. */
import { bytes, type Client, type Entry } from '../../src/client/index.ts';
import { MAX_PAGE } from '../../src/api/limits.ts';
import { bytesToKey, keyToBytes } from '../../src/kv/keys.ts';
import type { ByteKey, KeyRange, KvEntry } from '../../src/kv/types.ts';

/** A key at one moment, in a form that JSON can hold. */
export interface KeyState {
  readonly key: ByteKey;
  /** As base64. */
  readonly value: string;
  readonly contentType: string;
  readonly isLeased: boolean;
  readonly modRevision: number;
}

export type Step = 'checking' | 'reading' | 'comparing' | 'writing';

/** Reports how far an undo is. `total` is null while it is not known. */
export type StepProgress = (step: Step, done: number, total: number | null) => void;

/** Reports how much of one step is done. */
export type Progress = (done: number, total: number) => void;

export function stateOf(key: ByteKey, entry: Omit<KvEntry, 'key'>): KeyState {
  const { value, contentType, lease, modRevision } = entry;
  return {
    key,
    value: Buffer.from(value.buffer, value.byteOffset, value.length).toString('base64'),
    contentType: contentType ?? bytes.contentType,
    isLeased: lease !== null,
    modRevision,
  };
}

/** Yields the pages of a range at a revision. Throws ERR_COMPACTED or ERR_FUTURE_REVISION. */
export async function* keysAt(
  client: Client,
  range: KeyRange,
  revision: number,
  progress: Progress,
): AsyncGenerator<readonly KeyState[], undefined> {
  const list = { ...spanOf(range), limit: MAX_PAGE };
  let page = await client.with(bytes).list({ ...list, revision });
  for (let done = 0; ;) {
    yield page.entries.map(stateOfEntry);
    progress((done += page.entries.length), page.count);
    if (page.nextCursor === null) return;
    page = await client.with(bytes).list({ ...list, cursor: page.nextCursor });
  }
}

/**
 * Yields the pages of a range, each as it is when it is read. A cursor would pin a revision, which
 * the history may lose before the last page.
 */
export async function* presentKeys(client: Client, range: KeyRange): AsyncGenerator<readonly KeyState[], undefined> {
  for (let { start } = range; ;) {
    const page = await client.with(bytes).list({ ...spanOf({ start, end: range.end }), limit: MAX_PAGE });
    const states = page.entries.map(stateOfEntry);
    yield states;
    if (page.nextCursor === null) return;
    start = `${states.at(-1)!.key}\0`;
  }
}

function stateOfEntry(entry: Entry<Uint8Array>): KeyState {
  return stateOf(bytesToKey(entry.keyBytes), entry);
}

function spanOf({ start, end }: KeyRange): { readonly start: Uint8Array; readonly end: Uint8Array | undefined } {
  return { start: keyToBytes(start), end: end === null ? undefined : keyToBytes(end) };
}
