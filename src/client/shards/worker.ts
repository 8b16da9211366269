/** Long-running functions, one for each shard. */
import { Backoff } from '../../base/backoff.ts';
import { pause, type ClientEnvironment } from '../../base/environment.ts';
import type { InstanceHealth } from './instance-health.ts';
import { isStop, MAX_FAILING_MS, RESTART_BACKOFF, type EndOfShard, type ReportError, type Shard } from './shard.ts';

export type Worker = (shard: Shard) => unknown;

interface WorkerOptions {
  readonly environment: ClientEnvironment;
  readonly onError: ReportError;
  readonly health: InstanceHealth;
}

/** Running time after which a worker counts as working, and restarts without a long backoff. */
const STEADY_MS = 10_000;
/**
 * After an error, a worker counts as working once it has run twice as long as before, and this much
 * longer. Otherwise two short failures, some seconds apart, would look like one that lasts.
 */
const RECOVERED_MS = 2000;

/**
 * Turns a worker into an `onAcquire`: the worker starts with the ownership, and the end of the
 * ownership waits for it. A worker that ends early is called again, with back-off. After a minute
 * of errors the shard is released.
 */
export function acquireWith(worker: Worker, options: WorkerOptions): (shard: Shard) => Promise<EndOfShard> {
  return async (shard) => {
    const stopped = keepWorking(worker, shard, options);
    return () => stopped;
  };
}

/** Never rejects. */
async function keepWorking(
  worker: Worker,
  shard: Shard,
  { environment, onError, health }: WorkerOptions,
): Promise<void> {
  const backoff = new Backoff(environment, RESTART_BACKOFF);
  let failingSince: number | null = null;
  let provenAfterMs = STEADY_MS;
  while (!shard.draining.aborted) {
    const startedAt = environment.now();
    let hasFailed = false;
    const cancel = environment.after(provenAfterMs, () => health.worked(shard), true);
    try {
      await worker(shard);
      health.worked(shard);
    } catch (error) {
      hasFailed = true;
      health.failed(shard, error);
      if (!isStop(error, shard)) onError(error, { space: shard.space, step: 'worker', shard });
    }
    cancel();
    const now = environment.now();
    if (!hasFailed || now - startedAt >= STEADY_MS) failingSince = null;
    if (hasFailed) failingSince ??= now;
    if (now - startedAt >= provenAfterMs) backoff.reset();
    provenAfterMs = Math.min(STEADY_MS, 2 * (now - startedAt) + RECOVERED_MS);
    if (failingSince !== null && now - failingSince >= MAX_FAILING_MS) health.giveUp(shard);
    await pause(environment, backoff.next(), shard.draining);
  }
}
