/**
 * CallClasses sorts the open calls of a connection, at both of its ends. Each class has the limit
 * of calls for itself. So calls that wait for a lock leave room for the others, and no load keeps a
 * client from renewing or releasing what it holds.
 */
import { GROUP_CALLS, type CallSpec } from '../../api/call-table.ts';
import { METHOD } from './protocol.ts';

/**
 * `stream`: the call opens a stream, and the limit of streams holds for it. `part`: it reads events
 * of a stream that was admitted, and a refusal would end that stream.
 */
export type CallClass = 'ordinary' | 'priority' | 'waiting' | 'stream' | 'part';

const CLASSES: ReadonlyMap<unknown, CallClass> = new Map([
  [METHOD.watch, 'stream'],
  [METHOD.watchPart, 'part'],
  ...Object.values(GROUP_CALLS)
    .flatMap((calls) => Object.values(calls) as CallSpec[])
    .map((spec): [number, CallClass] => [spec.number, classOfSpec(spec)]),
]);

function classOfSpec({ isPriority, kind }: CallSpec): CallClass {
  if (isPriority === true) return 'priority';
  if (kind === undefined) return 'ordinary';
  return kind === 'waits' ? 'waiting' : 'stream';
}

export function classOf(method: unknown): CallClass {
  return CLASSES.get(method) ?? 'ordinary';
}

export class CallClasses {
  /** Most calls are ordinary, and are not listed. */
  readonly #classes = new Map<number, Exclude<CallClass, 'ordinary'>>();
  readonly #counts = { priority: 0, waiting: 0, stream: 0, part: 0 };

  /** Returns the number of open calls of a class. `total`: those of all classes. */
  count(callClass: CallClass, total: number): number {
    return callClass === 'ordinary' ? total - this.#classes.size : this.#counts[callClass];
  }

  isPriority(id: number): boolean {
    return this.#classes.get(id) === 'priority';
  }

  add(id: number, callClass: CallClass): void {
    if (callClass === 'ordinary') return;
    this.#classes.set(id, callClass);
    this.#counts[callClass]++;
  }

  delete(id: number): void {
    const callClass = this.#classes.get(id);
    if (callClass === undefined) return;
    this.#classes.delete(id);
    this.#counts[callClass]--;
  }
}
