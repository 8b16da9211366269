/**
 * Progress of a service without a database. Handlers run first, and then the position is written
 * to the cluster. After a crash, the last events are repeated: delivery is at least once.
 */
import { isDeepStrictEqual } from 'node:util';

import { del, put, type Shard } from '../../../client/index.ts';
import { TopicKeys } from '../../keys.ts';
import type { KitContext } from '../../types.ts';
import { KvorumError } from '../../../errors.ts';
import type { OwnedWriter } from './owned-writer.ts';
import type { ParkedQueues } from './parked-queues.ts';
import type { ParkedEvent, Progress, Step, Work } from './progress.ts';
import type { ProgressStore } from './progress-store.ts';
import { reportedEvents, type StoredPosition, type StoredProgress } from './stored-progress.ts';
import type { Transaction } from '../../tx/types.ts';

/** Events that a crash repeats at most, for each shard. */
const MAX_UNWRITTEN = 32;
/** Time in which the positions of many events become one write. */
const WRITE_MS = 50;

/** Topic of a store. */
export interface SubscribedTopic {
  readonly name: string;
  /** Sorted names of the handled events. */
  readonly events: readonly string[];
}

/** Parts that the stores of all shards share. */
export interface ClusterAccess {
  readonly reader: StoredProgress;
  readonly writer: OwnedWriter;
}

export class ClusterProgress implements ProgressStore {
  readonly batch = 1;
  readonly window = MAX_UNWRITTEN;
  readonly #context: KitContext;
  readonly #reader: StoredProgress;
  readonly #writer: OwnedWriter;
  readonly #shard: Shard;
  readonly #topic: string;
  readonly #key: string;
  readonly #events: Pick<StoredPosition, 'events'>;
  /** Last value that was sent. */
  #stored: StoredPosition = { position: 0, starts: 0 };
  #steps = 0;
  #writtenSteps = 0;

  constructor(context: KitContext, { reader, writer }: ClusterAccess, shard: Shard, { name, events }: SubscribedTopic) {
    this.#context = context;
    this.#reader = reader;
    this.#writer = writer;
    this.#shard = shard;
    this.#topic = name;
    this.#key = new TopicKeys(name).position(context.service, shard.number);
    this.#events = reportedEvents(context, shard.number, events);
  }

  async load(): Promise<Progress> {
    const { number } = this.#shard;
    const [stored, events] = await Promise.all([
      this.#reader.position(this.#topic, number),
      this.#reader.parked(this.#topic, number),
    ]);
    if (stored !== null) this.#stored = stored;
    const parked = Array.from(events.values(), (text) => JSON.parse(text) as ParkedEvent);
    return { ...this.#stored, parked: parked.toSorted((a, b) => a.position - b.position) };
  }

  async begin(position: number, starts: number): Promise<void> {
    await this.#write(position, starts);
  }

  async advance(work: Work<Step>): Promise<Step> {
    const step = await work(NO_TRANSACTION);
    const { position, starts, park } = step;
    this.#steps++;
    // The count of starts must be exact, also if another event ends the process now.
    const mustWait =
      starts > 0 || this.#stored.starts > 0 || park.length > 0 || this.#steps - this.#writtenSteps >= MAX_UNWRITTEN;
    const written = this.#write(position, starts, park, mustWait ? 0 : WRITE_MS);
    if (mustWait) await written;
    return step;
  }

  async update(event: ParkedEvent): Promise<void> {
    await this.#writer.write(this.#shard, [put(this.#parkedKey(event), event)]);
  }

  async remove(event: ParkedEvent, work?: Work<void>): Promise<void> {
    await work?.(NO_TRANSACTION);
    await this.#writer.write(this.#shard, [del(this.#parkedKey(event))]);
  }

  async report(position: number, parked: ParkedQueues, isLast: boolean): Promise<void> {
    // Each change of a parked event was written at once.
    parked.takeChanged();
    const starts = isLast ? 0 : this.#stored.starts;
    const isStored =
      position === this.#stored.position &&
      starts === this.#stored.starts &&
      isDeepStrictEqual(this.#stored.events, this.#events.events);
    if (!isStored || (isLast && this.#steps > this.#writtenSteps)) await this.#write(position, starts);
  }

  #write(position: number, starts: number, park: readonly ParkedEvent[] = [], delayMs = 0): Promise<void> {
    this.#stored = { position, starts, original: true, ...this.#events };
    const steps = this.#steps;
    const puts = park.map((event) => put<unknown>(this.#parkedKey(event), event));
    const written = this.#writer
      .write(this.#shard, [put<unknown>(this.#key, this.#stored), ...puts], delayMs)
      .then(() => {
        this.#writtenSteps = Math.max(this.#writtenSteps, steps);
      });
    // The loss of the shard also ends the subscriber.
    written.catch(() => undefined);
    return written;
  }

  #parkedKey({ event, position }: ParkedEvent): string {
    return this.#context.keys.parkedEvent(this.#shard.number, this.#topic, event.key, position);
  }
}

function refuse(): never {
  throw new KvorumError(
    'ERR_INVALID_ARGUMENT',
    'the service has no database, so a handler has no transaction: pass the option `db`',
  );
}

/** Stands for the transaction of a handler. */
const NO_TRANSACTION: Transaction = {
  get db() {
    return refuse();
  },
  query: () => Promise.resolve().then(refuse),
  publish: refuse,
  start: refuse,
  send: refuse,
  invalidate: refuse,
};
