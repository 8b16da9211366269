/**
 * RunScan reads many runs of a service, with one page of keys in memory. Also runs in a browser.
 */
import { ServiceKeys } from '../../keys.ts';
import type { RunName } from '../stored/records.ts';
import { NEVER } from '../stored/repair-request.ts';

interface Span {
  readonly start: string;
  readonly end: string;
  readonly limit: number;
  readonly cursor?: string;
}

interface Page {
  readonly entries: readonly { readonly key: string; readonly value?: string }[];
  readonly nextCursor: string | null;
}

/** Part of a `Client` that a scan needs. The console has its own. */
export interface SpanReader {
  list(span: Span): Promise<Page>;
  keys(span: Span): Promise<Page>;
  count(span: { readonly prefix: string }): Promise<number>;
}

export interface ScannedRun extends RunName {
  /** Record and journal, by the rest of each key behind the key of the record. */
  readonly values: Map<string, string>;
}

/** Gets a key. Returns the key at which the scan continues, null for the next key, or `STOP`. */
type KeyVisitor = (key: string, value: string) => string | null;
/** Returns whether the scan continues. */
type RunVisitor = (run: ScannedRun) => boolean;

/** Keys of a request. */
const PAGE = 1000;
/** A request counts as at least this many keys of work. */
const REQUEST_KEYS = 250;
/** Large values count as one key for this many characters. */
const KEY_CHARACTERS = 500;
/** Sorts behind every key of the kit. */
const STOP = '\u{10FFFF}';

export class RunScan {
  /** The scan has reached its limit of work, and has left out keys. */
  isCut = false;
  readonly #reader: SpanReader;
  readonly #keys: ServiceKeys;
  /** Part of the keys that names the wanted flow, with its slash. Null for all flows. */
  readonly #flowPart: string | null;
  #keysLeft: number;

  /** `maxKeys` limits the work of all calls together. */
  constructor(reader: SpanReader, service: string, flow: string | undefined, maxKeys = Infinity) {
    this.#reader = reader;
    this.#keys = new ServiceKeys(service);
    this.#flowPart = flow === undefined ? null : `${encodeURIComponent(flow)}/`;
    this.#keysLeft = maxKeys;
  }

  /** Visits the unfinished runs in the order of their keys. `prefix` ends with a slash. */
  async open(visit: RunVisitor, prefix = this.#keys.allRuns): Promise<void> {
    await this.#runs(prefix, visit);
  }

