/**
 * Calls the handler of `service.onProblem` at least once for each problem.
 *
 * The call is the only step of a run of a flow of the kit. The commit that stores a problem also
 * starts that run, so a crash cannot separate the two. Retries, deploys, restores and the views of
 * operators then treat the call like any other run.
 */
import { uuidOfKey } from '../../../calls/short-keys.ts';
import { shardOf } from '../../../keys.ts';
import type { KitContext } from '../../../types.ts';
import type { FlowFunction, FlowOptions } from '../../api/types.ts';
import { startWrite } from '../../requests/requests.ts';
import { BARRIER_PART, BARRIER_TEXT } from '../../stored/child-keys.ts';
import type { RunProblem } from '../../stored/run-problem.ts';

export const PROBLEM_FLOW = 'kvorum.onProblem';

/** A bad deploy may hold 10,000 runs at once, whose calls must not flood the pager together. */
export const PROBLEM_FLOW_OPTIONS: FlowOptions = { concurrency: 16 };

export function problemFlow(handler: (problem: RunProblem) => unknown): FlowFunction<unknown, void> {
  return (run, problem) =>
    run.step('call', async () => void (await handler(problem as RunProblem)), {
      optional: true,
      timeout: '1m',
      retryFor: '7d',
    });
}

/** Returns the key of a problem. `identity` is the same whenever an owner finds it again. */
export function problemKey(service: string, { flow, id }: Omit<RunProblem, 'key'>, identity: unknown): string {
  return uuidOfKey(JSON.stringify([service, flow, id, identity]));
}

/** Returns the keys and values that start the call. A repetition only repeats the call. */
export function startOfCall(context: KitContext, problem: RunProblem): readonly (readonly [string, string])[] {
  // One commit reaches only one cell, and the shard of the run is certainly in it.
  const shard = shardOf(problem.id);
  let number = 0;
  while (shardOf(`${problem.key}-${number}`) !== shard) number++;
  const start = { flow: PROBLEM_FLOW, id: `${problem.key}-${number}`, input: problem, mayRepeat: true };
  const puts = startWrite(context, start, problem.key).then.map(({ key, value }) => [key as string, value] as const);
  // A full store takes the start of a child, but not that of another run.
  return [...puts, [context.keys.run(start.flow, start.id) + BARRIER_PART, BARRIER_TEXT]];
}
