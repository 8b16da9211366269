/**
 * State that the parts of a client share: its caller, its host, and the handles to close with it.
 */
import { MAX_HELD_MS } from '../api/call-timing.ts';
import { Backoff } from '../base/backoff.ts';
import { leaseNow, within } from '../base/environment.ts';
import type { CallKind } from '../base/retry.ts';
import type { Attempt, ClientTransport } from './transport/api.ts';
import type { Calls, Send } from './calls/caller.ts';
import type { Host } from './transport/host.ts';
import { Holds } from './locks/holds.ts';
import type { Renewal } from './locks/keep-alive.ts';
import { runOptions } from './calls/run-options.ts';
import type { CallOptions } from './options.ts';

export interface Closable {
  close(): Promise<void>;
}

/** Registers the cleanup after a failed call. Only `ClientContext.close` waits for it. */
export type AddCleanup = (cleanup: Promise<unknown>) => void;

export class ClientContext {
  readonly caller: Calls;
  /** Prefix of all names that this client uses (`Client.scoped`). */
  readonly scope: string;
  readonly holds: Holds;
  /** Node or agent in the same process, null for none. */
  readonly host: Host | null;
  /** Same as `ClientTransport.announce`. Does nothing if the node is in another process. */
  readonly announce: NonNullable<ClientTransport['announce']>;
  readonly #handles = new Set<Closable>();
  /**
   * Handles that are closed first, while calls are still accepted: ending their work needs the
   * client.
   */
  readonly #workers = new Set<Closable>();
  #closing: Promise<void> | null = null;
  #isClosing = false;

  constructor(
    caller: Calls,
    host: Host | null = null,
    announce: NonNullable<ClientTransport['announce']> = () => undefined,
    scope = '',
    holds = new Holds(),
  ) {
    this.caller = caller;
    this.scope = scope;
    this.holds = holds;
    this.host = host;
    this.announce = announce;
  }

  /** Context of the same client without a scope. It keeps the handles of all scopes. */
  get root(): ClientContext {
    return this;
  }

  /** Runs a call with the options of the user. An invalid option is a rejection. */
  async run<T>(kind: CallKind, options: CallOptions, send: Send<T>): Promise<T> {
    return this.caller.run(kind, runOptions(options), send);
  }

  now(): number {
    return this.caller.environment.now();
  }

  /** Like `now`, but also advances while the machine sleeps. For all times that concern a lease. */
  leaseNow(): number {
    return leaseNow(this.caller.environment);
  }

  /** Returns a new series of delays between retries, with the options of the client. */
  newBackoff(): Backoff {
    return new Backoff(this.caller.environment, this.caller.options.backoff);
  }

  track(handle: Closable): void {
    this.root.#handles.add(handle);
  }

  /** Like `track`, but `close` closes the worker first, while calls are still accepted. */
  trackWorker(worker: Closable): void {
    this.root.#workers.add(worker);
  }

  untrack(handle: Closable): void {
    this.root.#handles.delete(handle);
    this.root.#workers.delete(handle);
  }

  /**
   * Runs `work`, which may register cleanups for its failure. `close` waits for `work` and the
   * cleanups, and then closes the handle that `work` has made.
   */
  async runWithCleanup<T>(work: (addCleanup: AddCleanup) => Promise<T>): Promise<T> {
    const cleanups: Promise<unknown>[] = [];
    const { promise, resolve } = Promise.withResolvers<void>();
    const doing = { close: () => promise };
    this.track(doing);
    try {
      return await work((cleanup) => void cleanups.push(cleanup));
    } finally {
      void Promise.allSettled(cleanups).then(() => {
        this.untrack(doing);
        resolve();
      });
    }
  }

  /** True once `close` was called. */
  get isClosing(): boolean {
    return this.root.#isClosing;
  }

  /**
   * Sends a renewal until it is acknowledged or `deadline` (`leaseNow`) is reached. Resolves with
   * the time at which the acknowledged attempt was sent.
   */
  renew(
    ttlMs: number,
    deadline: number,
    signal: AbortSignal | undefined,
    send: (transport: ClientTransport, attempt: Attempt) => Promise<{ readonly ttlMs: number }>,
  ): Promise<Renewal> {
    const timeoutMs = Math.max(1, deadline - this.leaseNow());
    // An attempt has no shorter limit than others: on a slow cluster, each would end unanswered.
    const timing = { extraMs: Math.min(MAX_HELD_MS, ttlMs / 10), overdueMs: Math.max(timeoutMs / 2, ttlMs / 10) };
    return this.caller.run(
      'idempotent',
      { internal: true, isPriority: true, isRenewal: true, signal, timeoutMs, ...timing },
      async (transport, attempt) => {
        const sentAt = this.leaseNow();
        return { ttlMs: (await send(transport, attempt)).ttlMs, sentAt };
      },
    );
  }

  /** Drains shards and locks, rejects pending calls, closes all handles and ends the sessions. */
  close(): Promise<void> {
    return (this.root.#closing ??= this.root.#close());
  }

  async #close(): Promise<void> {
    this.#isClosing = true;
    const errors: unknown[] = [];
    const closeAll = async (handles: Iterable<Closable>): Promise<void> => {
      const closed = [...handles].map((handle) => handle.close().catch((error: unknown) => errors.push(error)));
      await Promise.all(closed);
    };
    if (this.#workers.size > 0) await closeAll(this.#workers);
    const drained = this.holds.close();
    if (drained !== null) await drained;
    const { caller } = this;
    caller.stop();
    await within(caller.environment, caller.options.closeTimeoutMs, this.#closeHandles(closeAll));
    this.holds.registry?.close();
    await caller.close();
    if (errors.length > 0) throw errors[0];
  }

  /** Repeats until no handle is left, because a pending call may have made another one. */
  async #closeHandles(closeAll: (handles: Iterable<Closable>) => Promise<void>): Promise<void> {
    while (this.#handles.size > 0) {
      const handles = [...this.#handles];
      await closeAll(handles);
      for (const handle of handles) this.#handles.delete(handle);
    }
  }
}
