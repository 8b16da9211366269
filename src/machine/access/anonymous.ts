/** Finds a policy that protects nothing, because callers without a token may do everything. */
import { needRange, needRole } from './needs.ts';
import { AccessRules, type AccessPolicy } from './policy.ts';

/** Returns true if the rules of `anonymous` allow it to write all keys, or to remove members. */
export function isOpenToAnonymous(policy: AccessPolicy): boolean {
  const rules = new AccessRules({ policy, revoked: {} });
  const allKeys = [{ ...needRange('write', '', null), isBlind: true }];
  return [allKeys, needRole('operate')].some(
    (needs) => rules.missing({ name: 'anonymous', tokenId: null }, needs) === null,
  );
}
