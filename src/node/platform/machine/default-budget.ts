/** Derives the default memory budget of a node from the limits of its process. */
import { totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';

const MIB = 1024 * 1024;

/** Smallest budget: a node at rest, and room for the largest request and its answer. */
export const MIN_BUDGET_BYTES = 256 * MIB;

/** Part of the memory of a container or machine. A peak a quarter above the budget still fits. */
const SHARE = 0.75;

export interface ProcessMemory {
  /** Limit of the control group; 0 or a huge number if there is none. */
  readonly constrainedBytes: number;
  readonly machineBytes: number;
  readonly heapLimitBytes: number;
}

export function defaultBudgetBytes(memory: ProcessMemory = processMemory()): number {
  const { constrainedBytes, machineBytes, heapLimitBytes } = memory;
  const bytes = Math.min(SHARE * Math.min(constrainedBytes || Infinity, machineBytes), heapLimitBytes);
  return Math.max(MIN_BUDGET_BYTES, Math.floor(bytes / MIB) * MIB);
}

function processMemory(): ProcessMemory {
  // Bun and Deno may lack the first function, and Bun's heap has no limit.
  return {
    constrainedBytes: (process as Partial<NodeJS.Process>).constrainedMemory?.() ?? 0,
    machineBytes: totalmem(),
    heapLimitBytes: 'bun' in process.versions ? Infinity : getHeapStatistics().heap_size_limit,
  };
}
