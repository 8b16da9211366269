/**
 * Requests of simulated clients to a node, which may be paused, cut off or gone. A client waits for
 * a limited time; after that the outcome is unknown.
 */
import { KvorumError } from '../../src/errors.ts';
import type { KvorumNode } from '../../src/api/kvorum-node.ts';
import type { SimCluster } from '../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';
import type { Open } from './history.ts';
import type { CoverageMarks } from './coverage-marks.ts';

export interface ClientCounts {
  ok: number;
  failed: number;
  unknown: number;
}

export type Outcome = keyof ClientCounts;

/** Time that a client waits for a node beyond the time-out of the request. */
const PATIENCE_MS = 1000;

export const NOTHING: Open = { ok: () => {}, fail: () => {} };

export interface Question {
  readonly what: string;
  readonly node: SimNode;
  /** Time-out of the request on the node. */
  readonly timeoutMs: number;
  readonly open?: Open;
  /** Text for the trace. */
  readonly input?: string;
}

/** Outcome of a request. */
export interface Answered<T> {
  readonly outcome: Outcome;
  /** Set if the outcome is `ok`. */
  readonly answer: T | null;
  /** Error of the node; null if the node did not answer. */
  readonly error: KvorumError | null;
}

export class Asking {
  readonly cluster: SimCluster;
  readonly marks: CoverageMarks;
  readonly counts: ClientCounts = { ok: 0, failed: 0, unknown: 0 };
  /** Newest revision of any linearizable answer. */
  acknowledged = 0;
  readonly #log: (line: string) => void;

  constructor(cluster: SimCluster, marks: CoverageMarks, log: (line: string) => void) {
    this.cluster = cluster;
    this.marks = marks;
    this.#log = log;
  }

  get now(): number {
    return this.cluster.now;
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.cluster.time.schedule(ms, resolve));
  }

  log(line: string): void {
    this.#log(line);
  }

  async ask<T>(
    { what, node, timeoutMs, open = NOTHING, input = '' }: Question,
    action: (running: KvorumNode, open: Open) => Promise<T>,
  ): Promise<Answered<T>> {
    this.#log(`${what} ${input}`);
    const { elections } = this.marks;
    // An answer that arrives after the client has gone does not count.
    let gone = false;
    const guarded: Open = {
      ok: (output) => {
        if (gone) return;
        this.#noteRevision(output);
        open.ok(output);
      },
      fail: () => {
        if (!gone) open.fail();
      },
    };
    const answered = node
      .call((running) => action(running, guarded))
      .then(
        (answer): Answered<T> => ({ outcome: 'ok', answer, error: null }),
        (error: unknown): Answered<T> => {
          if (!KvorumError.is(error)) throw error;
          if (error.outcome !== 'none') return { outcome: 'unknown', answer: null, error };
          guarded.fail();
          return { outcome: 'failed', answer: null, error };
        },
      );
    const impatient = this.sleep(timeoutMs + PATIENCE_MS).then((): Answered<T> => ({
      outcome: 'unknown',
      answer: null,
      error: null,
    }));
    const result = await Promise.race([answered, impatient]);
    gone = true;
    const { outcome, error } = result;
    this.#noteRevision(result.answer);
    this.#log(`${what}: ${outcome}${error === null ? '' : ` ${error.code}`}`);
    this.counts[outcome]++;
    if (this.marks.elections - elections >= 2) this.marks.hit(`${outcome} across two elections`);
    return result;
  }

  #noteRevision(answer: unknown): void {
    const { revision } = (answer ?? {}) as { revision?: unknown };
    if (typeof revision === 'number') this.acknowledged = Math.max(this.acknowledged, revision);
  }
}
