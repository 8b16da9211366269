/** Plans a world: the events of its hours, and its cases. A case is a flow, an edit and one run. */
import { runIdOf } from '../../../../src/kit/flow/schedules/flow-schedule.ts';
import { Random } from '../../../../src/testing/index.ts';
import { HOUR_MS } from './books.ts';
import { randomEdit, unchanged } from './edits.ts';
import type { Edit } from './edits.ts';
import { excused } from './excuses.ts';
import { CHILD, childId, DELIVERED } from './flow-code.ts';
import { timeoutsOf } from './model.ts';
import { nodesOf, randomProgram } from './programs.ts';
import type { ProgramLimits } from './programs.ts';
import { START_MS } from './site.ts';

/**
 * `deploy` and `rollback` change the code by a handoff; `side by side` starts the other version
 * beside the running one until the next hour. `outage`: the cluster is down until the next hour.
 * `restore`: so it is, perhaps from the middle of the work on, and then it has the state of
 * `snapshot`. `move`: the service moves to another set of cells.
 */
export type WorldEvent =
  | 'nothing'
  | 'crash'
  | 'handoff'
  | 'outage'
  | 'failover'
  | 'move'
  | 'deploy'
  | 'deploy after a crash'
  | 'side by side'
  | 'rollback'
  | 'snapshot'
  | 'restore';

/**
 * Happens to the database, beside the event of an hour. `goes back`: to the middle of the work of
 * the hour before. `late copies`: the owner loses the cluster in the middle of its work, and its
 * statements may arrive after those of the next owner. `slow`: each statement takes more than a
 * second, until the cluster is lost.
 */
export type DatabaseEvent = 'away' | 'slow' | 'crash' | 'goes back' | 'late copies';

/**
 * - `tx`, `producer`: a transaction of a worker, or of a producer.
 * - `call`: `startRun` or `send` of a producer. `event`: a handler of the service.
 */
export type Way = 'tx' | 'producer' | 'call' | 'event';

export interface PlannedMessage {
  readonly flow: string;
  /** The run of the case, or its child. */
  readonly id: string;
  readonly message: string;
  readonly hour: number;
  readonly via: Way;
  /** A message that fails the schema is sent just before. */
  readonly followsInvalid?: boolean;
}

export interface FlowCase {
  readonly flow: string;
  /** Id of the run. It begins with the name of the flow. */
  readonly id: string;
  /** A number is the time of a schedule, shortly before `startHour`. */
  readonly startedBy: Exclude<Way, 'event'> | number;
  readonly edit: Edit;
  readonly startHour: number;
  /** Hour in which a transaction starts the same id again. */
  readonly repeatHour: number | null;
  readonly messages: readonly PlannedMessage[];
  readonly cancelHour: number | null;
  readonly isRestarted: boolean;
  /** The flow has `concurrency: 1`, and a second run that wants its slot in each hour. */
  readonly hasRival: boolean;
}

export interface WorldPlan {
  readonly seed: number;
  /** Number of cells at the start, and after each move. */
  readonly cells: readonly number[];
  /** Cell that the outages and the restore concern. Null for all cells. */
  readonly failingCell: number | null;
  /** By hour. */
  readonly events: readonly WorldEvent[];
  /** By hour. */
  readonly databaseEvents: readonly (DatabaseEvent | null)[];
  /** Undefined for the default. */
  readonly keepRuns: string | undefined;
  /** After the last start and message, the service has no instance for two days. */
  readonly hasDaysOff: boolean;
  readonly cases: readonly FlowCase[];
}

const FAULTS = ['crash', 'crash', 'handoff', 'outage', 'failover', 'nothing'] as const;
/** Faults that the released versions survive. */
const PLAIN_FAULTS = ['crash', 'handoff', 'nothing'] as const;

const DATABASE_FAULTS = ['away', 'crash', 'goes back', 'goes back', 'late copies', null] as const;
const KEEP_RUNS = ['30d', '30d', '1m', '2h', '400d'] as const;
const SOUND_DATABASE = { databaseEvents: [], keepRuns: undefined, hasDaysOff: false } as const;

const CELLS = [[2], [1, 2], [2, 1]] as const;

