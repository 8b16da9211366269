/** Access calls of a node that may not have joined its cluster yet. */
import type { NodeAccess } from '../../../api/access.ts';
import { currentCaller } from '../../platform/caller.ts';
import { awaitingPolicy } from './initial-policy.ts';

export function pendingAccess(
  current: () => NodeAccess | null,
  serving: <T>(action: (access: NodeAccess) => Promise<T>) => Promise<T>,
  awaitsPolicy: () => boolean,
  isStarting: () => boolean,
): NodeAccess {
  const isRefused = (needs: readonly unknown[]): boolean =>
    needs.length > 0 && awaitsPolicy() && currentCaller() !== null;
  return {
    get revision() {
      return current()?.revision ?? 0;
    },
    get awaitsPolicy() {
      return awaitsPolicy();
    },
    get limits() {
      return current()?.limits ?? null;
    },
    get isPending() {
      return isStarting() || awaitsPolicy();
    },
    now: () => current()?.now() ?? null,
    policy: () => current()?.policy() ?? null,
    get: (options) => serving((access) => access.get(options)),
    apply: (policy, options) => serving((access) => access.apply(policy, options)),
    edit: (edit, options) => serving((access) => access.edit(edit, options)),
    logIn: (name, password, options) => serving((access) => access.logIn(name, password, options)),
    createToken: (name, options) => serving((access) => access.createToken(name, options)),
    revoke: (token, options) => serving((access) => access.revoke(token, options)),
    refresh: (options) => serving((access) => access.refresh(options)),
    authenticate: (token) => current()?.authenticate(token) ?? null,
    authenticateLogin: (token) => current()?.authenticateLogin(token) ?? null,
    whyInvalid: (token) => current()?.whyInvalid(token) ?? 'this node has not joined its cluster yet',
    tokenEnds: () => current()?.tokenEnds() ?? [],
    hasExpired: (caller) => current()?.hasExpired(caller) ?? false,
    hadExpired: (caller) => current()?.hadExpired(caller) ?? false,
    ended: (caller) => current()?.ended(caller) ?? null,
    explain: (principal, needs) => current()?.explain(principal, needs) ?? null,
    allows: (caller, needs) => !awaitsPolicy() && (current()?.allows(caller, needs) ?? false),
    permits: (needs) => current() === null || (!isRefused(needs) && current()!.permits(needs)),
    check: (needs) => {
      if (isRefused(needs)) throw awaitingPolicy();
      current()?.check(needs);
    },
  };
}
