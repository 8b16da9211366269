/** Calls that only etcd's API makes: nested transactions, leases with chosen ids, and hashes. */
import type { NodeAccess } from '../../../api/access.ts';
import type { CallOptions, MutationOptions, StateOptions } from '../../../api/calls.ts';
import type { LeaseAnswer } from '../../../api/coordination.ts';
import type {
  EtcdCalls,
  HistoryHash,
  LeaseRequest,
  NestedStep,
  NestedTxn,
  NestedTxnAnswer,
} from '../../../api/etcd-calls.ts';
import { MAX_TTL_MS, MIN_TTL_MS } from '../../../api/limits.ts';
import { writableKey } from '../../../api/reserved-keys.ts';
import { invalid, KvorumError } from '../../../errors.ts';
import { keyToBytes } from '../../../kv/keys.ts';
import { faultOfNested, isReadOnly } from '../../../kv/nested/check.ts';
import { errorOfFault } from '../../../kv/nested/evaluation.ts';
import type { ByteKey, KeyRange } from '../../../kv/types.ts';
import { HistoryHasher } from '../../../kv/versions/history-hash.ts';
import { needsOf } from '../../../machine/access/needs.ts';
import { ETCD_FEATURE_LEVEL } from '../../../machine/feature-level.ts';
import { faultOf, MAX_CHOSEN_TTL_MS } from '../../../machine/limits.ts';
import { nodeClosed } from '../../types/node-closed.ts';
import { admitToShared } from '../access/permission.ts';
import { checkCount, checkLeaseId } from '../argument-checks.ts';
import { typed, written } from '../command-results.ts';
import type { RequestHandler } from '../request-handler.ts';

/** Limit on hashes in progress. Each reads the whole store. */
const MAX_HASHES = 4;

export class EtcdApi implements EtcdCalls {
  readonly #calls: RequestHandler;
  readonly #access: NodeAccess;
  readonly #closed: AbortSignal;
  #hashes = 0;

  constructor(calls: RequestHandler, access: NodeAccess, closed: AbortSignal) {
    this.#calls = calls;
    this.#access = access;
    this.#closed = closed;
  }

  async nestedTxn(txn: NestedTxn, options: MutationOptions & StateOptions = {}): Promise<NestedTxnAnswer> {
    const fault = faultOfNested(txn);
    if (fault !== null) throw errorOfFault(fault);
    this.#checkSizes(txn);
    if (isReadOnly(txn)) return await this.#read(txn, options);
    const result = typed(await this.#calls.propose({ ...txn, type: 'nestedTxn' }, options), 'nestedTxn');
    return { ...written(result), succeeded: result.succeeded, responses: result.responses };
  }

  async #read(txn: NestedTxn, options: StateOptions): Promise<NestedTxnAnswer> {
    const permission = await admitToShared(this.#access, () => needsOf({ ...txn, type: 'nestedTxn' }));
    const result = await this.#calls.read(
      options,
      ({ kv }) => kv.estimate().nestedTxn(txn),
      ({ kv }) => {
        permission?.check();
        return kv.readNested(txn);
      },
    );
    if (!result.ok) throw new KvorumError(result.code, result.message, { details: result.details ?? {} });
    const { revision, succeeded, responses } = result;
    return { revision, succeeded, responses };
  }

  #checkSizes(txn: NestedTxn): void {
    for (const compare of txn.compare) {
      this.#checkRange(compare);
      if (compare.target === 'value') this.#calls.keys.value(compare.value);
    }
    for (const step of txn.then) this.#checkStep(step);
    for (const step of txn.otherwise) this.#checkStep(step);
  }

  #checkStep(step: NestedStep): void {
    if (step.type === 'put') {
      writableKey(this.#calls.keys.key(keyToBytes(step.key)));
      this.#calls.keys.value(step.value);
    } else if (step.type === 'txn') this.#checkSizes(step);
    else this.#checkRange(step);
    if (step.type === 'range') this.#calls.machine.kv.checkNotLost(step.revision);
  }

  #checkRange({ start, end }: KeyRange): void {
    this.#calls.keys.checkLength(start, 1);
    // The range of the longest key ends one byte after it.
    if (end !== null) this.#calls.keys.checkLength(end, 1);
  }

  async leaseGrantAs({ id, ttlMs }: LeaseRequest, options: MutationOptions = {}): Promise<LeaseAnswer> {
    const chosen = {
      type: 'leaseGrantAs',
      id,
      ttlMs: checkCount('ttlMs', ttlMs, MIN_TTL_MS, MAX_CHOSEN_TTL_MS),
    } as const;
    const fault = faultOf(chosen);
    if (fault !== null) throw invalid(fault);
    const isPlain = id === null && ttlMs <= MAX_TTL_MS && this.#calls.machine.featureLevel < ETCD_FEATURE_LEVEL;
    const operation = isPlain ? ({ type: 'leaseGrant', ttlMs, owner: null } as const) : chosen;
    const result = typed(await this.#calls.propose(operation, options), 'lease');
    return { ...written(result), id: result.id, ttlMs: result.ttlMs };
  }

  async leaseKeys(id: string, options: StateOptions = {}): Promise<readonly ByteKey[]> {
    checkLeaseId(id);
    return await this.#calls.read(
      options,
      ({ kv }) => kv.estimate().keys(kv.keyCountOf(id)),
      ({ coordinator, kv }) => {
        this.#calls.checkLeaseOwner(id);
        if (coordinator.leases.has(id)) return kv.keysOf(id);
        throw new KvorumError('ERR_LEASE_NOT_FOUND', `there is no lease ${id} (any more)`);
      },
    );
  }

  async hashHistory(revision: number, options: CallOptions = {}): Promise<HistoryHash> {
    checkCount('revision', revision);
    if (this.#hashes >= MAX_HASHES) {
      throw new KvorumError('ERR_OVERLOADED', `${MAX_HASHES} hashes are in progress on this node; retry later`);
    }
    this.#hashes++;
    try {
      return await this.#hash(revision, options);
    } finally {
      this.#hashes--;
    }
  }

  /** Needs no leader: an operator compares members most of all when something is wrong. */
  async #hash(given: number, { signal }: CallOptions): Promise<HistoryHash> {
    const revision = given === 0 ? this.#calls.machine.revision : given;
    const hasher = new HistoryHasher(revision);
    for (;;) {
      await this.#calls.budget.turn();
      await this.#calls.confirm({ consistency: 'stale' });
      signal?.throwIfAborted();
      if (this.#closed.aborted) throw nodeClosed();
      // A snapshot may have replaced the store. The history of the new one is the same.
      const { kv } = this.#calls.machine;
      kv.checkRevision(revision);
      if (hasher.step(kv.storedSource)) continue;
      const { compactedRevision } = kv;
      return { hash: hasher.finish(compactedRevision), revision: kv.revision, compactedRevision };
    }
  }
}
