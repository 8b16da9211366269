/**
 * Ids that distinguish runs of the same flow and id. They are part of the idempotency keys, so a
 * repeated start should get the same one: a restored cluster may have lost the run or its result.
 */
import { createHash } from 'node:crypto';
import { randomId } from '../../../base/random-id.ts';
import { currentContext } from '../../calls/call-context.ts';
import type { KitEnvironment } from '../../types.ts';
import type { RunRecord } from './records.ts';

/**
 * Returns the id for a run that is started now. Inside of a step, it follows from the key of the
 * step, otherwise it is random. `key`: key of the run in the cluster.
 */
export function newRunId(environment: KitEnvironment, key: string): string {
  const { idempotencyKey } = currentContext();
  return idempotencyKey === undefined ? randomId(environment) : digest(`${idempotencyKey} ${key}`);
}

/**
 * Returns the id for the steps that follow these messages of a run. After a restore of the cluster,
 * the run may get other messages: receivers must not take their work for that of the lost ones.
 */
export function runIdAfter(run: string, messageIds: readonly string[]): string {
  return messageIds.length === 0 ? run : digest(JSON.stringify([run, ...messageIds]));
}

/**
 * Returns the id for the run that continues another one as new. `run`: id of the last steps of that
 * run, after all of its messages.
 */
export function nextRunId(run: string, state: unknown): string {
  return digest(JSON.stringify([run, { state }]));
}

/** Returns the id with which a run was started, also after it has continued as new. */
export function originOf({ origin, run }: RunRecord): string {
  return origin ?? run;
}

/** Returns the id for a scheduled run. Its `id` contains its time, so it should run only once. */
export function scheduledRunId(id: string): string {
  return digest(id);
}

/** Returns the id of a call that starts children. `key`: its idempotency key. */
export function childCallId(key: string): string {
  return digest(key);
}

/** Returns the id for a child run. A start that a crash or a restore repeats has the same id. */
export function childRunId(call: string, id: string): string {
  return digest(`${call} ${id}`);
}

export function digestOfIds(children: readonly { readonly id: string }[]): string {
  return digest(JSON.stringify(children.map(({ id }) => id)));
}

function digest(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 24);
}
