/**
 * Permission of a caller for a call that may last. It is checked before the call, and again when
 * the policy has changed or the token has expired.
 */
import type { Need } from '../../../machine/access/policy.ts';
import { currentCaller, runAs } from '../../platform/caller.ts';
import type { Caller, NodeAccess } from '../../../api/access.ts';
import type { CallOptions } from '../../../api/calls.ts';

export class Permission {
  readonly #access: NodeAccess;
  readonly #caller: Caller;
  readonly #needs: () => readonly Need[];
  /** Revision of the policy that was checked last. Without a policy there is nothing to check. */
  #revision: number;

  /** `needs` is not called before there is something to check. */
  constructor(access: NodeAccess, caller: Caller, needs: () => readonly Need[]) {
    this.#access = access;
    this.#caller = caller;
    this.#needs = needs;
    // A token proves that there is a policy, even if this node does not know it yet.
    this.#revision = caller.tokenId === null && access.awaitsPolicy !== true ? 0 : -1;
  }

  /**
   * Checks before a call. Returns null, or a promise if this node must first read the newest
   * policy, because it may lag behind one that allows the call.
   */
  admit(): Promise<void> | null {
    const { revision } = this.#access;
    if (!this.#isDueAt(revision)) return null;
    if (this.#access.allows(this.#caller, this.#needs())) {
      this.#revision = revision;
      return null;
    }
    if (!runAs(this.#caller, () => this.#access.permits(this.#needs()))) {
      return this.#access.refresh().then(() => this.#checkNow());
    }
    this.#checkNow();
    return null;
  }

  /**
   * Checks by the newest policy, which this node reads first. Rejects ERR_FORBIDDEN, or as a
   * linearizable read if there is no leader.
   */
  async admitByNewest(options: CallOptions): Promise<void> {
    await this.#access.refresh(options);
    this.#checkNow();
  }

  /** Like `check`, but cheap enough for each request. */
  checkResult(): void {
    if (this.#access.revision !== this.#revision || this.#access.hadExpired(this.#caller)) this.#checkNow();
  }

  /** Throws ERR_FORBIDDEN if the permission has ended. */
  check(): void {
    if (this.#isDueAt(this.#access.revision)) this.#checkNow();
  }

  #isDueAt(revision: number): boolean {
    return revision !== this.#revision || this.#access.hasExpired(this.#caller);
  }

  #checkNow(): void {
    const { revision } = this.#access;
    runAs(this.#caller, () => this.#access.check(this.#needs()));
    this.#revision = revision;
  }
}

/**
 * Resolves with the permission of the current caller for a stream that shares its source with those
 * of other callers, or with null if nothing restricts the caller. Rejects ERR_FORBIDDEN.
 */
export async function admitToShared(
  access: NodeAccess | null,
  needs: () => readonly Need[],
): Promise<Permission | null> {
  const caller = currentCaller();
  if (access === null || caller === null) return null;
  const permission = new Permission(access, caller, needs);
  await permission.admit();
  return permission;
}
