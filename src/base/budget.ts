/**
 * Budget shares the memory and the event loop of a node among its callers (ADR 0041).
 *
 * A limit on one request does not bound the sum of many: 1000 reads of 8 MiB would exhaust the
 * memory, and delay the heartbeats of Raft. So work whose size a caller chooses waits here.
 *
 * - Time: a long task works in steps of a few milliseconds, and awaits `turn` before each step.
 * - Memory: a step that creates a large answer awaits `room` instead. The part of the node that
 *   keeps the answer for a reader counts it with `hold`, in the same step.
 * - An answer that is collected over many steps takes its whole size first, with `reserve`. Two
 *   half-collected answers could otherwise wait for each other.
 *
 * Small answers never wait, so a full node still renews leases and releases locks.
 *
 * In a strict queue, one large reservation that waits would block all work behind it. If all work
 * could pass (overtake) it, it would starve. So later work passes only with memory that the
 * reservation does not need. Some is always left, since a reservation counts for at most 3/4 of the
 * capacity. The oldest reservation starts at the latest when the answers before it are read.
 */
import { invariant, KvorumError } from '../errors.ts';

const MIB = 1024 * 1024;

/** Answers up to this size are created without a wait. The number of requests bounds their sum. */
export const SMALL_ANSWER_BYTES = 16 * 1024;

/**
 * Time of one turn of the event loop for the waiting steps. Applying the log takes as much again,
 * and the last step of each may overrun, so a turn stays below 50 ms.
 */
export const SLICE_MS = 10;
/** Limits the steps of one turn, also where no time passes, as in the simulator. */
const MAX_STEPS_A_TURN = 1024;
/** Limits the bytes that the steps of one turn announce, unless the turn has only one step. */
const MAX_BYTES_A_TURN = 4 * MIB;
/** Limits the requests that a turn decodes as they arrive. A MiB of JSON takes about a slice. */
const MAX_BYTES_AT_ONCE = MIB;

/** Memory of a node without callers: code, young generation, caches and LevelDB's buffers. */
const BASE_BYTES = 192 * MIB;
/** Part of the capacity for reservations. The rest lets the steps of their owners go on. */
const RESERVABLE = 0.75;
/**
 * Parts of the capacity for work that passes a waiting reservation: for other reservations, and for
 * answers.
 */
const PASSING_RESERVATIONS = 1 / 16;
const PASSING_ANSWERS = 1 / 8;
invariant(RESERVABLE + PASSING_RESERVATIONS + PASSING_ANSWERS < 1, 'passing work leaves room for a reservation');
/** Part of the capacity that streams leave to other answers: with a backlog, they take all else. */
const LEFT_BY_STREAMS = 1 / 16;
/** Answers that were admitted together stay below this multiple of the capacity. */
const OVERRUN = 1.5;

export interface BudgetEnvironment {
  now(): number;
  soon(task: () => void): void;
  endOfTurn(task: () => void): void;
  after(delayMs: number, task: () => void): () => void;
}

/** Bytes that count against the budget until they are released. */
export interface Hold {
  /** Sets the number of bytes, without a wait. Does nothing after `release`. */
  resize(bytes: number): void;
  /** Safe to repeat. */
  release(): void;
}

export interface WaitLimits {
  /** The wait rejects with ERR_OVERLOADED after this time. Default: no limit. */
  readonly timeoutMs?: number | undefined;
  /** The wait rejects with the reason of the signal. */
  readonly signal?: AbortSignal | undefined;
}

interface Waiter {
  readonly bytes: number;
  readonly start: () => void;
  readonly fail: (error: Error) => void;
}

interface Blocked {
  readonly waiter: Waiter;
  laterBytes: number;
}

/** Returns the budget of a member or an agent, also through a `GuardedNode`. */
export function budgetOf(node: object): Budget {
  if ('budget' in node) return node.budget as Budget;
  throw new TypeError('this node has no budget');
}

