/** Builds the state machine from its records on disk, and verifies their sum. */
import { KvorumError } from '../../errors.ts';
import { isHistoryKey } from '../../kv/record.ts';
import type { RecordView } from '../../kv/types.ts';
import { Machine } from '../../machine/machine.ts';
import { checkSum } from '../../machine/state-sum.ts';
import { RecordDamage } from '../../storage/record.ts';
import type { ReplicaStore, StateStore } from '../../storage/types.ts';
import { cacheBytesFor, capacityOf, heapTooSmall, isWorthLoading, limitFor } from './heap-plan.ts';

/** Records that are read between two looks at the heap. */
const RECORDS_AT_ONCE = 256;

export interface LoadOptions {
  /** Name of the member, for messages. */
  readonly name?: string | undefined;
  /** Size of the heap. Default: any size. */
  readonly heapBytes?: number | undefined;
  /** Called before an attempt to load a state that may exhaust the heap. */
  readonly warn?: ((message: string) => void) | undefined;
  readonly stepWork?: number | undefined;
  /** Waited for between the steps that build the index, on a node that is running. */
  readonly turn?: () => Promise<void>;
  /** Takes the damage that a machine meets when it reads a record later. */
  readonly damaged?: (machine: Machine, ...report: Parameters<NonNullable<RecordView['damaged']>>) => void;
  /**
   * Accepts versions of keys whose values are damaged, if the sum proves that all else is intact.
   * Reading such a value fails later.
   */
  readonly isLenient?: boolean;
}

/** A state that was only counted: the heap that it takes, and its stored limit. */
interface Excess {
  readonly stateBytes: number;
  readonly limitBytes: number;
}

/**
 * Rejects with ERR_CORRUPT if a record is damaged, missing or superfluous, and with ERR_CONFIG if
 * the heap is too small.
 */
export async function loadMachine({ state }: ReplicaStore, options: LoadOptions = {}): Promise<Machine> {
  const { name = 'this process', heapBytes = Infinity } = options;
  let machine = await readRecords(state, options, capacityOf(heapBytes));
  while (!(machine instanceof Machine)) {
    const error = heapTooSmall(name, heapBytes, machine.stateBytes);
    if (!isWorthLoading(heapBytes, machine.stateBytes, machine.limitBytes)) throw error;
    options.warn?.(`loading the keys may exhaust the memory: ${error.message}`);
    machine = await readRecords(state, options, Infinity);
  }
  const { flushed } = state;
  // Comes first, since the tables of an incomplete state may contradict each other in any way.
  checkSum(machine.restoredSum, flushed);
  for (const steps = machine.restoredInSteps(); steps.next().done !== true;) await options.turn?.();
  if (machine.appliedIndex === flushed.index) return machine;
  const message = `the records of the state are at log index ${machine.appliedIndex}, but its position is ${flushed.index}`;
  throw new KvorumError('ERR_CORRUPT', message);
}

/** Restores the records into a machine. If they need more than `maxBytes`, it only counts them. */
async function readRecords(state: StateStore, options: LoadOptions, maxBytes: number): Promise<Machine | Excess> {
  const { isLenient = false, heapBytes = Infinity } = options;
  let machine = createMachine(state, options);
  let [excessBytes, limitBytes, count] = [0, 0, 0];
  const countExcess = (): void => {
    limitBytes ||= machine.restoredHeapLimitBytes;
    if (machine.heapBytes <= (excessBytes === 0 ? maxBytes : limitFor(heapBytes) / 8)) return;
    excessBytes += machine.heapBytes;
    machine = createMachine(state, options);
  };
  await state.scan(
    (record) => {
      if (++count % RECORDS_AT_ONCE === 0) countExcess();
      try {
        machine.restore(record, isLenient);
      } catch (error) {
        if (!KvorumError.is(error, 'ERR_CORRUPT')) throw error;
        throw new RecordDamage(error.message, { key: new Uint8Array(record.key), value: new Uint8Array(record.value) });
      }
    },
    { hasOwnChecksum: isHistoryKey, isLenient },
  );
  countExcess();
  return excessBytes === 0 ? machine : { stateBytes: excessBytes + machine.heapBytes, limitBytes };
}

/** Returns a machine without records, which stands in for a state that cannot be loaded. */
export function emptyMachine({ state }: ReplicaStore): Machine {
  const machine = new Machine(state);
  machine.restored();
  return machine;
}

function createMachine(state: StateStore, { stepWork, damaged, heapBytes = Infinity }: LoadOptions): Machine {
  const view: RecordView = {
    get: (key) => state.get(key),
    put: (key, value) => state.put(key, value),
    delete: (key) => state.delete(key),
    append: (key, value, tail) => state.append(key, value, tail),
    erase: (key) => state.erase(key),
    ...(state.putLater !== undefined && { putLater: state.putLater.bind(state) }),
    damaged: (key, error, owner) => damaged?.(machine, key, error, owner),
  };
  const machine: Machine = new Machine(view, { stepWork, cacheBytes: cacheBytesFor(heapBytes) });
  return machine;
}
