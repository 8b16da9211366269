/**
 * RunQueue decides which runs an instance executes, and which it keeps in memory.
 *
 * After an outage, 100,000 runs may be due at once. Executing them all would exhaust the memory,
 * and overload the services that their steps call. So each flow has a number of concurrency slots,
 * and a due run without a slot is only a small ticket in a queue.
 *
 * A run needs a slot to be loaded, to be woken and to begin an attempt, and frees it whenever it
 * waits. Otherwise runs that sleep for days would block all others. An attempt that has begun never
 * waits for a slot, since it may hold a lock for which the active runs wait: it continues at once,
 * and gets the next free slot. With `concurrency.total`, such an attempt keeps its slot instead,
 * and each slot needs one of the places that the instances share.
 *
 * | the run                                     | is                 | limit                     |
 * |---------------------------------------------|--------------------|---------------------------|
 * | is read, replays, executes a step, writes   | active             | `concurrency` of its flow |
 * | sleeps, waits for a message, backs off      | idle: may leave    | bytes, for all flows      |
 * | awaits a promise, such as that of `execute` | pinned: must stay  | new ones in 10 s          |
 */
import { inBackground } from '../../background-context.ts';
import type { KitContext, KitEnvironment } from '../../types.ts';
import type { PlaceDemand } from './place-rules.ts';
import { SharedPlaces } from './shared-places.ts';
import { TicketLine, type LinkedTicket } from './ticket-line.ts';

/** Default of `FlowOptions.concurrency`. */
const CONCURRENCY = 1000;
/** Slots for the runs of a flow that are loaded for a repair, and for those that were held. */
const SIDE_SLOTS = 64;
/**
 * A pinned run has no slot, but needs memory. So a lane loads no further runs while this many were
 * pinned within `PINNED_MS`. Older ones do not count: they may wait for a run that is still a
 * ticket, which would be a deadlock.
 */
const MAX_PINNED = 4000;
const PINNED_MS = 10_000;
/** Interval at which the active runs look for attempts that hang. */
const LOOK_MS = 15_000;
/** A run that continues within this time is evicted last. Covers the default back-off of a step. */
const SOON_MS = 60_000;

/**
 * `due`: the slots of the flow. The other lanes only load a run: a cancel must not wait behind
 * 100,000 due runs, and the repeated replays of held runs must not delay the healthy ones.
 */
export type LaneKind = 'due' | 'repair' | 'held';

interface QueuedFlow {
  readonly name: string;
  readonly concurrency: number | undefined;
  readonly total: number | undefined;
}

/** A run in memory, as the queue needs it. */
export interface QueuedRun {
  readonly flow: QueuedFlow;
  readonly id: string;
  /** The run has got a slot. */
  gotSlot(): void;
  /** Called at intervals while the run has a slot. */
  lookForHangs(): void;
}

/** A due run that waits for a slot. */
export interface Ticket extends LinkedTicket<Ticket> {
  readonly id: string;
  /** Null if the ticket is void. */
  owner: TicketOwner | null;
}

export interface TicketOwner {
  /** Returns the run that takes the slot, or null if there is none. */
  redeem(ticket: Ticket): QueuedRun | null;
}

interface IdleRun {
  readonly bytes: number;
  /** Second in which the run continues. Infinity unless that is soon. */
  readonly second: number;
  readonly evict: () => void;
}

class Lane {
  readonly limit: number;
  readonly active = new Set<QueuedRun>();
  /** Run → time at which it was first pinned, roughly the oldest first. */
  readonly pinned = new Map<QueuedRun, number>();
  /** Pinned runs that continue. They come before the tickets, since they are in memory. */
  readonly urgent = new Set<QueuedRun>();
  readonly tickets = new TicketLine<Ticket>();
  /** Null unless the flow has `concurrency.total`. */
  places: SharedPlaces | null = null;
  /** Slots of functions that have timed out. */
  overruns = 0;
  hasTimer = false;

  constructor(limit: number) {
    this.limit = limit;
  }

  get hasRoom(): boolean {
    return this.active.size + this.overruns < Math.min(this.limit, this.places?.limit ?? Infinity);
  }

