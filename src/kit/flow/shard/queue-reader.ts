/**
 * QueueReader finds the tags and the priority of the runs that wait in the queue.
 *
 * A queued run is only a ticket, and is not loaded until its turn. But an urgent payout must not
 * wait behind 2,000 others, and a look-up by seller must find all of them. So the owner reads the
 * record of each such run early. The queue does not wait for this, and the load of a run derives
 * both again, so a failure here only delays them.
 */
import { modRevision, type Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { inBackground } from '../../background-context.ts';
import { ownedShard } from '../../cells/cell-shard.ts';
import { isOutage, keepTrying } from '../../keep-trying.ts';
import { floorOf } from '../../read-floor.ts';
import type { KitContext } from '../../types.ts';
import { operationsOf } from '../run/labels/label-keeper.ts';
import { traitsOfRecord } from '../run/replay/flow-code.ts';
import type { Ticket } from '../run/run-queue.ts';
import type { DeclaredFlow } from '../run/run-types.ts';
import type { RunRecord } from '../stored/records.ts';
import { labelChanges, LABELS_PART, type RunLabels } from '../stored/run-labels.ts';

export interface UnreadTicket extends Ticket {
  readonly flow: DeclaredFlow;
}

export interface TicketShard {
  readonly shard: Shard;
  readonly stopping: AbortSignal;
  /** Whether the run is still queued by this ticket. */
  isQueued(ticket: UnreadTicket): boolean;
  rank(ticket: UnreadTicket, priority: number): void;
}

/** Number of runs that are read at the same time. Each may have 1 MiB. */
const MAX_READS = 32;

export class QueueReader {
  readonly #context: KitContext;
  /** In the order of their arrival, which runs of the same priority keep. */
  readonly #unread = new Map<UnreadTicket, TicketShard>();
  #reads = 0;

  constructor(context: KitContext) {
    this.#context = context;
  }

  add(owner: TicketShard, ticket: UnreadTicket): void {
    this.#unread.set(ticket, owner);
    if (this.#reads < MAX_READS) void inBackground(() => this.#readAll());
  }

  /** Never rejects. */
  async #readAll(): Promise<void> {
    this.#reads++;
    for (const [ticket, owner] of this.#unread) {
      this.#unread.delete(ticket);
      const options = {
        part: `flow ${ticket.flow.name}`,
        key: ticket.id,
        signal: owner.stopping,
        isExpected: isOutage,
      };
      await keepTrying(this.#context, options, async () => {
        if (owner.isQueued(ticket)) await this.#read(owner, ticket);
        return true;
      });
    }
    this.#reads--;
  }

  async #read(owner: TicketShard, ticket: UnreadTicket): Promise<void> {
    const { client, keys } = this.#context;
    const name = { flow: ticket.flow.name, id: ticket.id };
    const key = keys.run(name.flow, name.id);
    const signal = owner.stopping;
    const [run, stored] = await Promise.all([key, key + LABELS_PART].map((each) => client.get(each, { signal })));
    if (!run) return;
    const record = JSON.parse(run.value) as RunRecord;
    const { tags, priority } = traitsOfRecord(ticket.flow, record);
    owner.rank(ticket, priority);
    if (tags === undefined) return;
    const labels = stored ? (JSON.parse(stored.value) as RunLabels) : null;
    const changes = labelChanges(keys, name, labels, { ...labels, at: record.at ?? 0, tags });
    if (changes.size === 0) return;
    // The run may have been loaded meanwhile, and then writes its own labels.
    const unchanged = [
      modRevision(key).is(run.modRevision),
      modRevision(key + LABELS_PART).is(stored?.modRevision ?? 0),
    ];
    const then = operationsOf(changes);
    const commit = client.txn({ if: [ownedShard(owner.shard), ...unchanged], then }, { signal });
    await floorOf(owner.shard)
      .track(commit)
      .catch((error: unknown) => {
        // In a full store, the tags wait for the turn of their run.
        if (!KvorumError.is(error, 'ERR_QUOTA')) throw error;
      });
  }
}
