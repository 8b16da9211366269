/**
 * ResidentRun is the owner's handle of a run in memory, from the moment at which the run gets a
 * concurrency slot. At that moment, its LiveRun does not exist yet.
 *
 * A LiveRun needs its journal, and reading that takes time. Meanwhile a message may arrive, a timer
 * may become due, or an operator may cancel the run. The read may be too early to see these events,
 * and a run that missed one would keep waiting.
 *
 * So ResidentRun records such events from the start, reads the journal, and then creates the
 * LiveRun, which finds them in `wakeUps` and `requests`. No other part has to handle a run without
 * a journal.
 */
import { RequestReader } from '../repair/request-reader.ts';
import type { QueuedRun } from './run-queue.ts';
import { LiveRun } from './live-run.ts';
import { loadRun } from './journal/load-run.ts';
import type { ActiveRun } from './run-gauges.ts';
import type { DeclaredFlow, RunOwner, Resident, WakeUps } from './run-types.ts';

export class ResidentRun implements Resident, QueuedRun {
  readonly flow: DeclaredFlow;
  readonly id: string;
  readonly holds: number;
  readonly wasEvicted: boolean;
  readonly wakeUps: WakeUps;
  readonly requests: RequestReader;
  readonly left: Promise<void>;
  readonly setLeft: () => void;
  /** Null until the journal is read. */
  live: LiveRun | null = null;
  readonly #owner: RunOwner;
  readonly #createdAt: number;
  /** Timers that have become due during the read. */
  readonly #earlyTimers: string[] = [];
  #isDropped = false;

  /**
   * `holds`: see `Resident.holds`. It is 0 if this owner has evicted the run during a back-off, and
   * undefined unless the run has last left the memory in that way, held or stuck.
   */
  constructor(owner: RunOwner, flow: DeclaredFlow, id: string, timers: Iterable<string>, holds?: number) {
    this.#owner = owner;
    this.#createdAt = owner.context.environment.wallNow();
    this.flow = flow;
    this.id = id;
    this.holds = holds ?? 0;
    this.wasEvicted = holds === 0;
    this.wakeUps = {
      timers: new Set(timers),
      written: new Set(),
      count: 0,
      messageRevision: 0,
      decisionRevision: 0,
      announced: new Map(),
    };
    this.requests = new RequestReader(owner, this);
    const { promise, resolve } = Promise.withResolvers<void>();
    this.left = promise;
    this.setLeft = resolve;
  }

  get hasLeft(): boolean {
    return this.live?.hasLeft ?? this.#isDropped;
  }

  get priority(): number {
    return this.live?.priority ?? 0;
  }

  get state(): ActiveRun {
    const { flow, live } = this;
    return {
      flow: flow.name,
      progressAt: live?.journal.progressAt ?? this.#createdAt,
      isStuck: live?.isStuck ?? false,
    };
  }

  /** Reads the journal and calls the function of the flow. Never rejects. */
  async begin(): Promise<void> {
    const found = await loadRun(this.#owner, this);
    if (found === null || this.#owner.stopping.aborted) {
      this.#isDropped = true;
      return this.setLeft();
    }
    this.live = new LiveRun(this.#owner, this, found);
    for (const timer of this.#earlyTimers.splice(0)) this.live.children.wake(timer);
    this.live.begin(found);
  }

  /** A timer of the run is due. `messageRevision`: that of its last message, 0 for none. */
  note(timer: string | null, messageRevision: number): void {
    const { wakeUps } = this;
    wakeUps.count++;
    wakeUps.messageRevision = Math.max(wakeUps.messageRevision, messageRevision);
    if (timer === null) return;
    wakeUps.timers.add(timer);
    if (this.live === null) this.#earlyTimers.push(timer);
    else this.live.children.wake(timer);
  }

  /** An operator has decided something for the run at this revision. `note` follows. */
  decided(revision: number): void {
    this.wakeUps.decisionRevision = Math.max(this.wakeUps.decisionRevision, revision);
  }

  gotSlot(): void {
    this.live?.gotSlot();
  }

  lookForHangs(): void {
    this.live?.lookForHangs();
  }
}
