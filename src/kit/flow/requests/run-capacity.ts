/**
 * RunCapacity limits the unfinished runs of a service, because every node has them in its memory.
 * Each instance counts them for itself, with reads only. So together the instances may exceed the
 * limit by the runs that they start within `COUNT_MS`.
 */
import { invalidOption, KvorumError } from '../../../errors.ts';
import { endOf } from '../../keys.ts';
import type { StartCapacity } from '../../tx/types.ts';
import type { KitContext } from '../../types.ts';
import { findRun } from './requests.ts';

export const MAX_RUNS = 500_000;
/** Time for which an instance uses a count. */
const COUNT_MS = 5000;
/** Time after which the runs are counted again when the limit is reached. */
const FULL_MS = 1000;
/** Time for which an instance uses the share of the keys that are runs. */
const SAMPLE_MS = 60_000;
/** Keys of a request. */
const PAGE = 1000;
/** Requests of a count. If there are more keys, these are a sample of all. */
const MAX_PAGES = 10;
/** Key of a run without the prefix: SHARD/FLOW/ID/. The keys of its journal are longer. */
const RUN = /^[^/]+\/[^/]+\/[^/]+\/$/u;

export class RunCapacity implements StartCapacity {
  readonly #context: KitContext;
  readonly #maxRuns: number;
  #room = 0;
  /** Time at which the runs are counted again. */
  #until = -Infinity;
  #counting: Promise<void> | null = null;
  /** Share of the keys that are runs, and the time of the next sample. */
  #sample = { share: 0, until: -Infinity };

  /** Throws ERR_INVALID_ARGUMENT. */
  constructor(context: KitContext, maxRuns = MAX_RUNS) {
    if (!Number.isInteger(maxRuns) || maxRuns < 1) {
      throw invalidOption('maxRuns', 'must be a whole number of at least 1');
    }
    this.#context = context;
    this.#maxRuns = maxRuns;
  }

  get knownRoom(): number {
    return this.#isKnown ? Math.max(0, this.#room) : 0;
  }

  async room(): Promise<number> {
    if (!this.#isKnown) await (this.#counting ??= this.#update());
    return Math.max(0, this.#room);
  }

  take(count: number): void {
    this.#room -= count;
    // The next count must see these runs.
    if (this.#room <= 0) this.#until = Math.min(this.#until, this.#context.environment.now() + FULL_MS);
  }

  /** Like `take(1)`, if there is room. */
  async tryTake(): Promise<boolean> {
    await this.room();
    // Other callers may have taken the room meanwhile.
    if (this.#room <= 0) return false;
    this.take(1);
    return true;
  }

  async exists(run: { readonly flow: string; readonly id: string }): Promise<boolean> {
    return (await findRun(this.#context, run)) !== null;
  }

  /** Error for a caller whose run cannot start. */
  refusal(): KvorumError {
    const { service } = this.#context;
    const message =
      `the service ${service} has reached its limit of ${this.#maxRuns} unfinished runs: ` +
      `see \`kvorum kit runs ${service}\`, and the option maxRuns`;
    return new KvorumError('ERR_OVERLOADED', message, { details: { limit: this.#maxRuns } });
  }

  get #isKnown(): boolean {
    return this.#context.environment.now() < this.#until;
  }

  async #update(): Promise<void> {
    try {
      this.#room = this.#maxRuns - (await this.#count());
      this.#until = this.#context.environment.now() + (this.#room <= 0 ? FULL_MS : COUNT_MS);
    } finally {
      this.#counting = null;
    }
  }

  /** Counts the runs, or returns a larger number that is far below the limit. */
  async #count(): Promise<number> {
    const { client, environment, keys } = this.#context;
    const prefix = keys.allRuns;
    const total = await client.count({ prefix });
    if (total < this.#maxRuns / 2) return total;
    if (environment.now() < this.#sample.until) return Math.round(this.#sample.share * total);
    let read = 0;
    let runs = 0;
    const end = endOf(prefix);
    let start = prefix;
    for (let page = 0; page < MAX_PAGES; page++) {
      const { entries, nextCursor } = await client.keys({ start, end, limit: PAGE });
      read += entries.length;
      for (const { key } of entries) if (RUN.test(key.slice(prefix.length))) runs++;
      if (nextCursor === null) return runs;
      start = `${entries.at(-1)!.key}\0`;
    }
    // Ids are spread over the shards by their hash, so the first shards are like the others.
    this.#sample = { share: runs / read, until: environment.now() + SAMPLE_MS };
    return Math.round(this.#sample.share * total);
  }
}
