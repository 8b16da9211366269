/**
 * Gives V8's heap the memory of a container or service that runs only Kvorum. The index of the keys
 * is in the heap, but Node.js takes at most half of a memory limit for it, and at most 4 GiB.
 *
 * V8 reads the size only at the start of a process. So the process replaces its program with
 * `execve`, which keeps the process id, the standard streams and the environment. Node's own option
 * `--max-old-space-size-percentage` cannot do this: it overrides a size of the user, and without
 * a limit each member would take that share of the whole machine.
 */
import { getHeapStatistics } from 'node:v8';

import { cleanVariable } from '../../src/base/user-input.ts';
import { KvorumError } from '../../src/errors.ts';
import { ownLimitBytes } from '../../src/node/platform/machine/control-group.ts';
import { MEMORY_LIMIT_BYTES } from '../../src/node/platform/machine/default-budget.ts';
import { parseFlag } from '../parsing/flag-text.ts';

const MIB = 2 ** 20;

/** Largest share of the limit. Buffers and the caches of the database need the rest. */
const SHARE = 0.75;

/** Least memory outside of the old generation, for Node.js itself and the young generation. */
const RESERVE_MIB = 384;

/** Commands that build an index of all keys. A restart would only delay the others. */
const COMMANDS = ['start', 'found', 'recover', 'snapshot'];

/**
 * With `KVORUM_GROW_HEAP`, starts the command again with a larger old generation, and then does not
 * return. Call it before the process has opened or written anything.
 */
export function restartWithLargerHeap(args: readonly string[]): void {
  if (!COMMANDS.includes(args[0] ?? '') || !isWanted() || !canRestart(args)) return;
  // This test also ends the recursion.
  const flags = `${process.env['NODE_OPTIONS'] ?? ''} ${process.execArgv.join(' ')}`;
  if (/max[-_](?:old[-_]space|heap)[-_]size/u.test(flags)) return;
  // Without a limit of its own, the process may share its machine or slice with other members.
  const ownBytes = ownLimitBytes(process.constrainedMemory());
  if (ownBytes === 0 || ownBytes > Number.MAX_SAFE_INTEGER) return;
  const limitMib = Math.min(ownBytes, MEMORY_LIMIT_BYTES) / MIB;
  const sizeMib = Math.floor(Math.min(SHARE * limitMib, limitMib - RESERVE_MIB));
  if (sizeMib * MIB <= getHeapStatistics().heap_size_limit) return;
  const { execPath, argv0, execArgv, argv, env } = process;
  process.execve?.(execPath, [argv0, `--max-old-space-size=${sizeMib}`, ...execArgv, ...argv.slice(1)], env);
}

function isWanted(): boolean {
  const text = cleanVariable(process.env, 'KVORUM_GROW_HEAP') ?? 'false';
  const isSet = parseFlag(text);
  if (isSet === null) throw new KvorumError('ERR_CONFIG', `KVORUM_GROW_HEAP: "${text}" is not true or false`);
  return isSet;
}

function canRestart(args: readonly string[]): boolean {
  const isNodeOnLinux = process.platform === 'linux' && !('bun' in process.versions || 'deno' in process.versions);
  // A restart closes all further descriptors, such as an IPC channel or `--secret-file /dev/fd/3`.
  const usesDescriptor =
    process.channel !== undefined ||
    /\/(?:dev|proc\/self)\/fd\//u.test([...args, ...Object.values(process.env)].join());
  // Node's permission model may forbid the restart.
  return isNodeOnLinux && !usesDescriptor && !('permission' in process);
}
