/**
 * InitialPolicy stores the access policy of a node's options in a cluster that has none.
 *
 * A cluster without a policy lets every caller do everything. A new cluster would be open until an
 * operator applies one, and so would the empty cluster that its members form after all disks are
 * lost. So a member with this option serves no restricted caller until its state has a policy, and
 * proposes its own. The first proposal wins, and later policies are never touched.
 *
 * The member does not check calls by the option meanwhile. It may have just joined a cluster whose
 * policy has changed since, and would admit a principal that was removed long ago.
 */
import type { NodeAccess } from '../../../api/access.ts';
import { KvorumError } from '../../../errors.ts';
import type { AccessPolicy } from '../../../machine/access/policy.ts';
import { runAs } from '../../platform/caller.ts';

/** Pause after a failed attempt, such as one below the feature level of access control. */
const RETRY_MS = 1000;

export interface InitialPolicyOptions {
  readonly policy: AccessPolicy;
  readonly access: Pick<NodeAccess, 'revision' | 'apply'>;
  readonly now: () => number;
  readonly failed: (error: unknown) => void;
}

export class InitialPolicy {
  readonly #options: InitialPolicyOptions;
  #nextMs = 0;

  constructor(options: InitialPolicyOptions) {
    this.#options = options;
  }

  /** Called periodically while this member knows a leader and has caught up. */
  tick(): void {
    const { access, failed, now, policy } = this.#options;
    if (access.revision !== 0 || now() < this.#nextMs) return;
    this.#nextMs = Infinity;
    runAs(null, () => access.apply(policy, { ifRevision: 0 }))
      .catch((error: unknown) => {
        // Another member was first.
        if (!KvorumError.is(error, 'ERR_CAS_FAILED')) failed(error);
      })
      .finally(() => {
        this.#nextMs = now() + RETRY_MS;
      });
  }
}

/** Error for a restricted caller of a member that waits for a policy. Clients retry. */
export function awaitingPolicy(): KvorumError {
  return new KvorumError(
    'ERR_OVERLOADED',
    'this member has no access policy yet, and serves nobody without; retry soon',
  );
}
