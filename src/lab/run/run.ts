/**
 * Run is one trial of the lab: clients under a schedule of faults, the check of their histories,
 * the verdict and the report. Its user adds the checks that fit its system.
 */
import { writeFileSync } from 'node:fs';
import path from 'node:path';

import { check, drawHistory, type FailedPart } from '../../checker/index.ts';
import { messageOf } from '../../errors.ts';
import { Random } from '../../testing/random.ts';
import { FaultLog, type FaultRecord } from '../faults/fault-log.ts';
import { Schedule, type Pacing } from '../faults/schedule.ts';
import type { LabProcess } from '../processes/lab-process.ts';
import type { ProcessGroup } from '../report/aimed-calls.ts';
import { causeOf, explain, type Blame, type Explanation } from '../report/explanation.ts';
import { coverage, headline, type Extent } from '../report/headline.ts';
import type { Holding } from '../report/lanes.ts';
import { renderReport } from '../report/report.ts';
import { Inconclusive, Violation, type Lab, type ListedNemesis, type Mark } from '../types.ts';
import { Load, type LoadOptions, type WorkloadRecord } from './load.ts';
import type { NemesisResult, RunResult, RunVerdict, WorkloadResult } from './result.ts';

/** Time limit of a check. If it is exceeded, the run is void. */
const CHECK_TIMEOUT_MS = 120_000;

export interface RunSetup extends Pick<LoadOptions, 'workloads' | 'clients' | 'rate' | 'seed'> {
  /** Directory for the histories and the report, and for the logs of a run that is not ok. */
  readonly out: string;
  /** Default: a new log. */
  readonly faults?: FaultLog;
}

export interface Closing<More> extends Pick<Extent, 'named' | 'checks'> {
  readonly loadMs: number;
  readonly skipped: readonly NemesisResult[];
  /** Each process gets a lane of the report. */
  readonly processes: readonly LabProcess[];
  /** The instances of each service. */
  readonly services?: readonly ProcessGroup[];
  readonly holdings?: readonly Holding[];
  /** Moments to show beside those of the faults. */
  readonly marks?: readonly Mark[];
  /** Cause of a violation that no model has found. */
  readonly blame?: Blame | undefined;
  /** Further lines for the report. */
  readonly notes: readonly string[];
  /** Further fields of the result. */
  readonly more: More;
}

/** Divides nemeses into those that this machine can inject, and the others with their reasons. */
export async function probeAll(
  nemeses: readonly ListedNemesis[],
): Promise<{ usable: ListedNemesis[]; skipped: NemesisResult[] }> {
  const usable: ListedNemesis[] = [];
  const skipped: NemesisResult[] = [];
  for (const listed of nemeses) {
    const { name, about } = listed.nemesis;
    const reason = await listed.nemesis.probe();
    if (reason === null) usable.push(listed);
    else skipped.push({ name, about, skipped: reason, injected: 0, passed: 0 });
  }
  return { usable, skipped };
}

export class Run {
  readonly violations: string[] = [];
  readonly voids: string[] = [];
  readonly errors: string[] = [];
  readonly load: Load;
  /** Aborted when the run cannot continue, or need not. */
  readonly signal: AbortSignal;
  readonly #lab: Lab;
  readonly #setup: RunSetup;
  readonly #chance: Random;
  readonly #faults: FaultLog;
  readonly #controller = new AbortController();
  #nemeses: NemesisResult[] = [];
  #workloads: WorkloadResult[] = [];
  /** First part of a history that is wrong. */
  #wrong: (Explanation & Pick<FailedPart, 'operations'>) | null = null;
  #firstError: unknown;

  constructor(lab: Lab, setup: RunSetup) {
    this.#lab = lab;
    this.#setup = setup;
    this.#chance = new Random(setup.seed);
    this.#faults = setup.faults ?? new FaultLog();
    this.signal = AbortSignal.any([lab.signal, this.#controller.signal]);
    this.load = new Load({
      ...setup,
      nodes: lab.nodes,
      seed: this.#chance.uint32(),
      fileOf: ({ name }) => path.join(setup.out, `history-${name}.jsonl`),
      failed: (error) => {
        this.failed(error);
        this.abort();
      },
    });
  }

  /** Counts of the nemeses of the schedule, once that has ended. */
  get nemeses(): readonly NemesisResult[] {
    return this.#nemeses;
  }

  /** Cause of the first of `errors`. */
  get firstError(): unknown {
    return this.#firstError;
  }

  /** Records a broken promise, a wait in vain, or a failure of the test. */
  failed(error: unknown): void {
    if (error instanceof Violation) {
      this.violations.push(error.message);
      return;
    }
    if (error instanceof Inconclusive) {
      this.voids.push(error.message);
      return;
    }
    this.#firstError ??= error;
    this.errors.push(error instanceof Error ? (error.stack ?? error.message) : messageOf(error));
  }

  abort(): void {
    this.#controller.abort();
  }

  /** Injects faults. Resolves when the schedule is over, and no fault is active. */
  async schedule(nemeses: readonly ListedNemesis[], pacing: Pacing): Promise<void> {
    const schedule = new Schedule({
      ...pacing,
      lab: this.#lab,
      nemeses,
      chance: this.#chance.fork(),
      faults: this.#faults,
      signal: this.signal,
      failed: (error) => this.failed(error),
    });
    try {
      await schedule.run();
    } finally {
      this.#nemeses = nemeses.map(({ nemesis: { name, about } }) => {
        return { name, about, skipped: null, ...schedule.counts.get(name)! };
      });
    }
  }

