/** Reads a range of any size in pages of one revision, and filters and sorts it as etcd does. */
import { setImmediate as nextTurn } from 'node:timers/promises';

import type { NestedRange, NestedResponse } from '../../api/etcd-calls.ts';
import type { ListOptions } from '../../api/kvorum-node.ts';
import { MAX_PAGE } from '../../api/limits.ts';
import { compareBytes } from '../../bytes.ts';
import { KvorumError } from '../../errors.ts';
import type { KeyRange, KvEntry } from '../../kv/types.ts';
import { ACCESS_KEY } from '../../machine/access/policy.ts';
import { EtcdError } from '../errors.ts';
import type { Call } from '../handler.ts';
import { bytesOf, isSingleKey, sizeOf, type Entry } from './key-values.ts';
import { readWith, type ReadLimits } from './own-writes.ts';

/** Limit on one answer. The node holds the answer twice while it encodes it. */
export const MAX_RANGE_BYTES = 512 * 1024 * 1024;

/** Size above which an answer counts towards the limit of all answers together. */
const LONG_RANGE_BYTES = 256 * 1024;

/** Limit on the attempts to read the current revision while compactions overtake the pages. */
const MAX_ATTEMPTS = 3;

export type RangeAnswer = Omit<Extract<NestedResponse, { type: 'range' }>, 'type'>;
type Consistency = ReadLimits['consistency'];

/** Returns the step that reads a whole range at the current revision, with some other options. */
export function rangeStep(range: KeyRange, options: Partial<NestedRange> = {}): NestedRange {
  return {
    type: 'range',
    ...range,
    ...{ limit: 0, revision: 0, sortTarget: 'key', sortOrder: 'none', keysOnly: false, countOnly: false },
    ...{ minModRevision: 0, maxModRevision: 0, minCreateRevision: 0, maxCreateRevision: 0 },
    ...options,
  };
}

/** `revision` of the answer is that of the store, also if the step reads an older one. */
export function readRange(call: Call, step: NestedRange, consistency: Consistency): Promise<RangeAnswer> {
  // `list` hides the key of the access policy, and `get` does not.
  const isGet = isSingleKey(step) && step.start !== ACCESS_KEY;
  if (isGet) return readKey(call, step, consistency);
  return step.revision === 0 ? readCurrentPages(call, step, consistency) : readPages(call, step, consistency);
}

/**
 * Begins again if the revision of the first page is lost: a compaction has passed it, or an agent
 * has changed to a lagging member. The client has named no revision, and expects no such error.
 */
async function readCurrentPages(call: Call, step: NestedRange, consistency: Consistency): Promise<RangeAnswer> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await readPages(call, step, consistency);
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_COMPACTED') && !KvorumError.is(error, 'ERR_FUTURE_REVISION')) throw error;
      if (attempt < MAX_ATTEMPTS) continue;
      const message = 'kvorum: the history was compacted while the range was read; retry, or read it in parts';
      throw new EtcdError('UNAVAILABLE', message, { cause: error });
    }
  }
}

async function readKey(call: Call, step: NestedRange, consistency: Consistency): Promise<RangeAnswer> {
  const { revision, entry } = await readWith(call, consistency, ({ consistency: chosen, timeoutMs }) =>
    call.node.get(bytesOf(step.start), { consistency: chosen, timeoutMs, revision: step.revision || undefined }),
  );
  return answerOfKey(step, entry, revision);
}

/** Returns the answer to a range of one key. */
export function answerOfKey(step: NestedRange, entry: KvEntry | null, revision: number): RangeAnswer {
  const isShown = entry !== null && !step.countOnly && passesFilters(step, entry);
  return { revision, entries: isShown ? [entry] : [], count: entry === null ? 0 : 1, more: false };
}

