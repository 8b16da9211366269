/** Runs steps on a cluster under load, and says for each what the services noticed. */
import {
  hasCommit,
  LAST_RELEASE,
  releasedVersion,
  type ReleasedVersion,
} from '../../support/processes/released-version.ts';
import { Authority } from '../../support/authority.ts';
import { Service } from './services.ts';
import { Site } from './site.ts';
import { SteadyLoad, type StepFigures } from './steady-load.ts';
import { Week, type Step } from './week.ts';

/**
 * The election time-out, after which another node leads if a machine has vanished
 * (docs/concepts/guarantees.md). Planned operations need less.
 */
export const FAILOVER_MS = 1000;
/** Operations after the end of a step that count for it, because its effects may come late. */
const AFTERMATH = 100;
const NAMES = ['n1', 'n2', 'n3'];

/** Figures without an operation, to compare the others with. */
const STEADY: Step = {
  name: 'steady',
  about: 'nothing happens',
  needs: [],
  run: async (week) => await week.operationsMore(AFTERMATH),
};

export interface StepResult extends StepFigures {
  readonly name: string;
  /** False if the step could not end. The run ends then. */
  readonly isComplete: boolean;
  readonly seconds: number;
}

export interface RunOptions {
  readonly steps: readonly Step[];
  readonly seed: number;
  /** Empty directory for histories, logs and data. The caller removes it. */
  readonly directory: string;
  /** Longest time that a write may take. Default: `FAILOVER_MS`. */
  readonly limitMs?: number;
  /** Called after each step. */
  readonly finished?: (result: StepResult) => void;
}

export interface RunResult {
  readonly steps: readonly StepResult[];
  /** Broken promises that belong to no step. */
  readonly violations: readonly string[];
}

/** Reason why the steps cannot run here; null if they can. */
export function obstacle(steps: readonly Step[]): string | null {
  if (!needsRelease(steps) || hasCommit(LAST_RELEASE.commit)) return Authority.missing();
  return (
    `the history of this clone has no commit ${LAST_RELEASE.commit}, from which the upgrade starts: ` +
    'get it with `git fetch --unshallow`, or choose other steps'
  );
}

function needsRelease(steps: readonly Step[]): boolean {
  return steps.some(({ name }) => name === 'upgrade');
}

export async function runSteps(options: RunOptions): Promise<RunResult> {
  const released = needsRelease(options.steps) ? releasedVersion(LAST_RELEASE.commit) : null;
  const site = new Site(options.directory, new Authority(options.directory).trust());
  const atExit = (): void => released?.remove();
  process.on('exit', atExit);
  try {
    return await runOn(site, released, options);
  } finally {
    await site.close();
    released?.remove();
    process.off('exit', atExit);
  }
}

async function runOn(site: Site, released: ReleasedVersion | null, options: RunOptions): Promise<RunResult> {
  const { seed, directory, limitMs = FAILOVER_MS } = options;
  const services = { orders: new Service('orders'), billing: new Service('billing'), stock: new Service('stock') };
  const load = new SteadyLoad({ services: Object.values(services), seed, limitMs, directory });
  const results: StepResult[] = [];
  try {
    await site.form(NAMES, released?.entry ?? null);
    const week = await Week.start({ site, services, load, released: released?.entry ?? null });
    for (const step of [STEADY, ...options.steps]) {
      const result = await runStep(week, step);
      results.push(result);
      options.finished?.(result);
      if (!result.isComplete) break;
    }
  } finally {
    await load.stop();
    await Promise.all(Object.values(services).map(async (service) => await service.close()));
  }
  return { steps: results, violations: [...load.violations(), ...site.brokenPromises()] };
}

async function runStep(week: Week, step: Step): Promise<StepResult> {
  const startMs = performance.now();
  let failure: string | null = null;
  try {
    await step.run(week);
    await week.operationsMore(AFTERMATH);
  } catch (error) {
    failure = error instanceof Error ? error.message : String(error);
  }
  const figures = week.load.take();
  const problems = [...(failure === null ? [] : [failure]), ...figures.problems];
  const seconds = (performance.now() - startMs) / 1000;
  return { ...figures, name: step.name, seconds, problems, isComplete: failure === null };
}
