/** Elections: one leader at a time, which can proclaim a value. */
import type { ElectionInfo } from '../transport/api.ts';
import type { ClientContext } from '../client-context.ts';
import type { Duration } from '../duration.ts';
import type { CallOptions } from '../options.ts';
import { ACQUIRE, CALL, checkCalls, OBSERVE } from '../calls/unknown-options.ts';
import { acquire, HoldHandle } from './acquire.ts';
import type { AcquireOptions, Hold, HoldCalls } from './acquire.ts';
import { observe } from '../calls/subscription.ts';
import type { ObserveOptions, Subscription } from '../calls/subscription.ts';

/** Options of `election.campaign`. */
export interface CampaignOptions extends AcquireOptions {
  /** Value that observers see once this client is elected, up to 4 KiB. Default: none. */
  readonly value?: string | undefined;
  /**
   * How long to campaign, on top of `timeout`. Default: until elected, or until `signal` is
   * aborted.
   */
  readonly wait?: Duration | undefined;
}

/** A term as leader: from the election until it resigns or is lost. */
export interface Term extends Hold {
  /**
   * Replaces the value that observers see. Rejects with ERR_LOCK_LOST if this client is no longer
   * the leader.
   */
  proclaim(value: string, options?: CallOptions): Promise<void>;
  /** Ends the term: the same as `close`. */
  resign(): Promise<void>;
}

class TermHandle extends HoldHandle implements Term {
  async proclaim(value: string, options: CallOptions = {}): Promise<void> {
    this.guard();
    const { name, token } = this;
    await this.context.run('write', options, (transport, attempt) =>
      transport.call('elections', 'proclaim', [name, { token, value }], attempt),
    );
  }

  resign(): Promise<void> {
    return this.close();
  }
}

checkCalls(TermHandle.prototype, { proclaim: [1, CALL] });

/** Leader election under a name, from `client.election`. At most one candidate leads at a time. */
export class Election {
  readonly name: string;
  readonly #context: ClientContext;

  constructor(context: ClientContext, name: string) {
    this.#context = context;
    this.name = name;
  }

  /**
   * Campaigns for leadership. Resolves with the term once this client is elected. Rejects with
   * ERR_LOCK_HELD if another client still leads when `wait` is over.
   *
   * @example
   * const term = await client.election('outbox-relay').campaign({ value: 'me', signal });
   * try {
   *   while (!term.signal.aborted) await relayOne(term.token);
   * } finally {
   *   await term.resign();
   * }
   */
  async campaign({ value, wait = Infinity, ...options }: CampaignOptions = {}): Promise<Term> {
    const { name } = this;
    const calls: HoldCalls = {
      what: `election ${JSON.stringify(name)}`,
      acquire: (transport, request, attempt) =>
        transport.call('elections', 'campaign', [name, { ...request, value }], attempt),
      // Renews by token, not by lease: an operator may have broken the election and kept the lease.
      renew: (transport, { token }, attempt) => transport.call('locks', 'renew', [name, { token }], attempt),
      release: (transport, { token }, attempt) => transport.call('elections', 'resign', [name, { token }], attempt),
    };
    return acquire(this.#context, { ...options, wait }, calls, TermHandle);
  }

  /** Reads the current leader and its value. */
  leader(options: CallOptions = {}): Promise<ElectionInfo> {
    return this.#context.run('read', options, (transport, attempt) =>
      transport.call('elections', 'get', [this.name], attempt),
    );
  }

  /**
   * Observes the leader and its value: the current state first, then each change. Several changes
   * in quick succession may be merged into the last. If a node fails, the observation continues at
   * another node.
   */
  observe(options: ObserveOptions = {}): Subscription<ElectionInfo> {
    const { name } = this;
    return observe(
      this.#context,
      options,
      (transport, idleMs, attempt) => transport.electionObserve({ name, idleMs }, attempt),
      ({ leader, value, token }) => [leader, value, token],
    );
  }
}

checkCalls(Election.prototype, { campaign: [0, { ...ACQUIRE, value: 1 }], leader: [0, CALL], observe: [0, OBSERVE] });
