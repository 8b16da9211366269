/** One run of the fault lab: nodes, clients, faults, healing, final reads, checks. */
import { mkdirSync } from 'node:fs';

import type { FaultRecord } from '../../../src/lab/faults/fault-log.ts';
import type { Pacing } from '../../../src/lab/faults/schedule.ts';
import type { Load } from '../../../src/lab/run/load.ts';
import type { NemesisResult, RunResult, WorkloadResult } from '../../../src/lab/run/result.ts';
import { probeAll, Run } from '../../../src/lab/run/run.ts';
import type { Second } from '../../../src/lab/run/timeline.ts';
import type { ListedNemesis } from '../../../src/lab/types.ts';
import { until } from '../../../src/lab/until.ts';
import { metricOf } from './faults/metric.ts';
import { compareReplicas, findInLogs, waitUntilWhole, type Replicas } from './final-checks.ts';
import { KvClient } from './kv-client.ts';
import { startLab, type RunningLab } from './lab.ts';
import { allNemeses, chooseNemeses } from './nemeses.ts';
import { LOG_KEEP_BYTES } from './nemeses/snapshot.ts';
import type { NetworkChoice } from './networks/choose.ts';
import { RevisionLog } from './revision-log.ts';
import { versions, type Versions } from './versions.ts';
import { chooseWorkloads } from './workloads.ts';

/** Result of a run on Kvorum's own workloads. */
export interface JepsenResult extends RunResult {
  /** Command that repeats the run. */
  readonly command: string;
  readonly nodes: number;
  readonly network: { readonly kind: string; readonly why: string };
  readonly versions: Versions;
  /** Requested operations a second. */
  readonly rate: number;
  readonly acknowledgedWrites: number;
  /** Commits that followers have made by themselves, since the last start of each node. */
  readonly followerCommits: number;
  /** Seconds without a fault, and their throughput. */
  readonly quiet: { readonly seconds: number; readonly okPerSecond: number };
  readonly replicas: { readonly revision: number; readonly entries: number } | null;
}

export interface RunOptions {
  readonly nodes: number;
  /**
   * Duration of the load with faults. The start, healing and the checks take additional time.
   * `round`: until each nemesis has had its turn.
   */
  readonly seconds: number | 'round';
  readonly nemeses: readonly string[];
  readonly workloads: readonly string[];
  readonly seed: number;
  /** Operations a second, of all workloads together. */
  readonly rate: number;
  /** Number of clients of each workload. */
  readonly clients: number;
  readonly network: NetworkChoice;
  /** One-way delay between the nodes, also without a fault. Default 0. */
  readonly delayMs?: number;
  /** File of the command line that the nodes run. Default: the sources. */
  readonly entry?: string;
  /** True: all gets are stale reads, to test that the lab detects them. Default false. */
  readonly staleReads?: boolean;
  /**
   * Accepts a low rate without a fault, as on a busy machine. The caller checks that there were
   * enough operations. Default false.
   */
  readonly acceptsAnyRate?: boolean;
  /** Directory for the histories and the report, and for the logs of a run that is not ok. */
  readonly out: string;
  /** Command that repeats the run. */
  readonly command: string;
  readonly say: (text: string) => void;
  readonly signal?: AbortSignal;
}

/**
 * Load after the last fault, to check that clients are served again. On a busy machine it lasts
 * longer, up to this number of successful operations.
 */
const AFTER_MS = 3000;
const AFTER_OPERATIONS = 100;
const FINAL_READ_TIMEOUT_MS = 60_000;
/** Time after a fault until the cluster has to serve as before. */
const RECOVERY_MS = 3000;
/** Minimum part of the requested rate. Below it the run proves little. */
const MIN_SHARE = 0.1;
const MIN_QUIET_SHARE = 0.4;
const MIN_OK_PER_WORKLOAD = 20;
/** Keys that clients delete, or that end with a lease. */
const FLEETING = ['delete/', 'leases/', 'watch/'];
const MAX_QUIET_MS = 5000;
const MIN_HOLD_MS = 1500;
/**
 * Lower bound for the maximum length of a fault, which is chosen so that each nemesis has its turn
 * if possible.
 */
const SHORTEST_MAX_HOLD_MS = 5000;
const LONGEST_MAX_HOLD_MS = 18_000;
const GAP_MS = [1500, 4500] as const;
/** Time for the gap, the injection and the healing of a fault. */
const AROUND_MS = 11_500;
const PAIR_CHANCE = 0.5;

