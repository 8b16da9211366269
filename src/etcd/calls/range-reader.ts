/**
 * Reads a range of any size in pages of one revision, and filters and sorts it as etcd does.
 *
 * A range that outgrows one page drops what it has, learns its size from the keys alone, reserves
 * that much memory, and begins again. So half-collected ranges never wait for each other.
 */
import type { NestedRange, NestedResponse } from '../../api/etcd-calls.ts';
import type { ListAnswer, ListOptions } from '../../api/kvorum-node.ts';
import { LENDS_VALUES } from '../../api/lends-values.ts';
import { MAX_PAGE } from '../../api/limits.ts';
import { budgetOf, SMALL_ANSWER_BYTES, type Budget, type Hold } from '../../base/budget.ts';
import { KvorumError } from '../../errors.ts';
import type { KeyRange, KvEntry } from '../../kv/types.ts';
import { ACCESS_KEY } from '../../machine/access/policy.ts';
import { encodeCursor } from '../../node/api/cursor.ts';
import { Pace, STEP_WEIGHT } from '../../base/outflow.ts';
import { EtcdError } from '../errors.ts';
import type { Call, ResponseOf } from '../handler.ts';
import { longList, LongResponse } from '../long-message.ts';
import { bytesOf, isSingleKey, keyValueOf } from './key-values.ts';
import { readWith, type ReadLimits } from './own-writes.ts';
import {
  isInKeyOrder,
  passesFilters,
  readsValues,
  Selection,
  SizeEstimate,
  type PageTaker,
} from './range/selection.ts';

/** Limit on the attempts to read the current revision while compactions overtake the pages. */
const MAX_ATTEMPTS = 3;

const LENDING = { [LENDS_VALUES]: true };

export type RangeAnswer = Omit<Extract<NestedResponse, { type: 'range' }>, 'type'>;
type Consistency = ReadLimits['consistency'];

/** Returns the step that reads a whole range at the current revision, with some other options. */
export function rangeStep(range: KeyRange, options: Partial<NestedRange> = {}): NestedRange {
  return {
    type: 'range',
    ...range,
    limit: 0,
    revision: 0,
    sortTarget: 'key',
    sortOrder: 'none',
    keysOnly: false,
    countOnly: false,
    minModRevision: 0,
    maxModRevision: 0,
    minCreateRevision: 0,
    maxCreateRevision: 0,
    ...options,
  };
}

/**
 * Returns the entries of a range, which count against no budget once it has resolved. `revision` of
 * the answer is that of the store, also if the step reads an older one.
 */
export async function readRange(call: Call, step: NestedRange, consistency: Consistency): Promise<RangeAnswer> {
  if (isGet(step)) return await readKey(call, step, consistency);
  const read = new PagedRead(call, step, consistency, false);
  const { selection, ...answer } = await read.run();
  read.hold.release();
  return { ...answer, entries: selection.entries };
}

/** Returns the response of the method Range. */
export async function answerRange(
  call: Call,
  step: NestedRange,
  consistency: Consistency,
): Promise<ResponseOf<'Range'> | LongResponse> {
  if (isGet(step)) return plainResponse(call, step, await readKey(call, step, consistency));
  const read = new PagedRead(call, step, consistency, true);
  const { selection, revision, count, more } = await read.run();
  if (!selection.isPacked && selection.weight <= STEP_WEIGHT) {
    read.hold.release();
    return plainResponse(call, step, { revision, count, more, entries: selection.entries });
  }
  try {
    const kvs = longList(await selection.parts());
    return new LongResponse({ header: call.header(revision), kvs, more, count }, read.hold, selection.blocks);
  } catch (error) {
    read.hold.release();
    throw error;
  }
}

function plainResponse(call: Call, step: NestedRange, answer: RangeAnswer): ResponseOf<'Range'> {
  const { revision, entries, more, count } = answer;
  return { header: call.header(revision), kvs: entries.map((entry) => keyValueOf(entry, step.keysOnly)), more, count };
}