/**
 * `isPlain`: unchanged flows that released versions can run. A deploy then changes only the kit.
 */
export function planWorld(seed: number, count: number, isPlain: boolean): WorldPlan {
  const random = new Random(seed);
  const cells = seed % 3 === 0 && !isPlain ? CELLS[(seed / 3) % CELLS.length]! : [1];
  const events = planEvents(random, seed, { isPlain, moves: cells.length > 1 });
  const failingCell = cells.includes(2) && random.chance(0.6) ? random.between(0, 1) : null;
  const hasDeadlines = !isPlain && !excused('The cell of a child is down', failingCell !== null);
  const database = isPlain ? SOUND_DATABASE : planDatabase(random, events);
  const limits = { isPlain, hasDeadlines, keepsIds: keepsIds(database) };
  const cases = Array.from({ length: count }, (_, i) => planCase(random.fork(), `case ${i}`, events, limits));
  return { seed, cells, failingCell, events, cases, ...database };
}

/** Whether a finished id stays taken for as long as the world lasts. */
export function keepsIds({ keepRuns = '' }: Pick<WorldPlan, 'keepRuns'>): boolean {
  return !excused('An id is older than `keepRuns`', !keepRuns.endsWith('d'));
}

/** Returns a world of one cluster with the given events. */
export function planHours(seed: number, count: number, events: readonly WorldEvent[]): WorldPlan {
  const random = new Random(seed);
  const limits = { isPlain: false, hasDeadlines: true, keepsIds: true };
  const cases = Array.from({ length: count }, (_, i) => planCase(random.fork(), `case ${i}`, events, limits));
  return { seed, cells: [1], failingCell: null, events, cases, ...SOUND_DATABASE };
}

function planDatabase(random: Random, events: readonly WorldEvent[]): Pick<WorldPlan, keyof typeof SOUND_DATABASE> {
  const databaseEvents: (DatabaseEvent | null)[] = [];
  for (const [hour, event] of events.entries()) {
    const fault = random.pick(DATABASE_FAULTS);
    const isPossible = {
      away: true,
      crash: true,
      'goes back':
        hour > 0 &&
        events[hour - 1] !== 'outage' &&
        !excused('Both stores lose a commit', events[hour - 1] === 'restore'),
      'late copies': event === 'nothing' || event === 'snapshot',
    };
    const isUp = event !== 'outage' && event !== 'restore' && event !== 'move';
    if (event === 'restore') databaseEvents.push(random.pick(['slow', 'slow', 'away', null] as const));
    else databaseEvents.push(fault !== null && isUp && isPossible[fault] ? fault : null);
  }
  return { databaseEvents, keepRuns: random.pick(KEEP_RUNS), hasDaysOff: random.chance(0.6) };
}

/** The seed decides the kind of world, so that any twelve seeds in a row have all kinds. */
function planEvents(
  random: Random,
  seed: number,
  { isPlain, moves }: Record<'isPlain' | 'moves', boolean>,
): readonly WorldEvent[] {
  const faults = (from: number, to: number): WorldEvent[] =>
    Array.from({ length: random.between(from, to) }, () => random.pick<WorldEvent>(isPlain ? PLAIN_FAULTS : FAULTS));
  const deploy = random.pick(['deploy', 'deploy after a crash'] as const);
  const goesBack = seed % 2 === 0;
  const change: WorldEvent[] = goesBack
    ? [random.pick(['deploy', 'side by side'] as const), 'rollback', random.pick(['deploy', 'side by side'] as const)]
    : [deploy];
  const first = [...faults(0, 2), ...change];
  if (moves) first.splice(random.between(0, first.length), 0, 'move');
  if (seed % 4 < 2 && !isPlain) {
    // The snapshot may be older than the code, but is one of the cells in use.
    first.splice(random.between(first.indexOf('move') + 1, first.length), 0, 'snapshot');
    first.push(...faults(0, 1), 'restore');
  }
  const events: WorldEvent[] = ['nothing', ...first, ...faults(2, 3)];
  // The hour after an outage begins with the start of the cluster.
  return events.flatMap((event) => (event === 'outage' || event === 'restore' ? [event, 'nothing'] : [event]));
}

