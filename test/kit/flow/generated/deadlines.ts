/** Deadlines finds the waits and sleeps of one run that end later than they should. */
import type { KitEnvironment } from '../../../../src/kit/index.ts';

/** A wait counts from the time at which the function asks for it, unless it has a date. */
export type Limit = { readonly ms: number } | { readonly date: number };

export type Watch = <T>(id: string, limit: Limit, wait: T | Promise<T>) => Promise<T>;

/** The process that calls the function. */
export interface Host {
  readonly environment: KitEnvironment;
}

export class Deadlines {
  /** Wait → its latest end, if the newest call of the function has begun it. */
  #open = new Map<string, number>();
  /** Wait → its latest end when all was quiet for the first time. No fault may postpone that. */
  readonly #fixed = new Map<string, number>();
  readonly #ended = new Set<string>();

  /** The function is called anew, or has thrown. An earlier call may go on, but ends no wait. */
  renew({ environment }: Host): Watch {
    const open = new Map<string, number>();
    this.#open = open;
    return async (id, limit, wait) => {
      const now = environment.wallNow();
      const due = 'date' in limit ? Math.max(now, limit.date) : now + limit.ms;
      open.set(id, due);
      const result = await wait;
      this.#ended.add(id);
      return result;
    };
  }

  /** All is quiet, after work that began at `since`. Returns the waits due by then, once. */
  overdue(since: number): string[] {
    const open = [...this.#open].filter(([id]) => !this.#ended.has(id));
    for (const [id, due] of open) if (!this.#fixed.has(id)) this.#fixed.set(id, due);
    const late = open.flatMap(([id]) => (this.#fixed.get(id)! < since ? id : []));
    for (const id of late) this.#ended.add(id);
    return late;
  }
}
