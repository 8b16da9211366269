/** Barriers. */
import { invalidOption } from '../../errors.ts';
import type { BarrierInfo } from '../transport/api.ts';
import type { ClientContext } from '../client-context.ts';
import type { CallOptions } from '../options.ts';
import { ACQUIRE, CALL, checkCalls } from '../calls/unknown-options.ts';
import type { AcquireOptions } from './acquire-options.ts';
import { passBarrier } from './acquire.ts';

/** A barrier: a point that a fixed number of parties must reach before any of them continues. */
export class Barrier {
  readonly name: string;
  readonly parties: number;
  readonly #context: ClientContext;

  constructor(context: ClientContext, name: string, parties: number) {
    if (!Number.isSafeInteger(parties) || parties < 1) {
      throw invalidOption('parties', 'must be an integer of at least 1');
    }
    this.#context = context;
    this.name = name;
    this.parties = parties;
  }

  /**
   * Waits until all parties have entered. Resolves with a token, which is the same for all of them.
   * Waits without a limit by default. Rejects with ERR_LOCK_HELD when `wait` is over.
   *
   * Nodes remember the token only in memory. If the answer is lost, and the retry reaches a node
   * that has restarted since, the call rejects with outcome `unknown`. With a wait of up to a
   * minute, or a `lease` of yours, the party enters again instead.
   */
  async enter({ wait = Infinity, ...options }: AcquireOptions = {}): Promise<{ readonly token: number }> {
    return passBarrier(this.#context, this, { ...options, wait });
  }

  /** Reads how many parties the barrier expects, and how many have entered. */
  look(options: CallOptions = {}): Promise<BarrierInfo> {
    return this.#context.run('read', options, (transport, attempt) =>
      transport.call('barriers', 'get', [this.name], attempt),
    );
  }
}

checkCalls(Barrier.prototype, { enter: [0, ACQUIRE], look: [0, CALL] });
