/** Reads a journal from the cluster, for a copy that takes all of it at once. */
import type { KitContext } from '../../types.ts';
import type { RunName, RunRecord } from '../stored/records.ts';
import { readAll } from '../stored/journal.ts';
import { isCopied, isCopyOfRound, parseStamp, STAMP_PART, type CopiedCommit } from '../stored/version-stamp.ts';

/**
 * Resolves with null if the run has no stamp, or if an owner without copies has begun another
 * round: the rows of two rounds must not meet in one copy.
 */
export async function readWhole({ client, keys }: KitContext, { flow, id }: RunName): Promise<CopiedCommit | null> {
  const prefix = keys.run(flow, id);
  const { entries } = await readAll(client, { prefix });
  const all = new Map(entries.map(({ key, value }) => [key.slice(prefix.length), value]));
  const [record, text] = [all.get(''), all.get(STAMP_PART)];
  if (record === undefined || text === undefined) return null;
  const stamp = parseStamp(text);
  if (!isCopyOfRound(stamp.copy, (JSON.parse(record) as RunRecord).run)) return null;
  return { stamp, parts: new Map([...all].filter(([part]) => isCopied(part))) };
}
