/** Calls for leases. */
import type { OptionTypes } from '../../api/call-table/call-spec.ts';
import { MAX_PAGE } from '../../api/limits.ts';
import { MAX_LIFE, MIN_LENT_TTL_MS, SHARED_OWNER } from '../../api/shared-leases.ts';
import { invalid, KvorumError } from '../../errors.ts';
import { holdsRecords, OF_RECORDS, type Lease } from '../../kv/leases.ts';
import type { Sliced } from '../../kv/slices.ts';
import type { Coordinator } from '../../machine/coordinator.ts';
import { needsOfGrant } from '../../machine/access/needs.ts';
import { LONG_LIFE_FEATURE_LEVEL, RECORD_LEASES_FEATURE_LEVEL } from '../../machine/feature-level.ts';
import { MAX_LEASES } from '../../machine/limits.ts';
import type { Machine } from '../../machine/machine.ts';
import type { Operation } from '../../machine/types.ts';
import { currentCaller } from '../platform/caller.ts';
import type { GrantOptions, LeaseAnswer, LeaseInfo, Leases, MutationOptions, Written } from '../../api/coordination.ts';
import { VisibleDetails } from './access/visible-details.ts';
import { checkLeaseId, checkTimeout, checkTtl, decodeOwner, encodeOwner } from './argument-checks.ts';
import { typed, written } from './command-results.ts';
import type { Lessor } from './lessor.ts';
import type { Renewals } from './renewals.ts';
import type { StateOptions } from '../../api/calls.ts';
import type { RequestHandler } from './request-handler.ts';
import { TtlLeases } from './ttl-leases.ts';

/**
 * Number of leases from which members lend leases for keys. Below it, the lease of a key belongs to
 * one client, which may renew it.
 */
export const SCARCE_LEASES = MAX_LEASES / 4;

/** Stored owner of a lent lease. It is not JSON, so no caller can give it to another lease. */
const LENT_OWNER = 'lent to the keys of several clients';

const STORED_SHARED_OWNER = JSON.stringify(SHARED_OWNER);

type Grant = Extract<Operation, { type: 'leaseGrant' }>;

export class LeaseApi implements Leases {
  readonly #calls: RequestHandler;
  readonly #lessor: Lessor;
  readonly #renewals: Renewals;
  /** Leases that this member lends to clients, for their keys with a TTL. */
  readonly #lent: TtlLeases;
  readonly #lentForRecords: TtlLeases;

  constructor(calls: RequestHandler, lessor: Lessor, renewals: Renewals) {
    this.#calls = calls;
    this.#lessor = lessor;
    this.#renewals = renewals;
    this.#lent = this.#leasesOf(LENT_OWNER);
    this.#lentForRecords = this.#leasesOf(`${LENT_OWNER}, ${OF_RECORDS}`);
  }

  #leasesOf(owner: string): TtlLeases {
    const leases: Pick<Leases, 'grant' | 'renew'> = {
      grant: (options = {}) => this.#propose({ type: 'leaseGrant', ttlMs: checkTtl(options.ttlMs), owner }, options),
      renew: (id, options = {}) => this.#renew(id, options),
    };
    return new TtlLeases({ leases }, this.#calls.env);
  }

  async grant(options: GrantOptions = {}): Promise<LeaseAnswer> {
    const isMarked = options.forRecords === true && this.#calls.machine.featureLevel >= RECORD_LEASES_FEATURE_LEVEL;
    const owner = isMarked ? OF_RECORDS : encodeOwner(options.owner);
    const grant = { type: 'leaseGrant', ttlMs: checkTtl(options.ttlMs), owner } as const;
    if (options.forKey !== true || !this.#lends(grant, options)) return await this.#propose(grant, options);
    try {
      return await this.#lend(grant, options);
    } catch (error) {
      // A repetition needs no room: its result is stored.
      if (options.once === undefined || !KvorumError.is(error) || error.details['isFull'] !== true) throw error;
      return await this.#propose(grant, options);
    }
  }

  #lend(grant: Grant, options: GrantOptions): Promise<LeaseAnswer> {
    const lent = holdsRecords(grant) ? this.#lentForRecords : this.#lent;
    return lent.use(grant.ttlMs, checkTimeout(options.timeoutMs), async (id, timeoutMs) => {
      const exists = (): boolean => this.#calls.machine.coordinator.leases.has(id);
      // This node may not have applied the grant yet.
      if (!exists()) await this.#calls.confirm({ timeoutMs, signal: options.signal });
      if (!exists()) throw gone(id);
      // A repetition must get the same lease from any member, so the log records the choice.
      if (options.once !== undefined) return await this.#propose({ ...grant, shared: id }, { ...options, timeoutMs });
      // By the longer TTL, a client tells a lent lease from a lease of its own.
      return { revision: this.#calls.machine.revision, id, ttlMs: Math.ceil(grant.ttlMs * MAX_LIFE) };
    });
  }

  /** A caller that may create no lease gets the refusal of an ordinary grant. */
  #lends(grant: Grant, { once }: GrantOptions): boolean {
    const { access, coordinator, featureLevel } = this.#calls.machine;
    const caller = currentCaller();
    if (
      caller !== null &&
      (access?.refusal(caller, needsOfGrant(grant, access.record.policy, caller.name)) ?? null) !== null
    )
      return false;
    if (once !== undefined && featureLevel < LONG_LIFE_FEATURE_LEVEL) return false;
    return grant.ttlMs >= MIN_LENT_TTL_MS && coordinator.leaseCount >= SCARCE_LEASES;
  }

  async #propose(grant: Grant, options: MutationOptions): Promise<LeaseAnswer> {
    const result = typed(await this.#calls.propose(grant, options), 'lease');
    return { ...written(result), id: result.id, ttlMs: result.ttlMs };
  }