/** `list` hides the key of the access policy, and `get` does not. */
function isGet(step: NestedRange): boolean {
  return isSingleKey(step) && step.start !== ACCESS_KEY;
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

type PagedAnswer = Omit<RangeAnswer, 'entries'> & { readonly selection: Selection };

class PagedRead {
  /** Memory of the answer. The owner releases it, unless `run` rejects. */
  hold: Hold;
  readonly #call: Call;
  readonly #step: NestedRange;
  readonly #consistency: Consistency;
  /** The values are encoded when they arrive, or together with a short answer. */
  readonly #mayPack: boolean;
  readonly #budget: Budget;
  /** Weight that the read may keep while it waits for a further page. */
  #reserved = 0;

  /** `mayPack`: the caller needs the parts of a response, and not the entries. */
  constructor(call: Call, step: NestedRange, consistency: Consistency, mayPack: boolean) {
    this.#call = call;
    this.#step = step;
    this.#consistency = consistency;
    this.#mayPack = mayPack && isInKeyOrder(step);
    this.#budget = budgetOf(call.node);
    this.hold = this.#budget.hold(0);
  }

  /**
   * Begins again if the revision of the first page is lost: a compaction has passed it, or an agent
   * has changed to a lagging member. A client that has named no revision expects no such error.
   */
  async run(): Promise<PagedAnswer> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#attempt();
      } catch (error) {
        const isLost = KvorumError.is(error, 'ERR_COMPACTED') || KvorumError.is(error, 'ERR_FUTURE_REVISION');
        const mayRepeat = isLost && this.#step.revision === 0;
        if (mayRepeat && attempt < MAX_ATTEMPTS) continue;
        this.hold.release();
        if (!mayRepeat) throw error;
        const message = 'kvorum: the history was compacted while the range was read; retry, or read it in parts';
        throw new EtcdError('UNAVAILABLE', message, { cause: error });
      }
    }
  }

  async #attempt(): Promise<PagedAnswer> {
    const step = this.#step;
    const { count, pinned, ...first } = await this.#readFirst();
    const revision = step.revision === 0 ? pinned : Math.max(pinned, this.#call.node.head().revision);
    let { selection } = first;
    while (selection === null) {
      // A cursor has the count, which is costly at an older revision. No key is empty.
      const cursor = encodeCursor({ start: step.start, end: step.end, revision: pinned, after: '', count });
      await this.#reserve(cursor);
      selection = await this.#readFrom(this.#newSelection(), cursor);
    }
    const more = await selection.finish();
    if (this.#mayPack) selection.packIfLong();
    this.hold.resize(selection.weight);
    return { revision, count, more, selection };
  }

  /** A function of its own, so that the first page is garbage while the read waits for memory. */
  async #readFirst(): Promise<{ count: number; pinned: number; selection: Selection | null }> {
    const selection = this.#newSelection();
    const page = await readWith(this.#call, this.#consistency, (limits) => this.#list(selection, limits));
    const { count, revision: pinned, nextCursor } = page;
    await this.#add(selection, page);
    return { count, pinned, selection: await this.#readFrom(selection, nextCursor) };
  }

  #newSelection(): Selection {
    const call = this.#call;
    // The signal is created on first use, and a short range does without it.
    const pace = (): Pace => new Pace(this.#budget, call.signal);
    return new Selection(this.#step, this.#mayPack && this.#reserved > 0, pace);
  }

  /** Returns null if the selection needs more memory than is reserved. */
  async #readFrom(selection: Selection, from: string | null): Promise<Selection | null> {
    for (let cursor = from; cursor !== null && selection.wanted > 0;) {
      if (selection.weight > Math.max(this.#reserved, SMALL_ANSWER_BYTES)) return null;
      const page = await this.#nextPage(selection, cursor);
      cursor = page.nextCursor;
      await this.#add(selection, page);
    }
    return selection;
  }

  async #add(selection: Selection, { entries }: ListAnswer): Promise<void> {
    selection.add(entries);
    this.hold.resize(Math.max(this.#reserved, selection.weight));
    await selection.condense();
    this.hold.resize(Math.max(this.#reserved, selection.weight));
  }

  async #reserve(from: string): Promise<void> {
    const before = this.#reserved;
    this.hold.release();
    // The next attempt needs a hold, if a compaction ends this one.
    this.hold = this.#budget.hold(0);
    this.#reserved = 0;
    const estimate = new SizeEstimate(this.#step, this.#mayPack);
    for (let cursor: string | null = from; cursor !== null && estimate.wanted > 0;) {
      const page: ListAnswer = await this.#nextPage(estimate, cursor, { keysOnly: true, sizes: true });
      estimate.add(page.entries);
      cursor = page.nextCursor;
    }
    // If an estimate was too low, the next one at least doubles.
    const bytes = Math.max(estimate.weight, 2 * before, 2 * SMALL_ANSWER_BYTES);
    try {
      this.hold = await this.#budget.reserve(bytes, { signal: this.#call.signal });
      this.#reserved = bytes;
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_TOO_LARGE')) throw error;
      throw new EtcdError('RESOURCE_EXHAUSTED', `kvorum: ${error.message}, with a limit`, { cause: error });
    }
  }

  /** The first page has confirmed the revision of the cursor, so a node that has it can answer. */
  async #nextPage(taker: PageTaker, cursor: string, options: ListOptions = {}): Promise<ListAnswer> {
    const call = this.#call;
    // A stale read never waits, so a large range would delay the heartbeats.
    await this.#budget.turn(0, { signal: call.signal });
    const read = (consistency: Consistency): Promise<ListAnswer> =>
      this.#list(taker, { consistency, timeoutMs: call.timeoutMs, cursor, ...options });
    try {
      return await read('stale');
    } catch (error) {
      // The node loads a snapshot, or an agent has changed to a lagging member.
      const isLoading = KvorumError.is(error, 'ERR_OVERLOADED') && error.details['hasWaited'] !== true;
      if (this.#consistency === 'stale' || !(isLoading || KvorumError.is(error, 'ERR_FUTURE_REVISION'))) throw error;
      return await read('linearizable');
    }
  }

  #list({ wanted }: PageTaker, options: ListOptions): Promise<ListAnswer> {
    const step = this.#step;
    return this.#call.node.list({
      start: bytesOf(step.start),
      end: step.end === null ? undefined : bytesOf(step.end),
      revision: step.revision || undefined,
      countOnly: step.countOnly,
      keysOnly: !readsValues(step),
      limit: Math.min(wanted, MAX_PAGE),
      ...(this.#mayPack && LENDING),
      ...options,
    });
  }
}
