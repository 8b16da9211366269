/** Route of watches, which are server-sent events: /v1/watch. */
import { Buffer } from 'node:buffer';

import { KvorumError } from '../../errors.ts';
import type { Watch, WatchBatch, WatchEvent, WatchOptions } from '../../api/coordination.ts';
import { callOptions } from '../request/call.ts';
import type { Open } from '../request/call.ts';
import { entryJson } from '../request/entry-json.ts';
import type { EventSource } from '../request/event-stream.ts';
import type { RequestContext } from '../request/request-context.ts';
import { keyOfOption } from '../request/key-path.ts';
import { flag, integer, invalidOption, oneOf, text, TIMEOUT } from '../request/query.ts';
import { READS } from '../request/route.ts';
import type { Route } from '../request/route.ts';

const QUERY = {
  key: text('Only this key'),
  prefix: text('Only keys with this prefix'),
  start: text('Start of the range, inclusive'),
  end: text('End of the range, exclusive'),
  from: integer('First revision to send. Default: the next one', 1, Number.MAX_SAFE_INTEGER),
  prev: flag('Send the previous entry with each event, null for none'),
  filter: oneOf('Only puts, or only deletions', ['put', 'delete'], { optional: true }),
  keyEncoding: oneOf('Encoding of key, prefix, start and end', ['utf8', 'base64url']),
  timeout: TIMEOUT,
};

function watchKeys(context: RequestContext): void {
  const query = context.query(QUERY);
  const { from, prev, filter, keyEncoding, timeout } = query;
  const options: Open<WatchOptions> = callOptions(context, timeout);
  const given = (['key', 'prefix', 'start', 'end'] as const).filter((name) => (query[name] ?? '') !== '');
  for (const name of given) options[name] = keyOfOption(query[name]!, keyEncoding);
  if (given.length > 1 && given[0] !== 'start')
    throw invalidOption(given[0]!, `cannot be combined with "${given[1]!}"`);
  if (from !== undefined) options.from = from;
  if (prev === true) options.prev = true;
  if (filter !== undefined) options.filter = filter;
  const { group } = context.server.node.head();
  const last = context.request.headers['last-event-id'];
  if (typeof last === 'string' && last !== '') options.from = revisionOf(last, group) + 1;
  context.settle(context.server.node.watch(options), (self, watch) => self.stream(new WatchSource(watch, group)));
}

// --- positions -----------------------------------------------------------------------------------

const POSITION = /^(\d{1,10})\.(\d{1,15})$/u;

/**
 * Returns the event id after all changes up to this revision were sent. It is opaque to clients, so
 * that it can be extended.
 */
function positionOf(group: number, revision: number): string {
  return Buffer.from(`${group}.${revision}`, 'latin1').toString('base64url');
}

function revisionOf(position: string, group: number): number {
  const match = POSITION.exec(Buffer.from(position, 'base64url').toString('latin1'));
  if (match === null || Number(match[1]) !== group || positionOf(group, Number(match[2])) !== position) {
    throw new KvorumError('ERR_INVALID_ARGUMENT', 'Last-Event-ID is not the id of a watch event', {
      details: { header: 'last-event-id' },
    });
  }
  return Number(match[2]);
}

// --- events --------------------------------------------------------------------------------------

const MAX_CACHED_BYTES = 8 * 1024 * 1024;
const MAX_CACHED_BATCHES = 4096;

/**
 * Caches the JSON of batches. The node gives the same batch object to all its watchers, so a
 * revision is converted only once for a thousand of them. The oldest batches are removed first:
 * they are read in order, so old ones are rarely needed again.
 */
class FrameCache {
  readonly #frames = new Map<WatchBatch, Buffer>();
  #bytes = 0;

  frameOf(batch: WatchBatch, group: number): Buffer {
    const known = this.#frames.get(batch);
    if (known !== undefined) return known;
    const { revision, events } = batch;
    const frame = Buffer.from(
      `id: ${positionOf(group, revision)}\ndata: {"revision":${revision},"events":[${events.map(eventJson).join(',')}]}\n\n`,
    );
    this.#frames.set(batch, frame);
    this.#bytes += frame.length;
    for (const [oldest, { length }] of this.#frames) {
      const fits = this.#bytes <= MAX_CACHED_BYTES && this.#frames.size <= MAX_CACHED_BATCHES;
      if (fits || oldest === batch) break;
      this.#frames.delete(oldest);
      this.#bytes -= length;
    }
    return frame;
  }
}

const frames = new FrameCache();

function eventJson({ type, entry, prev }: WatchEvent): string {
  const before = prev === undefined ? '' : `,"prev":${prev === null ? 'null' : entryJson(prev)}`;
  return `{"type":"${type}",${entryJson(entry).slice(1, -1)}${before}}`;
}

function progressFrame(revision: number, group: number): Buffer {
  return Buffer.from(`event: progress\nid: ${positionOf(group, revision)}\ndata: {"revision":${revision}}\n\n`);
}

class WatchSource implements EventSource {
  readonly #watch: Watch;
  readonly #group: number;
  /** Last revision that was sent, -1 before the start of the stream. */
  #lastRevision = -1;

  constructor(watch: Watch, group: number) {
    this.#watch = watch;
    this.#group = group;
  }

  take(): Buffer | null {
    // Gives the client a position at once, so that it can continue there even without any event.
    if (this.#lastRevision === -1) return this.#progress(this.#watch.position - 1);
    const batch = this.#watch.poll();
    if (batch === null) return null;
    if (batch.events.length === 0) return this.#progress(batch.revision);
    this.#lastRevision = batch.revision;
    return frames.frameOf(batch, this.#group);
  }

  onMore(wake: () => void): void {
    this.#watch.changed(wake);
  }

  /**
   * Reports progress even without events. Otherwise the position of the client would be compacted
   * at some time, and it could not continue there.
   */
  heartbeatEvent(): Buffer | null {
    const revision = this.#watch.position - 1;
    return revision > this.#lastRevision ? this.#progress(revision) : null;
  }

  close(): void {
    this.#watch.close();
  }

  #progress(revision: number): Buffer {
    this.#lastRevision = revision;
    return progressFrame(revision, this.#group);
  }
}

export const WATCH_ROUTES: readonly Route[] = [
  {
    ...READS,
    operationId: 'watchKeys',
    method: 'GET',
    path: '/v1/watch',
    tag: 'watches',
    summary: 'Watch keys',
    description:
      'Server-sent events: every change once, in the order of revisions. The id of an event is a position from which any ' +
      'node can continue (Last-Event-ID). A progress event reports the position when the stream begins, and later when ' +
      'it has moved without changes to send. A comment comes every 10 s. If the stream fails, an error event reports ' +
      'the problem.',
    query: QUERY,
    headers: { 'Last-Event-ID': 'id of the last event that came: continue after it; overrides from' },
    answers: {
      200: {
        description: 'Events until either side ends it',
        content: [{ type: 'text/event-stream', schema: 'WatchEvents' }],
      },
    },
    errors: ['ERR_BAD_KEY', 'ERR_COMPACTED', 'ERR_TOO_LARGE'],
    handle: watchKeys,
  },
];