  async renew(id: string, options: OptionTypes['renew'] = {}): Promise<LeaseAnswer> {
    const { leases } = this.#calls.machine.coordinator;
    // This node may not have applied the grant yet.
    if (this.#isAhead(checkLeaseId(id)) || (currentCaller() !== null && !leases.has(id)))
      await this.#calls.confirm(options);
    this.#calls.checkLeaseOwner(id);
    this.#refuseIfLent(id, 'put the key again to extend its TTL');
    return await this.#renew(id, options);
  }

  /** The id of a lent lease is the number of its entry. True if this node has yet to apply that. */
  #isAhead(id: string): boolean {
    const { appliedNumber, coordinator } = this.#calls.machine;
    return Number(id) > appliedNumber && !coordinator.leases.has(id);
  }

  #refuseIfLent(id: string, advice: string): void {
    if (this.#ownerOf(id)?.startsWith(LENT_OWNER) === true) this.#refuse(id, `${LENT_OWNER}: ${advice}`);
  }

  #ownerOf(id: string): string | null | undefined {
    return this.#calls.machine.coordinator.leases.get(id)?.owner;
  }

  #refuse(id: string, reason: string): never {
    this.#calls.checkLeaseOwner(id);
    throw invalid(`lease ${id} is ${reason}`, { details: { lease: id } });
  }

  async #renew(id: string, options: OptionTypes['renew']): Promise<LeaseAnswer> {
    const ttlMs = await this.#renewals.renew(id, checkTimeout(options.timeoutMs), options.canWait === true);
    if (ttlMs === null) throw gone(id);
    return { revision: this.#calls.machine.revision, id, ttlMs };
  }

  async revoke(id: string, options: MutationOptions = {}): Promise<Written & { readonly deleted: number }> {
    const operation = { type: 'leaseRevoke', lease: checkLeaseId(id) } as const;
    if (this.#isAhead(id)) await this.#calls.confirm(options);
    this.#refuseIfLent(id, 'delete the key instead');
    if (this.#ownerOf(id) === STORED_SHARED_OWNER) this.#refuse(id, `${SHARED_OWNER}: delete the key instead`);
    this.#renewals.hurry(id);
    const result = typed(await this.#calls.propose(operation, options), 'ended');
    return { ...written(result), deleted: result.deleted };
  }

  async get(id: string, options: StateOptions = {}): Promise<LeaseInfo> {
    checkLeaseId(id);
    return await this.#calls.read(
      options,
      ({ kv }) => kv.estimate().keys(kv.keyCountOf(id)),
      (machine) => {
        this.#calls.checkLeaseOwner(id);
        const lease = machine.coordinator.leases.get(id);
        if (lease === null) throw gone(id);
        return this.#info(lease, visibleOwner(lease, machine), machine);
      },
    );
  }

  async list(options: StateOptions & { readonly after?: string } = {}): Promise<readonly LeaseInfo[]> {
    const after = options.after === undefined ? null : checkLeaseId(options.after);
    // A program may revoke all that it lists, and the leases of records cannot be revoked.
    const page = ({ coordinator }: Machine): readonly Lease[] =>
      coordinator.leases.list(after, MAX_PAGE, (lease) => !holdsRecords(lease));
    return await this.#calls.read(
      options,
      (machine) =>
        machine.kv.estimate().keys(page(machine).reduce((sum, { id }) => sum + 1 + machine.kv.keyCountOf(id), 0)),
      (machine) =>
        this.#infos(
          page(machine).map((lease) => [lease, visibleOwner(lease, machine)]),
          machine,
        ),
    );
  }

  *#infos(leases: readonly (readonly [Lease, owner: unknown])[], machine: Machine): Sliced<readonly LeaseInfo[]> {
    const infos: LeaseInfo[] = [];
    for (const [lease, owner] of leases) infos.push(yield* this.#info(lease, owner, machine));
    return infos;
  }

  *#info(lease: Lease, owner: unknown, machine: Machine): Sliced<LeaseInfo> {
    const { kv, coordinator } = machine;
    const { id, ttlMs, remainingMs } = lease;
    return {
      id,
      ttlMs,
      remainingMs: this.#lessor.remainingMs(id, this.#calls.env.now()) ?? remainingMs,
      owner,
      ...principalOfLease(id, machine),
      keys: yield* kv.keysOf(id, MAX_PAGE),
      locks: coordinator.locks.namesOf(id),
    };
  }
}

function visibleOwner(lease: Lease, { access, coordinator }: Machine): unknown {
  return VisibleDetails.by(access).ownerOfLease(lease, ownerOfLease(lease, coordinator));
}

/**
 * Returns the owner that was given with the grant. The cluster itself grants the lease of a shard
 * instance, whose owner is that instance. Null if there is neither.
 */
export function ownerOfLease({ id, owner }: Pick<Lease, 'id' | 'owner'>, { shards }: Coordinator): unknown {
  if (owner !== null) return decodeOwner(owner);
  const space = shards.table.spaceOf(Number(id));
  const instance = space?.instances.get(Number(id));
  return instance === undefined ? null : { shardSpace: space!.name, instance: instance.name };
}

/** Returns the field `principal` of a lease. Without a policy, no caller has a name to show. */
export function principalOfLease(id: string, { access, coordinator }: Machine): { readonly principal?: string } {
  const principal = access === null ? null : (coordinator.leases.recordOf(id)?.principal ?? null);
  return principal === null ? {} : { principal };
}

function gone(id: string): KvorumError {
  return new KvorumError('ERR_LEASE_NOT_FOUND', `there is no lease ${id} (any more)`);
}
