/** Permissions that operations need. */
import { deletableRanges, textToKey } from '../../kv/keys.ts';
import type { Lease } from '../../kv/leases.ts';
import { allSteps } from '../../kv/nested/check.ts';
import type { NestedStep } from '../../kv/nested/types.ts';
import type { ByteKey, Compare, TxnStep } from '../../kv/types.ts';
import type { LockTable } from '../../lock/lock-table.ts';
import type { HolderRef } from '../../lock/types.ts';
import { hasTrait } from '../operations.ts';
import type { Operation } from '../types.ts';
import { ACCESS_KEY, rulesOf, type AccessPolicy, type Need, type Principal, type Role } from './policy.ts';

const NOTHING: readonly Need[] = [];
const NO_USES: readonly LeaseUse[] = [];

export function needRole(role: Role): readonly Need[] {
  return [{ role }];
}

/** Principals of callers without an access token. */
export const WITHOUT_TOKEN: readonly string[] = ['anonymous', 'agents'];

/** True if a token or a client certificate has proved the name of a caller. */
export function isIdentified({ name, tokenId }: Principal): boolean {
  return tokenId !== null || !WITHOUT_TOKEN.includes(name);
}

/**
 * Only the principal that created a lease may use it. For all others it takes a role. A lease from
 * before feature level 4 has no principal, and may be that of any caller without an access token.
 */
export function needsOfLease({ principal }: Pick<Lease, 'principal'>, caller: string): readonly Need[] {
  const isOwn = principal === undefined ? WITHOUT_TOKEN.includes(caller) : principal === caller;
  return isOwn ? NOTHING : [{ role: 'operate', leaseOf: principal ?? null }];
}

/**
 * Only a principal of the policy may create a lease. The node that proposes the command checks
 * this, and replicas do not: a stored log with such a command must replay to the same state.
 */
export function needsOfGrant({ type }: Operation, policy: AccessPolicy | undefined, caller: string): readonly Need[] {
  if ((type !== 'leaseGrant' && type !== 'leaseGrantAs') || policy === undefined) return NOTHING;
  return rulesOf(policy, caller) === null ? [{ role: 'operate', isNewLease: true }] : NOTHING;
}

/** A removed principal renews no lease, so that its locks and shards go to others after the TTL. */
export const NEEDS_OF_RENEWAL: readonly Need[] = [{ role: 'operate', isRenewal: true }];

/** Lease that an operation ends, attaches a lock or this key to, or names as a holder. */
export interface LeaseUse {
  readonly lease: string;
  readonly key: ByteKey | null;
}

export function leaseUsesOf(operation: Operation, locks: Pick<LockTable, 'holder'>): readonly LeaseUse[] {
  if (!hasTrait(operation, 'lease')) return NO_USES;
  switch (operation.type) {
    case 'put':
      return operation.lease === null ? NO_USES : [{ lease: operation.lease, key: operation.key }];
    case 'txn':
    case 'shardsTxn':
      return [...operation.then, ...operation.otherwise].flatMap((step) =>
        step.type === 'put' && step.lease !== null ? [{ lease: step.lease, key: step.key }] : NO_USES,
      );
    case 'nestedTxn':
      return allSteps(operation).flatMap((step) =>
        step.type === 'put' && step.lease !== null ? [{ lease: step.lease, key: step.key }] : NO_USES,
      );
    case 'lockAcquire':
    case 'leaseRevoke':
      return typeof operation.lease === 'string' ? [{ lease: operation.lease, key: null }] : NO_USES;
    // A release can end the lease, and with it the keys of its principal.
    case 'lockRelease':
      return useOfHolder(locks, operation.name, operation.holder);
    case 'electionProclaim':
      return useOfHolder(locks, operation.name, { token: operation.token });
    // The lease of an instance ends when the instance has left.
    case 'shardsLeave':
      return [{ lease: operation.lease, key: null }];
  }
}

function useOfHolder(locks: Pick<LockTable, 'holder'>, name: string, ref: HolderRef): readonly LeaseUse[] {
  const holder = locks.holder(name, ref);
  return holder === undefined ? NO_USES : [{ lease: holder.lease, key: null }];
}

