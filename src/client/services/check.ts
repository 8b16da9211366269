/**
 * Health checks, run by the process that registered the instance. So no other process has to reach
 * the instance, and the cluster stores only changes of its status.
 */
import { durationMs, type Duration } from '../../base/duration-option.ts';
import type { ClientEnvironment } from '../../base/environment.ts';
import { invalidOption } from '../../errors.ts';
import type { InstanceStatus } from './instance.ts';
import { probeTcp } from './tcp-probe.ts';

/**
 * Probes an instance. Resolves if it is healthy. Rejects otherwise; the error becomes the note of
 * the status. Gives up when `signal` aborts.
 */
export interface Checker {
  http(url: string, signal: AbortSignal): Promise<void>;
  /** `address`: HOST:PORT. */
  tcp(address: string, signal: AbortSignal): Promise<void>;
}

/** How often a health check runs, and when its failures make the instance critical. */
export interface CheckTiming {
  /** Time from the end of one check to the next, at least 100 ms. Default '5s'. */
  readonly interval?: Duration | undefined;
  /** Time limit of one check. Default '2s'. */
  readonly timeout?: Duration | undefined;
  /**
   * Number of failures in a row after which the instance becomes critical. One success makes it
   * passing. Default 3.
   */
  readonly failures?: number | undefined;
}

/**
 * - `http`: a GET request to this URL, or to this path at the address of the instance, returns a
 *   status from 200 to 299.
 * - `tcp`: a connection to HOST:PORT succeeds; `true` means the address of the instance. Node.js,
 *   Bun and Deno only.
 * - `run`: the promise of your function resolves.
 * - `ttl`: `report` is called at least this often. The instance is critical before the first
 *   report.
 */
export type HealthCheck =
  | ({ readonly http: string } & CheckTiming)
  | ({ readonly tcp: true | string } & CheckTiming)
  | ({ readonly run: (signal: AbortSignal) => Promise<unknown> } & CheckTiming)
  | { readonly ttl: Duration };

/** Result of a health check. */
export interface CheckResult {
  readonly status: InstanceStatus;
  readonly note: string | null;
}

export const FETCH_CHECKER: Checker = {
  async http(url, signal) {
    const response = await fetch(url, { signal, redirect: 'follow' });
    await response.body?.cancel();
    if (!response.ok) throw new Error(`${url} answered ${response.status}`);
  },
  tcp: probeTcp,
};

const MIN_INTERVAL_MS = 100;
const MAX_FAILURES = 1000;

export interface RunningCheck {
  /** Notes a call of `report`. */
  reported(): void;
  stop(): void;
}

/**
 * Starts a health check. Calls `found` at once with the initial status, and then with each change.
 * Throws ERR_INVALID_ARGUMENT (`details.option`).
 */
export function startCheck(
  environment: ClientEnvironment,
  check: HealthCheck | undefined,
  address: string,
  checker: Checker,
  found: (finding: CheckResult) => void,
): RunningCheck {
  if (check === undefined) return { reported: () => undefined, stop: () => undefined };
  if ('ttl' in check) return new ReportCheck(environment, durationMs('check.ttl', check.ttl), found);
  const probe = probeOf(check, address, checker);
  return new ProbeCheck(environment, probe, check, found);
}

type Probe = (signal: AbortSignal) => Promise<unknown>;

function probeOf(check: Exclude<HealthCheck, { readonly ttl: Duration }>, address: string, checker: Checker): Probe {
  if ('run' in check) return check.run;
  if ('tcp' in check) {
    const at = check.tcp === true ? address : check.tcp;
    if (!/:\d{1,5}$/u.test(at)) throw invalidOption('check.tcp', `must be HOST:PORT, not ${JSON.stringify(at)}`);
    return (signal) => checker.tcp(at, signal);
  }
  const url = urlOf(check.http, address);
  return (signal) => checker.http(url, signal);
}

function urlOf(http: string, address: string): string {
  const base = /^https?:\/\//u.test(address) ? address : `http://${address}`;
  try {
    const { href, protocol } = new URL(http, address === '' ? undefined : base);
    if (protocol === 'http:' || protocol === 'https:') return href;
  } catch {
    // `new URL` throws only a TypeError, for invalid text.
  }
  throw invalidOption('check.http', `must be a URL, or a path at the address ${JSON.stringify(address)}`);
}

