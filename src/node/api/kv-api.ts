/**
 * Puts, gets, deletes and lists. Each call validates its arguments, proposes a command
 * or confirms a read, and maps the result to an answer or a KvorumError.
 */
import { LENDS_VALUES } from '../../api/lends-values.ts';
import { DEFAULT_PAGE, MAX_PAGE } from '../../api/limits.ts';
import { checkCursorRange, type NamedBounds } from '../../base/list-cursor.ts';
import { invalid } from '../../errors.ts';
import { atOnce } from '../../kv/slices.ts';
import type { KeyRange } from '../../kv/types.ts';
import { checkLeaseId } from './argument-checks.ts';
import { typed, unexpected, written, type Done } from './command-results.ts';
import { decodeCursor, encodeCursor, type Cursor } from './cursor.ts';
import { deletableRanges, writableKey } from '../../api/reserved-keys.ts';
import type {
  DeleteAnswer,
  GetAnswer,
  Key,
  ListAnswer,
  ListOptions,
  MutationOptions,
  PutAnswer,
  PutOptions,
  ReadOptions,
  Value,
  WriteOptions,
} from '../../api/kvorum-node.ts';
import { prefixBounds } from './key-checks.ts';
import type { RequestHandler } from './request-handler.ts';

/**
 * Limit on the bytes of keys and values in one answer: a thousand values of the largest size would
 * be a gigabyte. The cursor continues the list.
 */
const MAX_LIST_BYTES = 8 * 1024 * 1024;

export class KvApi {
  readonly #calls: RequestHandler;

  constructor(calls: RequestHandler) {
    this.#calls = calls;
  }

