/** Plans a world: the events of its hours, and its cases. A case is a flow, an edit and one run. */
import { Random } from '../../../../src/testing/index.ts';
import { randomEdit, unchanged } from './edits.ts';
import type { Edit } from './edits.ts';
import { timeoutsOf } from './model.ts';
import { nodesOf, randomProgram } from './programs.ts';

/**
 * `deploy` and `rollback` change the code by a handoff; `side by side` starts the other version
 * beside the running one until the next hour. `outage`: the cluster is down until the next hour.
 * `restore`: so it is, and then it has the state of `snapshot`.
 */
export type WorldEvent =
  | 'nothing'
  | 'crash'
  | 'handoff'
  | 'outage'
  | 'failover'
  | 'deploy'
  | 'deploy after a crash'
  | 'side by side'
  | 'rollback'
  | 'snapshot'
  | 'restore';

export interface PlannedMessage {
  readonly message: string;
  readonly hour: number;
  /** `event`: a handler of the service sends the message. */
  readonly via: 'tx' | 'event';
}

export interface FlowCase {
  /** Name of the flow, and id of its run. */
  readonly id: string;
  readonly edit: Edit;
  readonly startHour: number;
  readonly messages: readonly PlannedMessage[];
  readonly cancelHour: number | null;
  readonly isRestarted: boolean;
  /** The flow has `concurrency: 1`, and a second run that wants its place in each hour. */
  readonly hasRival: boolean;
}

export interface WorldPlan {
  readonly seed: number;
  /** By hour. */
  readonly events: readonly WorldEvent[];
  readonly cases: readonly FlowCase[];
}

const FAULTS = ['crash', 'crash', 'handoff', 'outage', 'failover', 'nothing'] as const;
/** Faults that the released versions survive. */
const PLAIN_FAULTS = ['crash', 'handoff', 'nothing'] as const;

/**
 * `isPlain`: unchanged flows that released versions can run. A deploy then changes only the kit.
 */
export function planWorld(seed: number, count: number, isPlain: boolean): WorldPlan {
  const random = new Random(seed);
  const events = planEvents(random, seed, isPlain);
  return {
    seed,
    events,
    cases: Array.from({ length: count }, (_, i) => planCase(random.fork(), `case ${i}`, events, isPlain)),
  };
}

/** Returns cases for the given events. */
export function planCases(seed: number, count: number, events: readonly WorldEvent[]): readonly FlowCase[] {
  const random = new Random(seed);
  return Array.from({ length: count }, (_, i) => planCase(random.fork(), `case ${i}`, events, false));
}

/** The seed decides the kind of world, so that any four seeds in a row have all kinds. */
function planEvents(random: Random, seed: number, isPlain: boolean): readonly WorldEvent[] {
  const faults = (from: number, to: number): WorldEvent[] =>
    Array.from({ length: random.between(from, to) }, () => random.pick<WorldEvent>(isPlain ? PLAIN_FAULTS : FAULTS));
  const deploy = random.pick(['deploy', 'deploy after a crash'] as const);
  const goesBack = seed % 2 === 0;
  const change: WorldEvent[] = goesBack
    ? [random.pick(['deploy', 'side by side'] as const), 'rollback', random.pick(['deploy', 'side by side'] as const)]
    : [deploy];
  // Work that a restore has lost is repeated by the code that has done it.
  const restore: WorldEvent[] = seed % 4 < 2 && !isPlain ? ['snapshot', ...faults(0, 1), 'restore'] : [];
  const events: WorldEvent[] = ['nothing', ...faults(0, 2), ...change, ...restore, ...faults(2, 3)];
  // The hour after an outage begins with the start of the cluster.
  return events.flatMap((event) => (event === 'outage' || event === 'restore' ? [event, 'nothing'] : [event]));
}

function planCase(random: Random, id: string, events: readonly WorldEvent[], isPlain: boolean): FlowCase {
  const restoreHour = events.indexOf('restore');
  const program = randomProgram(random, { isPlain, hasParallelWaits: restoreHour === -1 });
  const nodes = nodesOf(program);
  const hasCacheFault = nodes.some((node) => node.type === 'cache' && node.failsOnce);
  const isEdited = !isPlain && !hasCacheFault && random.chance(0.65);
  const edit = isEdited ? randomEdit(random, program, events.includes('rollback')) : unchanged(program);
  const lastStart = events.length - 3;
  const startHour = Math.min(random.between(0, lastStart), random.between(0, lastStart));
  const [before, after] = [timeoutsOf(edit.before), timeoutsOf(edit.after)];
  const messages = nodes.flatMap((node): PlannedMessage[] => {
    if (node.type !== 'wait' || !node.isSent) return [];
    // A run that skips an added sleep or wait is faster than the new code.
    const hours = Math.min(before.get(node.message) ?? Infinity, after.get(node.message) ?? Infinity, 9);
    const hour = startHour + Math.max(random.between(0, hours - 1), random.between(0, hours - 1));
    return [{ message: node.message, hour, via: random.chance(0.3) && !isPlain ? 'event' : 'tx' }];
  });
  const needsOperator = nodes.some((node) => node.type === 'step' && /down|undo/u.test(node.trouble ?? ''));
  const hour = startHour + random.between(0, 3);
  const isUp = events[hour] !== 'outage' && events[hour] !== 'restore';
  const isCancelled = random.chance(0.25) && isUp && !needsOperator && !isPlain;
  const hasChild = nodes.some((node) => node.type === 'step' && node.form === 'child');
  // A restore loses a restart, like any start that no transaction has made.
  const isRestarted = isCancelled && edit.name === 'none' && !hasChild && hour > restoreHour && random.chance(0.5);
  const hasRival = !isPlain && random.chance(0.2);
  return { id, edit, startHour, messages, cancelHour: isCancelled ? hour : null, isRestarted, hasRival };
}
