/**
 * The admission notice tells senders of 0.10.0 that the draining shards of an instance admit no
 * request. It is a key on the lease of the instance, with an empty list of shards.
 *
 * Such a sender reads the key when it has waited for a drain for a second. If the key is missing,
 * the sender keeps calling the draining owner, whose shutdown middleware may respond with 503. Most
 * drains end before any sender reads the key, so only a slow drain writes it.
 */
import { isTransient } from '../../../base/retry.ts';
import { utf8 } from '../../../base/utf8.ts';
import { warn } from '../../../base/warning.ts';
import { KvorumError, messageOf } from '../../../errors.ts';
import type { ClientContext } from '../../client-context.ts';
import { servicePrefix } from '../../services/instance.ts';

/** Time after which a drain writes the notice. The write has the rest of the senders' second. */
const SLOW_DRAIN_MS = 250;

/**
 * Returns the key of the notice. The permission for a space includes this key. It has one segment
 * more than a registration, so it is no service.
 */
export function noticeKey(space: string, lease: string): string {
  return `${servicePrefix(`${space}.draining`)}${lease}/admitting`;
}

/** Returns the function to call when a drain begins. The notice is written once for the lease. */
export function admissionNotice(
  { caller }: ClientContext,
  space: string,
  lease: { readonly id: string; readonly isAlive: boolean },
  shards: { readonly hasDrains: boolean },
): () => void {
  const put = { key: noticeKey(space, lease.id), value: utf8('[]'), contentType: 'application/json', lease: lease.id };
  let state: 'missing' | 'pending' | 'stored' = 'missing';
  let hasWarned = false;

  /** Never rejects. */
  const write = async (): Promise<void> => {
    if (!lease.isAlive || !shards.hasDrains) return void (state = 'missing');
    try {
      await caller.run('idempotent', {}, (transport, attempt) => transport.put(put, attempt));
      state = 'stored';
    } catch (error) {
      state = 'missing';
      if (KvorumError.is(error) && isTransient(error)) return schedule();
      // After a refusal, only the next drain tries again.
      if (hasWarned || !lease.isAlive || KvorumError.is(error, 'ERR_LEASE_NOT_FOUND')) return;
      hasWarned = true;
      warn(`cannot write ${put.key}, so instances of 0.10.0 may call a draining shard: ${messageOf(error)}`);
    }
  };
  const schedule = (): void => {
    if (state !== 'missing') return;
    state = 'pending';
    caller.environment.after(SLOW_DRAIN_MS, () => void write(), true);
  };
  return schedule;
}
