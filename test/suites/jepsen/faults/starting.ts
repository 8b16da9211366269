/** Starts nodes under a fault, and waits for their outcome. */
import { until } from '../../../../src/lab/until.ts';
import { Violation, type LabNode } from '../../../../src/lab/types.ts';

/**
 * - `ended`: the process ended, with the `ERR_X` of its last line
 * - `ready`: the node serves
 * - `pending`: the process runs, but does not serve
 */
export type Start = { readonly kind: 'ended'; readonly code: string } | { readonly kind: 'ready' | 'pending' };

/** The node broke a rule under a fault. */
export class WrongUnderFault extends Violation {
  override readonly name = 'WrongUnderFault';
}

/**
 * Code of the last line with the reason for the end of the process; `none` if there is no such
 * line.
 */
export function lastErrorCode(node: LabNode): string {
  const codes = [...node.logs().matchAll(/^kvorum: (ERR_\w+)/gm)];
  return codes.at(-1)?.[1] ?? 'none';
}

/** Starts the node. Resolves when it serves, when it has ended, or when the time is over. */
export async function startAndSee(node: LabNode, timeoutMs: number): Promise<Start> {
  if (!node.alive) node.start();
  let serves = false;
  node.ready().then(
    () => {
      serves = true;
    },
    () => undefined,
  );
  try {
    await until(() => serves || !node.alive, { timeoutMs, what: `${node.name} serves or ends` });
  } catch {
    return { kind: 'pending' };
  }
  return node.alive ? { kind: 'ready' } : { kind: 'ended', code: lastErrorCode(node) };
}

/**
 * Starts the node after its fault has ended. The start may take long, because other nodes may be
 * away, but the process must not end.
 */
export async function startAgain(node: LabNode, timeoutMs = 10_000): Promise<void> {
  const start = await startAndSee(node, timeoutMs);
  if (start.kind === 'ended') {
    throw new WrongUnderFault(`${node.name} ended with ${start.code} although its fault is gone`);
  }
}

/** Whether the process ended within the time without a signal of the lab. */
export async function endsByItself(node: LabNode, timeoutMs: number): Promise<boolean> {
  try {
    await until(() => !node.alive, { timeoutMs, what: `${node.name} ends` });
    return true;
  } catch {
    return false;
  }
}