export async function run(options: RunOptions): Promise<JepsenResult> {
  mkdirSync(options.out, { recursive: true });
  const startedAt = performance.now();
  const say = (text: string): void => {
    options.say(`${((performance.now() - startedAt) / 1000).toFixed(1).padStart(6)} s  ${text}`);
  };
  const lab = await startLab({
    nodes: options.nodes,
    seed: options.seed,
    network: options.network,
    delayMs: options.delayMs ?? 0,
    log: say,
    args: ['--log-keep-bytes', String(LOG_KEEP_BYTES)],
    ...(options.signal === undefined ? {} : { signal: options.signal }),
  });
  if (options.entry !== undefined) for (const node of lab.nodes) node.entry = options.entry;
  say(`${options.nodes} nodes, network ${lab.network.kind} (${lab.networkReason}), seed ${options.seed}`);
  const prepared: ListedNemesis[] = [];
  try {
    const { usable, skipped } = await probeAll(chooseNemeses(allNemeses(), options.nemeses));
    for (const { name, skipped: reason } of skipped)
      if (options.nemeses.includes(name)) say(`${name} skipped: ${reason}`);
    for (const listed of usable) {
      await listed.nemesis.prepare?.(lab);
      prepared.push(listed);
    }
    await lab.startAll();
    say(`${(await lab.agreedLeader()).name} leads`);
    return await runOn(lab, options, usable, skipped, say);
  } finally {
    await Promise.all(lab.nodes.map(async (node) => await node.kill('SIGKILL')));
    for (const { nemesis } of prepared) await nemesis.dispose?.(lab);
    await lab.dispose();
  }
}

function pacing(seconds: RunOptions['seconds'], nemeses: number): Pacing {
  const common = { gapMs: GAP_MS, pairChance: PAIR_CHANCE };
  if (seconds === 'round')
    return { ...common, totalMs: null, quietMs: MAX_QUIET_MS, holdMs: [MIN_HOLD_MS, SHORTEST_MAX_HOLD_MS] };
  const totalMs = seconds * 1000;
  const turnMs = (totalMs * (1 + PAIR_CHANCE)) / Math.max(1, nemeses);
  const maxHoldMs = Math.min(LONGEST_MAX_HOLD_MS, Math.max(SHORTEST_MAX_HOLD_MS, 2 * (turnMs - AROUND_MS)));
  const quietMs = Math.min(MAX_QUIET_MS, totalMs / 8);
  return { ...common, totalMs, quietMs, holdMs: [MIN_HOLD_MS, maxHoldMs] };
}

