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
 *
 * The users and roles of an imported etcd are no policy that an operator has chosen here: with
 * authentication off, they let everybody in. So they count as none, and are added to the option.
 */
import type { NodeAccess } from '../../../api/access.ts';
import { KvorumError } from '../../../errors.ts';
import type { AccessPolicy, AccessRules } from '../../../machine/access/policy.ts';
import { runAs } from '../../platform/caller.ts';

/** Pause after a failed attempt, such as one below the feature level of access control. */
const RETRY_MS = 1000;

export interface InitialPolicyOptions {
  readonly policy: AccessPolicy;
  readonly access: Pick<NodeAccess, 'revision' | 'apply'>;
  /** Policy of the state; null for none. */
  readonly rules: () => AccessRules | null;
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
    const { access, failed, now, policy, rules } = this.#options;
    if (now() < this.#nextMs) return;
    this.#nextMs = Infinity;
    const stored = rules();
    if (!lacksPolicy(stored)) return;
    const merged = stored === null ? policy : withImported(policy, stored.record.policy);
    runAs(null, () => access.apply(merged, { ifRevision: access.revision }))
      .catch((error: unknown) => {
        // Another member was first.
        if (!KvorumError.is(error, 'ERR_CAS_FAILED')) failed(error);
      })
      .finally(() => {
        this.#nextMs = now() + RETRY_MS;
      });
  }
}

/** True if a cluster with these rules takes the initial policy. */
export function lacksPolicy(rules: AccessRules | null): boolean {
  return rules === null || rules.record.isImported === true;
}

/** Adds the users and roles of etcd whose names are free. It is enforced if either one was. */
function withImported(own: AccessPolicy, imported: AccessPolicy): AccessPolicy {
  const enforce = own.enforce || imported.enforce;
  // The role with the same name in the own policy may allow more than that of etcd did.
  const isFree = (role: string): boolean => !Object.hasOwn(own.keyRoles ?? {}, role);
  const users = Object.entries(imported.principals).map(
    ([name, rules]) =>
      [name, { ...rules, ...(rules.keyRoles && { keyRoles: rules.keyRoles.filter(isFree) }) }] as const,
  );
  return {
    enforce,
    open: own.open === true && !enforce,
    principals: { ...Object.fromEntries(users), ...own.principals },
    keyRoles: { ...imported.keyRoles, ...own.keyRoles },
  };
}

/** Error for a restricted caller of a member that waits for a policy. Clients retry. */
export function awaitingPolicy(): KvorumError {
  return new KvorumError(
    'ERR_OVERLOADED',
    'this member has no access policy yet, and serves nobody without; retry soon',
  );
}
