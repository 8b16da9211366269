/**
 * Lookahead tells the results of renewals that are committed behind a long entry, so that a holder
 * need not wait for the end of that entry (ADR 0041).
 *
 * The result of a renewal depends only on whether its lease exists. Lookahead reads the waiting
 * entries in order, and notes each lease and each lock that one of them may end. It tells a result
 * only if none of these notes concerns it. The entry is applied later as any other.
 *
 * The long entry itself needs no note: it has changed leases and locks before its first step ends.
 */
import type { HolderRef } from '../lock/types.ts';
import { decodeCommand, featureLevelOf, hasKind } from './command.ts';
import { faultOf } from './limits.ts';
import type { Machine } from './machine.ts';
import { COMMAND_KINDS, hasTrait, kindsWith } from './operations.ts';
import type { AppliedEntry, CommandResult, Operation } from './types.ts';

const GRANTS = kindsWith('grants');
const KEEPS_OR_ENDS = new Set([COMMAND_KINDS.leaseRenew.kind, ...kindsWith('ends')]);

export class Lookahead {
  readonly #machine: Machine;
  /** An entry may grant a lease that does not exist now. */
  #mayGrant = false;
  readonly #renewed = new Set<string>();
  /** Leases that an entry may revoke or expire. */
  readonly #mayEnd = new Set<string>();
  /** Locks that an entry may take from any lease. */
  readonly #mayBreak = new Set<string>();
  /** By the name of a lock: the leases that may stop holding it, or waiting for it. */
  readonly #mayLeave = new Map<string, Set<string>>();

  /** The machine must not finish another entry while this is used. */
  constructor(machine: Machine) {
    this.#machine = machine;
  }

  /** Takes the next entry. Returns its result, with the current revision; null if it is open. */
  next({ kind, data }: AppliedEntry): CommandResult | null {
    if (kind !== 'command') return null;
    this.#mayGrant ||= hasKind(data, GRANTS);
    if (!hasKind(data, KEEPS_OR_ENDS)) return null;
    const { operation, principal, once } = decodeCommand(data);
    const isAccepted =
      principal === null &&
      once === null &&
      featureLevelOf(operation) <= this.#machine.featureLevel &&
      faultOf(operation) === null;
    if (operation.type === 'leaseRenew') return isAccepted ? this.#renew(operation.leases) : null;
    const result = isAccepted && operation.type === 'lockCancel' ? this.#cancelGranted(operation) : null;
    if (result === null) this.#noteEnds(operation);
    return result;
  }

  #renew(ids: readonly string[]): CommandResult | null {
    const { coordinator, revision } = this.#machine;
    const ttlMs = ids.map((id) => coordinator.leases.recordOf(id)?.ttlMs ?? null);
    for (const id of ids) this.#renewed.add(id);
    const isKnown = ids.every((id, at) => (ttlMs[at] === null ? !this.#mayGrant : this.lasts(id)));
    return isKnown ? { ok: true, type: 'renewed', revision, ttlMs } : null;
  }

  /** Cancelling a wait that was granted changes nothing, and returns the token. */
  #cancelGranted({ name, lease, waitId }: Operation & { type: 'lockCancel' }): CommandResult | null {
    const { coordinator, revision } = this.#machine;
    const holder = coordinator.locks.holder(name, { lease });
    if (holder?.waitId !== waitId || !this.#keeps(name, lease) || !this.lasts(lease)) return null;
    const { ttlMs } = coordinator.leases.recordOf(lease)!;
    return { ok: true, type: 'lock', revision, token: holder.token, waitId, lease, ttlMs };
  }

  #noteEnds(operation: Operation): void {
    if (!hasTrait(operation, 'ends')) return;
    const { leases } = this.#machine.coordinator;
    if (operation.type === 'leaseRevoke') this.#mayEnd.add(operation.lease);
    else if (operation.type === 'lockBreak') this.#mayBreak.add(operation.name);
    else if (operation.type === 'lockBreakHolder') this.#noteLeave(operation.name, { token: operation.token });
    else if (operation.type === 'lockRelease') this.#noteLeave(operation.name, operation.holder);
    else if (operation.type === 'lockCancel') this.#noteLeave(operation.name, { lease: operation.lease });
    else {
      operation.type satisfies 'leaseExpire';
      // An expiry has no effect after a renewal that it has not counted.
      for (const { lease, counter } of operation.leases) {
        const least = (leases.recordOf(lease)?.counter ?? 0) + Number(this.#renewed.has(lease));
        if (counter >= least) this.#mayEnd.add(lease);
      }
    }
  }

  #noteLeave(name: string, holder: HolderRef): void {
    const { locks } = this.#machine.coordinator;
    const lease = 'lease' in holder ? holder.lease : locks.holder(name, holder)?.lease;
    if (lease !== undefined) this.#mayLeave.getOrInsert(name, new Set()).add(lease);
    // A larger token may be that of a grant which is not applied yet.
    else if ('token' in holder && holder.token > locks.token(name)) this.#mayBreak.add(name);
  }

  /** The lease still holds the lock, or waits for it, after the entries so far. */
  #keeps(name: string, lease: string): boolean {
    return !this.#mayBreak.has(name) && this.#mayLeave.get(name)?.has(lease) !== true;
  }

  /** The lease exists now, and still exists after the entries so far. */
  lasts(id: string): boolean {
    const { leases, locks, shards } = this.#machine.coordinator;
    if (!leases.has(id) || this.#mayEnd.has(id) || shards.table.spaceOf(Number(id)) !== undefined) return false;
    if (!leases.recordOf(id)!.ofLock) return true;
    // A lease that was created for a lock ends with its last lock, and a barrier can open any time.
    return locks.namesOf(id).some((name) => this.#keeps(name, id) && locks.kindOf(name) !== 'barrier');
  }
}