async function runOn(
  lab: RunningLab,
  options: RunOptions,
  usable: readonly ListedNemesis[],
  skipped: readonly NemesisResult[],
  say: (text: string) => void,
): Promise<JepsenResult> {
  const revisionLog = new RevisionLog();
  const client = new KvClient(revisionLog, { staleReads: options.staleReads ?? false });
  const workloads = chooseWorkloads(client, options.workloads);
  const trial = new Run(lab, { ...options, workloads });
  const { load, signal } = trial;
  load.start();
  const paced = pacing(options.seconds, usable.length);
  await trial.schedule(usable, paced);
  await lab.network.healAll();
  let replicas: Replicas | null = null;
  let loadMs = 0;
  try {
    const healedAt = load.nowMs();
    await waitUntilWhole(lab).catch((error: unknown) => {
      trial.violations.push(`the cluster did not recover: ${(error as Error).message}`);
      trial.abort();
    });
    if (!signal.aborted) {
      say(`whole again after ${((load.nowMs() - healedAt) / 1000).toFixed(1)} s`);
      const enough = load.timeline.total('ok') + AFTER_OPERATIONS;
      // Otherwise the only seconds without a fault may be the first ones, when all code is cold.
      const warmMs = options.acceptsAnyRate === true ? 0 : Math.min(2 * MAX_QUIET_MS, (paced.totalMs ?? Infinity) / 6);
      await new Promise((resolve) => setTimeout(resolve, AFTER_MS + warmMs));
      await until(() => signal.aborted || load.timeline.total('ok') >= enough, {
        what: `${AFTER_OPERATIONS} operations after the last fault`,
      });
    }
    loadMs = load.nowMs();
    await (signal.aborted ? load.abandon() : load.stop());
    if (!signal.aborted) {
      await load.readAll(FINAL_READ_TIMEOUT_MS);
      say('every key was read');
    }
    if (!signal.aborted) {
      replicas = await compareReplicas(lab, client, revisionLog, (key) =>
        FLEETING.some((prefix) => key.startsWith(prefix)),
      );
      trial.violations.push(...replicas.problems);
      say(`${replicas.entries} entries at revision ${replicas.revision} on each of ${lab.nodes.length} nodes`);
    }
  } catch (error) {
    trial.violations.push((error as Error).message);
  } finally {
    await load.close();
  }
  trial.violations.push(...findInLogs(lab));
  for (const { node, how, expected, lastWords } of lab.ownEnds) {
    if (!expected) trial.violations.push(`${node} ended by itself: ${how}\n${lastWords}`);
  }
  if (options.signal?.aborted === true) trial.errors.push('the run was broken off');
  const checked = trial.checkHistories();
  const quiet = quietSeconds(load.timeline.seconds(), trial.faultRecords(), loadMs);
  trial.voids.push(...tooLittle(options, load, checked, quiet, loadMs));
  const { command, delayMs = 0, nodes, rate } = options;
  const counts = await Promise.all(lab.nodes.map((node) => metricOf(node, 'kvorum_raft_follower_commits_total')));
  const followerCommits = counts.reduce<number>((sum, count) => sum + (count ?? 0), 0);
  if (delayMs > 0 && nodes === 3 && followerCommits === 0) trial.voids.push('no follower has committed by itself');
  const network = { kind: lab.network.kind, why: lab.networkReason };
  const used = versions();
  const acknowledgedWrites = revisionLog.acknowledgedCount;
  return trial.finish({
    loadMs,
    skipped,
    named: options.nemeses,
    checks: ['no acknowledged write lost', 'equal replicas', 'consistent revisions', 'no unexpected exit'],
    processes: lab.nodes,
    notes: [
      `${nodes} nodes, network ${network.kind} (${network.why}). Kvorum ${used.kvorum} (${used.commit}), Node ${used.node}, ${used.system}`,
      `${acknowledgedWrites} writes were acknowledged. Without a fault (${quiet.seconds} s), ${quiet.okPerSecond.toFixed(0)} operations a second succeeded, of ${rate} asked for.`,
      replicas === null
        ? 'The replicas were not compared.'
        : `In the end every node had the same ${replicas.entries} entries, at revision ${replicas.revision}.`,
      `Followers have committed by themselves ${followerCommits} times since their last start.`,
      command,
    ],
    more: {
      command,
      nodes,
      network,
      versions: used,
      rate,
      acknowledgedWrites,
      followerCommits,
      quiet,
      replicas: replicas === null ? null : { revision: replicas.revision, entries: replicas.entries },
    },
  });
}

/** Seconds of the load without an active or very recent fault. */
function quietSeconds(
  seconds: readonly Second[],
  faults: readonly FaultRecord[],
  loadMs: number,
): JepsenResult['quiet'] {
  let [count, ok] = [0, 0];
  for (const [index, second] of seconds.entries()) {
    const [from, to] = [index * 1000, (index + 1) * 1000];
    if (to > loadMs) break;
    if (faults.some(({ startMs, healedMs }) => from < healedMs + RECOVERY_MS && to > startMs)) continue;
    count++;
    ok += second.ok;
  }
  return { seconds: count, okPerSecond: count === 0 ? 0 : ok / count };
}

function tooLittle(
  { rate, acceptsAnyRate = false }: RunOptions,
  load: Load,
  workloads: readonly WorkloadResult[],
  quiet: JepsenResult['quiet'],
  loadMs: number,
): string[] {
  const during = load.timeline.seconds().slice(0, Math.ceil(loadMs / 1000));
  const perSecond = during.reduce((sum, { ok }) => sum + ok, 0) / (loadMs / 1000);
  const words: string[] = [];
  if (!acceptsAnyRate && !(perSecond >= MIN_SHARE * rate)) {
    words.push(`too few operations: ${perSecond.toFixed(1)} a second ended well, of ${rate} asked for`);
  }
  if (quiet.seconds === 0) words.push('there was no second without a fault');
  else if (!acceptsAnyRate && quiet.okPerSecond < MIN_QUIET_SHARE * rate) {
    words.push(`too few operations without a fault: ${quiet.okPerSecond.toFixed(1)} a second, of ${rate} asked for`);
  }
  for (const { name, ok } of workloads) {
    if (ok < MIN_OK_PER_WORKLOAD) words.push(`${name}: only ${ok} operations ended well`);
  }
  return words;
}
