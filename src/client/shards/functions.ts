/** Functions of the user, prepared for the instance that calls them. */
import type { ClientEnvironment } from '../../base/environment.ts';
import { warn } from '../../base/warning.ts';
import { checkFunction, invalidOption } from '../../errors.ts';
import { asWorkOn } from './enclosing-call.ts';
import type { InstanceHealth } from './instance-health.ts';
import type { ShardJoinOptions } from './options.ts';
import { ShardErrors } from './shard-errors.ts';
import type { ReportError, Shard, ShardFunctions } from './shard.ts';
import { acquireWith } from './worker.ts';

/** Returns the functions of an instance. Throws ERR_INVALID_ARGUMENT (`details.option`). */
export function functionsOf(
  options: ShardJoinOptions,
  environment: ClientEnvironment,
  health: InstanceHealth,
): ShardFunctions {
  const { onAcquire = () => undefined, worker } = options;
  const onError = reporting(options.onError, environment);
  if (options.onAcquire !== undefined && worker !== undefined) {
    throw invalidOption('onAcquire', 'must be absent if worker is given');
  }
  // The kit has no entities, and each context slows all promises of the process down.
  const isTraced = options.isService !== true && (options.onAcquire ?? worker) !== undefined;
  const within = <T>(shard: Shard, work: () => T): T => (isTraced ? asWorkOn(shard, work) : work());
  if (worker !== undefined) {
    checkFunction('worker', worker);
    const work = (shard: Shard): unknown => within(shard, () => worker(shard));
    return { onAcquire: acquireWith(work, { environment, onError, health }), onError };
  }
  checkFunction('onAcquire', onAcquire);
  return {
    onAcquire: async (shard) => {
      try {
        const end = await within(shard, () => onAcquire(shard));
        health.worked(shard);
        if (typeof end !== 'function') return () => undefined;
        return Object.assign(() => within(shard, end), { isUsers: true as const });
      } catch (error) {
        health.failed(shard, error);
        throw error;
      }
    },
    onError,
  };
}

/** Returns an error handler that never throws: an error in `onError` becomes a process warning. */
function reporting(onError: ReportError | undefined, environment: ClientEnvironment): ReportError {
  const errors = new ShardErrors(environment);
  const warnOf: ReportError = (error, context) => {
    if (context.shard === null || errors.isNew(context.step, error)) printWarning(error, context);
  };
  if (onError === undefined) return warnOf;
  checkFunction('onError', onError);
  return (error, context) => {
    try {
      onError(error, context);
    } catch (failure) {
      warnOf(error, context);
      warnOf(failure, context);
    }
  };
}

const printWarning: ReportError = (error, { space, step, shard }) => {
  const message = error instanceof Error ? (error.stack ?? error.message) : String(error);
  warn(`${shard === null ? 'shard space' : `shard ${shard.number} of`} ${space}: ${step} failed: ${message}`);
};
