/**
 * Finds the size of the heap in which long-lived objects can stay: V8's old generation. Node.js
 * tells only its sum with the young generation, which may be the larger part.
 */
import { existsSync, readFileSync, statSync } from 'node:fs';
import { parseEnv } from 'node:util';
import { getHeapStatistics } from 'node:v8';
import { resourceLimits, type ResourceLimits } from 'node:worker_threads';
import { MEMORY_LIMIT_BYTES } from './default-budget.ts';

const MIB = 1024 * 1024;
const YOUNG_SPACES = 3;
/** By default, each space of the young generation has a 64th of the old one, and at most 32 MiB. */
const SPACES = { oldPerSpace: 64, maxMib: 32 };
const SPACES_BEFORE_26 = { oldPerSpace: 32, maxMib: 64 };
const MAX_SPACE_MIB = SPACES_BEFORE_26.maxMib;
/** V8 gives a heap of up to this size the smallest spaces. */
const SMALL_HEAP_MIB = 259;
/** In a smaller heap, the node itself takes too large a part for an estimate of the rest. */
const MIN_HEAP_MIB = 64;
/** Memory of a member outside of its heap: this part, but at most this much. */
const OUTSIDE_PART = 0.25;
const MAX_OUTSIDE_BYTES = 512 * MIB;

export interface HeapFacts {
  /** Options of Node.js, later ones last. */
  readonly flags: string;
  /** Limit of both generations. */
  readonly heapLimitBytes: number;
  /** Limits of a worker thread. The flags of its process override them, but do not change them. */
  readonly worker: ResourceLimits;
  /** Memory of the container or machine. */
  readonly memoryBytes: number;
  /** Major version of Node.js. */
  readonly version: number;
}

/**
 * Returns the size of the old generation, or less if the memory could not hold it. Returns Infinity
 * for a heap that is too small to derive a limit from it.
 */
export function heapSizeBytes(facts: HeapFacts = ownFacts()): number {
  const { flags, heapLimitBytes, worker, memoryBytes } = facts;
  const limitMib = heapLimitBytes / MIB;
  const percent = flagValue(flags, 'max-old-space-size-percentage');
  const givenMib = percent === undefined ? flagValue(flags, 'max-old-space-size') : (percent * memoryBytes) / 100 / MIB;
  const { maxOldGenerationSizeMb: workerMib = 0, maxYoungGenerationSizeMb: workerYoungMib = 0 } = worker;
  const spaceMib = flagValue(flags, 'max-semi-space-size');
  const youngMib = YOUNG_SPACES * (spaceMib ?? defaultSpaceMib(limitMib, facts.version));
  // An application may have changed NODE_OPTIONS for its children. V8 rounds a space up.
  const maxYoungMib = Math.max(workerYoungMib, YOUNG_SPACES * Math.max(MAX_SPACE_MIB, 2 * (spaceMib ?? 0)));
  const isInForce = givenMib !== undefined && givenMib < limitMib && limitMib - givenMib <= maxYoungMib;
  const oldMib = isInForce ? givenMib : workerMib + workerYoungMib === limitMib ? workerMib : limitMib - youngMib;
  if (oldMib < MIN_HEAP_MIB) return Infinity;
  const insideBytes = memoryBytes - Math.min(OUTSIDE_PART * memoryBytes, MAX_OUTSIDE_BYTES);
  return Math.floor(Math.min(oldMib, limitMib, insideBytes / MIB)) * MIB;
}

function defaultSpaceMib(limitMib: number, version: number): number {
  if (limitMib <= SMALL_HEAP_MIB) return 1;
  const { oldPerSpace, maxMib } = version < 26 ? SPACES_BEFORE_26 : SPACES;
  return Math.min(maxMib, 2 ** Math.ceil(Math.log2(limitMib / (oldPerSpace + YOUNG_SPACES))));
}

/** A value of 0 stands for the default. */
function flagValue(flags: string, name: string): number | undefined {
  const values = flags.replaceAll('_', '-').matchAll(new RegExp(`-${name}[= ]"?([\\d.]+)`, 'gu'));
  return Number([...values].at(-1)?.[1]) || undefined;
}

/**
 * Returns NODE_OPTIONS as V8 has read it, since an application may change the variable for its
 * children. Linux keeps the variables of the start, but not those that Node.js took from a file.
 */
function initialNodeOptions(): string {
  const present = process.env['NODE_OPTIONS'] ?? '';
  try {
    const variables = readFileSync('/proc/self/environ', 'utf8').split('\0');
    const given = variables.find((each) => each.startsWith('NODE_OPTIONS='));
    if (given !== undefined) return given;
    const files = process.execArgv.flatMap((flag, at, all) => {
      const [isFile, isOptional, path = all[at + 1]!] = /^--env-file(-if-exists)?(?:=(.*))?$/su.exec(flag) ?? [];
      return isFile === undefined || (isOptional !== undefined && !existsSync(path)) ? [] : [path];
    });
    // A pipe cannot be read again.
    if (!files.every((path) => statSync(path).isFile())) return present;
    return parseEnv(files.map((path) => readFileSync(path, 'utf8')).join('\n'))['NODE_OPTIONS'] ?? '';
  } catch {
    // Other systems have no such file, and the permission model may deny it.
    return present;
  }
}

function ownFacts(): HeapFacts {
  // The heap of Bun has no limit.
  const isBun = 'bun' in process.versions;
  return {
    flags: isBun ? '' : `${initialNodeOptions()} ${process.execArgv.join(' ')}`,
    heapLimitBytes: isBun ? Infinity : getHeapStatistics().heap_size_limit,
    worker: isBun ? {} : (resourceLimits ?? {}),
    memoryBytes: MEMORY_LIMIT_BYTES,
    // Deno has a V8 of its own. Assuming the larger spaces is safe.
    version: 'deno' in process.versions ? 0 : Number.parseInt(process.versions.node, 10),
  };
}
