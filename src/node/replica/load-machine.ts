/** Builds the state machine of a group from its records on disk. */
import { isHistoryKey } from '../../kv/record.ts';
import { Machine } from '../../machine/machine.ts';
import type { GroupStore } from '../../storage/types.ts';

export async function loadMachine(store: GroupStore, stepWork?: number): Promise<Machine> {
  const machine = new Machine(store.state, { stepWork });
  await store.state.scan((record) => machine.restore(record), { hasOwnChecksum: isHistoryKey });
  machine.restored();
  return machine;
}
