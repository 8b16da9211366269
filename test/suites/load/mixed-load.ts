/** Runs the generated load on three members, and judges what they did under it. */
import { DEFAULT_LIMITS } from '../../../src/node/options/options.ts';
import { DONE } from './connection.ts';
import { Driver } from './driver.ts';
import { generateLoad } from './generator.ts';
import { longest, ObservedCluster, type Problem } from './observed-cluster.ts';
import { ALL_KINDS, type Kind, type Step } from './steps.ts';
import { mebibytes, milliseconds, printTable, seconds } from './table.ts';

/**
 * Most memory of a member, as a multiple of its budget. The default budget is three quarters of a
 * container's limit, so a member that takes more is killed there.
 */
const TOLERANCE = 4 / 3;

export interface MixedLoadOptions {
  readonly seed: number;
  readonly kinds: readonly Kind[];
  readonly scale: number;
  readonly durationMs: number;
  readonly budgetBytes: number;
}

/** Prints a report, and resolves with the reasons why the run has failed. */
export async function runMixedLoad(options: MixedLoadOptions): Promise<string[]> {
  const { seed, kinds, scale, durationMs, budgetBytes } = options;
  const { stored, rounds } = generateLoad({ seed, kinds, scale });
  const args = ['--log-keep-bytes', String(Math.ceil(scale * DEFAULT_LIMITS.logKeepBytes))];
  const cluster = await ObservedCluster.start({ budgetBytes, args });
  try {
    const driver = new Driver(cluster);
    const report = new Report(cluster, driver);
    console.log(`seed ${seed}, budget ${mebibytes(budgetBytes)}, leader ${cluster.members[0].name}\n`);
    await cluster.during(async () => {
      for (const keys of stored) await driver.store(keys);
      const [endMs, waiting] = [performance.now() + durationMs, new Set(kinds)];
      while (performance.now() < endMs || waiting.size > 0) {
        const round = rounds.next().value;
        console.log(`${report.clock(Date.now()).padStart(8)}  ${report.names(round)}`);
        await driver.run(round);
        for (const { kind } of round) waiting.delete(kind);
      }
    });
    report.print();
    if (cluster.members.some(({ alive }) => !alive)) console.log(`\n${cluster.logTails()}`);
    const excesses = [...cluster.peaks]
      .filter(([, { anonymousBytes }]) => anonymousBytes > TOLERANCE * budgetBytes)
      .map(([name, { anonymousBytes, atMs }]) => ({
        text: `${name} took ${mebibytes(anonymousBytes)}, more than ${mebibytes(TOLERANCE * budgetBytes)}`,
        atMs,
      }));
    const problems = [...cluster.problems, ...excesses].sort((a, b) => a.atMs - b.atMs);
    return [...problems.map((problem) => report.describe(problem)), ...driver.withoutProgress()];
  } finally {
    await cluster.destroy();
  }
}

class Report {
  readonly #cluster: ObservedCluster;
  readonly #driver: Driver;
  readonly #startMs = Date.now();

  constructor(cluster: ObservedCluster, driver: Driver) {
    this.#cluster = cluster;
    this.#driver = driver;
  }

  clock(atMs: number): string {
    return seconds(atMs - this.#startMs);
  }

  names(steps: readonly Step[]): string {
    return steps.map(({ kind, api, member }) => `${kind} (${api}, ${this.#cluster.members[member].name})`).join(', ');
  }

  describe({ text, atMs }: Problem): string {
    return `${text}; ${this.#moment(atMs)}`;
  }

  print(): void {
    const { members, peaks, renewalGapsMs } = this.#cluster;
    const tallies = ALL_KINDS.flatMap((kind) => this.#driver.tallies.filter((tally) => tally.kind === kind));
    printTable([
      ['KIND', 'CALLS', 'DONE', 'NOT DONE'],
      ...tallies.map(({ kind, action, outcomes }) => {
        const others = [...outcomes].filter(([code]) => code !== DONE).map(([code, count]) => `${count} ${code}`);
        return [kind, action, String(outcomes.get(DONE) ?? 0), others.join(', ')];
      }),
    ]);
    const firstStepMs = this.#driver.times[0]?.fromMs ?? this.#startMs;
    printTable([
      ['MEMBER', 'HIGHEST', 'VALUE', 'MOMENT'],
      ...members.flatMap((member, at) => {
        const pauses = this.#cluster.pauses(member, firstStepMs);
        const [cpu, wall] = [longest(pauses, 'cpuMs'), longest(pauses, 'wallMs')];
        const { anonymousBytes = 0, highWaterBytes = 0, atMs = 0 } = peaks.get(member.name) ?? {};
        return [
          [
            at === 0 ? `${member.name} (leader)` : member.name,
            'RssAnon',
            mebibytes(anonymousBytes),
            this.#moment(atMs),
          ],
          ['', 'VmHWM', mebibytes(highWaterBytes)],
          ['', 'pause, CPU time', milliseconds(cpu.cpuMs), this.#moment(cpu.fromMs, cpu.wallMs)],
          ['', 'pause, wall time', milliseconds(wall.wallMs), this.#moment(wall.fromMs, wall.wallMs)],
        ];
      }),
    ]);
    printTable([
      ['LOCK', 'LONGEST TIME BETWEEN RENEWALS'],
      ...[...renewalGapsMs].map(([lock, gapMs]) => [lock, milliseconds(gapMs)]),
    ]);
  }

  /** Says when something happened, and which steps ran then. */
  #moment(atMs: number, forMs = 0): string {
    if (atMs === 0) return '';
    const running = this.#driver.times.filter(({ fromMs, toMs }) => fromMs <= atMs + forMs && atMs <= toMs);
    return `at ${this.clock(atMs)}, under ${this.names(running.map(({ step }) => step)) || 'no step'}`;
  }
}
