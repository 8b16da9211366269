/**
 * ParkedRequests performs the requests of operators to replay or drop parked events. A request is a
 * key in the cluster, so it also reaches a service that is down. The owner of the shard deletes it.
 */
import { textOf } from '../../../base/utf8.ts';
import { del, type Shard } from '../../../client/index.ts';
import { followPrefix, type KeyBatch, type PrefixWatch } from '../../follow-prefix.ts';
import { joined } from '../../keys.ts';
import type { KitContext } from '../../types.ts';
import type { OwnedWriter } from './owned-writer.ts';
import type { ParkedAction } from './parked-retrier.ts';
import type { ShardSubscriber } from './shard-subscriber.ts';

interface OpenShard {
  readonly shard: Shard;
  readonly subscriber: ShardSubscriber;
}

export class ParkedRequests {
  readonly #context: KitContext;
  readonly #writer: OwnedWriter;
  /** Requests that are not performed yet, by key. */
  readonly #requests = new Map<string, ParkedAction>();
  /** By the beginning of the keys of their requests. */
  readonly #open = new Map<string, OpenShard>();
  readonly #watch: PrefixWatch;

  constructor(context: KitContext, writer: OwnedWriter) {
    this.#context = context;
    this.#writer = writer;
    this.#watch = followPrefix(context, {
      prefix: context.keys.requests,
      part: 'requests for parked events',
      take: (batch) => this.#take(batch),
    });
  }

  start(): void {
    void this.#watch.ready();
  }

  async stop(): Promise<void> {
    await this.#watch.stop();
  }

  /** Performs the requests of a shard until the returned function is called. */
  open(shard: Shard, topic: string, subscriber: ShardSubscriber): () => void {
    const prefix = `${shard.number}/${joined(topic)}/`;
    const open = { shard, subscriber };
    this.#open.set(prefix, open);
    const start = this.#context.keys.requests + prefix;
    for (const key of this.#requests.keys()) if (key.startsWith(start)) void this.#perform(key);
    return () => {
      if (this.#open.get(prefix) === open) this.#open.delete(prefix);
    };
  }

  #take(batch: KeyBatch): void {
    if (batch.resync) this.#requests.clear();
    for (const event of batch.resync ? batch.entries : batch.events) {
      if ('value' in event) {
        const action = textOf(event.value);
        this.#requests.set(event.key, action === 'drop' || action === 'drop-name' ? action : 'replay');
        void this.#perform(event.key);
      } else this.#requests.delete(event.key);
    }
  }

  async #perform(key: string): Promise<void> {
    const action = this.#requests.get(key);
    const [shard, topic, , position] = key.slice(this.#context.keys.requests.length).split('/');
    const open = this.#open.get(`${shard}/${topic}/`);
    if (action === undefined || open === undefined) return;
    try {
      const isDone = await open.subscriber.request(Number(position), action);
      // Otherwise the next owner performs the request.
      if (isDone) await this.#writer.write(open.shard, [del(key)]);
    } catch (error) {
      this.#context.report(error, { part: `${action} of a parked event` });
    }
  }
}
