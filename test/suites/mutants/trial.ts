/** Trial of one defect: applies it, runs the catchers, and reverts it. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { simulators, TESTS, vitest, type Catcher, type Outcome, type Seeds } from './catchers.ts';
import { run } from './process.ts';
import type { Tree } from './tree.ts';
import { editsOf, type Defect, type Area } from './types.ts';

/** A catcher that takes this many times as long as without the defect counts as hanging. */
const PATIENCE = 8;
const LEAST_LIMIT_SECONDS = 40;

export interface Plan {
  readonly seeds: Seeds;
  readonly simulatorOnly: boolean;
  /** By name of the defect, the test file that caught it in an earlier run. */
  readonly earlierTests: ReadonlyMap<string, string>;
}

export interface Verdict {
  readonly name: string;
  readonly area: Area;
  readonly about: string;
  readonly status: 'caught' | 'survived' | 'broken';
  /** Name of the catcher, and the test or violation. */
  readonly caughtBy: string | null;
  readonly detail: string;
  /** Time until the defect was caught. */
  readonly seconds: number;
  /**
   * The simulator that found the defect, and the number of seeds that it needed; null if it did
   * not, or if there is none.
   */
  readonly simulator: { readonly name: string; readonly seeds: number | null; readonly seconds: number } | null;
  /** Number of seeds without a violation, by simulator. */
  readonly inVain: Readonly<Record<string, number>>;
}

/**
 * Measures the seconds that each catcher takes without a defect. Throws if a catcher fails then,
 * because it could prove nothing.
 */
export async function calibrate(
  tree: Tree,
  areas: readonly Area[],
  plan: Plan,
  told: (line: string) => void,
): Promise<Map<string, number>> {
  const baseline = new Map<string, number>();
  for (const catcher of new Map(
    areas.flatMap((area) => catchersOf(area, plan)).map((one) => [one.name, one]),
  ).values()) {
    let outcome = await catcher.run(tree.path, 600);
    if (outcome.verdict !== 'passed') outcome = await catcher.run(tree.path, 600);
    const { verdict, seconds, detail } = outcome;
    if (verdict !== 'passed') throw new Error(`without any defect, ${catcher.name}: ${verdict}: ${detail}`);
    told(`${catcher.name}: ${seconds.toFixed(1)} s without a defect`);
    baseline.set(catcher.name, seconds);
  }
  return baseline;
}

function catchersOf(area: Area, { seeds, simulatorOnly }: Plan): readonly Catcher[] {
  return [...(simulatorOnly ? [] : TESTS[area]), ...simulators(area, seeds)];
}

/** A single file takes a second, where the tests of an area take up to a minute. */
function earlierTest(tree: Tree, { name }: Defect, { earlierTests }: Plan): Catcher[] {
  const file = earlierTests.get(name);
  return file !== undefined && existsSync(join(tree.path, file)) ? [vitest('earlier test', [file])] : [];
}

/**
 * Checks that all changed files still load, because a defect that does not load proves nothing.
 * Returns null, or the error.
 */
async function loads(tree: Tree, defect: Defect): Promise<string | null> {
  const urls = editsOf(defect).map(({ file }) => pathToFileURL(join(tree.path, file)).href);
  const script = urls.map((url) => `await import(${JSON.stringify(url)});`).join('');
  const { code, output } = await run(process.execPath, ['--input-type=module', '-e', script], tree.path, 30);
  return code === 0 ? null : output.slice(0, 300);
}

export async function tryDefect(
  tree: Tree,
  defect: Defect,
  plan: Plan,
  baseline: ReadonlyMap<string, number>,
): Promise<Verdict> {
  const { name, area, about } = defect;
  const restore = tree.apply(editsOf(defect));
  try {
    const inVain: Record<string, number> = {};
    const verdict = { name, area, about, simulator: null, inVain, caughtBy: null, detail: '', seconds: 0 };
    const problem = await loads(tree, defect);
    if (problem !== null) return { ...verdict, status: 'broken', detail: problem };
    const ask = (catcher: Catcher): Promise<Outcome> =>
      catcher.run(tree.path, Math.max(LEAST_LIMIT_SECONDS, PATIENCE * (baseline.get(catcher.name) ?? 0)));

    let seconds = 0;
    let caught: { by: string; detail: string; seconds: number } | null = null;
    for (const catcher of plan.simulatorOnly ? [] : [...earlierTest(tree, defect, plan), ...TESTS[area]]) {
      const outcome = await ask(catcher);
      seconds += outcome.seconds;
      if (outcome.verdict === 'broken') return { ...verdict, status: 'broken', detail: outcome.detail };
      if (outcome.verdict === 'passed') continue;
      caught = { by: catcher.name, detail: outcome.detail, seconds };
      break;
    }
    let simulator: Verdict['simulator'] = null;
    for (const catcher of simulators(area, plan.seeds)) {
      const outcome = await ask(catcher);
      seconds += outcome.seconds;
      if (outcome.verdict === 'broken') return { ...verdict, status: 'broken', detail: outcome.detail };
      if (outcome.verdict === 'passed') {
        inVain[catcher.name] = outcome.seeds ?? 0;
        continue;
      }
      simulator = { name: catcher.name, seeds: outcome.seeds, seconds: outcome.seconds };
      caught ??= { by: catcher.name, detail: outcome.detail, seconds };
      break;
    }
    if (caught === null) return { ...verdict, status: 'survived', seconds };
    return {
      ...verdict,
      status: 'caught',
      caughtBy: caught.by,
      detail: caught.detail,
      seconds: caught.seconds,
      simulator,
    };
  } finally {
    restore();
  }
}