  faultRecords(): FaultRecord[] {
    return this.#faults.records(this.load.startedAt);
  }

  /** Checks the history of each workload against its model. The load must have ended. */
  checkHistories(): readonly WorkloadResult[] {
    this.#workloads = this.load.records().map((record) => this.#checkHistory(record));
    for (const { name, verdict, reason } of this.#workloads) {
      if (verdict === 'bad') this.violations.push(`${name}: ${reason}`);
      if (verdict === 'unknown') this.voids.push(`the check of ${name} did not finish: ${reason}`);
    }
    return this.#workloads;
  }

  /** Writes verdict.json and report.html. `cause` names the faults at the time of a violation. */
  finish<More extends object>(closing: Closing<More>): RunResult & More & { readonly cause: string } {
    const { loadMs, skipped, processes, services = [], holdings = [], named, checks, notes, more } = closing;
    const { out, seed } = this.#setup;
    const { timeline, startedAt } = this.load;
    const faults = this.faultRecords();
    const culprits = this.#wrong?.culprits ?? [];
    const blame = this.#wrong === null ? closing.blame : undefined;
    const cause = blame?.sentence ?? causeOf(culprits, faults);
    const [verdict, ok, workloads] = [this.#verdict(), timeline.total('ok'), this.#workloads];
    const nemeses = [...this.#nemeses, ...skipped];
    const nodes = this.#lab.nodes.map(({ name }) => name);
    const extent = { ok, loadMs, faults, nemeses, workloads, nodes: nodes.length, named, checks };
    const result = {
      verdict,
      summary: this.#problem() ?? headline(extent),
      coverage: verdict === 'ok' ? coverage(extent) : [],
      cause,
      violations: this.violations,
      voids: this.voids,
      errors: this.errors,
      seed,
      date: new Date().toISOString(),
      loadMs: Math.round(loadMs),
      ok,
      fail: timeline.total('fail'),
      unknown: timeline.total('unknown'),
      endings: Object.fromEntries([...timeline.errors].sort(([, a], [, b]) => b - a)),
      workloads,
      nemeses,
      faults,
      ...more,
    };
    const operations = this.#wrong?.operations ?? this.load.records().flatMap(({ history }) => history.operations);
    const marks = [...this.#faults.marks(), ...(closing.marks ?? [])];
    const names = processes.map(({ name }) => name);
    const lanes = { startedAt, loadMs, names, faults, marks, holdings, operations, culprits, focus: blame?.span };
    const groups = [{ names: nodes, needed: Math.floor(nodes.length / 2) + 1 }, ...services];
    writeFileSync(path.join(out, 'verdict.json'), `${JSON.stringify(result, null, 2)}\n`);
    writeFileSync(
      path.join(out, 'report.html'),
      renderReport(result, { calls: timeline.calls, groups, lanes, cause, notes }),
    );
    if (result.verdict !== 'ok')
      for (const each of processes) writeFileSync(path.join(out, `${each.name}.log`), each.logs());
    return result;
  }

  #verdict(): RunVerdict {
    if (this.violations.length > 0) return 'violation';
    if (this.errors.length > 0) return 'error';
    return this.voids.length > 0 ? 'void' : 'ok';
  }

  /** Sentence on the first problem; null if the run has passed. */
  #problem(): string | null {
    if (this.#wrong !== null) return this.#wrong.sentence;
    const [problem] = [...this.violations, ...this.errors, ...this.voids];
    if (problem === undefined) return null;
    const line = problem.split('\n', 1)[0]!.replace(/[.:]?$/u, '.');
    return this.#verdict() === 'void' ? `The run proves nothing: ${line}` : line;
  }

  #checkHistory({ workload, history, endings }: WorkloadRecord): WorkloadResult {
    const { name, about, model } = workload;
    const { operations } = history;
    const init = 'init' in workload ? workload.init : null;
    const startedAt = performance.now();
    const budget = { expired: () => performance.now() - startedAt > CHECK_TIMEOUT_MS };
    const result = check(operations, { model, init, budget });
    const checkMs = Math.round(performance.now() - startedAt);
    const picture = result.verdict === 'ok' ? null : `failed-${name}.html`;
    if (picture !== null) writeFileSync(path.join(this.#setup.out, picture), drawHistory(result, name));
    const [part] = result.parts;
    if (part?.verdict === 'bad') this.#wrong ??= { ...explain(part, result.model, init), operations: part.operations };
    const figures = workload.figures?.(operations) ?? null;
    this.#lab.log(`${name}: ${result.verdict}, ${operations.length} operations, ${checkMs} ms`);
    if (figures !== null) this.#lab.log(`${name}: ${figures}`);
    return {
      name,
      about,
      model: result.model,
      keys: new Set(operations.map(({ key }) => key)).size,
      operations: operations.length,
      ...endings,
      checkMs,
      picture,
      figures,
      verdict: result.verdict,
      reason: result.reason,
      file: path.basename(history.path),
    };
  }
}
