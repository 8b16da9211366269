/** RepairInbox has the requests for the runs of one owned shard, until they are answered. */
import { isTransient } from '../../../base/retry.ts';
import { del, put, type Operation } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import type { KitContext } from '../../types.ts';
import type { RunName } from '../stored/records.ts';
import type { ResultLease } from '../record/result-lease.ts';
import { refusalError } from './repair-calls.ts';
import { actionOf, refusalKey, type RepairRefusal, type RepairRequest } from '../stored/repair-request.ts';

export interface ReceivedRequest extends RepairRequest {
  readonly key: string;
  /** Revision at which the request was written. */
  readonly revision: number;
  /** Principal that has written the request. Null without an access policy. */
  readonly principal: string | null;
}

/** Writes as the owner of the shard. Resolves with false if the shard was lost. */
type Write = (make: () => Promise<readonly Operation[]>) => Promise<boolean>;

export class RepairInbox {
  readonly #context: KitContext;
  readonly #lease: ResultLease;
  readonly #write: Write;
  /** Key of a run → keys of its requests that have no answer. */
  readonly #open = new Map<string, Set<string>>();
  /** Requests whose answers are being written. A scan of the timers may find them again. */
  readonly #answered = new Set<string>();

  constructor(context: KitContext, lease: ResultLease, write: Write) {
    this.#context = context;
    this.#lease = lease;
    this.#write = write;
  }

  /** Returns false for a request that needs nothing, or that only a newer version understands. */
  add(run: string, request: string): boolean {
    if (this.#answered.has(request) || actionOf(request) === null) return false;
    this.#open.getOrInsert(run, new Set()).add(request);
    return true;
  }

  /** Undefined if the run has no request. */
  of(run: string): ReadonlySet<string> | undefined {
    return this.#open.get(run);
  }

  /** Resolves with null, and forgets the request, if the cluster no longer has it. */
  async read(run: string, key: string): Promise<ReceivedRequest | null> {
    const entry = await this.#context.client.get(key);
    if (entry === null) {
      this.#remove(run, key);
      return null;
    }
    const principal = await this.#principalOf(key);
    return { ...(JSON.parse(entry.value) as RepairRequest), key, revision: entry.modRevision, principal };
  }

  /** `commit` deletes the request. */
  answer(run: string, { key }: ReceivedRequest, commit: Promise<unknown>): void {
    this.#remove(run, key);
    this.#answered.add(key);
    void commit.then(() => this.#answered.delete(key));
  }

  /** Deletes a request that needs no answer. */
  drop(run: string, request: ReceivedRequest): void {
    const commit = this.#write(() => Promise.resolve([del(request.key)]));
    this.answer(run, request, commit);
  }

  /** Tells the caller, and also `onError`: the caller may have stopped waiting long ago. */
  refuse(name: RunName, request: ReceivedRequest, refusal: RepairRefusal): void {
    const { keys } = this.#context;
    if (request.isOfParent === true) return this.drop(keys.run(name.flow, name.id), request);
    const commit = this.#write(async () => [
      put(refusalKey(keys, request.key), JSON.stringify(refusal), { lease: await this.#lease.id() }),
      del(request.key),
    ]).then((isWritten) => {
      if (!isWritten) return;
      this.#context.report(refusalError(name, request.action, refusal), { part: `flow ${name.flow}`, key: name.id });
    });
    this.answer(keys.run(name.flow, name.id), request, commit);
  }

  /** Null if the cluster refuses to name the author. The request counts nevertheless. */
  async #principalOf(key: string): Promise<string | null> {
    try {
      return await this.#context.client.authorOf(key);
    } catch (error) {
      if (KvorumError.is(error) && !isTransient(error)) return null;
      throw error;
    }
  }

  #remove(run: string, key: string): void {
    const requests = this.#open.get(run);
    if (requests?.delete(key) === true && requests.size === 0) this.#open.delete(run);
  }
}
