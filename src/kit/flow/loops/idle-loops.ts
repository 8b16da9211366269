/**
 * A key without work has no run. The owner deletes an idle loop without a result, so the next `add`
 * starts it again. A message that finds no loop starts one too: `add` has two commits, and the loop
 * may be deleted between them.
 */
import { randomId } from '../../../base/random-id.ts';
import { endOf, joined } from '../../keys.ts';
import type { KitContext } from '../../types.ts';
import type { RunName } from '../stored/records.ts';
import { ensureRun } from '../requests/requests.ts';
import type { Journal } from '../stored/journal.ts';

/** Time for which a loop waits for its first message, which mostly follows the start at once. */
const IDLE_MS = 3000;
const PAGE = 1000;

/** Returns the time at which a loop may be deleted. Null if it has work. */
export function idleEndOf({ lastOrder, messages, record }: Journal): number | null {
  return lastOrder === 0 && messages.length === 0 ? (record.at ?? 0) + IDLE_MS : null;
}

/** Starts a loop that does not exist if it has messages. Resolves with true if it exists now. */
export async function startForMessages(context: KitContext, loop: RunName): Promise<boolean> {
  const { client, environment, keys } = context;
  const { entries } = await client.keys({ prefix: `${keys.run(loop.flow, loop.id)}m/`, limit: 1 });
  if (entries.length === 0) return false;
  const { result } = await ensureRun(context, { ...loop, input: [], mayRepeat: true }, randomId(environment));
  return result === null;
}

/**
 * Returns the keys of a shard whose loops execute no run. No timer leads to the idle loop of an
 * earlier release, nor to a message that has come while the shard had no owner.
 */
export async function restingKeys({ client, keys }: KitContext, shard: number, flow: string): Promise<string[]> {
  const prefix = `${keys.allRuns}${shard}/${joined(flow)}/`;
  const resting = new Set<string>();
  for (let start: string | null = prefix; start !== null;) {
    const { entries, nextCursor } = await client.keys({ start, end: endOf(prefix), limit: PAGE });
    for (const { key } of entries) {
      const [id = '', part, name = ''] = key.slice(prefix.length).split('/');
      if (part === '' || part === 'm') resting.add(id);
      else if (part === 's' && name.startsWith('child')) resting.delete(id);
    }
    start = nextCursor === null ? null : `${entries.at(-1)!.key}\0`;
  }
  return [...resting].map(decodeURIComponent);
}