export class Budget {
  /** Memory of the whole node, as `limits.memoryBudgetBytes` sets it. */
  readonly bytes: number;
  readonly #env: BudgetEnvironment;
  /** Sets keep their order, and a waiter can leave from the middle. */
  readonly #forTurn = new Set<Waiter>();
  readonly #forSharedTurn = new Set<Waiter>();
  readonly #forRoom = new Set<Waiter>();
  readonly #forReservation = new Set<Waiter>();
  readonly #queues = [this.#forTurn, this.#forSharedTurn, this.#forRoom, this.#forReservation];
  #nextQueue = 0;
  readonly #gauges: (() => number)[] = [];
  /** Part of the node → position of its gauge. */
  readonly #positions = new Map<string, number>();
  #storedBytes: () => number = () => 0;
  #heldBytes = 0;
  /** Bytes of the reservations that started in their order, and of those that passed another. */
  #reservedBytes = 0;
  #passingBytes = 0;
  /** The oldest reservation while it does not fit, and the part of `#heldBytes` taken meanwhile. */
  #blocked: Blocked | null = null;
  #bytesAtOnce = 0;
  #isScheduled = false;
  #cancelPoll: (() => void) | null = null;
  #closed: KvorumError | null = null;

  constructor(bytes: number, env: BudgetEnvironment) {
    this.bytes = bytes;
    this.#env = env;
  }

