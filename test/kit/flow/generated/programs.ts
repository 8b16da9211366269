/** Random flows as data. Their times are whole hours, so no fault of seconds changes an outcome. */
import type { StepChanges } from '../../../../src/kit/index.ts';
import type { Random } from '../../../../src/testing/index.ts';
import { excused } from './excuses.ts';

/**
 * - `declined`: the provider refuses the step.
 * - `down`: the step fails until an operator settles it.
 * - `slow undo`: the undo fails until the next hour. `refused undo`: until an operator settles it.
 * - `throttled`: the step backs off while another branch throws.
 * - `undelivered`: a child waits for a message that is never sent.
 * - `busy`: the step fails for `BUSY_HOURS`, beside a wait or sleep.
 * - `lost answers`: the provider books, fails for up to half an hour, and knows the key for a day.
 *   `bad card`: its SDK throws an error with status 402. A flow that gets one books elsewhere.
 */
export type Trouble =
  | 'declined'
  | 'down'
  | 'slow undo'
  | 'refused undo'
  | 'throttled'
  | 'undelivered'
  | 'busy'
  | 'lost answers'
  | 'bad card';

/**
 * A child books after a sleep, after a message (`waits`), through a grandchild that sleeps
 * (`delegates`), or at once in a step that a deploy renames (`has versions`).
 */
export type ChildKind = 'sleeps' | 'waits' | 'delegates' | 'has versions';

export interface StepNode extends StepChanges {
  readonly type: 'step';
  readonly name: string;
  /** The booking of the step. It stays the same if the step is renamed or replaced. */
  readonly effect: string;
  /**
   * `sleeps`, `nested`: the function of the step calls a sleep or a step. `child`: it executes
   * another run. `run.child`, `run.children`: these calls in place of a step.
   */
  readonly form: 'call' | 'tx' | 'sleeps' | 'nested' | 'child' | 'run.child' | 'run.children';
  readonly child?: ChildKind | undefined;
  /** The child races a sleep of so many hours. If the sleep wins, the flow throws. */
  readonly deadlineHours?: number;
  readonly hasUndo: boolean;
  /** A payment without an undo. */
  readonly payment?: 'irreversible' | 'undeclared' | undefined;
  readonly trouble?: Trouble | undefined;
  /** The first attempts end by their `timeout`, and the provider books after that. */
  readonly hangs?: boolean;
  /** Only one version has the step. */
  readonly isEdited?: true;
}

export interface SleepNode extends StepChanges {
  readonly type: 'sleep';
  readonly id: string;
  readonly hours: number;
  /**
   * `until`: `sleep(due - Date.now())`. `date`: `sleep(due - run.now())`.
   * `jitter` adds random seconds, and `spread` up to the same time.
   */
  readonly form: 'text' | 'number' | 'until' | 'date' | 'jitter' | 'spread';
  readonly isNamed: boolean;
}

export interface WaitNode extends StepChanges {
  readonly type: 'wait';
  readonly message: string;
  readonly hours: number;
  /** `date`: `timeout: due - run.now()`. `race`: the wait races a sleep, in place of a timeout. */
  readonly form: 'timeout' | 'date' | 'race' | 'race, sleep first';
  /** The message is committed in time. */
  readonly isSent: boolean;
  /** The message is committed after the timeout, unless a fault has delayed the run. */
  readonly isLate?: boolean;
  /** A message that fails the schema comes first. The flow catches that error, or does not. */
  readonly invalid?: 'caught' | 'uncaught';
  /** Without its message, the flow throws. Otherwise it books whether the message has come. */
  readonly isNeeded: boolean;
}

export type ProgramNode =
  | StepNode
  | SleepNode
  | WaitNode
  | { readonly type: 'parallel'; readonly branches: readonly (readonly ProgramNode[])[] }
  /** A promise of the function itself. It is slower in a replay, or fails in one, or takes `ms`. */
  | { readonly type: 'cache'; readonly id: string; readonly failsOnce: boolean; readonly ms?: number }
  /** A step whose result differs each time, and a booking of that result. */
  | { readonly type: 'coin'; readonly id: string }
  /** `continue`: the rest of the program is the next round of `continueAsNew`. */
  | { readonly type: 'throw' | 'bug' | 'return' | 'continue' }
  /** Notes that a run has come to the place of the edit. */
  | { readonly type: 'mark'; readonly id: string };

export type Program = readonly ProgramNode[];

export interface ProgramLimits {
  /** Only flows that the released versions replay correctly. */
  readonly isPlain: boolean;
  /** False if one cell fails alone: a deadline that is on time does not wait for that cell. */
  readonly hasDeadlines: boolean;
}

export const CHILD_HOURS = 2;
export const BUSY_HOURS = 1.5;
const MAX_HOURS = 5;
const MAX_PROMISE_MS = excused('A promise takes more than 10 s', 9000);
export const CHILD_CALLS = ['run.child', 'run.children'] as const;

/** Whether a child run books the effect of the step. */
export function isChild({ form }: Pick<StepNode, 'form'>): boolean {
  return form.includes('child');
}

