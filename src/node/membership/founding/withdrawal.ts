/** Removes the node of `kvorum found` from its cluster, once the instances have the votes. */
import type { KvorumNode } from '../../../api/kvorum-node.ts';
import { KvorumError, messageOf } from '../../../errors.ts';
import type { Environment } from '../../platform/env.ts';

const LOOK_EVERY_MS = 100;
/** Wait for the other instances once a majority votes. One of them may never catch up. */
const STRAGGLERS_MS = 10_000;
/** Time without a majority of the instances after which the founder gives up. */
const ABSENT_MS = 120_000;

/**
 * Resolves with the names of the voters. Rejects with ERR_TIMEOUT or ERR_CLOSED. `isResuming`: one
 * instance is enough, as for the canvass.
 */
export async function withdraw(
  founder: KvorumNode,
  env: Pick<Environment, 'after' | 'now'>,
  signal: AbortSignal,
  isResuming = false,
): Promise<readonly string[]> {
  let reason = 'too few instances have caught up';
  let hopeMs = env.now();
  for (let sinceMs = Infinity; ; await new Promise<void>((resolve) => env.after(LOOK_EVERY_MS, resolve))) {
    const { leader, members, wantedVoters = Infinity } = founder.cluster();
    const voters = members.filter(({ id, role }) => role === 'voter' && id !== founder.id).map(({ name }) => name);
    const alive = members.filter(
      ({ id, health, isSpare, role }) => id !== founder.id && health === 'alive' && (isSpare ?? role === 'voter'),
    );
    const isEnough = ({ length }: readonly unknown[]): boolean => 2 * length > (isResuming ? 0 : wantedVoters);
    if (leader !== null && isEnough(alive)) hopeMs = env.now();
    if (signal.aborted || env.now() - hopeMs > ABSENT_MS) {
      const advice = 'Unless they become ready, replace them by instances with empty data directories, and found again';
      throw new KvorumError('ERR_TIMEOUT', `the instances have not taken over: ${reason}. ${advice}`);
    }
    if (!isEnough(voters)) continue;
    sinceMs = Math.min(sinceMs, env.now());
    const isComplete = voters.length >= wantedVoters || members.every(({ isSpare }) => isSpare !== true);
    if (!isComplete && env.now() - sinceMs < STRAGGLERS_MS) continue;
    try {
      await founder.members.remove(founder.id);
      return voters;
    } catch (error) {
      if (!KvorumError.is(error)) throw error;
      // An earlier attempt has succeeded after its time was over.
      if (KvorumError.is(error.cause, 'ERR_MEMBER_REMOVED')) return voters;
      if (error.code === 'ERR_CLOSED') throw error;
      reason = messageOf(error);
    }
  }
}