  get demand(): PlaceDemand {
    const active = this.active.size + this.overruns;
    return { active, wanted: Math.min(this.limit, active + this.urgent.size + this.tickets.size) };
  }
}

export class RunQueue {
  readonly #context: KitContext;
  readonly #environment: KitEnvironment;
  readonly #maxIdleBytes: number;
  readonly #lanes = new Map<QueuedFlow, Record<LaneKind, Lane>>();
  /** Lane of the present or last slot of each run. */
  readonly #laneOfRun = new Map<QueuedRun, Lane>();
  /** A run that is woken and pinned again, as by each scan of the timers, keeps its first time. */
  readonly #firstPinnedAt = new WeakMap<QueuedRun, number>();
  readonly #idle = new Map<QueuedRun, IdleRun>();
  /** `IdleRun.second` → its runs, the oldest first. */
  readonly #idleBySecond = new Map<number, Set<QueuedRun>>();
  #idleBytes = 0;
  #isLookDue = false;

  constructor(context: KitContext, maxIdleBytes: number) {
    this.#context = context;
    this.#environment = context.environment;
    this.#maxIdleBytes = maxIdleBytes;
  }

  /** Redeems the ticket at its turn, which may be now. */
  add(flow: QueuedFlow, kind: LaneKind, ticket: Ticket): void {
    const lane = this.#lanesOf(flow)[kind];
    lane.tickets.add(ticket);
    this.#fill(lane);
  }

  /** Whether the run has a slot in any lane. */
  hasSlot(run: QueuedRun): boolean {
    return this.#laneOfRun.get(run)?.active.has(run) === true;
  }

  /** Takes a slot for attempts if one is free. Returns whether the run has such a slot. */
  tryTakeSlot(run: QueuedRun): boolean {
    const lane = this.#lanesOf(run.flow).due;
    if (lane.active.has(run)) return true;
    if (!lane.hasRoom) return false;
    this.#giveSlot(run, lane);
    return true;
  }

  /** Gives the run the next free slot for attempts. */
  reserveNextSlot(run: QueuedRun): void {
    const lane = this.#lanesOf(run.flow).due;
    lane.urgent.add(run);
    this.#fill(lane);
  }

  /** Keeps one further slot in use until `ended` resolves. */
  keepSlot(flow: QueuedFlow, ended: Promise<void>): void {
    const lane = this.#lanesOf(flow).due;
    lane.overruns++;
    void ended.then(() => {
      lane.overruns--;
      this.#fill(lane);
    });
  }

  /** The run gives up its slot, and has to stay in memory. */
  pin(run: QueuedRun): void {
    const lane = this.#laneOfRun.get(run);
    if (lane === undefined || lane.pinned.has(run) || (!lane.active.has(run) && !this.isIdle(run))) return;
    this.busy(run);
    const now = this.#environment.now();
    const since = this.#firstPinnedAt.get(run) ?? now;
    this.#firstPinnedAt.set(run, since);
    if (now - since < PINNED_MS) lane.pinned.set(run, since);
    if (lane.active.delete(run)) this.#fill(lane);
  }