async function readPages(call: Call, step: NestedRange, consistency: Consistency): Promise<RangeAnswer> {
  const selection = new Selection(step, call);
  const options: ListOptions = {
    start: bytesOf(step.start),
    end: step.end === null ? undefined : bytesOf(step.end),
    revision: step.revision || undefined,
    countOnly: step.countOnly,
    keysOnly: step.keysOnly && step.sortTarget !== 'value',
  };
  const list = (limits: ReadLimits, cursor?: string) =>
    call.node.list({ ...options, ...limits, cursor, limit: Math.min(selection.wanted, MAX_PAGE) });
  let page = await readWith(call, consistency, list);
  const { count } = page;
  const revision = step.revision === 0 ? page.revision : Math.max(page.revision, call.node.head().revision);
  for (selection.add(page.entries); page.nextCursor !== null && selection.wanted > 0; selection.add(page.entries)) {
    // A stale read never waits, so a large range would delay the heartbeats.
    await nextTurn();
    call.signal.throwIfAborted();
    page = await list({ consistency, timeoutMs: call.timeoutMs }, page.nextCursor);
  }
  return { revision, count, ...selection.finish() };
}

export function hasFilters(step: NestedRange): boolean {
  return step.minModRevision > 0 || step.maxModRevision > 0 || step.minCreateRevision > 0 || step.maxCreateRevision > 0;
}

export function isInKeyOrder({ sortTarget, sortOrder }: NestedRange): boolean {
  return sortTarget === 'key' && sortOrder !== 'descend';
}

function passesFilters(step: NestedRange, { modRevision, createRevision }: Entry): boolean {
  return (
    modRevision >= step.minModRevision &&
    createRevision >= step.minCreateRevision &&
    (step.maxModRevision === 0 || modRevision <= step.maxModRevision) &&
    (step.maxCreateRevision === 0 || createRevision <= step.maxCreateRevision)
  );
}

/** Collects the entries of an answer. With a limit, its memory does not grow with the range. */
class Selection {
  readonly #step: NestedRange;
  readonly #call: Call;
  /** The limit, and one entry that shows whether there are more. */
  readonly #kept: number;
  readonly #entries: Entry[] = [];
  #bytes = 0;

  constructor(step: NestedRange, call: Call) {
    this.#call = call;
    this.#step = step;
    this.#kept = step.limit === 0 ? Infinity : step.limit + 1;
  }

  /** Number of further keys that can change the answer. */
  get wanted(): number {
    const step = this.#step;
    const missing = this.#kept - this.#entries.length;
    if (hasFilters(step)) return isInKeyOrder(step) && missing <= 0 ? 0 : Infinity;
    // Without an order, etcd sorts only the first keys.
    return isInKeyOrder(step) || step.sortOrder === 'none' ? missing : Infinity;
  }

  add(entries: readonly Entry[]): void {
    for (const entry of entries) {
      if (!passesFilters(this.#step, entry)) continue;
      this.#entries.push(entry);
      this.#bytes += sizeOf(entry);
    }
    if (this.#entries.length > 2 * this.#kept) {
      this.#sort();
      for (const dropped of this.#entries.splice(this.#kept)) this.#bytes -= sizeOf(dropped);
    }
    if (this.#bytes > MAX_RANGE_BYTES) {
      const message = `kvorum: the range has more than ${MAX_RANGE_BYTES} bytes; read it in parts, with a limit`;
      throw new EtcdError('RESOURCE_EXHAUSTED', message);
    }
    if (this.#bytes > LONG_RANGE_BYTES) this.#call.holdResponse(this.#bytes);
  }

  finish(): Pick<RangeAnswer, 'entries' | 'more'> {
    this.#sort();
    const more = this.#entries.length >= this.#kept;
    if (more) this.#entries.length = this.#step.limit;
    return { entries: this.#entries, more };
  }

  /** The sort is stable, so equal entries stay in key order. */
  #sort(): void {
    if (isInKeyOrder(this.#step)) return;
    const { sortTarget, sortOrder } = this.#step;
    const sign = sortOrder === 'descend' ? -1 : 1;
    this.#entries.sort((a, b) => {
      if (sortTarget === 'key') return a.key < b.key ? -sign : sign;
      if (sortTarget === 'value') return sign * compareBytes((a as KvEntry).value, (b as KvEntry).value);
      return sign * (a[sortTarget] - b[sortTarget]);
    });
  }
}
