/**
 * Faults of a service's client that show whether the kit's local reads are safe: old local reads,
 * late or lost watch events, slow lists, and commits without a response. Clients from `with` have
 * the same faults.
 */
import type { Client, ListOptions, ReadOptions } from '../../../src/client/index.ts';
import { KvorumError } from '../../../src/errors.ts';

type Method = (...args: never[]) => unknown;

/** Position of the options among the arguments of each read. */
const READS = { get: 1, list: 0, keys: 0 } as const;
const MAX_REPETITIONS = 10;

function replace<M extends Method>(target: object, name: string, make: (original: M) => M): void {
  Reflect.set(target, name, make((Reflect.get(target, name) as Method).bind(target) as M));
}

/** Calls `change` for the clients that `with` returns. */
function onDerived(client: Client, change: (derived: Client, codec: never) => void): void {
  replace<(codec: never) => Client>(client, 'with', (original) => (codec) => {
    const derived = original(codec);
    change(derived, codec);
    return derived;
  });
}

/**
 * Sends the local reads to another client, which has made no write. So only the revision that the
 * kit passes protects them. `oldest` is the member that lags as far as that revision allows.
 */
export function divertLocalReads(client: Client, reader: Client | 'oldest'): void {
  const repetitions = new Map<string, number>();
  for (const [name, at] of Object.entries(READS)) {
    replace<(...args: unknown[]) => Promise<unknown>>(client, name, (original) => (...args) => {
      const { minRevision, ...options } = (args[at] ?? {}) as ReadOptions;
      if (minRevision === undefined) return original(...args);
      // No virtual time passes in a loop of reads, so the member would never catch up.
      const request = JSON.stringify(args);
      repetitions.set(request, (repetitions.get(request) ?? 0) + 1);
      if (repetitions.get(request)! > MAX_REPETITIONS) return original(...args.with(at, options));
      if (reader !== 'oldest') return (Reflect.get(reader, name) as typeof original).apply(reader, args);
      return original(...args.with(at, { ...options, revision: Math.max(1, minRevision) })).catch((error: unknown) => {
        if (!KvorumError.is(error, 'ERR_COMPACTED')) throw error;
        return original(...args.with(at, options));
      });
    });
  }
  onDerived(client, (derived, codec) =>
    divertLocalReads(derived, reader === 'oldest' ? reader : reader.with<string, string>(codec)),
  );
}

/** Delays each batch of watch events, and keeps their order. The delays do not add up. */
export function delayEvents(
  client: Client,
  clock: { now(): number; after(ms: number, task: () => void): unknown },
  delayMs: () => number,
): void {
  replace<(options: never) => AsyncIterable<unknown>>(client, 'watch', (original) => (options) => {
    const watch = original(options);
    replace<() => AsyncIterator<unknown>>(
      watch,
      Symbol.asyncIterator as never,
      (iterate) =>
        async function* late() {
          const batches = iterate();
          interface Arrival {
            readonly result: IteratorResult<unknown>;
            readonly due: number;
            readonly next: Promise<Arrival> | null;
          }
          const readAhead = (): Promise<Arrival> => {
            const arrival = batches.next().then((result) => ({
              result,
              due: clock.now() + delayMs(),
              next: result.done === true ? null : readAhead(),
            }));
            // The loop throws the error in its turn.
            arrival.catch(() => undefined);
            return arrival;
          };
          try {
            for (let { result, due, next } = await readAhead(); next !== null; { result, due, next } = await next) {
              const waitMs = due - clock.now();
              if (waitMs > 0) await new Promise<void>((resolve) => void clock.after(waitMs, resolve));
              yield result.value;
            }
          } finally {
            await batches.return?.();
          }
        },
    );
    return watch;
  });
  onDerived(client, (derived) => delayEvents(derived, clock, delayMs));
}

/** Lets a watch fail in place of a batch with events, if `isLost` returns true. */
export function loseEvents(client: Client, isLost: () => boolean): void {
  type Batches = AsyncIterable<{ readonly events: readonly unknown[] }>;
  replace<(options: never) => Batches>(client, 'watch', (original) => (options) => {
    const watch = original(options);
    replace<Batches[typeof Symbol.asyncIterator]>(
      watch,
      Symbol.asyncIterator as never,
      (iterate) =>
        async function* lossy() {
          for await (const batch of { [Symbol.asyncIterator]: iterate }) {
            if (batch.events.length > 0 && isLost()) throw new KvorumError('ERR_UNAVAILABLE', 'the watch has failed');
            yield batch;
          }
        },
    );
    return watch;
  });
  onDerived(client, (derived) => loseEvents(derived, isLost));
}

/** Holds the response to a list back until the promise that `until` returns has resolved. */
export function holdLists(client: Client, until: (options: ListOptions) => Promise<void> | undefined): void {
  replace<(options: ListOptions) => Promise<unknown>>(client, 'list', (original) => async (options) => {
    const page = await original(options);
    await until(options);
    return page;
  });
  onDerived(client, (derived) => holdLists(derived, until));
}

/** Lets a commit reject after it has taken effect, if `isLost` returns true. */
export function loseResponses(client: Client, isLost: () => boolean): void {
  replace<(...args: unknown[]) => Promise<unknown>>(client, 'txn', (original) => async (...args) => {
    const response = await original(...args);
    if (isLost()) throw new KvorumError('ERR_TIMEOUT', 'the response was lost', { outcome: 'unknown' });
    return response;
  });
  onDerived(client, (derived) => loseResponses(derived, isLost));
}
