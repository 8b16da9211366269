/** Trial of one defect: runs the catchers on it, cheapest first, until one notices it. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { simulators, TESTS, vitest, type Catcher, type Seeds } from './catchers.ts';
import { run } from './process.ts';
import type { Tree } from './tree.ts';
import { editsOf, type Defect, type Area } from './types.ts';

/** A catcher that takes this many times as long as without the defect counts as hanging. */
const PATIENCE = 8;
const LEAST_LIMIT_SECONDS = 40;
/** Ends a catcher that hangs without a defect. The longest one takes some minutes. */
const BASELINE_LIMIT_SECONDS = 1800;

export interface Plan {
  readonly seeds: Seeds;
  readonly simulatorOnly: boolean;
  /** By name of the defect, the test file that caught it in an earlier run. */
  readonly catchingTests: ReadonlyMap<string, string>;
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
   * not, or was not asked.
   */
  readonly simulator: { readonly name: string; readonly seeds: number | null; readonly seconds: number } | null;
  /** Number of seeds without a violation, by simulator. */
  readonly inVain: Readonly<Record<string, number>>;
}

/** By name, the seconds that a catcher takes without a defect. Measured when it is first needed. */
const baselines = new Map<string, Promise<number>>();

/** Throws if the catcher fails without a defect, because it could prove nothing. */
async function measureBaseline(tree: Tree, catcher: Catcher): Promise<number> {
  let outcome = await catcher.run(tree.path, BASELINE_LIMIT_SECONDS);
  if (outcome.verdict !== 'passed') outcome = await catcher.run(tree.path, BASELINE_LIMIT_SECONDS);
  const { verdict, seconds, detail } = outcome;
  if (verdict !== 'passed') throw new Error(`without any defect, ${catcher.name}: ${verdict}: ${detail}`);
  return seconds;
}

function catchersOf(tree: Tree, { name, area }: Defect, { seeds, simulatorOnly, catchingTests }: Plan): Catcher[] {
  const file = catchingTests.get(name);
  const first = file !== undefined && existsSync(join(tree.path, file)) ? [vitest(file, [file])] : [];
  return [...(simulatorOnly ? [] : [...first, ...TESTS[area]]), ...simulators(area, seeds)];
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

export async function tryDefect(tree: Tree, defect: Defect, plan: Plan): Promise<Verdict> {
  const { name, area, about } = defect;
  const withDefect = <T>(work: () => Promise<T>): Promise<T> => {
    const restore = tree.apply(editsOf(defect));
    return work().finally(restore);
  };
  const inVain: Record<string, number> = {};
  const result = { name, area, about, simulator: null, inVain, caughtBy: null, detail: '', seconds: 0 };
  const problem = await withDefect(() => loads(tree, defect));
  if (problem !== null) return { ...result, status: 'broken', detail: problem };
  for (const catcher of catchersOf(tree, defect, plan)) {
    const baseline = baselines.get(catcher.name) ?? measureBaseline(tree, catcher);
    baselines.set(catcher.name, baseline);
    const limitSeconds = Math.max(LEAST_LIMIT_SECONDS, PATIENCE * (await baseline));
    const { verdict, detail, seconds, seeds } = await withDefect(() => catcher.run(tree.path, limitSeconds));
    result.seconds += seconds;
    if (verdict === 'broken') return { ...result, status: 'broken', detail };
    if (verdict === 'caught') {
      const simulator = catcher.simulator ? { name: catcher.name, seeds, seconds } : null;
      return { ...result, status: 'caught', caughtBy: catcher.name, detail, simulator };
    }
    if (catcher.simulator) inVain[catcher.name] = seeds ?? 0;
  }
  return { ...result, status: 'survived' };
}