  /**
   * The run gives up its slot. `evict` is called if too many runs are idle: first for the oldest
   * of those that do not continue soon, and then for the run that continues last.
   */
  idle(run: QueuedRun, bytes: number, dueInMs: number, evict: () => void): void {
    if (!this.#idle.has(run)) {
      const second = dueInMs > SOON_MS ? Infinity : Math.floor((this.#environment.now() + Math.max(0, dueInMs)) / 1000);
      this.#idle.set(run, { bytes, second, evict });
      this.#idleBySecond.getOrInsertComputed(second, () => new Set()).add(run);
      this.#idleBytes += bytes;
    }
    while (this.#idleBytes > this.#maxIdleBytes) {
      const last = this.#idleBySecond
        .get(Math.max(...this.#idleBySecond.keys()))!
        .values()
        .next().value!;
      const entry = this.#idle.get(last)!;
      this.pin(last);
      this.busy(last);
      inBackground(entry.evict);
    }
    if (this.#idle.has(run)) this.#release(run);
  }

  isIdle(run: QueuedRun): boolean {
    return this.#idle.has(run);
  }

  /** Takes back `idle`. */
  busy(run: QueuedRun): void {
    const entry = this.#idle.get(run);
    if (entry === undefined) return;
    this.#idleBytes -= entry.bytes;
    this.#idle.delete(run);
    const runs = this.#idleBySecond.get(entry.second)!;
    if (runs.delete(run) && runs.size === 0) this.#idleBySecond.delete(entry.second);
  }

  /** The run has left the memory. */
  remove(run: QueuedRun): void {
    this.busy(run);
    this.#lanesOf(run.flow).due.urgent.delete(run);
    this.#release(run);
    this.#laneOfRun.delete(run);
  }

  async stop(): Promise<void> {
    await Promise.all([...this.#lanes.values()].flatMap(({ due }) => due.places?.stop() ?? []));
  }

  #lanesOf(flow: QueuedFlow): Record<LaneKind, Lane> {
    return this.#lanes.getOrInsertComputed(flow, () => ({
      due: this.#dueLane(flow),
      repair: new Lane(SIDE_SLOTS),
      held: new Lane(SIDE_SLOTS),
    }));
  }

  #dueLane({ name, concurrency = CONCURRENCY, total }: QueuedFlow): Lane {
    const lane = new Lane(concurrency);
    if (total === undefined) return lane;
    lane.places = new SharedPlaces(this.#context, name, total, {
      demand: () => lane.demand,
      nextId: () => (lane.urgent.values().next().value ?? lane.tickets.first)?.id,
      admit: () => this.#admit(lane),
    });
    return lane;
  }

  #release(run: QueuedRun): void {
    const lane = this.#laneOfRun.get(run);
    if (lane !== undefined && (lane.active.delete(run) || lane.pinned.delete(run))) this.#fill(lane);
  }

  #giveSlot(run: QueuedRun, lane: Lane): void {
    const before = this.#laneOfRun.get(run);
    this.busy(run);
    lane.active.add(run);
    lane.pinned.delete(run);
    lane.urgent.delete(run);
    if (before !== undefined && before !== lane) this.#release(run);
    this.#laneOfRun.set(run, lane);
    this.#lookLater();
  }

  /** A step may free a slot. The run that gets it must not inherit the context of that step. */
  #fill(lane: Lane): void {
    if (lane.hasRoom && lane.tickets.size + lane.urgent.size > 0) inBackground(() => this.#admit(lane));
    lane.places?.review();
  }

  #admit(lane: Lane): void {
    while (lane.hasRoom) {
      const [urgent] = lane.urgent;
      const ticket = lane.tickets.first;
      let run = urgent ?? null;
      if (run === null) {
        if (ticket === undefined || this.#hasTooManyPinned(lane)) return;
        lane.tickets.removeFirst();
        run = ticket.owner?.redeem(ticket) ?? null;
      }
      if (run === null) continue;
      this.#giveSlot(run, lane);
      run.gotSlot();
    }
  }

  #hasTooManyPinned(lane: Lane): boolean {
    if (lane.pinned.size < MAX_PINNED) return false;
    const now = this.#environment.now();
    for (const [run, since] of lane.pinned) {
      if (now - since >= PINNED_MS) lane.pinned.delete(run);
      else if (lane.pinned.size < MAX_PINNED) break;
      else {
        const fill = (): void => {
          lane.hasTimer = false;
          this.#fill(lane);
        };
        if (!lane.hasTimer) this.#environment.after(since + PINNED_MS - now + 1, fill, true);
        lane.hasTimer = true;
        return true;
      }
    }
    return false;
  }

  /** One timer for all attempts costs less than a timer for each. */
  #lookLater(): void {
    if (this.#isLookDue) return;
    this.#isLookDue = true;
    const look = (): void => {
      this.#isLookDue = false;
      const runs = [...this.#lanes.values()].flatMap(({ due }) => [...due.active]);
      if (runs.length > 0) this.#lookLater();
      for (const run of runs) run.lookForHangs();
    };
    this.#environment.after(LOOK_MS, look, true);
  }
}