/** Probes the instance periodically. */
class ProbeCheck implements RunningCheck {
  readonly #environment: ClientEnvironment;
  readonly #probe: Probe;
  readonly #found: (finding: CheckResult) => void;
  readonly #intervalMs: number;
  readonly #timeoutMs: number;
  readonly #failures: number;
  /** Number of failures in a row. */
  #failed = 0;
  #passing = false;
  #stopped = false;
  #cancel: () => void = () => undefined;

  constructor(
    environment: ClientEnvironment,
    probe: Probe,
    { interval = '5s', timeout = '2s', failures = 3 }: CheckTiming,
    found: (finding: CheckResult) => void,
  ) {
    this.#environment = environment;
    this.#probe = probe;
    this.#found = found;
    this.#intervalMs = durationMs('check.interval', interval);
    this.#timeoutMs = durationMs('check.timeout', timeout);
    this.#failures = failures;
    if (this.#intervalMs < MIN_INTERVAL_MS)
      throw invalidOption('check.interval', `must be at least ${MIN_INTERVAL_MS} ms`);
    if (this.#timeoutMs < 1) throw invalidOption('check.timeout', 'must be at least 1 ms');
    if (!Number.isInteger(failures) || failures < 1 || failures > MAX_FAILURES) {
      throw invalidOption('check.failures', `must be a whole number from 1 to ${MAX_FAILURES}`);
    }
    found({ status: 'critical', note: 'not checked yet' });
    this.#after(0);
  }

  reported(): void {
    // The probe alone decides.
  }

  stop(): void {
    this.#stopped = true;
    this.#cancel();
  }

  #after(delayMs: number): void {
    this.#cancel = this.#environment.after(delayMs, () => this.#ask(), true);
  }

  #ask(): void {
    const controller = new AbortController();
    let over = false;
    const done = (note: string | null): void => {
      if (over || this.#stopped) return;
      over = true;
      cancelTimeout();
      this.#take(note);
      // The random part separates the checks of instances that were started together.
      this.#after(this.#intervalMs * (0.9 + 0.2 * this.#environment.random()));
    };
    const cancelTimeout = this.#environment.after(
      this.#timeoutMs,
      () => {
        done(`no answer within ${this.#timeoutMs} ms`);
        controller.abort();
      },
      true,
    );
    this.#cancel = () => {
      cancelTimeout();
      controller.abort();
    };
    Promise.resolve()
      .then(() => this.#probe(controller.signal))
      .then(
        () => done(null),
        (error: unknown) => done(error instanceof Error ? messageWithCause(error) : String(error)),
      );
  }

  /** Processes a result: the error text, or null for a success. */
  #take(note: string | null): void {
    if (note === null) {
      this.#failed = 0;
      if (!this.#passing) this.#found({ status: 'passing', note: null });
      this.#passing = true;
      return;
    }
    this.#failed++;
    if (this.#failed !== this.#failures) return;
    this.#passing = false;
    this.#found({ status: 'critical', note });
  }
}

/** Expects periodic reports of the instance. */
class ReportCheck implements RunningCheck {
  readonly #environment: ClientEnvironment;
  readonly #ttlMs: number;
  readonly #found: (finding: CheckResult) => void;
  #cancel: () => void = () => undefined;

  constructor(environment: ClientEnvironment, ttlMs: number, found: (finding: CheckResult) => void) {
    if (ttlMs < MIN_INTERVAL_MS) throw invalidOption('check.ttl', `must be at least ${MIN_INTERVAL_MS} ms`);
    this.#environment = environment;
    this.#ttlMs = ttlMs;
    this.#found = found;
    found({ status: 'critical', note: 'no report yet' });
  }

  reported(): void {
    this.#cancel();
    this.#found({ status: 'passing', note: null });
    this.#cancel = this.#environment.after(
      this.#ttlMs,
      () => this.#found({ status: 'critical', note: `no report within ${this.#ttlMs} ms` }),
      true,
    );
  }

  stop(): void {
    this.#cancel();
  }
}

/** Adds the cause to a message, since `fetch failed` alone says little. */
function messageWithCause({ message, cause }: Error): string {
  return cause instanceof Error && cause.message !== '' ? `${message}: ${cause.message}` : message;
}
