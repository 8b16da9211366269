/** Derives the default memory budget of a node from the limits of its process. */
import { totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import { groupLimitBytes, ownLimitBytes } from './control-group.ts';

const MIB = 1024 * 1024;

/** Smallest budget: a node at rest, and room for the largest request and its answer. */
export const MIN_BUDGET_BYTES = 256 * MIB;

/**
 * Part of the memory of a container or machine that a budget may take. The rest is for peaks: the
 * process stays within four thirds of its budget.
 */
const SHARE = 0.75;

/** Memory of the container or machine. The system kills a process that takes more. */
export const MEMORY_LIMIT_BYTES = Math.min(groupLimitBytes(), totalmem());

export interface ProcessMemory {
  /** Limit of the process's own control group; 0 or a huge number if there is none. */
  readonly constrainedBytes: number;
  readonly limitBytes: number;
  readonly heapLimitBytes: number;
}

export function defaultBudgetBytes(memory: ProcessMemory = processMemory()): number {
  const { constrainedBytes, limitBytes, heapLimitBytes } = memory;
  const bytes = Math.min(SHARE * Math.min(constrainedBytes || Infinity, limitBytes), heapLimitBytes);
  return Math.max(MIN_BUDGET_BYTES, Math.floor(bytes / MIB) * MIB);
}

/** Returns a warning if the peak of a node with this budget exceeds the limit, and else null. */
export function budgetWarning(budgetBytes: number, limitBytes: number): string | null {
  const fittingBytes = SHARE * limitBytes;
  if (budgetBytes <= fittingBytes) return null;
  const mib = (bytes: number): string => `${Math.floor(bytes / MIB)} MiB`;
  const lower = fittingBytes < MIN_BUDGET_BYTES ? '' : `, or lower --memory-budget to ${mib(fittingBytes)}`;
  return (
    `the memory budget of ${mib(budgetBytes)} does not fit into the ${mib(limitBytes)} of this container or machine, ` +
    `so the node can be killed under load: give it ${mib(budgetBytes / SHARE + MIB - 1)}${lower}`
  );
}

function processMemory(): ProcessMemory {
  // Bun and Deno may lack `constrainedMemory`, and Bun's heap has no limit.
  return {
    constrainedBytes: ownLimitBytes((process as Partial<NodeJS.Process>).constrainedMemory?.() ?? 0),
    limitBytes: MEMORY_LIMIT_BYTES,
    heapLimitBytes: 'bun' in process.versions ? Infinity : getHeapStatistics().heap_size_limit,
  };
}