export function needName(access: 'read' | 'write', name: string): Need {
  return needKey(access, textToKey(name));
}

/** Access to one key. */
export function needKey(access: 'read' | 'write', key: ByteKey): Need {
  if (key === ACCESS_KEY) return { role: 'admin' };
  return { access, start: key };
}

export function needRange(access: 'read' | 'write', start: ByteKey, end: ByteKey | null): Need {
  return { access, start, end };
}

/** Marks the need of a write that returns nothing stored. A key role may allow only such writes. */
export function blind(need: Need): Need {
  return 'role' in need ? need : { ...need, isBlind: true };
}

/** `isBlind`: see `blind`. */
function needWrite(key: ByteKey, isBlind: boolean): Need {
  return key === ACCESS_KEY ? { role: 'admin' } : { access: 'write', start: key, isBlind };
}

/** Returns the permissions that an operation needs. */
export function needsOf(operation: Operation): readonly Need[] {
  switch (operation.type) {
    case 'put':
    case 'delete':
      // A failed condition returns the stored entry.
      return [needWrite(operation.key, !operation.prev && operation.condition === null)];
    case 'deleteRange':
      return [blind(needRange('write', operation.start, operation.end))];
    case 'txn':
    case 'shardsTxn':
      return [
        ...operation.compare.map(needOfCompare),
        ...[...operation.then, ...operation.otherwise].map(needOfStep),
        ...(operation.type === 'txn' ? [] : operation.owned.map(({ space }) => needName('read', space))),
      ];
    case 'nestedTxn':
      return [{ ...operation, type: 'txn' } as const, ...allSteps(operation)].flatMap(needsOfNestedStep);
    case 'lockAcquire':
    case 'lockRelease':
    case 'electionProclaim':
    case 'counterAdd':
    case 'counterDelete':
      return [needName('write', operation.name)];
    case 'shardsJoin':
    case 'shardsLeave':
      return [needName('write', operation.space)];
    case 'compact':
    case 'lockBreak':
    case 'lockBreakHolder':
    case 'settings':
    case 'heapLimit':
    case 'upgrade':
    case 'shardsCreate':
    case 'shardsConfigure':
    case 'shardsDelete':
    case 'shardsMove':
      return needRole('operate');
    // `needsOfGrant` and `needsOfLease` have the rules for leases. The other commands are proposed
    // by nodes, not for a caller.
    case 'leaseGrant':
    case 'leaseGrantAs':
    case 'leaseRenew':
    case 'leaseRevoke':
    case 'leaseExpire':
    case 'leaseCheckpoint':
    case 'lockCancel':
    case 'lockDelayEnd':
    case 'shardsSync':
    case 'shardsRevoke':
    case 'shardsBalance':
      return NOTHING;
  }
}

/** An inner transaction needs the keys of its conditions only. Its steps are listed beside it. */
function needsOfNestedStep(step: NestedStep): readonly Need[] {
  if (step.type === 'txn') return step.compare.map(({ start, end }) => needRange('read', start, end));
  if (step.type === 'range') return [needRange('read', step.start, step.end)];
  if (step.type === 'put') return [needWrite(step.key, !step.prev)];
  const needs = deletableRanges(step).map(({ start, end }) => needRange('write', start, end));
  return step.prev ? needs : needs.map(blind);
}

function needOfCompare(compare: Compare): Need {
  if (compare.target === 'range') return needRange('read', compare.start, compare.end);
  return compare.target === 'token' ? needName('read', compare.lock) : needKey('read', compare.key);
}

function needOfStep(step: TxnStep): Need {
  switch (step.type) {
    case 'put':
    case 'delete':
      return needWrite(step.key, !step.prev);
    case 'deleteRange':
      return blind(needRange('write', step.start, step.end));
    case 'add':
      // A refusal shows the number.
      return needWrite(step.key, false);
    case 'get':
      return needKey('read', step.key);
    case 'range':
      return needRange('read', step.start, step.end);
  }
}
