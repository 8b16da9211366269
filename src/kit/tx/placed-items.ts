/** Starts and messages of the outbox, which the relay performs before `o` passes them. */
import { put, type Operation, type Shard } from '../../client/index.ts';
import { KvorumError, type ErrorCode } from '../../errors.ts';
import type { KitContext } from '../types.ts';
import { takenAmong } from './done.ts';
import type { FlowItem, FlowItems, FlowItemWrite, InvalidationItem, PerformFlowItem } from './types.ts';

/**
 * Permanent errors of a start or a message. After any other error, the relay retries without a
 * limit, because the transaction that has added the start or message is committed.
 */
const REFUSALS: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'ERR_RUN_FINISHED',
  'ERR_IDEMPOTENCY_MISMATCH',
  'ERR_TOO_LARGE',
  'ERR_INVALID_ARGUMENT',
  'ERR_BAD_KEY',
]);

/** Row of the outbox that is no event. */
export interface PlacedItem {
  readonly position: number;
  readonly item: FlowItem | InvalidationItem;
  /** See `PerformFlowItem`. */
  readonly firstSentAt?: number | undefined;
}

interface Delivery {
  readonly context: KitContext;
  /** Shard of the relay. */
  readonly shard: Shard;
  readonly perform: PerformFlowItem;
}

/** Whether the cluster has refused an item for good, and nothing was written. */
export function isRefusal(error: unknown): boolean {
  return KvorumError.is(error) && REFUSALS.has(error.code) && error.outcome === 'none';
}

/**
 * Returns the writes of all starts and messages, for one commit. Null if a run has several items,
 * which have to follow each other, or an item is invalid.
 */
export function writesOf(items: readonly PlacedItem[], { write }: FlowItems): readonly FlowItemWrite[] | null {
  const writes: FlowItemWrite[] = [];
  const runs = new Set<string>();
  try {
    for (const { item, position, firstSentAt } of items) {
      if (item.type === 'invalidation') continue;
      const run = JSON.stringify([item.flow, item.id]);
      if (write === undefined || runs.has(run)) return null;
      runs.add(run);
      writes.push(write(item, position.toString(36), firstSentAt));
    }
  } catch (error) {
    if (isRefusal(error)) return null;
    throw error;
  }
  return writes;
}

/**
 * Leaves out the messages that a past round or run has got before a restore. `wakeUps` let a run
 * that the restore has brought back look for its end.
 */
export async function withoutTaken(
  { database, keys, service }: KitContext,
  all: readonly PlacedItem[],
): Promise<{ readonly items: readonly PlacedItem[]; readonly wakeUps: readonly Operation[] }> {
  const messages = all.flatMap(({ item, position }) =>
    item.type === 'message' ? { flow: item.flow, id: item.id, message: position.toString(36), position } : [],
  );
  const taken = database === null ? [] : await takenAmong(database, service, messages);
  const positions = new Set(taken.map(({ position }) => position));
  const timers = new Set(taken.map(({ flow, id }) => keys.timer(0, flow, id, 'taken')));
  return {
    items: all.filter(({ position }) => !positions.has(position)),
    wakeUps: [...timers].map((timer) => put(timer, '')),
  };
}

/** Starts runs and delivers messages. Items of one run keep their order. */
export async function performItems(items: readonly PlacedItem[], delivery: Delivery): Promise<void> {
  const runs = new Map<string, Parameters<PerformFlowItem>[]>();
  for (const { item, position, firstSentAt } of items) {
    if (item.type === 'invalidation') continue;
    const run = JSON.stringify([item.flow, item.id]);
    runs.getOrInsert(run, []).push([item, position.toString(36), firstSentAt]);
  }
  await Promise.all(
    Array.from(runs.values(), async (itemsOfRun) => {
      for (const each of itemsOfRun) await performItem(each, delivery);
    }),
  );
}

async function performItem(
  [item, id, firstSentAt]: Parameters<PerformFlowItem>,
  { context, shard, perform }: Delivery,
): Promise<void> {
  // After a pause of this process, another relay may have performed the item long ago.
  shard.guard();
  try {
    await perform(item, id, firstSentAt);
  } catch (error) {
    if (!isRefusal(error) || shard.signal.aborted) throw error;
    context.report(error, { part: `relay: ${item.type} for flow ${item.flow}`, key: item.id });
  }
}
