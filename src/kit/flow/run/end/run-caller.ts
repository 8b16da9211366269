/**
 * The instance whose caller waits for the result of a run. The owner of the run reports an error
 * that no caller gets. The last caller counts, and each of them may end before the run.
 */
import { exists, put, text } from '../../../../client/index.ts';
import type { KitContext } from '../../../types.ts';
import type { RunRecord } from '../../stored/records.ts';

interface RunId {
  readonly flow: string;
  readonly id: string;
}

/** Deleted with the run. */
function callerKey({ keys }: KitContext, { flow, id }: RunId): string {
  return `${keys.run(flow, id)}caller`;
}

/**
 * Stores that this instance waits for a run that another caller has started, or does not wait any
 * more. Never rejects: at worst, an error is reported although a caller gets it.
 */
export async function storeCaller(context: KitContext, run: RunId, isWaiting: boolean): Promise<void> {
  try {
    const { client, instance, keys } = context;
    const name = isWaiting ? (instance?.name ?? '') : '';
    const write = put(callerKey(context, run), name, { contentType: text.contentType });
    await client.txn({ if: [exists(keys.run(run.flow, run.id))], then: [write] });
  } catch {
    // The cluster may be unavailable, or the service closed.
  }
}

/** Whether another instance waits for the result. False if that cannot be found out. */
export async function hasCaller(context: KitContext, run: RunId, { awaited }: RunRecord): Promise<boolean> {
  try {
    const { client, instance, service } = context;
    const entry = await client.get(callerKey(context, run));
    const caller = entry?.value ?? awaited ?? '';
    if (caller === '' || caller === instance?.name) return false;
    const { instances } = await client.shards(service).get();
    return instances.some(({ name }) => name === caller);
  } catch {
    return false;
  }
}