function planCase(
  random: Random,
  flow: string,
  events: readonly WorldEvent[],
  limits: ProgramLimits & { readonly keepsIds: boolean },
): FlowCase {
  const { isPlain } = limits;
  const restoreHour = events.indexOf('restore');
  const program = randomProgram(random, limits);
  const nodes = nodesOf(program);
  const hasCacheFault = nodes.some((node) => node.type === 'cache' && node.failsOnce);
  const isEdited = !isPlain && !hasCacheFault && random.chance(0.65);
  const edit = isEdited ? randomEdit(random, program, events.includes('rollback')) : unchanged(program);
  const lastStart = events.length - 3;
  const startHour = Math.min(random.between(0, lastStart), random.between(0, lastStart));
  const wayAt = (hour: number, isStart = false): Exclude<Way, 'event'> => {
    // A restore loses a message of `send` that its run has not taken.
    const isKept = isStart || hour <= events.indexOf('snapshot') || hour > restoreHour;
    const mayCall = events[hour] !== 'outage' && !excused('A restore loses a call', hour === restoreHour || !isKept);
    return isPlain ? 'tx' : random.pick(['tx', 'tx', 'producer', mayCall ? 'call' : 'producer'] as const);
  };
  const isScheduled = startHour > 0 && !isPlain && random.chance(0.08);
  const time = Math.floor((START_MS + (startHour - 0.1) * HOUR_MS) / 60_000) * 60_000;
  const startedBy = isScheduled ? time : wayAt(startHour, true);
  const id = typeof startedBy === 'number' ? runIdOf(flow, time) : flow;
  const [before, after] = [timeoutsOf(edit.before), timeoutsOf(edit.after)];
  const plan = (to: Omit<PlannedMessage, 'hour' | 'via'>, wait: string, isLate = false): PlannedMessage => {
    // A run that skips an added sleep or wait is faster than the new code.
    const hours = Math.min(before.get(wait) ?? Infinity, after.get(wait) ?? Infinity, 9);
    const inTime = Math.max(random.between(0, hours - 1), random.between(0, hours - 1));
    const hour = startHour + (isLate ? hours + random.between(0, 1) : inTime);
    return { ...to, hour, via: random.chance(0.3) && !isPlain ? 'event' : wayAt(hour) };
  };
  const messages = nodes.flatMap((node): PlannedMessage[] => {
    if (node.type === 'step' && node.child === 'waits' && node.trouble === undefined)
      return [plan({ flow: CHILD.name, id: childId(id, node), message: DELIVERED }, node.effect)];
    if (node.type !== 'wait' || !(node.isSent || node.isLate === true)) return [];
    return [
      plan({ flow, id, message: node.message, followsInvalid: node.invalid !== undefined }, node.message, node.isLate),
    ];
  });
  const needsOperator = nodes.some((node) => node.type === 'step' && /down|undo/u.test(node.trouble ?? ''));
  const hour = startHour + random.between(0, 3);
  const isUp = events[hour] !== 'outage' && events[hour] !== 'restore';
  const isCancelled = random.chance(0.25) && isUp && !needsOperator && !isPlain;
  // The result of such a child would answer the call, or refuse the message, of the second life.
  const hasChild = nodes.some((node) => node.type === 'step' && (node.form === 'child' || node.child === 'waits'));
  const mayRestart = isCancelled && edit.name === 'none' && !hasChild;
  const isRestarted = mayRestart && random.chance(0.5);
  const hasRival = !isPlain && random.chance(0.2);
  const repeatHour = startHour + random.between(0, 5);
  // A restore deletes the results, so an id that has finished before would run again.
  const keepsResult = limits.keepsIds || repeatHour < restoreHour || startHour > restoreHour;
  const isRepeated = !isPlain && !isScheduled && !isRestarted && keepsResult && random.chance(0.3);
  return {
    flow,
    id,
    startedBy,
    edit,
    startHour,
    repeatHour: isRepeated ? repeatHour : null,
    messages,
    cancelHour: isCancelled ? hour : null,
    isRestarted,
    hasRival,
  };
}
