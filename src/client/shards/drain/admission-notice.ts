/**
 * The admission notice tells senders, through a key on the lease of an instance, which of its
 * draining shards admit requests.
 *
 * A sender cannot find that out by trying. A process that shuts down often has middleware that
 * responds with 503, and such a request must not be repeated, because its handler may have run.
 * Most drains end before any sender asks, so only a slow drain writes the key.
 */
import { isTransient } from '../../../base/retry.ts';
import { utf8 } from '../../../base/utf8.ts';
import { warn } from '../../../base/warning.ts';
import { KvorumError, messageOf } from '../../../errors.ts';
import type { ClientContext } from '../../client-context.ts';
import { servicePrefix } from '../../services/instance.ts';

/** Interval at which the notice is updated. Senders read it when a drain has lasted a second. */
const LOOK_MS = 250;

/**
 * Returns the key of the notice, whose value is a JSON list of shard numbers. The permission for a
 * space includes this key. It has one segment more than a registration, so it is no service.
 */
export function noticeKey(space: string, lease: string): string {
  return `${servicePrefix(`${space}.draining`)}${lease}/admitting`;
}

/**
 * Returns the function to call when a drain begins. It keeps the notice up to date until `shards`
 * has no draining shard.
 */
export function admissionNotice(
  { caller }: ClientContext,
  space: string,
  lease: { readonly id: string; readonly isAlive: boolean },
  shards: { readonly draining: readonly { readonly number: number; readonly isAdmitting: boolean }[] },
): () => void {
  const key = noticeKey(space, lease.id);
  /** Value of the key. Null until it is written, and empty while a write has an unknown outcome. */
  let stored: string | null = null;
  let isFollowing = false;
  let hasWarned = false;

  /** Resolves with whether the notice needs another look. Never rejects. */
  const update = async (): Promise<boolean> => {
    const { draining } = shards;
    const value = JSON.stringify(draining.filter((each) => each.isAdmitting).map((each) => each.number));
    if (value === stored || (stored === null && draining.length === 0)) return draining.length > 0;
    const put = { key, value: utf8(value), contentType: 'application/json', lease: lease.id };
    stored = '';
    try {
      await caller.run('idempotent', {}, (transport, attempt) => transport.put(put, attempt));
      stored = value;
      return true;
    } catch (error) {
      if (KvorumError.is(error) && isTransient(error)) return true;
      if (!hasWarned && lease.isAlive && !KvorumError.is(error, 'ERR_LEASE_NOT_FOUND')) {
        hasWarned = true;
        warn(`cannot write ${key}, so senders cannot tell whether a draining shard serves: ${messageOf(error)}`);
      }
      // After a refusal, only the next drain tries again.
      return false;
    }
  };
  const look = async (): Promise<void> => {
    const looksAgain = lease.isAlive && (await update());
    isFollowing = false;
    if (looksAgain) follow();
  };
  const follow = (): void => {
    if (!isFollowing) caller.environment.after(LOOK_MS, () => void look(), true);
    isFollowing = true;
  };
  return follow;
}
