/** Part of a service that runs the relay and the cleaner, on the owner of the first shard. */
import type { Shard } from '../../client/index.ts';
import { firstShardOf, nameInCell } from '../cells/cell-place.ts';
import { LateRows } from '../cells/late-rows.ts';
import type { KitContext, ServicePart, ShardWork } from '../types.ts';
import { ClusterOutbox } from '../topic/publisher/cluster-outbox.ts';
import { Cleaner } from './cleaner.ts';
import { HeldStarts } from './held-starts.ts';
import { OutboxImport, waitForImport } from './outbox-import.ts';
import { Outbox } from './outbox.ts';
import { OutboxGauge } from './outbox-gauge.ts';
import { Relay } from './relay.ts';
import type { FlowItems, StartCapacity } from './types.ts';

export class TransactionPart implements ServicePart {
  readonly #context: KitContext;
  readonly #items: FlowItems;
  readonly #capacity: StartCapacity;
  readonly #outboxRetentionMs: number;
  readonly #lateRows: LateRows;
  #relay: Relay | null = null;

  constructor(context: KitContext, items: FlowItems, capacity: StartCapacity, outboxRetentionMs: number) {
    this.#context = context;
    this.#lateRows = new LateRows(context);
    this.#items = items;
    this.#capacity = capacity;
    this.#outboxRetentionMs = outboxRetentionMs;
    if (context.database !== null) void new OutboxGauge(context, context.database);
  }

  /** Makes the relay look for new rows, if it runs in this process. */
  wake(): void {
    this.#relay?.wake();
  }

  async start(): Promise<void> {
    await this.#lateRows.start();
  }

  async joined(): Promise<void> {
    if (this.#context.database !== null) await waitForImport(this.#context);
  }

  acquire(shard: Shard): Promise<ShardWork> {
    const { cell, database, service } = this.#context;
    if (shard.number !== firstShardOf(cell)) return Promise.resolve({ stop: () => Promise.resolve() });
    const waiting = database === null ? new ClusterOutbox(this.#context, shard) : null;
    const outbox = waiting ?? new Outbox(database!, nameInCell(service, cell), cell?.count, this.#lateRows);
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
