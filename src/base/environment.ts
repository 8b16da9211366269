/** Clock, timers and random numbers of client and kit. Tests and the simulator have their own. */

export interface ClientEnvironment {
  /** Returns monotonic milliseconds. */
  now(): number;
  /**
   * Like `now`, but also advances while the machine sleeps, as the leases of the cluster do.
   * Default: `now`.
   */
  leaseNow?(): number;
  /** Returns milliseconds since 1970. Absent: service instances are registered without a time. */
  wallNow?(): number;
  /** @internal Like `now`, but fake timers do not move it. Default: `now`. */
  realNow?(): number;
  /** @internal `setTimeout` that fake timers neither hold nor drop. Default: `after`. */
  realTimeout?(task: () => void, delayMs: number): unknown;
  /** @internal Default of the option `owner`. */
  readonly owner?: unknown;
  /** Returns a uniform random number in [0, 1). */
  random(): number;
  /**
   * Runs `task` once after `delayMs`, unless the returned function is called before. A `background`
   * task does not keep the process alive.
   */
  after(delayMs: number, task: () => void, background?: boolean): () => void;
}

/** Longest delay of setTimeout, which treats a longer one as 1 ms. */
export const MAX_DELAY_MS = 2 ** 31 - 1;

/** Limits a delay to those of setTimeout. Node.js warns of the negative time to a past deadline. */
export function timerDelay(delayMs: number): number {
  return Math.max(0, Math.min(delayMs, MAX_DELAY_MS));
}

/**
 * Adds the time asleep to a monotonic clock, which stands still meanwhile on Linux. It detects
 * sleep when the wall clock advances by more than the monotonic clock between two calls. A wall
 * clock that is set forward looks the same: leases then end early, never late.
 */
export function sleepAwareClock(monotonic: () => number, wall: () => number): () => number {
  // Largest difference of the clocks that is compatible with the last call.
  let lead = Infinity;
  let sleptMs = 0;
  return () => {
    // The process may be paused between the readings, and the wall clock counts whole milliseconds.
    const before = monotonic();
    const time = wall();
    const after = monotonic();
    sleptMs += Math.max(0, time - after - lead);
    lead = time + 1 - before;
    return after + sleptMs;
  };
}

/** Returns host and process id, or undefined if the runtime has none or does not tell them. */
function processOwner(): unknown {
  try {
    const { process, Deno } = globalThis as OwnerGlobals;
    // Deno would ask its user for the permission.
    if (Deno?.permissions.querySync({ name: 'sys', kind: 'hostname' }).state === 'prompt') return undefined;
    return process && { host: process.getBuiltinModule('node:os').hostname(), pid: process.pid };
  } catch {
    return undefined;
  }
}

interface OwnerGlobals {
  readonly process?: { readonly pid: number; getBuiltinModule(name: 'node:os'): { hostname(): string } };
  readonly Deno?: { readonly permissions: { querySync(permission: object): { readonly state: string } } };
}

interface TimerGlobals {
  readonly process?: { getBuiltinModule?(name: 'node:timers'): Pick<typeof globalThis, 'setTimeout'> | undefined };
}

export const REAL_ENVIRONMENT: ClientEnvironment = {
  owner: processOwner(),
  realNow: performance.now.bind(performance),
  // Jest may have faked the global function before this import.
  realTimeout: (
    (globalThis as TimerGlobals).process?.getBuiltinModule?.('node:timers') ?? { setTimeout }
  ).setTimeout.bind(globalThis),
  now: () => performance.now(),
  leaseNow: sleepAwareClock(
    () => performance.now(),
    () => Date.now(),
  ),
  wallNow: () => Date.now(),
  random: () => Math.random(),
  after: (delayMs, task, background = false) => {
    const timer: unknown = setTimeout(task, timerDelay(delayMs));
    if (background && canUnref(timer)) timer.unref();
    return () => clearTimeout(timer as ReturnType<typeof setTimeout>);
  },
};

/**
 * Timers are objects with `unref` in Node.js, Bun and newer versions of Deno; in a browser they are
 * numbers.
 */
function canUnref(timer: unknown): timer is { unref(): void } {
  return typeof timer === 'object' && timer !== null && 'unref' in timer && typeof timer.unref === 'function';
}

/** Returns the time of the lease clock, which includes the time asleep. */
export function leaseNow(environment: ClientEnvironment): number {
  return environment.leaseNow?.() ?? environment.now();
}

/** Resolves after `delayMs`. Rejects with the reason of the signal if it aborts before. */
export function sleep(environment: ClientEnvironment, delayMs: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted === true) {
      reject(reasonOf(signal));
      return;
    }
    const onAbort = (): void => {
      cancel();
      reject(reasonOf(signal!));
    };
    const cancel = environment.after(delayMs, () => {
      signal?.removeEventListener('abort', onAbort);
      resolve();
    });
    signal?.addEventListener('abort', onAbort, { once: true });
  });
}

/** Resolves after `delayMs`, or when the signal aborts. */
export function pause(environment: ClientEnvironment, delayMs: number, signal: AbortSignal): Promise<void> {
  return sleep(environment, delayMs, signal).catch(() => undefined);
}

/** Resolves when the promise settles, or after `timeoutMs`. */
export async function within(
  environment: ClientEnvironment,
  timeoutMs: number,
  promise: Promise<unknown>,
): Promise<void> {
  const { promise: settled, resolve } = Promise.withResolvers<void>();
  const cancel = environment.after(timeoutMs, resolve);
  promise.then(
    () => resolve(),
    () => resolve(),
  );
  await settled;
  cancel();
}

/**
 * Returns the reason of an aborted signal. It belongs to the caller, so it is passed on unchanged.
 */
export function reasonOf(signal: AbortSignal): Error {
  return signal.reason as Error;
}
