/** Route of watches, which are server-sent events: /v1/watch. */
import { Buffer } from 'node:buffer';

import { needingLeader } from '../../api/needs-leader.ts';
import { budgetOf, type Budget, type Hold } from '../../base/budget.ts';
import { KvorumError } from '../../errors.ts';
import {
  isLong,
  lazily,
  pollLazily,
  WHOLE_BATCH_WEIGHT,
  type BatchPart,
  type LongBatch,
} from '../../node/api/watch/long-batch.ts';
import { STEP_WEIGHT } from '../../base/outflow.ts';
import type { Watch, WatchBatch, WatchEvent, WatchOptions } from '../../api/coordination.ts';
import { callOptions, type Open } from '../request/call.ts';
import { entryJson } from '../request/entry-json.ts';
import { encodeEvent, type EventSource } from '../request/event-stream.ts';
import { sendStream } from '../request/lasting-replies.ts';
import type { RequestContext } from '../request/request-context.ts';
import { keyOfOption } from '../request/key-path.ts';
import { flag, integer, invalidOption, oneOf, text, TIMEOUT } from '../request/query.ts';
import { READS, type Route } from '../request/route.ts';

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
  const folders = context.request.headers['kvorum-folders'];
  if (typeof folders === 'string' && folders !== '')
    options.folders = folders
      .split(',')
      .map((name) => name.trim())
      .join(',');
  const { group } = context.server.node.head();
  const last = context.request.headers['last-event-id'];
  if (typeof last === 'string' && last !== '') options.from = revisionOf(last, group) + 1;
  context.settle(context.server.node.watch(needingLeader(lazily(options))), (self, watch) =>
    sendStream(self, new WatchSource(watch, group, budgetOf(self.server.node))),
  );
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

/**
 * JSON of batches and their parts, for as long as the node keeps them. The node gives the same
 * object to all its watchers, so a revision is converted only once for a thousand of them.
 */
const frames = new WeakMap<WatchBatch, Buffer>();

/**
 * Returns the event of a batch, or the piece of it that one part of the batch has. The id is in the
 * last piece: some clients continue after an id that they have read, even if its event was cut off.
 */
function frameOf(batch: WatchBatch, group: number, isFirst = true, isLast = true): Buffer {
  let frame = frames.get(batch);
  if (frame === undefined) {
    const { revision, events } = batch;
    const id = isLast ? `id: ${positionOf(group, revision)}\n` : '';
    const head = isFirst ? `${id}data: {"revision":${revision},"events":[` : ',';
    const tail = isLast ? `]}\n${isFirst ? '' : id}\n` : '';
    frame = encodeEvent(`${head}${events.map(eventJson).join(',')}${tail}`);
    frames.set(batch, frame);
  }
  return frame;
}

function eventJson({ type, entry, prev }: WatchEvent): string {
  const before = prev === undefined ? '' : `,"prev":${prev === null ? 'null' : entryJson(prev)}`;
  return `{"type":"${type}",${entryJson(entry).slice(1, -1)}${before}}`;
}

function progressFrame(revision: number, group: number): Buffer {
  return Buffer.from(`event: progress\nid: ${positionOf(group, revision)}\ndata: {"revision":${revision}}\n\n`);
}

/** Batch that is sent in parts. */
interface Sending {
  readonly long: LongBatch;
  /** Position of the next part to send. */
  position: number;
  /** That part, once it is read. Throws if the read has failed. */
  outcome: (() => BatchPart) | null;
  isReading: boolean;
  readonly hold: Hold;
  readonly abort: AbortController;
}

class WatchSource implements EventSource {
  readonly #watch: Watch;
  readonly #group: number;
  readonly #budget: Budget;
  /** Last revision that was sent, -1 before the start of the stream. */
  #lastRevision = -1;
  #sending: Sending | null = null;
  /** The last poll has scanned the history, so the other streams have their turns first. */
  #hasScanned = false;

  constructor(watch: Watch, group: number, budget: Budget) {
    this.#watch = watch;
    this.#group = group;
    this.#budget = budget;
  }

  get isMidEvent(): boolean {
    return this.#sending !== null && this.#sending.position > 0;
  }

  take(): Buffer | null {
    // Gives the client a position at once, so that it can continue there even without any event.
    if (this.#lastRevision === -1) return this.#progress(this.#watch.position - 1);
    if (this.#sending !== null) return this.#takePart(this.#sending);
    const batch = this.#hasScanned ? null : pollLazily(this.#watch, WHOLE_BATCH_WEIGHT);
    if (batch === null) return null;
    if (isLong(batch)) {
      const hold = this.#budget.hold(0);
      this.#sending = { long: batch, position: 0, outcome: null, isReading: false, hold, abort: new AbortController() };
      return null;
    }
    this.#hasScanned = batch.events.length === 0;
    if (this.#hasScanned) return this.#progress(batch.revision);
    this.#lastRevision = batch.revision;
    return frameOf(batch, this.#group);
  }

  #takePart(sending: Sending): Buffer | null {
    const part = sending.outcome?.();
    if (part === undefined) return null;
    const isFirst = sending.position === 0;
    sending.outcome = null;
    sending.hold.resize(0);
    if (part.next === null) {
      this.#sending = null;
      this.#lastRevision = part.revision;
    } else {
      sending.position = part.next;
    }
    if (part.events.length === 0) return this.#progress(part.revision);
    return frameOf(part, this.#group, isFirst, part.next === null);
  }

  onMore(wake: () => void): void {
    this.#hasScanned = false;
    if (this.#sending === null) this.#watch.changed(wake);
    else void this.#readPart(this.#sending, wake);
  }

  async #readPart(sending: Sending, wake: () => void): Promise<void> {
    if (sending.isReading) return;
    sending.isReading = true;
    try {
      await this.#budget.room(STEP_WEIGHT, { signal: sending.abort.signal });
      sending.hold.resize(STEP_WEIGHT);
      const part = await sending.long.read(sending.position);
      sending.hold.resize(part.weight);
      sending.outcome = () => part;
    } catch (error) {
      sending.outcome = () => {
        throw error;
      };
    }
    sending.isReading = false;
    wake();
  }

  /**
   * Reports progress even without events. Otherwise the position of the client would be compacted
   * at some time, and it could not continue there.
   */
  heartbeatEvent(): Buffer | null {
    const revision = (this.#sending?.long.revision ?? this.#watch.position) - 1;
    return revision > this.#lastRevision ? this.#progress(revision) : null;
  }

  close(): void {
    this.#sending?.abort.abort();
    this.#sending?.hold.release();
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
      'the problem. ' +
      'The entry of a deletion has an empty value, and version and createRevision 0.',
    query: QUERY,
    headers: {
      'Last-Event-ID': 'id of the last event that came: continue after it; overrides from',
      'Kvorum-Folders':
        'Names with commas between them, up to 1024 characters. With prefix jobs/, "3,17" asks only for the keys below ' +
        'jobs/3/ and jobs/17/. A progress event follows other changes within a second',
    },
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
