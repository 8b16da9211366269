/**
 * FailingSteps has the steps and undos of this instance that fail at present, and counts their
 * failures for the metrics. If one fails for several seconds, its run stores the last error, so
 * that operators see why the run waits.
 */
import { Counter, Gauge } from 'prom-client';

import type { KitContext } from '../../../types.ts';
import { FailureReports } from './failure-reports.ts';
import type { FailedAttempt } from './attempt-types.ts';

/** Time after which a step is shown as failing. Most failures are over before. */
const FAILING_MS = 5000;
/** Longest time between two writes of the same step. */
const MAX_STORE_MS = 600_000;
/** Interval at which the runs of an instance store their errors, in few common commits. */
const INTERVAL_MS = 1000;
/** Number of errors that are stored in an interval. In an outage, thousands of steps fail. */
const MAX_STORED = 100;
/** Number of error codes that the metric distinguishes. Other systems may have any number. */
const MAX_CODES = 50;
/** Number of errors in a chain of causes that are searched for a code. */
const MAX_CAUSES = 5;

interface FailingStep {
  readonly flow: string;
  /** Time of the first failure. */
  readonly since: number;
  /** Time of the next write. */
  storeAt: number;
  last: FailedAttempt;
  readonly store: (last: FailedAttempt) => void;
}

/** Attempts of one step or undo. */
export interface ObservedStep {
  failed(failure: FailedAttempt): void;
  /** No further attempt follows. */
  end(): void;
}

export class FailingSteps {
  readonly reports: FailureReports;
  readonly #context: KitContext;
  readonly #failures: Counter<'flow' | 'code'>;
  readonly #codes = new Set<string>();
  readonly #steps = new Set<FailingStep>();
  /** Steps whose error has to be stored, the oldest first. */
  readonly #due = new Set<FailingStep>();
  #isScheduled = false;

  constructor(context: KitContext, flows: ReadonlyMap<string, unknown>) {
    this.#context = context;
    this.reports = new FailureReports(context);
    const { registry } = context.metrics;
    this.#failures = new Counter({
      name: 'kvorum_kit_step_failures_total',
      help:
        'Failed attempts of steps and undos, with those that a circuit breaker or limit has refused, by the code ' +
        'of the error or its cause: none if it has none, and other after the first 50 codes',
      labelNames: ['flow', 'code'],
      registers: [registry],
    });
    const steps = this.#steps;
    const gauge = new Gauge({
      name: 'kvorum_kit_failing_steps',
      help: 'Steps and undos of this instance that have failed for more than 5 s, and are tried again',
      labelNames: ['flow'] as const,
      registers: [],
      collect() {
        this.reset();
        for (const flow of flows.keys()) this.set({ flow }, 0);
        const before = context.environment.now() - FAILING_MS;
        for (const { flow, since } of steps) if (since <= before) this.inc({ flow });
      },
    });
    registry.registerMetric(gauge);
  }

  /** `store` writes the last failure to the journal. Called seldom. */
  observe(flow: string, store: (last: FailedAttempt) => void): ObservedStep {
    let step: FailingStep | null = null;
    return {
      failed: (last) => {
        this.#failures.inc({ flow, code: this.#labelOf(last.error) });
        if (last.isLast) return;
        const now = this.#context.environment.now();
        step ??= { flow, since: now, storeAt: now + FAILING_MS, last, store };
        step.last = last;
        this.#steps.add(step);
        // The next failure would come too late to show why the run waits.
        if (now < step.storeAt && (last.retryAfterMs ?? 0) < FAILING_MS) return;
        this.#due.add(step);
        this.#schedule();
      },
      end: () => {
        if (step === null) return;
        this.#steps.delete(step);
        this.#due.delete(step);
      },
    };
  }

  #schedule(): void {
    if (this.#isScheduled || this.#due.size === 0) return;
    this.#isScheduled = true;
    this.#context.environment.after(INTERVAL_MS, () => this.#store(), true);
  }

  #store(): void {
    this.#isScheduled = false;
    const now = this.#context.environment.now();
    for (const step of [...this.#due].slice(0, MAX_STORED)) {
      this.#due.delete(step);
      // The longer a step has failed, the less a further attempt tells.
      step.storeAt = now + Math.min(MAX_STORE_MS, now - step.since);
      step.store(step.last);
    }
    this.#schedule();
  }

  #labelOf(error: unknown): string {
    const code = codeOf(error);
    if (!this.#codes.has(code) && this.#codes.size >= MAX_CODES) return 'other';
    this.#codes.add(code);
    return code;
  }
}

/** Returns the code of the error, or that of its next cause that has one. Never throws. */
function codeOf(error: unknown): string {
  try {
    let cause = error;
    for (let i = 0; i < MAX_CAUSES && cause instanceof Error; i++) {
      const { code } = cause as { readonly code?: unknown };
      if (typeof code === 'string' && /^\w{1,40}$/u.test(code)) return code;
      ({ cause } = cause);
    }
  } catch {
    // A field cannot be read.
  }
  return 'none';
}
