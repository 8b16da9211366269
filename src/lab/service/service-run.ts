/**
 * One run on a user's service. A fault begins only when the service has recovered from the last
 * one, so that each fault meets a working system, and a violation has one cause. The run ends at
 * the first violation. It is `ok` only if the service has worked before and after every fault.
 */
import { cpSync, mkdirSync, mkdtempSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { showDuration } from '../../base/duration-text.ts';
import { check } from '../../checker/index.ts';
import { messageOf } from '../../errors.ts';
import type { Scope } from '../faults/aimed-faults.ts';
import type { FaultLog } from '../faults/fault-log.ts';
import type { LabClient, LabResult, LabRunOptions } from '../lab-api.ts';
import { probeAll, Run } from '../run/run.ts';
import type { ListedNemesis } from '../types.ts';
import { holdsWithin, unlessAborted } from '../until.ts';
import { ServiceClients } from './service-clients.ts';

/** Long enough for an election, and for the expiry of a short lease. */
const HOLD_MS = [1000, 2000] as const;
const GAP_MS = [200, 400] as const;
const WARM_UP_MS = 500;
/** A run with fewer successful operations proves nothing. */
const MIN_OPERATIONS = 20;
/** The check after each fault stops the links of the instances, so it must be short. */
const EARLY_CHECK = { operations: 2000, steps: 100_000 };

/** Options of a run, checked and with their defaults. */
export interface RunPlan {
  readonly options: LabRunOptions;
  readonly act: (client: LabClient) => Promise<unknown>;
  readonly nemeses: readonly ListedNemesis[];
  readonly totalMs: number | null;
  readonly timeoutMs: number;
  readonly clients: number;
  readonly rate: number;
  readonly seed: number;
  readonly faults: FaultLog;
  /** Returns a key that no earlier run of the lab has used. */
  readonly nextKey: () => string;
}

export class ServiceRun {
  readonly #scope: Scope;
  readonly #plan: RunPlan;
  readonly #clients: ServiceClients;
  readonly #run: Run;
  readonly #directory: string;
  /** Number of operations at the last early check. */
  #checked = 0;
  #hasFoundViolation = false;

  constructor(scope: Scope, plan: RunPlan) {
    this.#scope = scope;
    this.#plan = plan;
    this.#clients = new ServiceClients(plan.options, plan.act, plan.timeoutMs, plan.nextKey);
    this.#directory = mkdtempSync(path.join(scope.lab.directory, 'run-'));
    this.#run = new Run(scope.lab, { ...plan, workloads: [this.#clients], out: this.#directory });
  }

  async complete(): Promise<LabResult> {
    const [run, { lab, instances, holders }, { options, seed }] = [this.#run, this.#scope, this.#plan];
    const { usable, skipped } = await probeAll(this.#plan.nemeses);
    run.load.start();
    try {
      await this.#injectFaults(usable);
      await this.#awaitEnough();
    } catch (error) {
      run.failed(error);
      run.abort();
    }
    // The answers under way may belong to the violation, so the clients get time to end.
    if (!run.signal.aborted || this.#hasFoundViolation) {
      let hasStopped = false;
      void run.load.stop().then(() => (hasStopped = true));
      await holdsWithin(this.#plan.timeoutMs, lab.signal, () => hasStopped);
    }
    await run.load.abandon();
    const loadMs = run.load.nowMs();
    await run.load.close();
    lab.signal.throwIfAborted();
    if (run.errors.length > 0) throw run.firstError;
    run.checkHistories();
    if (!run.signal.aborted) await this.#checkEnd();
    if (this.#hasFoundViolation && run.violations.length === 0) {
      run.voids.push('the model refused a part of the history, but not the whole');
    }
    const wantsFaults = typeof options.faults === 'function' || this.#plan.nemeses.length > 0;
    if (wantsFaults && !run.signal.aborted && run.faultRecords().length === 0) run.voids.push('no fault was injected');
    const marks = instances.flatMap(({ crashes }) => crashes).filter(({ at }) => at >= run.load.startedAt);
    const notes = [...new Set(marks.map(({ text }) => `${text}, and was started again.`))];
    const processes = [...instances, ...lab.nodes];
    const result = run.finish({ loadMs, skipped, processes, holdings: holders.all, marks, notes, more: {} });
    const verdict = result.verdict as LabResult['verdict'];
    const report = this.#keepReport(verdict);
    const details = verdict === 'void' ? run.voids[0]!.split('\n').slice(1) : [];
    const last = `Seed ${seed}.${report === null ? '' : ` Report: ${report}`}`;
    const unused = result.nemeses.filter(({ injected }) => injected === 0);
    return {
      verdict,
      summary: [result.summary, result.cause, ...details, ...notes, last].filter((line) => line !== '').join('\n'),
      report,
      seed,
      operations: this.#clients.operations,
      faults: result.faults,
      skipped: Object.fromEntries(
        unused.map(({ name, skipped: why, passed }) => [
          name,
          why ?? (passed > 0 ? 'nothing to aim at' : 'the run ended before its turn'),
        ]),
      ),
    };
  }

  async #injectFaults(nemeses: readonly ListedNemesis[]): Promise<void> {
    const [run, { options, faults, totalMs }] = [this.#run, this.#plan];
    await this.#awaitService('at the start');
    if (typeof options.faults === 'function') {
      try {
        if (!run.signal.aborted) await unlessAborted(options.faults(), run.signal);
      } finally {
        await faults.healAll();
      }
      await this.#afterFault();
      return;
    }
    const afterFault = (): Promise<void> => this.#afterFault();
    await run.schedule(nemeses, {
      totalMs,
      quietMs: WARM_UP_MS,
      holdMs: HOLD_MS,
      gapMs: GAP_MS,
      pairChance: 0,
      afterFault,
    });
    if (totalMs !== null) await this.#afterFault();
  }

  async #afterFault(): Promise<void> {
    const run = this.#run;
    if (run.errors.length > 0) run.abort();
    const last = run.faultRecords().at(-1);
    await this.#awaitService(last === undefined ? 'without any fault' : `after ${last.what}`);
    if (run.signal.aborted) return;
    this.#hasFoundViolation = this.#isWrongAlready();
    if (this.#hasFoundViolation) return run.abort();
    this.#clients.changeKey();
    // A fault must not hit a holder of the old key, for which no successor would come.
    const { pending } = this.#clients;
    const old = [...pending];
    await holdsWithin(this.#plan.timeoutMs, run.signal, () => !old.some((operation) => pending.has(operation)));
  }

  /** Waits until all instances serve, and each client has succeeded with a new operation. */
  async #awaitService(when: string): Promise<void> {
    const [run, { instances }, { clients, timeoutMs }] = [this.#run, this.#scope, this.#plan];
    const since = performance.now();
    const waiting = (): number => clients - [...this.#clients.succeededAt.values()].filter((at) => at >= since).length;
    const down = (): string[] => instances.filter(({ isServing }) => !isServing).map(({ name }) => name);
    if (await holdsWithin(timeoutMs, run.signal, () => waiting() === 0 && down().length === 0)) return;
    if (run.signal.aborted) return;
    const what =
      down().length > 0
        ? `${down().join(' and ')} did not serve`
        : `${waiting()} of ${clients} clients had no successful operation`;
    const error =
      this.#clients.lastError ??
      (this.#clients.pending.size > 0 ? 'no answer' : 'the function has recorded no operation');
    const logs = instances.filter((each) => each.logs() !== '').map((each) => each.logTail(5));
    run.voids.push([`${what} for ${showDuration(timeoutMs)} ${when}`, `Last error: ${error}`, ...logs].join('\n'));
    run.abort();
  }

  async #awaitEnough(): Promise<void> {
    const { signal, load, voids } = this.#run;
    const count = (): number => load.timeline.total('ok');
    if (await holdsWithin(this.#plan.timeoutMs, signal, () => count() >= MIN_OPERATIONS)) return;
    if (!signal.aborted) voids.push(`only ${count()} operations succeeded`);
  }

  /** Checks the keys that were used since the last call. The final check has the last word. */
  #isWrongAlready(): boolean {
    const { operations, pending, model, init } = this.#clients;
    const keys = new Set(operations.slice(this.#checked).map(({ key }) => key));
    this.#checked = operations.length;
    const history = [...operations, ...pending].filter(({ key }) => !model.byKey || keys.has(key));
    if (history.length > EARLY_CHECK.operations) return false;
    return check(history, { model, init, budget: { maxSteps: EARLY_CHECK.steps } }).verdict === 'bad';
  }

  async #checkEnd(): Promise<void> {
    const { signal } = this.#scope.lab;
    try {
      const answer = await unlessAborted(this.#plan.options.check?.(this.#clients.operations), signal);
      if (answer === false) this.#run.violations.push('The final check returned false.');
    } catch (error) {
      signal.throwIfAborted();
      this.#run.violations.push(`The final check failed: ${messageOf(error)}`);
    }
  }

  #keepReport(verdict: LabResult['verdict']): string | null {
    const { out } = this.#plan.options;
    if (out === undefined && verdict !== 'violation') return null;
    const kept = path.resolve(out ?? mkdtempSync(path.join(os.tmpdir(), 'kvorum-report-')));
    mkdirSync(kept, { recursive: true });
    cpSync(this.#directory, kept, { recursive: true });
    return path.join(kept, 'report.html');
  }
}