  /**
   * Visits at least the unfinished runs that do more than wait. Each of them has a timer that is
   * due at the time `until`, also a held or stuck run. If a request for each would be more work
   * than pages of all runs, or if `until` is infinite, it visits all runs, and resolves with true.
   */
  async busy(until: number, visit: (run: ScannedRun) => void): Promise<boolean> {
    const keyCount = await this.#reader.count({ prefix: this.#keys.allRuns });
    const busy = keyCount <= PAGE || until === Infinity ? null : await this.#dueRuns(until, keyCount / REQUEST_KEYS);
    for (const prefix of busy ?? [this.#keys.allRuns]) {
      await this.#runs(prefix, (run) => {
        visit(run);
        return true;
      });
    }
    return busy === null;
  }

  /** Visits the records of the ended runs. */
  async ended(visit: (run: RunName, record: string) => void, within = this.#keys.allResults): Promise<void> {
    const prefix = this.#keys.allResults;
    await this.#visit('list', within, (key, value) => {
      const [shard = '', flow = '', id = ''] = key.slice(prefix.length).split('/');
      const skipTo = this.#nextOfFlow(`${prefix}${shard}`, flow);
      if (skipTo === null) visit({ flow: decoded(flow), id: decoded(id) }, value);
      return skipTo;
    });
  }

  /** Visits the keys and names of the unfinished runs, and reads no values. */
  async names(visit: (key: string, run: RunName) => void): Promise<void> {
    const prefix = this.#keys.allRuns;
    await this.#visit('keys', prefix, (key) => {
      const [shard = '', flow = '', id = ''] = key.slice(prefix.length).split('/');
      const skipTo = this.#nextOfFlow(`${prefix}${shard}`, flow);
      if (skipTo !== null) return skipTo;
      const run = `${prefix}${shard}/${flow}/${id}`;
      // Messages may wait for a run that has not started.
      if (key === `${run}/`) visit(key, { flow: decoded(flow), id: decoded(id) });
      return behind(run);
    });
  }

  /** Keys of the runs with a due timer or the request of an operator. Null if there are more. */
  async #dueRuns(until: number, most: number): Promise<Set<string> | null> {
    const runs = new Set<string>();
    const prefix = this.#keys.allTimers;
    await this.#visit('keys', prefix, (key) => {
      const [shard = '', due, flow = '', id = ''] = key.slice(prefix.length).split('/');
      if (due !== NEVER && Number(due) > until) return behind(`${prefix}${shard}`);
      if (this.#flowPart === null || this.#flowPart === `${flow}/`) {
        runs.add(`${this.#keys.allRuns}${shard}/${flow}/${id}/`);
      }
      return runs.size > most ? STOP : null;
    });
    return runs.size > most ? null : runs;
  }

  /** Visits only whole runs: without its wait, a run that sleeps would seem to be running. */
  async #runs(prefix: string, visit: RunVisitor): Promise<void> {
    const { allRuns } = this.#keys;
    let run = null as (ScannedRun & { readonly key: string }) | null;
    await this.#visit('list', prefix, (key, value) => {
      if (run !== null && key.startsWith(run.key)) {
        const part = key.slice(run.key.length);
        // A run may have thousands of messages, and of keys behind its steps.
        if (part.startsWith('m/')) return behind(`${run.key}m`);
        if (part >= behind('s')) return behind(run.key.slice(0, -1));
        run.values.set(part, value);
        return null;
      }
      const continues = run === null || visit(run);
      run = null;
      if (!continues) return STOP;
      const [shard = '', flow = '', id = ''] = key.slice(allRuns.length).split('/');
      const skipTo = this.#nextOfFlow(`${allRuns}${shard}`, flow);
      if (skipTo !== null) return skipTo;
      const folder = `${allRuns}${shard}/${flow}/${id}`;
      // Messages may wait for a run that has not started.
      if (key !== `${folder}/`) return behind(folder);
      run = { key, flow: decoded(flow), id: decoded(id), values: new Map([['', value]]) };
      return null;
    });
    if (run !== null && !this.isCut) visit(run);
  }

  /** Returns null for a key of the wanted flow, else the next place at which that may have keys. */
  #nextOfFlow(shard: string, flow: string): string | null {
    const wanted = this.#flowPart;
    if (wanted === null || wanted === `${flow}/`) return null;
    return `${flow}/` < wanted ? `${shard}/${wanted}` : behind(shard);
  }

  /** Visits the keys with a prefix that ends with a slash, in order. */
  async #visit(call: 'list' | 'keys', prefix: string, visit: KeyVisitor): Promise<void> {
    const end = behind(prefix.slice(0, -1));
    let span: Span = { start: prefix, end, limit: PAGE };
    let skipTo: string | null = null;
    while (this.#keysLeft > 0) {
      const { entries, nextCursor } = await this.#reader[call](span);
      const characters = entries.reduce((sum, { value = '' }) => sum + value.length, 0);
      this.#keysLeft -= Math.max(REQUEST_KEYS, entries.length, characters / KEY_CHARACTERS);
      for (const { key, value = '' } of entries) {
        if (skipTo === null || key >= skipTo) skipTo = visit(key, value);
      }
      if (nextCursor === null || (skipTo !== null && skipTo >= end)) return;
      // A cursor keeps the revision, so the keys of a run fit together across pages.
      const isAhead = skipTo !== null && skipTo > entries.at(-1)!.key;
      span = isAhead ? { start: skipTo!, end, limit: PAGE } : { ...span, cursor: nextCursor };
    }
    this.isCut = true;
  }
}

/** First key behind all that begin with `folder` and a slash: `0` follows the slash. */
function behind(folder: string): string {
  return `${folder}0`;
}

/** A part that the kit has not encoded stays as it is. */
export function decoded(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