  async put(key: Key, value: Value, options: PutOptions = {}): Promise<PutAnswer> {
    const result = await this.#calls.propose(
      {
        type: 'put',
        key: writableKey(
          this.#calls.keys.key(key),
          options.condition?.type === 'absent' && options.lease === undefined,
        ),
        value: this.#calls.keys.value(value),
        contentType: options.contentType ?? null,
        lease: options.lease === undefined ? null : checkLeaseId(options.lease),
        prev: options.prev ?? false,
        condition: options.condition ?? null,
      },
      options,
    );
    if (!('created' in result)) throw unexpected();
    const { revision, created, prev, replayed } = result;
    if (prev === undefined && replayed !== true) return { revision, created };
    return { ...written(result), created, ...(prev !== undefined && { prev }) };
  }

  async delete(key: Key, options: WriteOptions = {}): Promise<DeleteAnswer> {
    const result = await this.#calls.propose(
      {
        type: 'delete',
        key: writableKey(this.#calls.keys.key(key), options.condition?.type === 'modRevision' && options.prev === true),
        prev: options.prev ?? false,
        condition: options.condition ?? null,
      },
      options,
    );
    return deleteAnswer(result);
  }

  async deleteRange(
    range: { prefix: Key } | { start: Key; end: Key | null } | { all: true },
    options: MutationOptions = {},
  ): Promise<DeleteAnswer> {
    const ranges = deletableRanges(this.#calls.keys.deletedSpan('all' in range ? { prefix: '' } : range));
    if (ranges.length === 1) {
      return deleteAnswer(await this.#calls.propose({ type: 'deleteRange', ...ranges[0]! }, options));
    }
    const then = ranges.map((each) => ({ type: 'deleteRange', ...each }) as const);
    const command = { type: 'txn', compare: [], then, otherwise: [] } as const;
    const result = typed(await this.#calls.propose(command, options), 'txn');
    const deleted = result.responses.reduce((sum, each) => sum + (each.type === 'delete' ? each.deleted : 0), 0);
    return { ...written(result), deleted };
  }

  async get(key: Key, options: ReadOptions = {}): Promise<GetAnswer> {
    const byteKey = this.#calls.keys.key(key);
    checkRevision(options.revision);
    const { revision } = options;
    return await this.#calls.read(
      this.#calls.isLocalRead(options, revision) ? { ...options, consistency: 'stale' } : options,
      ({ kv }) => kv.estimate().get(byteKey, revision),
      ({ kv }) =>
        atOnce({
          revision: kv.revision,
          entry: revision === undefined ? kv.get(byteKey) : kv.getAt(byteKey, revision),
        }),
    );
  }

  async list(options: ListOptions = {}): Promise<ListAnswer> {
    const limit = options.limit ?? DEFAULT_PAGE;
    if (!Number.isInteger(limit) || limit < 1 || limit > MAX_PAGE) {
      throw invalid(`limit must be a whole number from 1 to ${MAX_PAGE}, not ${String(limit)}`);
    }
    const cursor = options.cursor === undefined ? null : decodeCursor(options.cursor);
    if (cursor !== null) checkCursorRange(cursor, this.#named(options));
    const bounds = cursor === null ? this.#bounds(options) : { start: cursor.start, end: cursor.end };
    if (cursor !== null && options.revision !== undefined && options.revision !== cursor.revision) {
      throw invalid(`revision ${options.revision} does not fit a cursor of revision ${cursor.revision}`);
    }
    checkRevision(options.revision);
    if (options.delimiter !== undefined) return this.#folders(options, options.delimiter, limit, cursor);
    const given = cursor?.revision ?? options.revision;
    const query = {
      ...bounds,
      limit,
      after: cursor?.after ?? null,
      keysOnly: options.keysOnly ?? false,
      countOnly: options.countOnly ?? false,
      maxBytes: MAX_LIST_BYTES,
      knownCount: cursor?.count ?? null,
      sizes: options.sizes ?? false,
      lendsValues: LENDS_VALUES in options,
    };
    const isLocal = this.#calls.isLocalRead(options, given);
    const { revision, entries, count, more } = await this.#calls.read(
      isLocal ? { ...options, consistency: 'stale' } : options,
      ({ kv }) => kv.estimate().page(query, given),
      ({ kv }) => kv.rangeInSteps(query, given),
    );
    const last = entries.at(-1);
    const nextCursor =
      more && last !== undefined ? encodeCursor({ ...bounds, revision, after: last.key, count }) : null;
    return { revision, entries, count, nextCursor, ...(isLocal && { isLocal }) };
  }

  async #folders(options: ListOptions, given: Key, limit: number, cursor: Cursor | null): Promise<ListAnswer> {
    const delimiter = this.#calls.keys.bound(given);
    if (delimiter === '') throw invalid('delimiter must have at least one byte');
    const { countOnly = false, keysOnly = false, revision: past, sizes = false, start, end } = options;
    if (past !== undefined || start !== undefined || end !== undefined || countOnly) {
      throw invalid('delimiter cannot be combined with revision, start, end or countOnly');
    }
    const named = this.#calls.keys.bound(options.prefix ?? '');
    const prefix = cursor?.start ?? named;
    // The count and the folders cover the whole prefix, and not only the keys after the cursor.
    const fits = prefix.startsWith(named) && cursor?.after.startsWith(prefix) === true;
    if (cursor !== null && !(fits && cursor.end === prefixBounds(prefix).end)) {
      throw invalid('the cursor does not fit a list with a delimiter; pass nextCursor of the previous page');
    }
    const query = { prefix, delimiter, limit, after: cursor?.after ?? null, keysOnly, sizes, maxBytes: MAX_LIST_BYTES };
    const { revision, entries, folders, count, last, more } = await this.#calls.read(
      options,
      // A folder stands for any number of keys, so each key of the prefix may be the next entry.
      ({ kv }) => kv.estimate().page({ ...query, ...prefixBounds(prefix), limit: Infinity, countOnly }),
      ({ kv }) => kv.folders(query),
    );
    const nextCursor =
      more && last !== null ? encodeCursor({ ...prefixBounds(prefix), revision, after: last, count }) : null;
    return { revision, entries, count, nextCursor, folders };
  }

  #named({ prefix, start, end }: ListOptions): NamedBounds {
    const bound = (given: Key | undefined): string => this.#calls.keys.bound(given ?? '');
    return { prefix: bound(prefix), start: bound(start), end: bound(end) };
  }

  #bounds(options: ListOptions): KeyRange {
    const { prefix, start, end } = options;
    if (prefix !== undefined && (start !== undefined || end !== undefined)) {
      throw invalid('prefix cannot be combined with start or end');
    }
    if (prefix !== undefined) return prefixBounds(this.#calls.keys.bound(prefix));
    return {
      start: start === undefined ? '' : this.#calls.keys.bound(start),
      end: this.#calls.keys.end(end),
    };
  }
}

function checkRevision(revision: number | undefined): void {
  if (revision === undefined || (Number.isSafeInteger(revision) && revision >= 0)) return;
  throw invalid(`revision must be a whole number, not ${String(revision)}`);
}

function deleteAnswer(result: Done): DeleteAnswer {
  if ('type' in result || !('deleted' in result)) throw unexpected();
  const answer = { ...written(result), deleted: result.deleted };
  return result.prev === undefined ? answer : { ...answer, prev: result.prev };
}