/** Whether each replay has the result of the step before the flow ends. */
export function isCounted({ isEdited, trouble }: StepNode): boolean {
  return isEdited !== true && trouble !== 'throttled';
}

/** Returns the hours for which the child of a step sleeps. */
export function childHours({ form, child = 'sleeps' }: StepNode): number {
  return isChild({ form }) && (child === 'sleeps' || child === 'delegates') ? CHILD_HOURS : 0;
}

export function randomProgram(random: Random, limits: ProgramLimits): Program {
  return new ProgramWriter(random, limits).write();
}

/** Returns the nodes of a program with those of its branches. */
export function nodesOf(program: Program): Program {
  return program.flatMap((node) => (node.type === 'parallel' ? [node, ...node.branches.flatMap(nodesOf)] : [node]));
}

class ProgramWriter {
  readonly #random: Random;
  readonly #limits: ProgramLimits;
  #count = 0;
  #hasFailingCache = false;
  #hoursLeft = MAX_HOURS;

  constructor(random: Random, limits: ProgramLimits) {
    this.#random = random;
    this.#limits = limits;
  }

  write(): Program {
    const random = this.#random;
    const nodes: ProgramNode[] = [];
    for (let blocks = random.between(2, 5); blocks > 0; blocks--) {
      nodes.push(...this.#block());
      if (random.chance(0.1)) nodes.push({ type: 'continue' });
    }
    const end = random.float();
    if (end < 0.15) return [...nodes, { type: 'throw' }];
    if (end < 0.18 && !this.#limits.isPlain) return [...nodes, this.#step({ form: 'run.child', trouble: 'declined' })];
    if (end < 0.25) return [...nodes, this.#step({ form: 'call', trouble: 'declined' })];
    if (end > 0.94 && !this.#limits.isPlain) return [...nodes, this.#throwDuringBackOff()];
    if (end > 0.9 && this.#limits.hasDeadlines) return [...nodes, this.#racingChild('undelivered')];
    const isUnanswered = end < 0.35 && !this.#limits.isPlain;
    if (!isUnanswered) return nodes;
    return [...nodes, this.#step({ form: 'call', hasUndo: true, trouble: 'lost answers', hangs: end < 0.3 })];
  }

  #block(): ProgramNode[] {
    const random = this.#random;
    const { isPlain } = this.#limits;
    if (!isPlain && this.#hoursLeft > 0 && random.chance(0.25)) return this.#doubt();
    const kind = this.#hoursLeft > 0 ? random.float() : 0.6 + 0.4 * random.float();
    if (kind < 0.1 && !isPlain) {
      this.#hoursLeft -= CHILD_HOURS;
      return [this.#limits.hasDeadlines && random.chance(0.4) ? this.#racingChild() : this.#child()];
    }
    if (kind < 0.2) return this.#sleep(this.#hours());
    if (kind < 0.37) return [this.#wait(this.#hours(), random.chance(0.5))];
    if (kind < 0.4 && !isPlain) return [this.#besideBusyStep()];
    if (kind < 0.42 && !isPlain) return [this.#fanOut()];
    if (kind < 0.51) return [this.#parallel()];
    if (kind < 0.56) return this.#loop();
    if (kind < 0.6 && !isPlain) {
      this.#hoursLeft -= CHILD_HOURS;
      return [this.#step(), this.#step({ form: 'child' })];
    }
    if (kind < 0.7) return [this.#cache(), this.#step()];
    if (kind < 0.76 && !isPlain) return [this.#step({ form: random.pick(['sleeps', 'nested'] as const) })];
    if (kind < 0.82 && !isPlain) {
      const trouble = random.pick(['down', 'slow undo', 'slow undo', 'refused undo'] as const);
      return [this.#step({ form: 'call', hasUndo: trouble !== 'down', trouble })];
    }
    // The results of a row of quick steps are copied beside their commits.
    if (kind > 0.94) return Array.from({ length: random.pick([1, 4]) }, () => ({ type: 'coin', id: this.#id() }));
    return [this.#step()];
  }

  #doubt(): ProgramNode[] {
    const random = this.#random;
    const kind = random.pick(['lost answers', 'bad card', 'caught', 'uncaught', 'sleeps', 'two', 'promise'] as const);
    const charge = (trouble: Trouble): StepNode => {
      const payment = random.pick([null, 'irreversible', 'undeclared'] as const) ?? undefined;
      return this.#step({ form: 'call', hasUndo: payment === undefined, payment, trouble });
    };
    if (kind === 'caught' || kind === 'uncaught')
      return [{ ...this.#wait(this.#hours(), true, 'timeout'), isSent: true, invalid: kind }];
    this.#hoursLeft -= kind === 'sleeps' || kind === 'promise' ? 3 : 1;
    if (kind === 'sleeps') return this.#sleep(2);
    if (kind === 'two') return [{ type: 'parallel', branches: [[charge('lost answers')], [charge('lost answers')]] }];
    if (kind !== 'promise') return [charge(kind)];
    const cache = { type: 'cache', id: this.#id(), failsOnce: false, ms: random.between(100, MAX_PROMISE_MS) } as const;
    return [{ type: 'parallel', branches: [this.#sleep(3), [this.#step(), cache, this.#step()]] }];
  }

  #child(): StepNode {
    const child = this.#random.pick(['sleeps', 'waits', 'waits', 'delegates', 'has versions'] as const);
    return this.#step({ form: this.#random.pick(CHILD_CALLS), child });
  }

  #racingChild(trouble?: Trouble): StepNode {
    const form = this.#random.pick(CHILD_CALLS);
    return this.#step({ form, child: 'waits', deadlineHours: this.#random.between(1, CHILD_HOURS), trouble });
  }

  #throwDuringBackOff(): ProgramNode {
    const before = this.#random.chance(0.3) ? this.#sleep(1) : [this.#step()];
    const throttled = this.#step({ form: 'call', trouble: 'throttled' });
    return { type: 'parallel', branches: [[throttled], [...before, { type: 'throw' }]] };
  }

  #id(): string {
    return `n${++this.#count}`;
  }

  /** A run that one failure holds may not have stored what follows a second cache. */
  #cache(): ProgramNode {
    const failsOnce = !this.#limits.isPlain && this.#random.chance(0.4) && !this.#hasFailingCache;
    this.#hasFailingCache ||= failsOnce;
    return { type: 'cache', id: this.#id(), failsOnce };
  }

  #hours(): number {
    const hours = Math.min(this.#hoursLeft, this.#random.between(1, 3));
    this.#hoursLeft -= hours;
    return hours;
  }

  #step(given: Partial<StepNode> = {}): StepNode {
    const name = this.#id();
    const form = this.#random.chance(0.2) ? 'tx' : 'call';
    const hasUndo = this.#random.chance(0.6) && !(this.#limits.isPlain && form === 'tx');
    return { type: 'step', name, effect: name, form, hasUndo, ...given };
  }

  /** A step follows each sleep, and shows when it has ended. */
  #sleep(hours: number): ProgramNode[] {
    const { isPlain } = this.#limits;
    const computed = isPlain ? [] : (['until', 'until', 'date', 'jitter', 'jitter'] as const);
    const form = this.#random.pick(['text', 'text', 'number', ...computed] as const);
    // A sleep without a name must have the same time in each replay.
    const needsName = form === 'until' || form === 'jitter';
    return [
      { type: 'sleep', id: this.#id(), hours, form, isNamed: needsName || (!isPlain && this.#random.chance(0.25)) },
      this.#step(),
    ];
  }

  #wait(
    hours: number,
    isNeeded: boolean,
    form = this.#random.pick(['timeout', 'timeout', 'date', 'race', 'race, sleep first'] as const),
  ): WaitNode {
    const isSent = this.#random.chance(0.75);
    return {
      type: 'wait',
      message: this.#id(),
      hours,
      form: this.#limits.isPlain ? 'timeout' : form,
      isSent,
      isLate: !isSent && !isNeeded && this.#random.chance(0.7),
      isNeeded,
    };
  }

  /** Sleeps without names that run side by side need different durations. */
  #parallel(): ProgramNode {
    const random = this.#random;
    const { isPlain } = this.#limits;
    const count = Math.min(random.between(2, 3), Math.max(2, this.#hoursLeft));
    this.#hoursLeft -= count;
    const branches = Array.from({ length: count }, (_, i): ProgramNode[] => [
      ...(random.chance(0.5) ? [this.#step()] : []),
      ...(random.chance(0.5) && !isPlain ? [{ type: 'cache', id: this.#id(), failsOnce: false } as const] : []),
      ...(random.chance(0.3)
        ? [this.#wait(count - i, false, 'timeout')]
        : random.chance(0.7) && (!isPlain || i === 0)
          ? this.#sleep(count - i)
          : [!isPlain && random.chance(0.3) ? this.#child() : this.#step()]),
    ]);
    return { type: 'parallel', branches };
  }

  #besideBusyStep(): ProgramNode {
    const random = this.#random;
    this.#hoursLeft -= 2;
    const busy = this.#step({ form: 'call', hasUndo: false, trouble: 'busy' });
    const waiting = random.chance(0.5) ? this.#sleep(2) : [this.#wait(2, false, 'timeout')];
    return { type: 'parallel', branches: random.chance(0.5) ? [[busy], waiting] : [waiting, [busy]] };
  }

  /** Some of these sleeps end an hour before the others. */
  #fanOut(): ProgramNode {
    this.#hoursLeft -= 2;
    const branches = Array.from({ length: this.#random.between(2, 4) }, (): ProgramNode[] => [
      { type: 'sleep', id: this.#id(), hours: 0.75, form: 'spread', isNamed: true },
      this.#step(),
    ]);
    return { type: 'parallel', branches };
  }

  /** Each round has the same sleep. */
  #loop(): ProgramNode[] {
    const [sleep] = this.#sleep(1) as [SleepNode];
    const rounds = Math.max(2, this.#hours());
    return Array.from({ length: rounds }, () => [{ ...sleep, id: this.#id() }, this.#step()]).flat();
  }
}
