/**
 * Scopes: a part of the names of a cluster (keys, locks, elections, barriers, counters, services
 * and shard spaces) that begins with a prefix. A scoped transport adds the prefix to every request
 * and removes it from every answer. So no other part of the client has to know the scope.
 */
import type { CallKind } from '../base/retry.ts';
import { invalidOption } from '../errors.ts';
import type { Calls, Send } from './calls/caller.ts';
import type { RunOptions } from './calls/open-call.ts';
import { ClientContext } from './client-context.ts';
import { scopedTransport } from './scoped-transport.ts';
import type { ClientTransport } from './transport/api.ts';

export const RESERVED = '_kvorum/';

/** Context of a scoped client. It shares the calls and handles of the unscoped client. */
export class ScopedContext extends ClientContext {
  readonly #root: ClientContext;

  /** Throws ERR_INVALID_ARGUMENT for a prefix that is empty or reserved. */
  constructor(parent: ClientContext, prefix: string) {
    const root = parent.root;
    const scope = parent.scope + checkPrefix(prefix, parent.scope);
    super(
      new ScopedCalls(root.caller, scope),
      root.host,
      (service, instance, record) => root.announce(scope + service, instance, record),
      scope,
      root.holds,
    );
    this.#root = root;
  }

  override get root(): ClientContext {
    return this.#root;
  }
}

function checkPrefix(prefix: unknown, outer: string): string {
  const whole = outer + String(prefix);
  if (
    typeof prefix !== 'string' ||
    prefix === '' ||
    !whole.isWellFormed() ||
    whole.startsWith(RESERVED) ||
    RESERVED.startsWith(whole)
  ) {
    throw invalidOption('prefix', `must be a non-empty string outside of the reserved keys ${RESERVED}`);
  }
  return prefix;
}

class ScopedCalls implements Calls {
  readonly #calls: Calls;
  readonly #scope: string;
  readonly #scoped = new WeakMap<ClientTransport, ClientTransport>();
  readonly #whole = new WeakMap<ClientTransport, ClientTransport>();

  constructor(calls: Calls, scope: string) {
    this.#calls = calls;
    this.#scope = scope;
  }

  get environment(): Calls['environment'] {
    return this.#calls.environment;
  }

  get options(): Calls['options'] {
    return this.#calls.options;
  }

  get closing(): Calls['closing'] {
    return this.#calls.closing;
  }

  run<T>(kind: CallKind, options: RunOptions, send: Send<T>): Promise<T> {
    return this.#calls.run(kind, options, (transport, attempt) => send(this.#scopedTo(transport), attempt));
  }

  pause(delayMs: number, signal: AbortSignal | undefined): Promise<void> {
    return this.#calls.pause(delayMs, signal);
  }

  waitFor<T>(shared: Promise<T>, options: RunOptions): Promise<T> {
    return this.#calls.waitFor(shared, options);
  }

  stop(): void {
    this.#calls.stop();
  }

  close(): Promise<void> {
    return this.#calls.close();
  }

  reportBroken(transport: ClientTransport): void {
    this.#calls.reportBroken(this.#whole.get(transport) ?? transport);
  }

  #scopedTo(transport: ClientTransport): ClientTransport {
    let scoped = this.#scoped.get(transport);
    if (scoped === undefined) {
      scoped = scopedTransport(transport, this.#scope);
      this.#scoped.set(transport, scoped);
      this.#whole.set(scoped, transport);
    }
    return scoped;
  }
}