  /**
   * Bytes that callers can occupy together. It is a quarter of the free memory: the collector frees
   * garbage late, the allocator keeps the gaps between buffers, and request bodies need room too.
   * Some capacity remains even if the stored keys exceed the budget.
   */
  get capacity(): number {
    return Math.floor(Math.max(this.bytes / 8, (this.bytes - BASE_BYTES - this.#storedBytes()) / 4));
  }

  /** Default limit of request bodies in memory. They are copied about three times on their way. */
  get requestBytes(): number {
    return Math.min(64 * MIB, Math.floor(this.bytes / 16));
  }

  /** Bytes that count against the capacity now. */
  get usedBytes(): number {
    return this.#unreservedBytes + this.#passingBytes + Math.min(this.#reservedBytes, RESERVABLE * this.capacity);
  }

  get #unreservedBytes(): number {
    let bytes = this.#heldBytes;
    for (const gauge of this.#gauges) bytes += gauge();
    return bytes;
  }

  /** A large answer may be created now. */
  get hasRoom(): boolean {
    return this.#hasRoom(0);
  }

  /** A stream may create a large message now. */
  get hasStreamRoom(): boolean {
    return this.#hasRoom(LEFT_BY_STREAMS);
  }

  /** Answers take far more than the capacity, because they were larger than their estimates. */
  get isOverrun(): boolean {
    return this.#heldBytes > OVERRUN * this.capacity;
  }

  /** `BASE_BYTES` and the index of the stored keys alone exceed the budget. */
  get isOutgrown(): boolean {
    return BASE_BYTES + this.#storedBytes() > this.bytes;
  }

  /** Number of steps that wait for memory. */
  get waiting(): number {
    return this.#forRoom.size + this.#forReservation.size;
  }

  /**
   * Counts memory that its owner measures itself, such as unflushed writes or send queues. The
   * gauge replaces an earlier one of the same `part`: a node that joins again has new parts.
   */
  count(gauge: () => number, part?: string): void {
    const position = this.#positions.get(part ?? '') ?? this.#gauges.length;
    if (part !== undefined) this.#positions.set(part, position);
    this.#gauges[position] = gauge;
  }

  /** Sets the measure of the memory that stored data takes. No wait frees that memory. */
  countStored(gauge: () => number): void {
    this.#storedBytes = gauge;
  }

  /** Counts bytes that exist already. */
  hold(bytes: number): Hold {
    let blocked: Blocked | null = null;
    let laterBytes = 0;
    return this.#holdOf(bytes, (change, held) => {
      this.#heldBytes += change;
      if (blocked !== this.#blocked) [blocked, laterBytes] = [this.#blocked, 0];
      if (blocked === null) return;
      // A hold frees its oldest bytes first, as a socket does.
      const later = Math.min(held, laterBytes + Math.max(0, change));
      blocked.laterBytes += later - laterBytes;
      laterBytes = later;
    });
  }

  /**
   * Resolves when the caller may do one step. The step is all that runs until the caller awaits
   * input or the budget again. `bytes`: approximate size of the data that the step handles.
   */
  turn(bytes = 0, limits: WaitLimits = {}): Promise<void> {
    return this.#wait(this.#forTurn, bytes, limits, () => undefined);
  }

  /**
   * Returns true if a step with this much data may run without a wait. The first steps of a turn
   * may, so a single large request is not delayed, and many at once do not add up to a pause.
   */
  takesAtOnce(bytes: number): boolean {
    if (bytes <= SMALL_ANSWER_BYTES) return true;
    if (this.#bytesAtOnce >= MAX_BYTES_AT_ONCE) return false;
    if (this.#bytesAtOnce === 0) this.#env.endOfTurn(() => (this.#bytesAtOnce = 0));
    this.#bytesAtOnce += bytes;
    return true;
  }

  /** Like `turn`, for a task that serves all callers. It does not wait behind their steps. */
  sharedTurn(): Promise<void> {
    return this.#wait(this.#forSharedTurn, 0, {}, () => undefined);
  }

  /** Like `turn`, and also waits for `hasStreamRoom`. */
  room(bytes: number, limits: WaitLimits = {}): Promise<void> {
    return this.#wait(this.#forRoom, bytes, limits, () => undefined);
  }

  /**
   * Waits until `bytes` fit, and holds them. A reservation above the capacity waits until it is the
   * only one. Rejects with ERR_TOO_LARGE if the bytes can never fit.
   */
  reserve(bytes: number, limits: WaitLimits = {}): Promise<Hold> {
    const limit = Math.max(this.capacity, this.bytes - BASE_BYTES - this.#storedBytes());
    if (bytes > limit) {
      const message = `the answer has ${bytes} bytes, and the memory budget allows ${limit}: read it in parts`;
      return Promise.reject(new KvorumError('ERR_TOO_LARGE', message, { details: { limit } }));
    }
    return this.#wait(this.#forReservation, bytes, limits, (waiter) =>
      this.#isDue(waiter)
        ? this.#holdOf(bytes, (change) => (this.#reservedBytes += change))
        : this.#holdOf(bytes, (change) => (this.#passingBytes += change)),
    );
  }

  /** Rejects all waits, now and later. */
  close(error: KvorumError): void {
    this.#closed ??= error;
    this.#cancelPoll?.();
    for (const queue of this.#queues) for (const waiter of queue) waiter.fail(error);
  }

  #holdOf(initial: number, add: (change: number, held: number) => void): Hold {
    let held: number | null = 0;
    const resize = (bytes: number): void => {
      if (held === null) return;
      add(bytes - held, bytes);
      if (bytes < held && this.waiting > 0) this.#schedule();
      held = bytes;
    };
    resize(initial);
    return {
      resize,
      release: () => {
        resize(0);
        held = null;
      },
    };
  }

  #wait<T>(
    queue: Set<Waiter>,
    bytes: number,
    { timeoutMs, signal }: WaitLimits,
    take: (waiter: Waiter) => T,
  ): Promise<T> {
    if (this.#closed !== null) return Promise.reject(this.#closed);
    if (signal?.aborted === true) return Promise.reject(signal.reason as Error);
    return new Promise((resolve, reject) => {
      const leave = (): void => {
        queue.delete(waiter);
        if (this.#blocked?.waiter === waiter) this.#blocked = null;
        cancelTimer?.();
        signal?.removeEventListener('abort', onAbort);
      };
      const waiter: Waiter = {
        bytes,
        start: () => {
          resolve(take(waiter));
          leave();
        },
        fail: (error) => {
          leave();
          reject(error);
          // A smaller reservation behind this one may fit.
          this.#schedule();
        },
      };
      const onAbort = (): void => waiter.fail(signal?.reason as Error);
      const cancelTimer = timeoutMs === undefined ? null : this.#env.after(timeoutMs, () => waiter.fail(this.late()));
      signal?.addEventListener('abort', onAbort);
      queue.add(waiter);
      this.#schedule();
    });
  }

  /** Returns the error of a call that has waited for the budget until its deadline. */
  late(): KvorumError {
    const cause =
      this.hasStreamRoom && this.#reservedBytes === 0 ? 'other large requests' : 'memory that other answers take';
    const message = `the call has waited for ${cause} until its time-out; retry later`;
    return new KvorumError('ERR_OVERLOADED', message, { details: { hasWaited: true } });
  }

  #schedule(): void {
    if (this.#isScheduled || this.#closed !== null) return;
    this.#isScheduled = true;
    this.#env.endOfTurn(() => this.#step(this.#env.now() + SLICE_MS, 0, 0));
  }

  /** Starts one waiter, and continues when its step has run. */
  #step(until: number, steps: number, bytes: number): void {
    const waiter = this.#next();
    const isSpent = steps === MAX_STEPS_A_TURN || bytes >= MAX_BYTES_A_TURN || this.#env.now() >= until;
    if (waiter === undefined || (steps > 0 && isSpent)) {
      this.#isScheduled = false;
      if (waiter === undefined) this.#poll();
      else this.#schedule();
      return;
    }
    waiter.start();
    this.#nextQueue++;
    // From a microtask, `soon` runs after all others: so the time of the whole step is measured.
    void Promise.resolve().then(() => this.#env.soon(() => this.#step(until, steps + 1, bytes + waiter.bytes)));
  }

  /** Returns the first waiter that may start. The queues take turns. */
  #next(): Waiter | undefined {
    for (let tried = 0; tried < this.#queues.length; tried++, this.#nextQueue++) {
      this.#nextQueue %= this.#queues.length;
      const queue = this.#queues[this.#nextQueue]!;
      const [first] = queue;
      if (first === undefined) continue;
      if (queue === this.#forReservation) {
        const waiter = this.#nextReservation(first);
        if (waiter !== undefined) return waiter;
      } else if (queue !== this.#forRoom || this.hasStreamRoom) return first;
    }
    return undefined;
  }

  #nextReservation(oldest: Waiter): Waiter | undefined {
    if (this.#isDue(oldest)) return oldest;
    this.#blocked ??= { waiter: oldest, laterBytes: 0 };
    const { capacity, usedBytes } = this;
    const freeBytes = Math.min(capacity - usedBytes, PASSING_RESERVATIONS * capacity - this.#passingBytes);
    for (const waiter of this.#forReservation) if (waiter.bytes <= freeBytes) return waiter;
    return undefined;
  }

  /** `left`: part of the capacity that the work must leave to others. */
  #hasRoom(left: number): boolean {
    const { capacity, usedBytes } = this;
    if (usedBytes >= (1 - left) * capacity) return false;
    if (this.#blocked === null) return true;
    // Passing answers may also use the reservable bytes that the waiting reservation does not need.
    const unneededBytes = Math.max(0, RESERVABLE * capacity - this.#blocked.waiter.bytes);
    const passedBytes = Math.min(this.#blocked.laterBytes, this.#unreservedBytes - unneededBytes);
    return passedBytes < (PASSING_ANSWERS - left) * capacity;
  }

  /** True for the oldest reservation, if it fits. */
  #isDue(waiter: Waiter): boolean {
    const [oldest] = this.#forReservation;
    if (waiter !== oldest) return false;
    const { bytes } = waiter;
    const { capacity, usedBytes } = this;
    const reservable = RESERVABLE * capacity;
    if (this.#reservedBytes > 0 && this.#reservedBytes + bytes > reservable) return false;
    return usedBytes + Math.min(bytes, reservable) <= capacity;
  }

  /** Gauges fall without a notice, so they are read again while a step waits for memory. */
  #poll(): void {
    if (this.waiting === 0 || this.#cancelPoll !== null) return;
    this.#cancelPoll = this.#env.after(SLICE_MS, () => {
      this.#cancelPoll = null;
      this.#schedule();
    });
  }
}
