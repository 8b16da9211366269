/**
 * One run on a user's service. A fault begins only when the service has recovered from the last
 * one, so that each fault meets a working system, and a violation has one cause. The run ends at
 * the first violation. It is `ok` only if the service has worked before and after every fault, and
 * if the run could have failed.
 */
import { cpSync, mkdirSync, mkdtempSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import type { Scope } from '../faults/scope.ts';
import type { LabResult } from '../lab-api.ts';
import type { NemesisResult } from '../run/result.ts';
import { probeAll, Run } from '../run/run.ts';
import type { ListedNemesis } from '../types.ts';
import { holdsWithin, unlessAborted } from '../until.ts';
import { hasJudgedAnswers, tallyText } from './evidence.ts';
import { Judge } from './judge.ts';
import { Recovery } from './recovery.ts';
import { ServiceClients, type ClientPlan } from './service-clients.ts';

/** Long enough for an election, and for the expiry of a short lease. */
const HOLD_MS = [1000, 2000] as const;
const GAP_MS = [200, 400] as const;
/** Longest wait for `MIN_OPERATIONS` before the first fault. */
const WARM_UP_MS = 3000;
/** A run with fewer successful operations proves nothing. */
const MIN_OPERATIONS = 20;
/** Visits to earlier keys. All keys after each fault would take too long. */
const REVISIT = { afterFault: { keys: 2, timeoutMs: 1000 }, atEnd: { keys: Infinity, timeoutMs: 10_000 } };
/** An operation with fewer attempts may have met a fault each time. */
const MIN_ATTEMPTS = 3;
const MAX_TALLIES = 10;

/** Options of a run, checked and with their defaults. */
export interface RunPlan extends ClientPlan {
  readonly nemeses: readonly ListedNemesis[];
  readonly totalMs: number | null;
  readonly rate: number;
  readonly seed: number;
}

export class ServiceRun {
  readonly #scope: Scope;
  readonly #plan: RunPlan;
  readonly #clients: ServiceClients;
  readonly #run: Run;
  readonly #recovery: Recovery;
  readonly #judge: Judge;
  readonly #directory: string;
  /** Number of faults at the last judgement. */
  #judgedFaults = 0;

  constructor(scope: Scope, plan: RunPlan) {
    this.#scope = scope;
    this.#plan = plan;
    this.#clients = new ServiceClients(plan);
    this.#directory = mkdtempSync(path.join(scope.lab.directory, 'run-'));
    this.#run = new Run(scope.lab, { ...plan, faults: scope.faults, workloads: [this.#clients], out: this.#directory });
    this.#recovery = new Recovery(scope, this.#clients, plan.timeoutMs, this.#run.signal);
    this.#judge = new Judge({ scope, plan, run: this.#run, clients: this.#clients, recovery: this.#recovery });
  }

  async complete(): Promise<LabResult> {
    const [run, judge, { lab }] = [this.#run, this.#judge, this.#scope];
    const { usable, skipped } = await probeAll(this.#plan.nemeses);
    const revision = await this.#revision();
    run.load.start();
    await this.#attempt(async () => {
      await this.#injectFaults(usable);
      await this.#awaitEnough();
    });
    // The answers under way may belong to the violation, so the clients get time to end.
    if (!run.signal.aborted || judge.hasModelRefused) {
      let hasStopped = false;
      void run.load.stop().then(() => (hasStopped = true));
      await holdsWithin(this.#plan.timeoutMs, lab.signal, () => hasStopped);
    }
    await run.load.abandon();
    const loadMs = run.load.nowMs();
    await run.load.close();
    if (!run.signal.aborted) await this.#attempt(() => judge.atEnd());
    lab.signal.throwIfAborted();
    if (run.errors.length > 0) throw run.firstError;
    run.checkHistories();
    if (judge.hasModelRefused && run.violations.length === 0) {
      run.voids.push('the model refused a part of the history, but not the whole');
    }
    if (!run.signal.aborted && run.violations.length === 0) run.voids.push(...(await this.#gaps(revision)));
    return this.#result(loadMs, skipped);
  }

  /** Ends the run if the work throws. */
  async #attempt(work: () => Promise<void>): Promise<void> {
    try {
      await work();
    } catch (error) {
      // After an abort, the error is only its echo.
      if (!this.#run.signal.aborted) this.#run.failed(error);
      this.#run.abort();
    }
  }

  async #injectFaults(nemeses: readonly ListedNemesis[]): Promise<void> {
    const [run, judge, { options, totalMs }] = [this.#run, this.#judge, this.#plan];
    await this.#recovery.complete('at the start');
    judge.beginCalm();
    const warm = this.#clients.operations.length + MIN_OPERATIONS;
    await holdsWithin(WARM_UP_MS, run.signal, () => this.#clients.operations.length >= warm);
    await judge.now();
    run.signal.throwIfAborted();
    if (typeof options.faults === 'function') {
      // The function may also do harm of which the lab knows nothing.
      judge.endCalm();
      try {
        await unlessAborted(options.faults(), run.signal);
      } finally {
        await this.#scope.faults.healAll();
      }
      await this.#afterFault();
    } else {
      await run.schedule(nemeses, {
        totalMs,
        quietMs: 0,
        holdMs: HOLD_MS,
        gapMs: GAP_MS,
        pairChance: 0,
        beforeFault: () => judge.endCalm(),
        afterFault: () => this.#afterFault(),
      });
      if (totalMs !== null) await this.#afterFault();
    }
    await this.#revisit(REVISIT.atEnd);
    await judge.now();
  }

  async #afterFault(): Promise<void> {
    const run = this.#run;
    if (run.errors.length + run.voids.length > 0) run.abort();
    run.signal.throwIfAborted();
    const faults = run.faultRecords();
    await this.#recovery.complete(faults.length === 0 ? 'without any fault' : `after ${faults.at(-1)!.what}`);
    this.#judge.beginCalm();
    if (faults.length === this.#judgedFaults) return;
    this.#judgedFaults = faults.length;
    await this.#revisit(REVISIT.afterFault);
    await this.#judge.now();
    await this.#clients.moveToNewKey(run.signal);
  }

  /** A test may rely on keys that never return, unless it has shards or an invariant. */
  async #revisit(extent: typeof REVISIT.atEnd): Promise<void> {
    const hasShards = this.#scope.holders.all.some(({ token }) => token === null);
    if (hasShards || this.#plan.options.invariant !== undefined) await this.#clients.revisit(extent, this.#run.signal);
  }

  async #awaitEnough(): Promise<void> {
    const { signal, load, voids } = this.#run;
    const count = (): number => load.timeline.total('ok');
    if (await holdsWithin(this.#plan.timeoutMs, signal, () => count() >= MIN_OPERATIONS)) return;
    if (!signal.aborted) voids.push(`only ${count()} operations succeeded`);
  }

  async #revision(): Promise<number> {
    return Math.max(0, ...(await this.#scope.lab.views()).map(({ revision }) => revision));
  }

  /** Returns the reasons why the run could not have failed. `revision`: that of its start. */
  async #gaps(revision: number): Promise<string[]> {
    const [run, { instances }, { options, nemeses }] = [this.#run, this.#scope, this.#plan];
    const { model, init, check, invariant, faults } = options;
    const gaps: string[] = [];
    const wantsFaults = typeof faults === 'function' || nemeses.length > 0;
    if (wantsFaults && run.faultRecords().length === 0) {
      for (const nemesis of this.#withoutAim())
        gaps.push(`${nemesis.name} was not injected: ${whyUnused(nemesis)}\nIt means: ${nemesis.about}.`);
      gaps.push('no fault was injected');
    }
    for (const [op, { succeeded, refused, unknown, lastError }] of this.#clients.tallies) {
      // A test may expect that an operation is always refused, such as an overdraft.
      if (succeeded + refused === 0 && unknown >= MIN_ATTEMPTS)
        gaps.push(`no operation ${op} succeeded\nLast error: ${lastError}`);
    }
    if (
      typeof model === 'string' &&
      (check ?? invariant) === undefined &&
      !hasJudgedAnswers(this.#clients.operations, model, init)
    ) {
      gaps.push(`the model ${model} could judge no answer\nReturn the answers from record, or also record reads.`);
    }
    // A client of etcd, or of `lab.endpoints`, bypasses the links, but its writes show.
    const hasConnected = instances.length === 0 || instances.some(({ links }) => links.some(({ wasUsed }) => wasUsed));
    if (!hasConnected && (await this.#revision()) <= revision) {
      gaps.push('no instance used the cluster of the lab\nLet the service connect to KVORUM_ENDPOINTS.');
    }
    return gaps;
  }

  /** Returns the faults that the test has named, and that found nothing to aim at in their turn. */
  #withoutAim(): readonly NemesisResult[] {
    if (this.#plan.options.faults === undefined) return [];
    return this.#run.nemeses.filter(({ injected, passed }) => injected === 0 && passed > 0);
  }

  #result(loadMs: number, skipped: readonly NemesisResult[]): LabResult {
    const [run, { lab, instances, holders }, { seed, nemeses, options }] = [this.#run, this.#scope, this.#plan];
    const marks = instances.flatMap(({ crashes }) => crashes).filter(({ at }) => at >= run.load.startedAt);
    const unused = [...run.nemeses, ...skipped].filter(({ injected }) => injected === 0);
    const backends = new Set(instances.flatMap((each) => each.backends.map(({ to }) => to)));
    const named: readonly string[] = typeof options.faults === 'object' ? options.faults : [];
    const progresses = [
      ...nemeses.flatMap(({ nemesis, progress }) => (progress === undefined ? [] : [`${nemesis.name} ${progress()}.`])),
      ...unused
        .filter(({ name }) => named.includes(name))
        .map((each) => `${each.name} was not injected: ${whyUnused(each)}.`),
    ];
    const notes = [
      ...new Set(marks.map(({ text }) => `${text}, and was started again.`)),
      ...[...this.#clients.tallies].slice(0, MAX_TALLIES).map(([op, tally]) => tallyText(op, tally)),
      ...(backends.size === 0
        ? []
        : [`The lab has put its links into ${[...backends].join(', ')}; backends: false turns that off.`]),
      ...(run.violations.length + run.voids.length === 0 ? progresses : []),
    ];
    const [processes, { blame }] = [[...instances, ...lab.nodes], this.#judge];
    // An instance is named after its service, for example `wallet-2`.
    const serviceOf = (name: string): string => name.replace(/-\d+$/u, '');
    const names = instances.map(({ name }) => name);
    const services = [...new Set(names.map(serviceOf))].map((service) => {
      return { names: names.filter((name) => serviceOf(name) === service), needed: 1 };
    });
    const checks = [
      ...(options.invariant === undefined ? [] : ['your invariant']),
      ...(options.check === undefined ? [] : ['your check']),
      'recovery after faults',
    ];
    const result = run.finish({
      loadMs,
      skipped,
      named,
      checks,
      processes,
      services,
      holdings: holders.all,
      marks,
      blame,
      notes,
      more: {},
    });
    const verdict = result.verdict as LabResult['verdict'];
    const report = this.#keepReport(verdict);
    const isOfModel = result.workloads.some((workload) => workload.verdict === 'bad');
    const [, ...details] = isOfModel ? [] : (run.violations[0] ?? run.voids[0] ?? '').split('\n');
    const last = `Seed ${seed}.${report === null ? '' : ` Report: ${report}`}`;
    return {
      verdict,
      summary: [result.summary, result.cause, ...result.coverage, ...details, ...notes, last]
        .filter((line) => line !== '')
        .join('\n'),
      report,
      seed,
      operations: this.#clients.operations,
      faults: result.faults,
      skipped: Object.fromEntries(unused.map((each) => [each.name, whyUnused(each)])),
    };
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

function whyUnused({ skipped, passed }: NemesisResult): string {
  return skipped ?? (passed > 0 ? 'nothing to aim at' : 'the run ended before its turn');
}
