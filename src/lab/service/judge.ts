/**
 * Judge applies the model, the assertions and the invariant of a test after each fault. If it did
 * so only at the end, a later restart could repair the damage, and no fault could be named.
 */
import { check } from '../../checker/index.ts';
import type { Scope } from '../faults/scope.ts';
import { blameFaults, type Blame } from '../report/explanation.ts';
import type { Run } from '../run/run.ts';
import { Inconclusive, Violation } from '../types.ts';
import { unlessAborted } from '../until.ts';
import { failureOf, lastingFailureOf } from './assertions.ts';
import type { Recovery } from './recovery.ts';
import type { ClientPlan, ServiceClients } from './service-clients.ts';

/** The check after each fault stops the links of the instances, so it must be short. */
const EARLY_CHECK = { operations: 2000, steps: 100_000 };
/** Clients may feel a crash or an expiry so long before the lab learns of it: a default TTL. */
const NOTICE_MS = 15_000;

interface Parts {
  readonly scope: Scope;
  readonly plan: ClientPlan;
  readonly run: Run;
  readonly clients: ServiceClients;
  readonly recovery: Recovery;
}

export class Judge {
  /** The model has refused a part of the history. The check of the whole has the last word. */
  hasModelRefused = false;
  blame: Blame | undefined;
  readonly #parts: Parts;
  /** Number of operations at the last check of the model. */
  #checked = 0;
  /** `performance.now()` at the end of the last recovery; Infinity from a fault until then. */
  #calmSince = Infinity;
  /** `performance.now()` when the invariant last passed. */
  #passedAt: number | null = null;

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  beginCalm(): void {
    this.#calmSince = Math.min(this.#calmSince, performance.now());
  }

  /** Throws a `Violation` if an assertion has failed during the calm. */
  endCalm(): void {
    this.#checkAssertions();
    this.#calmSince = Infinity;
  }

  /** Throws a `Violation`, or aborts the run if the model refuses the history so far. */
  async now(): Promise<void> {
    const { run } = this.#parts;
    run.signal.throwIfAborted();
    this.#checkAssertions();
    this.hasModelRefused = this.#isHistoryWrong();
    if (this.hasModelRefused) run.abort();
    else await this.#checkInvariant();
  }

  /** Runs the final check. The clients must have ended. */
  async atEnd(): Promise<void> {
    const { plan, run, clients } = this.#parts;
    this.endCalm();
    const { check: final } = plan.options;
    if (final === undefined) return;
    const failure = await this.#onSteadyCluster('the final check', 1, () =>
      unlessAborted(
        failureOf(() => final(clients.operations)),
        run.signal,
      ),
    );
    if (failure !== null) throw new Violation(`The final check ${failure}`);
  }

  #checkAssertions(): void {
    const { scope, plan, run, clients } = this.#parts;
    const since = this.#calmSince;
    const accidents = [
      ...scope.instances.flatMap(({ crashes }) => crashes.map(({ at }) => at)),
      ...scope.holders.all.filter(({ hasExpired }) => hasExpired).map(({ to }) => to),
    ].filter((at) => at >= since);
    const isNearAccident = (from: number, to: number): boolean =>
      accidents.some((at) => to > at - NOTICE_MS && from < at + plan.timeoutMs);
    // The test may also inject a fault beside the run.
    const until = since + Math.min(...scope.faults.records(since).map(({ startMs }) => startMs));
    const failed = clients.assertions
      .splice(0)
      .find(({ from, to }) => from >= since && to < until && !isNearAccident(from, to));
    if (failed === undefined) return;
    const last = run.faultRecords().at(-1);
    this.blame = {
      sentence:
        last === undefined ? 'No fault had been injected yet.' : `The service had recovered since ${last.what}.`,
      span: [failed.from - run.load.startedAt, failed.to - run.load.startedAt],
    };
    throw new Violation(`An assertion in the operation ${failed.op} failed: ${failed.text}`);
  }

  /** Checks the keys that were used since the last call. */
  #isHistoryWrong(): boolean {
    const { operations, pending, model, init } = this.#parts.clients;
    const keys = new Set(operations.slice(this.#checked).map(({ key }) => key));
    this.#checked = operations.length;
    const history = [...operations, ...pending].filter(({ key }) => !model.byKey || keys.has(key));
    if (history.length > EARLY_CHECK.operations) return false;
    return check(history, { model, init, budget: { maxSteps: EARLY_CHECK.steps } }).verdict === 'bad';
  }

  async #checkInvariant(): Promise<void> {
    const { scope, plan, run, clients } = this.#parts;
    const { invariant } = plan.options;
    if (invariant === undefined) return;
    const patience = { timeoutMs: plan.timeoutMs, signal: run.signal, ping: () => scope.lab.views() };
    const repeat = (): Promise<string | null> => lastingFailureOf(() => invariant(clients.operations), patience);
    const failure = await clients.atRest(() => this.#onSteadyCluster('the invariant', 2, repeat), run.signal);
    if (failure === null) {
      this.#passedAt = performance.now();
      return;
    }
    const since = this.#passedAt;
    if (since === null) this.blame = { sentence: 'It failed at the start, before the faults of the run.' };
    else {
      const faults = run.faultRecords().filter(({ healedMs }) => run.load.startedAt + healedMs > since);
      const marks = scope.faults.marks().filter(({ at }) => at > since);
      this.blame = blameFaults(
        faults,
        marks.map(({ text }) => text),
      );
    }
    throw new Violation(`The invariant ${failure}`);
  }

  /** A failure does not count if a leader or a lease was lost meanwhile, without any fault. */
  async #onSteadyCluster(
    what: string,
    attempts: number,
    attempt: () => Promise<string | null>,
  ): Promise<string | null> {
    const { scope, recovery } = this.#parts;
    for (let left = attempts - 1; ; left--) {
      const [term, since] = [await recovery.leaderTerm(`before ${what}`), performance.now()];
      const failure = await attempt();
      if (failure === null || scope.faults.records(since).length > 0) return failure;
      const isSameTerm = term === (await recovery.leaderTerm(`after ${what}`));
      const expired = scope.holders.all.find(({ hasExpired, to }) => hasExpired && to > since);
      if (isSameTerm && expired === undefined) return failure;
      const loss =
        expired === undefined ? 'the cluster of the lab lost its leader' : `${expired.instance} lost ${expired.what}`;
      if (left === 0) throw new Inconclusive(`${loss} during ${what}\nIt ${failure}`);
      // The shards of an expired lease may rest for longer than the next attempt lasts.
      await recovery.awaitHolders();
    }
  }
}
