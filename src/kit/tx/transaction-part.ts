/** Part of a service: its transactions, and on the owner of shard 0 the relay and the cleaner. */
import type { Shard } from '../../client/index.ts';
import type { KitContext, ServicePart, ShardWork } from '../types.ts';
import { ClusterOutbox } from '../topic/publisher/cluster-outbox.ts';
import { Cleaner } from './cleaner.ts';
import { HeldStarts } from './held-starts.ts';
import { OutboxImport, waitForImport } from './outbox-import.ts';
import { Outbox } from './outbox.ts';
import { OutboxGauge } from './outbox-gauge.ts';
import { Relay } from './relay.ts';
import { Transactions } from './transactions.ts';
import type { FlowItems, StartCapacity } from './types.ts';

/** The owner of this shard publishes the outbox. */
const RELAY_SHARD = 0;

export class TransactionPart implements ServicePart {
  readonly transactions: Transactions;
  readonly #context: KitContext;
  readonly #items: FlowItems;
  readonly #capacity: StartCapacity;
  readonly #outboxRetentionMs: number;
  #relay: Relay | null = null;

  /** `isClockSet`: see `Transactions`. */
  constructor(
    context: KitContext,
    items: FlowItems,
    capacity: StartCapacity,
    outboxRetentionMs: number,
    isClockSet?: () => boolean,
  ) {
    this.#context = context;
    this.#items = items;
    this.#capacity = capacity;
    this.#outboxRetentionMs = outboxRetentionMs;
    this.transactions = new Transactions(context, () => this.#relay?.wake(), isClockSet);
    if (context.database !== null) void new OutboxGauge(context, context.database);
  }

  async joined(): Promise<void> {
    if (this.#context.database !== null) await waitForImport(this.#context);
  }

  acquire(shard: Shard): Promise<ShardWork> {
    const { database, service } = this.#context;
    if (shard.number !== RELAY_SHARD) return Promise.resolve({ stop: () => Promise.resolve() });
    const waiting = database === null ? new ClusterOutbox(this.#context) : null;
    const outbox = waiting ?? new Outbox(database!, service);
    const starts = database === null ? null : new HeldStarts(this.#context, database, shard, this.#capacity);
    const relay = new Relay(this.#context, outbox, shard, this.#items, starts);
    if (waiting !== null) waiting.onRows = () => relay.wake();
    const others =
      database === null
        ? []
        : [
            new Cleaner(this.#context, database, this.#outboxRetentionMs),
            new OutboxImport(this.#context, database, shard, () => relay.wake()),
          ];
    this.#relay = relay;
    return Promise.resolve({
      stop: async () => {
        if (this.#relay === relay) this.#relay = null;
        await Promise.all([relay.stop(), waiting?.stop(), ...others.map((work) => work.stop())]);
      },
    });
  }
}
