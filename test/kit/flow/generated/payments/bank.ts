/** Bank is all providers of a world of payments. It keeps the books by which runs are judged. */
import { HOUR_MS } from './payment-plan.ts';
import type { Call, Children, OrderCase, Payment } from './payment-plan.ts';

/** One call of the function of a step or undo. Times are milliseconds since 1970. */
export interface Attempt {
  readonly till: Till;
  readonly isReleased: boolean;
  readonly beganAt: number;
  endedAt: number;
}

export interface Request {
  readonly attempt: Attempt;
  readonly key: string | null;
  readonly at: number;
}

/** Status of a response, or the code of a failed connection. */
export type Reply = number | 'ECONNRESET' | 'ECONNREFUSED';

/** Receives the charges of one step, or its refunds. */
export class Till {
  readonly label: string;
  readonly call: Call;
  /** Null if each request is declined. Otherwise tells whether there is something to book. */
  readonly mayBook: (() => boolean) | null;
  readonly requests: Request[] = [];
  readonly bookings: Request[] = [];
  /** A provider that is called without a key knows a repetition by its order. */
  readonly keys = new Map<string | null, { readonly at: number; isRunning: boolean }>();
  /** Requests that may still be booked. */
  pending = 0;
  /** Attempts that an operator has asked for. */
  retries = 0;

  constructor(label: string, call: Call, mayBook: Till['mayBook']) {
    this.label = label;
    this.call = call;
    this.mayBook = mayBook;
  }
}

/** A payment, or a child with an undo. */
export interface Account {
  readonly node: Payment | Children;
  readonly charges: Till | null;
  readonly refunds: Till | null;
  /** Results and errors that the flow has got. */
  readonly results: Set<unknown>;
  readonly errors: Set<string>;
}

/** One life of a run: a restart begins the next. */
export interface RunBooks {
  readonly order: OrderCase;
  readonly id: string;
  readonly life: number;
  /** `step`: name of the call in the description of the parent. */
  readonly parent: { readonly run: RunBooks; readonly node: Children; readonly step: string } | null;
  readonly children: RunBooks[];
  /** By the name of the step, or the id of the child. */
  readonly accounts: Map<string, Account>;
  /** Steps whose undos an operator has waived. */
  readonly waived: Set<string>;
  /** Steps whose missing refunds an operator has made. */
  readonly madeByHand: Set<string>;
  /** An operator has cancelled this very run, and not its parent. */
  isCancelledByHand: boolean;
  /** Time at which an operator has released the undos. */
  releasedAt: number;
}

export interface BankClock {
  now(): number;
  random(): number;
  /** Unlike a timer of a process, this one survives a crash. */
  after(ms: number, task: () => void): unknown;
}

/** Longer than the time limit of `httpClient`. */
const SLOW_MS = 12_000;
const STATUSES = { '503': 503, '429': 429, 'expired token': 401, unreachable: 'ECONNREFUSED' } as const;

export class Bank {
  isDown = false;
  readonly #clock: BankClock;
  readonly #log: (line: string) => void;

  constructor(clock: BankClock, log: (line: string) => void) {
    this.#clock = clock;
    this.#log = log;
  }

  receive(attempt: Attempt, key: string | null, respond: (reply: Reply) => void): void {
    const { till } = attempt;
    const clock = this.#clock;
    const request = { attempt, key, at: clock.now() };
    const planned = till.call.mishaps[till.requests.length];
    const mishap = this.isDown ? (clock.random() < 0.5 ? '503' : 'unreachable') : planned;
    till.requests.push(request);
    till.pending++;
    this.#log(`${till.label} is requested with ${key} (${mishap ?? 'no mishap'})`);
    const end = (reply: Reply): void => {
      till.pending--;
      this.#log(`${till.label} responds with ${reply}`);
      respond(reply);
    };
    clock.after(mishap === 'delayed' ? SLOW_MS : 20 * clock.random(), () => {
      if (mishap !== undefined && mishap in STATUSES) return end(STATUSES[mishap as keyof typeof STATUSES]);
      this.#execute(request, mishap === 'slow' ? SLOW_MS : 100 * clock.random(), (status) =>
        end(mishap === 'broken' ? 'ECONNRESET' : mishap === '500' ? 500 : status),
      );
    });
  }

  #execute(request: Request, ms: number, respond: (status: number) => void): void {
    const { till } = request.attempt;
    const { call, keys, mayBook } = till;
    const now = this.#clock.now();
    if (mayBook === null) return respond(402);
    const known = keys.get(request.key);
    if (known !== undefined && now < known.at + call.memoryHours * HOUR_MS)
      return respond(known.isRunning ? call.concurrent : call.duplicate);
    const entry = { at: now, isRunning: true };
    keys.set(request.key, entry);
    this.#clock.after(ms, () => {
      entry.isRunning = false;
      if (mayBook()) {
        till.bookings.push(request);
        this.#log(`${till.label} is booked`);
      }
      respond(200);
    });
  }
}

export function receiptOf(name: string): string {
  return `receipt of ${name}`;
}
