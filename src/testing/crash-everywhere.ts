/** Runs a scenario once for each point at which a process can crash. */
import { KvorumError, messageOf } from '../errors.ts';
import type { PlannedCrash } from './processes/process-group.ts';
import { simCluster, type SimCluster, type SimClusterOptions } from './sim-cluster.ts';

/** Options of `crashEverywhere`. */
export interface CrashEverywhereOptions extends SimClusterOptions {
  /** Runs the scenario only with the crash at this point, to repeat a failure. 0: no crash. */
  readonly crashPoint?: number | undefined;
}

/**
 * Runs a scenario on a simulated cluster without a crash, then with a crash at the first point, at
 * the second, and so on up to the last. Each run has a cluster of its own, with one node by default
 * and always the same seed. The crashed process starts again after a second, and its calls are made
 * again.
 *
 * The crash points are all moments at which the death of a process leaves another state: after each
 * write to the cluster, commit of a database, request and answer. There are some dozens for a short
 * scenario. Returns their number.
 *
 * Throws an error with `seed` and `crashPoint` for the first run that fails; its `cause` is the
 * error of the scenario.
 *
 * @example
 * await crashEverywhere(async (cluster) => {
 *   const app = await cluster.startProcess(startOrders);
 *   await app.run(({ orders, checkout }) => orders.execute(checkout, '42', { total: 900 }));
 *   expect(charges).toEqual([900]);
 * });
 */
export async function crashEverywhere(
  scenario: (cluster: SimCluster) => unknown,
  { crashPoint, ...options }: CrashEverywhereOptions = {},
): Promise<number> {
  if (crashPoint !== undefined) {
    if (!Number.isSafeInteger(crashPoint) || crashPoint < 0) {
      throw new KvorumError('ERR_INVALID_ARGUMENT', 'crashPoint must be a number that an error has named', {
        details: { option: 'crashPoint' },
      });
    }
    return (await runWithCrash(scenario, options, crashPoint)).count;
  }
  for (let point = 0; ; point++) {
    const { crashed } = await runWithCrash(scenario, options, point);
    if (point > 0 && crashed === null) return point - 1;
  }
}

/** Error of a scenario. */
export class CrashPointError extends Error {
  override readonly name = 'CrashPointError';
  readonly seed: number;
  /** 0 if the scenario fails without a crash. */
  readonly crashPoint: number;

  constructor(seed: number, { point, crashed }: PlannedCrash, cause: unknown) {
    const text = messageOf(cause);
    const crash = crashed === null ? 'without a crash' : `with a crash of ${crashed}`;
    super(`the scenario fails ${crash} (seed ${seed}, crashPoint ${point}): ${text}`, { cause });
    this.seed = seed;
    this.crashPoint = point;
  }
}

async function runWithCrash(
  scenario: (cluster: SimCluster) => unknown,
  { seed = 1, nodes = 1, ...options }: SimClusterOptions,
  point: number,
): Promise<PlannedCrash> {
  const plan: PlannedCrash = { point, count: 0, crashed: null };
  const cluster = await simCluster({ seed, nodes, ...options });
  try {
    cluster.planCrash(plan);
    await scenario(cluster);
    return plan;
  } catch (error) {
    throw new CrashPointError(seed, plan, error);
  } finally {
    cluster.close();
  }
}
