/**
 * Writes random flows with races as data. Each flow pays the winner of each race, either at once or
 * after a later wait, so that a replay which changes the winner causes a wrong payment.
 */
import type { Random } from '../../../../../src/testing/index.ts';

/** Says which versions of the code have a call, and how they declare it. */
export interface Change {
  /** First version with the call. */
  readonly since?: number;
  readonly added?: 'run' | 'skip';
  /** First version without the call. */
  readonly until?: number;
  /** First version in which the call has a new name. */
  readonly renamedIn?: number;
}

export interface StepNode extends Change {
  readonly type: 'step' | 'tx' | 'child';
  readonly id: string;
  /** Latency of the provider. */
  readonly ms: number;
}

export interface SleepNode extends Change {
  readonly type: 'sleep';
  readonly id: string;
  readonly minutes: number;
  readonly isNamed: boolean;
}

export interface WaitNode extends Change {
  readonly type: 'wait';
  /** Also the name of the message. */
  readonly id: string;
  /** Null for a wait without a timeout. */
  readonly minutes: number | null;
  /** Minute after the start of the run in which the message is sent. Null if it never is. */
  readonly sentAfter: number | null;
}

export type CallNode = StepNode | SleepNode | WaitNode;

export interface RaceNode {
  readonly type: 'race';
  readonly id: string;
  readonly branches: readonly Row[];
  /** A step stores the winner, as the manual advises. */
  isStored: boolean;
}

export type RaceProgramNode =
  | CallNode
  | RaceNode
  | { readonly type: 'all'; readonly branches: readonly Row[] }
  | { readonly type: 'pay'; readonly race: string }
  /** A promise that does not come from `run`. A slow promise is slow only in some processes. */
  | { readonly type: 'promise'; readonly isSlow: boolean };

/** Nodes that the function awaits one after the other. Edits change a row in place. */
export type Row = RaceProgramNode[];

export function isCall(node: RaceProgramNode): node is CallNode {
  return !['race', 'all', 'pay', 'promise'].includes(node.type);
}

/** Returns a row and all rows inside it. */
export function rowsOf(row: Row): Row[] {
  return [row, ...row.flatMap((node) => ('branches' in node ? node.branches.flatMap(rowsOf) : []))];
}

export function rowsOutsideRaces(row: Row): Row[] {
  return [row, ...row.flatMap((node) => (node.type === 'all' ? node.branches.flatMap(rowsOutsideRaces) : []))];
}

export function nodesOf(row: Row): RaceProgramNode[] {
  return rowsOf(row).flat();
}

export class RaceProgramWriter {
  readonly #random: Random;
  readonly #hasDatabase: boolean;
  /** Payments that follow the last wait of the flow. */
  readonly #latePayments: Row = [];
  /** Only its duration tells a sleep without a name from a sleep in another branch. */
  readonly #sleepMinutes = new Set<number>();
  #count = 0;

  constructor(random: Random, hasDatabase: boolean) {
    this.#random = random;
    this.#hasDatabase = hasDatabase;
  }

  write(): Row {
    const blocks = Array.from({ length: this.#random.between(2, 4) }, () => this.#block());
    return [this.step(), ...blocks.flat(), this.#pause(), ...this.#latePayments, this.step()];
  }

  /** Writes one race that is paid late. An edit of such a flow is likely to matter. */
  writeShort(): Row {
    const race = this.#race(0);
    return [...race, ...(this.#random.chance(0.5) ? [this.step()] : []), this.#pause(), ...this.#latePayments];
  }

  step(): StepNode {
    const random = this.#random;
    const kind = random.float();
    const type = kind < 0.08 ? 'child' : kind < 0.2 && this.#hasDatabase ? 'tx' : 'step';
    return { type, id: this.#id(type), ms: random.between(5, 800) };
  }

  /** Returns a wait without a timeout, whose message comes after several restarts. */
  approval(): WaitNode {
    return { type: 'wait', id: this.#id('approval'), minutes: null, sentAfter: this.#random.between(3, 15) };
  }

  #id(kind: string): string {
    return `${kind}${++this.#count}`;
  }

  #block(): Row {
    const random = this.#random;
    const kind = random.float();
    if (kind < 0.2) return [this.step()];
    if (kind < 0.35) return [this.#pause()];
    if (kind >= 0.65) return this.#race();
    const branch = (): Row => (random.chance(0.25) ? this.#race() : this.#work(0.3));
    return [{ type: 'all', branches: Array.from({ length: random.between(2, 3) }, branch) }];
  }

  #race(shareOfPromptPayments = 0.5): Row {
    const random = this.#random;
    const branches = random.pick<() => Row[]>([
      // A message with a deadline, work with a deadline, work with a veto, and two providers.
      () => [[this.#wait(null)], [this.#sleep()]],
      () => [this.#work(0.2), [this.#sleep(random.between(1, 4))]],
      () => [[this.#wait(null)], this.#work(0.3)],
      () => [this.#work(0), this.#work(0)],
    ])();
    const race: RaceNode = { type: 'race', id: this.#id('race'), branches, isStored: random.chance(0.1) };
    const payment = { type: 'pay', race: race.id } as const;
    if (random.chance(shareOfPromptPayments)) return [race, payment];
    this.#latePayments.push(payment);
    return [race];
  }

  #work(shareOfPauses: number): Row {
    const random = this.#random;
    return Array.from({ length: random.between(1, 3) }, () =>
      random.chance(shareOfPauses) ? this.#pause() : this.step(),
    );
  }

  #pause(): CallNode {
    return this.#random.chance(0.5) ? this.#sleep() : this.#wait(this.#random.between(2, 5));
  }

  #sleep(minutes = this.#random.between(2, 5)): SleepNode {
    const isNamed = this.#random.chance(0.5) || this.#sleepMinutes.has(minutes);
    if (!isNamed) this.#sleepMinutes.add(minutes);
    return { type: 'sleep', id: this.#id('sleep'), minutes, isNamed };
  }

  #wait(minutes: number | null): WaitNode {
    const sentAfter = this.#random.chance(0.6) ? this.#random.between(1, 10) : null;
    return { type: 'wait', id: this.#id('message'), minutes, sentAfter };
  }
}
