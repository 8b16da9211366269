/** Elections: one leader at a time, which can proclaim a value. */
import type { ElectionInfo } from '../transport/api.ts';
import type { ClientContext } from '../client-context.ts';
import type { CallOptions } from '../options.ts';
import { ACQUIRE, CALL, checkCalls, OBSERVE } from '../calls/unknown-options.ts';
import type { CampaignOptions } from './campaign-options.ts';
import { campaign } from './lock-runtime.ts';
import type { Term } from './term.ts';
import { observe, type ObserveOptions, type Subscription } from '../calls/subscription.ts';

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
    return campaign(this.#context, this.name, value, { ...options, wait });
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

checkCalls(Election.prototype, {
  campaign: [0, { ...ACQUIRE, value: 1 }],
  leader: [0, CALL],
  observe: [0, OBSERVE, 'sync'],
});
