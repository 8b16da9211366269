/**
 * Loop drives the replica of a node: one turn in each event-loop iteration, one store batch a turn,
 * and ticks for time. The simulator runs this loop and the replica unchanged.
 */
import { KvorumError, messageOf } from '../../errors.ts';
import type { Store } from '../../storage/types.ts';
import type { Environment } from '../platform/env.ts';
import type { Replica, TurnWork } from './replica.ts';
import { Ticker } from './ticker.ts';

export interface LoopOptions {
  readonly env: Environment;
  readonly store: Store;
  readonly tickMs: number;
  /** The timer of the ticks has fired this long after its time. */
  readonly woke?: (lateMs: number) => void;
  /**
   * Called once, with the error that stopped the loop. All pending proposals and reads have ended
   * by then.
   */
  failed(error: KvorumError): void;
}

export class Loop {
  readonly #options: LoopOptions;
  /** Actions after each store write that has not been called back yet, oldest first. */
  readonly #writes: (() => void)[][] = [];
  readonly #ticker: Ticker;
  /** Set before the start. A node can fail before it has a replica. */
  #replica: Replica | null = null;
  #scheduled = false;
  #isStarted = false;
  #stopped = false;

  constructor(options: LoopOptions) {
    this.#options = options;
    this.#ticker = new Ticker({
      env: options.env,
      tickMs: options.tickMs,
      woke: options.woke,
      ticksUntilDue: () => this.#replica!.ticksUntilDue(),
      count: (ticks) => this.#run(() => this.#count(ticks)),
      tick: () => this.#run(() => this.#tick()),
    });
  }

  attach(replica: Replica): void {
    this.#replica = replica;
  }

  /** Before this, the replica takes inputs, but no turn: it writes nothing and sends nothing. */
  start(): void {
    if (this.#stopped) return;
    this.#isStarted = true;
    this.#ticker.start();
    this.wake();
  }

  /** Runs a task until the loop stops: every `intervalMs`, or earlier if that saves a wake-up. */
  every(intervalMs: () => number, task: () => void): void {
    this.#ticker.every(intervalMs, task);
  }

  /** Delivers the ticks that the loop has slept through. Call it before each input of the core. */
  catchUp(): void {
    this.#ticker.catchUp();
  }

  #count(ticks: number): void {
    const { core } = this.#replica!;
    for (let tick = 0; tick < ticks; tick++) core.tick();
  }

  #tick(): void {
    // A write of the state has no commit that would report its failure.
    const { poisoned } = this.#options.store;
    if (poisoned !== null) return this.fail(poisoned);
    this.#replica!.tick();
    this.wake();
  }

  /** Asks for a turn at the end of this event-loop iteration. Cheap, and safe to repeat. */
  wake(): void {
    if (this.#scheduled || this.#stopped || !this.#isStarted) return;
    this.#scheduled = true;
    this.#options.env.endOfTurn(() => {
      this.#scheduled = false;
      this.#run(() => this.#turn());
    });
  }

  #turn(): void {
    this.#ticker.catchUp();
    this.#persist(this.#replica!.turn());
    // This comes last: dropping a received snapshot commits too, and would write the entries of the
    // turn without a sync.
    this.#replica!.afterTurn();
    this.#ticker.replan();
  }

  #persist({ staged, sync, persisted }: TurnWork): void {
    if (!staged) {
      if (persisted.length === 0) return;
      const previous = this.#writes.at(-1);
      if (previous === undefined) {
        // Nothing is staged and no write is in flight, so everything to vouch for is on disk.
        this.#afterWrite(persisted);
      } else {
        previous.push(...persisted);
      }
      return;
    }
    this.#writes.push(persisted);
    this.#options.store.commit(sync, (error) => {
      if (error !== null) {
        this.fail(error);
        return;
      }
      const actions = this.#writes.shift() ?? [];
      this.#ticker.catchUp();
      this.#run(() => this.#afterWrite(actions));
    });
  }

  #afterWrite(actions: readonly (() => void)[]): void {
    for (const action of actions) action();
    if (this.#replica!.needsTurn) this.wake();
  }

  #run(action: () => void): void {
    if (this.#stopped) return;
    try {
      action();
    } catch (error) {
      this.fail(error);
    }
  }

  /**
   * Stops the loop after a disk failure or a broken invariant. Nothing is acknowledged from here
   * on.
   */
  fail(error: unknown): void {
    if (this.#stopped) return;
    const reason = KvorumError.is(error) ? error : new KvorumError('ERR_INTERNAL', messageOf(error), { cause: error });
    this.stop(new KvorumError('ERR_CLOSED', `the node has stopped: ${reason.message}`, { cause: reason }));
    this.#options.failed(reason);
  }

  stop(error: KvorumError): void {
    if (this.#stopped) return;
    this.#stopped = true;
    this.#ticker.stop();
    this.#replica?.close(error);
  }
}
