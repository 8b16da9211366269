/** Builds the state machine of a group from its records on disk. */
import { isHistoryKey } from '../../kv/record.ts';
import { Machine } from '../../machine/machine.ts';
import type { GroupStore } from '../../storage/types.ts';

/** `turn`: waited for between the steps that build the index, on a node that is running. */
export async function loadMachine(store: GroupStore, stepWork?: number, turn?: () => Promise<void>): Promise<Machine> {
  const machine = new Machine(store.state, { stepWork });
  await store.state.scan((record) => machine.restore(record), { hasOwnChecksum: isHistoryKey });
  for (const steps = machine.restoredInSteps(); steps.next().done !== true;) await turn?.();
  return machine;
}
