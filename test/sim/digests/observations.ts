/**
 * Observes all that simulated code does to its environment: timers, requests to the cluster,
 * statements of the database, counters and warnings.
 *
 * Stored races depend on the order of microtasks (ADR 0042), and an additional `await` changes that
 * order only in rare runs. So each observation includes the number of promise callbacks since the
 * last observation or event of the simulation. Such an `await` then shows in every run that passes
 * it.
 */
import { createHash } from 'node:crypto';
import { StatementSync } from 'node:sqlite';
import { promiseHooks } from 'node:v8';

import { Counter } from 'prom-client';

import { EventQueue } from '../../../src/testing/event-queue.ts';
import { Random } from '../../../src/testing/random.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';

/** Tests may replace the global function by that of a fake clock. */
const nextTick = process.nextTick.bind(process);

export type Note = (line: string) => void;

/** Hash of the observations since the last `take`. */
export class Digest {
  #hash = createHash('sha1');

  add(line: string): void {
    this.#hash.update(line);
  }

  take(): string {
    const value = this.#hash.digest('hex');
    this.#hash = createHash('sha1');
    return value;
  }
}

/** Replaces methods for the rest of the process. Returns a function for further observations. */
export function observe(write: Note): Note {
  let [now, callbacks, isCounting] = [0, 0, false];
  // Only until no microtask is left: later callbacks may be those of Vitest, which come in real
  // time.
  const count = (): void => {
    if (!isCounting) nextTick(() => (isCounting = false));
    isCounting = true;
  };
  const note: Note = (line) => {
    write(`${now} ms, ${callbacks} callbacks: ${line}`);
    callbacks = 0;
    count();
  };
  // An operator's request takes its id from the real environment.
  const random = new Random(1);
  Math.random = () => random.float();
  promiseHooks.onBefore(() => void (isCounting && callbacks++));
  before(EventQueue.prototype, 'step', (queue) => {
    [now, callbacks] = [queue.nextAt, 0];
    count();
  });
  before(EventQueue.prototype, 'after', (_, [delayMs]) => note(`timer ${String(delayMs)}`));
  for (const name of methodsOf(SimTransport.prototype))
    before(SimTransport.prototype, name, ({ endpoint }, args) => note(`${endpoint} ${name} ${textOf(args)}`));
  for (const name of ['all', 'get', 'run'])
    before(StatementSync.prototype, name, ({ sourceSQL }, values) => note(`${sourceSQL} ${textOf(values)}`));
  before(Counter.prototype, 'inc', (counter, args) => note(`${String(Reflect.get(counter, 'name'))} ${textOf(args)}`));
  before(process, 'emitWarning', (_, [warning]) => note(`warning ${String(warning)}`));
  return note;
}

function before<T extends object>(prototype: T, name: string, task: (self: T, args: unknown[]) => unknown): void {
  const method = Reflect.get(prototype, name) as (...args: unknown[]) => unknown;
  Reflect.set(prototype, name, function (this: T, ...args: unknown[]): unknown {
    task(this, args);
    return method.apply(this, args);
  });
}

function methodsOf(prototype: object): Set<string> {
  if (prototype === Object.prototype) return new Set();
  const own = Object.entries(Object.getOwnPropertyDescriptors(prototype))
    .filter(([name, { value }]) => name !== 'constructor' && typeof value === 'function')
    .map(([name]) => name);
  return new Set([...own, ...methodsOf(Object.getPrototypeOf(prototype) as object)]);
}

/** Shows data. An instance of a class, such as a signal, has no data that is sent. */
function textOf(values: unknown): string {
  return JSON.stringify(values, function (this: Record<string, unknown>, key, value: unknown) {
    const given = this[key];
    if (given instanceof Uint8Array) return Buffer.from(given).toString('latin1');
    if (typeof given === 'bigint') return String(given);
    const isInstance =
      typeof given === 'object' && given !== null && !Array.isArray(given) && given.constructor !== Object;
    return isInstance ? null : value;
  });
}
