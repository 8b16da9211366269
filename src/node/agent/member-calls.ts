/**
 * Calls of an agent that only a member can answer. Each has the signature of a node's call, and
 * waits no longer than its caller. The methods here are the calls with keys and values; the others
 * follow from the call table.
 */
import { txnUploadMs, uploadMs } from '../../api/call-timing.ts';
import { addCalls, type TableCalls } from '../../api/call-table.ts';
import { MAX_WAIT_MS } from '../../api/limits.ts';
import type { LeaseAnswer, TxnAnswer, TxnRequest, Watch, WatchOptions } from '../../api/coordination.ts';
import type { StateOptions } from '../../api/calls.ts';
import type { NestedTxn, NestedTxnAnswer } from '../../api/etcd-calls.ts';
import { SMALL_ANSWER_BYTES, type Budget } from '../../base/budget.ts';
import { isReadOnly } from '../../kv/nested/check.ts';
import { checkMs, checkTimeout } from '../api/argument-checks.ts';
import { pendingCalls, type PendingCall } from '../api/pending-api.ts';
import type { Members } from '../../api/members.ts';
import { answerBytesOf } from '../replica/pacing/command-cost.ts';
import type { RemoteNode } from '../remote/remote-node.ts';
import type {
  CallOptions,
  DeleteAnswer,
  GetAnswer,
  Key,
  ListAnswer,
  ListOptions,
  MutationOptions,
  PutAnswer,
  PutOptions,
  ReadOptions,
  Value,
  WriteOptions,
} from '../../api/kvorum-node.ts';
import {
  CANCELLABLE,
  isPlainGrant,
  REPEATABLE,
  repetitionOf,
  repetitionOfWrite,
  type ForwardedOptions,
  type Repetition,
} from './repetition.ts';
import type { Forwarding, MemberAction } from './upstream.ts';

// oxlint-disable-next-line typescript/no-unsafe-declaration-merging -- added by the constructor
export interface MemberCalls extends Omit<TableCalls, 'members' | 'dht'> {}

// oxlint-disable-next-line typescript/no-unsafe-declaration-merging -- added by the constructor
export abstract class MemberCalls {
  abstract readonly budget: Budget;
  /** The agent lists the members by itself. */
  protected readonly memberChanges: Omit<Members, 'list' | 'watch'>;

  constructor() {
    const build = pendingCalls<RemoteNode>((action, call) =>
      call === undefined ? this.#timed(undefined, null, action) : this.#byRow(call, action),
    );
    this.memberChanges = addCalls(this, build).members;
  }

  /**
   * Runs `action` on the member that serves this agent. Rejects at most a moment after the time
   * limit, even if no member answers; never throws.
   */
  protected abstract askMember<T>(action: MemberAction<T>, forwarding: Forwarding<T>): Promise<T>;

  put(key: Key, value: Value, options?: PutOptions): Promise<PutAnswer> {
    return this.#timed(
      options,
      repetitionOfWrite(options, () => uploadMs(value)),
      (node) => node.put(key, value, options),
    );
  }

  get(key: Key, options?: ReadOptions): Promise<GetAnswer> {
    return this.#read(options, REPEATABLE, (node) => node.get(key, options), answerBytesOf);
  }

  delete(key: Key, options?: WriteOptions): Promise<DeleteAnswer> {
    return this.#timed(options, repetitionOfWrite(options), (node) => node.delete(key, options));
  }

  list(options?: ListOptions): Promise<ListAnswer> {
    const action: MemberAction<ListAnswer> = (node, lost) =>
      node.list({
        ...options,
        signal: options?.signal === undefined ? lost : AbortSignal.any([options.signal, lost!]),
      });
    return this.#read(options, CANCELLABLE, action, answerBytesOf);
  }

  txn(request: TxnRequest, options?: MutationOptions): Promise<TxnAnswer> {
    return this.#timed(
      options,
      repetitionOfWrite(options, () => txnUploadMs(request)),
      (node) => node.txn(request, options),
    );
  }

  nestedTxn(txn: NestedTxn, options?: MutationOptions & StateOptions): Promise<NestedTxnAnswer> {
    const action = (node: RemoteNode): Promise<NestedTxnAnswer> => node.nestedTxn(txn, options);
    return isReadOnly(txn)
      ? this.#read(options, REPEATABLE, action, answerBytesOf)
      : this.#timed(options, repetitionOfWrite(options), action);
  }

  watch(options?: WatchOptions): Promise<Watch> {
    return this.#timed(
      options,
      REPEATABLE,
      (node) => node.watch(options),
      (watch) => watch.close(),
    );
  }

  /**
   * An agent learns the size of an answer only when it has arrived. If the budget has no room for
   * it then, the agent drops the answer, waits for room, and reads again.
   */
  async #read<T>(
    options: CallOptions | undefined,
    repetition: Repetition,
    action: MemberAction<T>,
    bytesOf: (answer: T) => number,
  ): Promise<T> {
    const { budget } = this;
    const first = await this.#timed(options, repetition, action).then((answer) => {
      const bytes = bytesOf(answer);
      return bytes <= SMALL_ANSWER_BYTES || budget.hasRoom ? { answer } : { bytes };
    });
    if (first.bytes === undefined) return first.answer;
    await budget.room(first.bytes, { timeoutMs: checkTimeout(options?.timeoutMs), signal: options?.signal });
    const hold = budget.hold(first.bytes);
    try {
      return await this.#timed(options, repetition, action);
    } finally {
      hold.release();
    }
  }

  async #byRow<T>(call: PendingCall, action: (node: RemoteNode) => Promise<T>): Promise<T> {
    const { spec, args } = call;
    const options = args[spec.takes.length] as ForwardedOptions | undefined;
    const repetition = repetitionOf(call, options);
    // A lease for a key may have the keys of others.
    if (isPlainGrant(call, options) && options?.forKey !== true) {
      // A lease that cannot be revoked expires.
      const revoke = (lease: T): void => void this.leases.revoke((lease as LeaseAnswer).id).catch(() => undefined);
      return await this.#timed(options, repetition, action, revoke);
    }
    return await this.#timed(options, repetition, action);
  }

  async #timed<T>(
    options: ForwardedOptions | undefined,
    repetition: Repetition | null,
    action: MemberAction<T>,
    discard?: (result: T) => void,
  ): Promise<T> {
    return await this.askMember(action, { timeoutMs: patienceMs(options), repetition, discard });
  }
}

/** Returns the longest wait of a call. Throws as the member would. */
function patienceMs({ timeoutMs, waitMs }: ForwardedOptions = {}): number {
  return checkTimeout(timeoutMs) + checkMs('waitMs', waitMs, 0, MAX_WAIT_MS, 0);
}
