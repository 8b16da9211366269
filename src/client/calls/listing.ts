/** Lists of several pages, all of the same revision. */
import { KvorumError } from '../../errors.ts';
import type {
  ClientTransport,
  Consistency,
  Key,
  KeySpan,
  ListAnswer,
  RawEntry,
  RawKeyEntry,
  WatchRequest,
} from '../transport/api.ts';
import { keyAfter } from '../bytes.ts';
import type { RunOptions } from './open-call.ts';
import type { ClientContext } from '../client-context.ts';

const MAX_LISTS = 5;
const PAGE = 1000;

/**
 * Runs `list`, and repeats it if its revision was compacted before the last page. Gives up after
 * five times.
 */
export async function retryCompacted<T>(list: () => Promise<T>): Promise<T> {
  for (let lists = 1; ; lists++) {
    try {
      return await list();
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_COMPACTED') || lists === MAX_LISTS) throw error;
    }
  }
}

/** Reads all entries of a range at one revision. */
export async function listAll(
  context: ClientContext,
  span: WatchRequest['span'],
  run: RunOptions,
  consistency?: Consistency,
): Promise<{ readonly revision: number; readonly entries: readonly (RawEntry | RawKeyEntry)[] }> {
  return retryCompacted(async () => {
    const entries: (RawEntry | RawKeyEntry)[] = [];
    let revision = 0;
    for await (const page of listPages(context, span, run, consistency)) {
      ({ revision } = page);
      for (const entry of page.entries) entries.push(entry);
    }
    return { revision, entries };
  });
}

/** Yields all pages of a range, read at one revision. */
export async function* listPages(
  context: ClientContext,
  span: WatchRequest['span'],
  run: RunOptions,
  consistency?: Consistency,
): AsyncGenerator<ListAnswer, undefined> {
  const bounds = listBounds(span);
  let cursor: string | undefined;
  for (;;) {
    const request = { ...bounds, limit: PAGE, cursor, consistency };
    const page = await context.caller.run('read', run, (transport: ClientTransport, attempt) =>
      transport.list(request, attempt),
    );
    yield page;
    if (page.nextCursor === null) return undefined;
    cursor = page.nextCursor;
  }
}

function listBounds(span: { readonly key: Key } | KeySpan): {
  readonly prefix?: Key;
  readonly start?: Key;
  readonly end?: Key | undefined;
} {
  if ('key' in span) return { start: span.key, end: keyAfter(span.key) };
  if ('prefix' in span) return span.prefix.length === 0 ? {} : { prefix: span.prefix };
  return { start: span.start, end: span.end ?? undefined };
}
