/**
 * Idempotency keys of steps and undos. Invariant: each attempt has the key of the first attempt,
 * also if an older version has made it. Older versions do not shorten keys.
 */
import { MAX_KEY_LENGTH, shortKey } from '../../../calls/call-context.ts';
import { joined } from '../../../keys.ts';
import type { EffectEntry, StepEntry } from '../../stored/journal-entry.ts';
import { runIdAfter } from '../../stored/run-id.ts';
import type { Journal } from '../../stored/journal.ts';

const UNDO = '/undo';

export interface KeyedRun {
  readonly flow: { readonly name: string };
  readonly id: string;
  readonly journal: Journal;
}

/** Fields of a step's entry that decide its keys. */
export type KeyFields = Pick<EffectEntry, 'type' | 'messages' | 'hasShortKeys'>;

/** Returns the fields for a step that has no result. `messages`: see `JournalEntry`. */
export function keyFields(
  service: string,
  run: KeyedRun,
  name: string,
  { type, messages }: { readonly type: 'step' | 'tx'; readonly messages: number },
): Pick<StepEntry, keyof KeyFields> {
  const fields = { type, ...(messages > 0 && { messages }) };
  // The key of a transaction stays in the database, which has no limit for it.
  if (type === 'tx' || stepKey(service, run, name, fields, true).length <= MAX_KEY_LENGTH) return fields;
  const { entries, record } = run.journal;
  const earlier = entries.get(name);
  const isShort = earlier === undefined ? record.format !== undefined : earlier.hasShortKeys === true;
  return isShort ? { ...fields, hasShortKeys: true } : fields;
}

export function stepKey(service: string, run: KeyedRun, name: string, fields: KeyFields, isUndo: boolean): string {
  const { flow, id, journal } = run;
  const { messages = 0, hasShortKeys = false } = fields;
  const stepRun = runIdAfter(journal.record.run, messages === 0 ? [] : journal.messageIds.slice(0, messages));
  let last = journal.lastKeyPrefix;
  if (last?.stepRun !== stepRun) {
    last = { stepRun, prefix: joined(service, flow.name, id, stepRun) };
    journal.lastKeyPrefix = last;
  }
  const key = `${last.prefix}/${name}${isUndo ? UNDO : ''}`;
  return hasShortKeys ? shortKey(key) : key;
}

/** Returns the key of a transaction from the key of its undo. These keys are never shortened. */
export function keyOfUndone(undoKey: string): string {
  return undoKey.slice(0, -UNDO.length);
}
