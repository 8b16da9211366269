/** A model of `service.runs`: an array that is filtered and sorted, and random filters for it. */
import { assert } from 'vitest';

import type { SeededRun } from '../../../../bench/stored-runs.ts';
import type { RunsOptions, RunsPage, RunState, RunSummary } from '../../../../src/kit/index.ts';

export type ModelRun = Pick<RunSummary, 'flow' | 'id' | 'state' | 'startedAt'> & Pick<SeededRun, 'tags'>;

/** Their order differs between bytes, escaped text and the collations of databases. */
export const FLOWS = ['pay', 'pay-out', 'Pay/é'];
const ID_PREFIXES = ['a', 'a-', 'a/', 'A', '%_', '😀'];
const SELLERS = ['1', '10', 'a=b/c', ''];
const STATES: readonly RunState[] = ['waiting', 'held', 'finished', 'failed', 'cancelled'];

export class ListModel {
  /** The present state of each run. */
  readonly runs = new Map<string, ModelRun>();
  readonly #random: () => number;

  constructor(random: () => number) {
    this.#random = random;
  }

  pick<T>(items: readonly T[]): T {
    return items[Math.floor(this.#random() * items.length)]!;
  }

  newName(): { readonly flow: string; readonly id: string } {
    return { flow: this.pick(FLOWS), id: `${this.pick(ID_PREFIXES)}${this.runs.size}` };
  }

  newTags(): Record<string, string> {
    return {
      ...this.#sometimes(0.8, { seller: this.pick(SELLERS) }),
      ...this.#sometimes(0.4, { plan: this.pick(['pro', 'free']) }),
    };
  }

  set(run: ModelRun): void {
    this.runs.set(JSON.stringify([run.flow, run.id]), run);
  }

  /** Compares all pages of random filters with the model. */
  async compare(list: (options: RunsOptions) => Promise<RunsPage>, filters: number): Promise<void> {
    for (let i = 0; i < filters; i++) {
      const options = this.#newOptions();
      const wanted = this.#matching(options).map(shown);
      const pages: string[][] = [];
      let cursor: string | null = null;
      do {
        const page = await list({ ...options, cursor });
        pages.push(page.runs.map(shown));
        cursor = page.nextCursor;
      } while (cursor !== null && pages.length <= wanted.length);
      const count = Math.ceil(wanted.length / options.limit) || 1;
      const expected = Array.from({ length: count }, (_, at) =>
        wanted.slice(at * options.limit, (at + 1) * options.limit),
      );
      assert.deepEqual(pages, expected, JSON.stringify(options));
    }
  }

  #newOptions(): RunsOptions & { readonly limit: number } {
    const time = (): number => this.pick([...this.runs.values()]).startedAt!;
    return {
      limit: this.pick([1, 2, 3, 7, 50]),
      ...this.#sometimes(0.3, { flow: { name: this.pick(FLOWS) } }),
      ...this.#sometimes(0.5, { state: this.pick(STATES) }),
      ...this.#sometimes(0.5, { tags: this.newTags() }),
      ...this.#sometimes(0.2, { idPrefix: this.pick(ID_PREFIXES) }),
      ...this.#sometimes(0.2, { since: time() }),
      ...this.#sometimes(0.2, { until: new Date(time()) }),
    };
  }

  #matching({ flow, state, tags = {}, idPrefix = '', since = 0, until = Infinity }: RunsOptions): ModelRun[] {
    const name = typeof flow === 'object' ? flow.name : flow;
    const nameOf = (run: ModelRun): string => `${encodeURIComponent(run.flow)}/${encodeURIComponent(run.id)}`;
    return [...this.runs.values()]
      .filter((run) => (name === undefined || run.flow === name) && (state === undefined || run.state === state))
      .filter((run) => run.id.startsWith(idPrefix) && run.startedAt! >= Number(since) && run.startedAt! < Number(until))
      .filter((run) => Object.keys(tags).every((name) => run.tags?.[name] === tags[name]))
      .toSorted((a, b) => b.startedAt! - a.startedAt! || (nameOf(a) < nameOf(b) ? -1 : 1));
  }

  #sometimes<T extends object>(share: number, fields: T): T | undefined {
    return this.#random() < share ? fields : undefined;
  }
}

/** Fills a model with ended runs, of which many share a start. Returns each of their lives. */
export function endedLives(model: ListModel, count: number): SeededRun[] {
  const lives: SeededRun[] = [];
  const first = 1_700_000_000_000;
  while (lives.length < count) {
    const earlier = lives.length > 0 && model.pick([true, false, false]) ? model.pick([...model.runs.values()]) : null;
    const { flow, id } = earlier ?? model.newName();
    const startedAt = (earlier?.startedAt ?? first) + model.pick([1, 2, 3, 5, 8, 13, 21]);
    const life = { flow, id, startedAt, tags: model.newTags(), state: model.pick(['finished', 'failed'] as const) };
    lives.push(life);
    model.set(life);
  }
  return lives;
}

function shown({ flow, id, state, startedAt, tags = {} }: ModelRun): string {
  return JSON.stringify([flow, id, state, startedAt, tags]);
}
