/**
 * StateTrust knows whether the state of this member can be trusted. Damage of the state, or the
 * verdict of a majority, sets one stored mark. Only a verified state clears it (ADR 0046).
 *
 * | level       | marked | the member                                                          |
 * |-------------|--------|---------------------------------------------------------------------|
 * | `trusted`   | no     | does everything                                                     |
 * | `withdrawn` | yes    | votes and appends, but its state answers nothing; it seeks a repair |
 * | `degraded`  | yes    | has no trusted voter to lead, and serves the records it can verify  |
 */
import type { Logger } from '../../../api/kvorum-node.ts';
import { KvorumError } from '../../../errors.ts';
import type { NodeRecords } from '../../../storage/types.ts';

export const TRUST_LEVELS = ['trusted', 'withdrawn', 'degraded'] as const;
export type TrustLevel = (typeof TRUST_LEVELS)[number];

export interface Mark {
  readonly kind: 'damaged' | 'diverged';
  /** The finding, for people. */
  readonly reason: string;
}

export interface StateTrustOptions {
  readonly name: string;
  readonly logger: Logger;
  readonly records: NodeRecords;
  /** Milliseconds since the epoch. */
  readonly wallTime: () => number;
  /** Something was staged for the next commit of the store, which must be synced. */
  readonly staged: () => void;
}

/** The records are beside the log, so they outlast the files of the state. */
const MARK = 'state/mark';
const REPAIRS = 'state/repairs';
const REPAIR_TIMES = 'state/repairTimes';

const DAY_MS = 86_400_000;
/** Limits the record of the times. */
const MAX_REPAIR_TIMES = 100;

/** Returns the stored mark of a member; null if its state is trusted. */
export function loadMark(records: NodeRecords): Mark | null {
  return (records.get(MARK) as Mark | undefined) ?? null;
}

export class StateTrust {
  readonly #options: StateTrustOptions;
  readonly #listeners: (() => void)[] = [];
  #mark: Mark | null;
  #isUsable: boolean;
  #lacksDonor = false;
  #refusal: KvorumError | null = null;

  constructor(options: StateTrustOptions) {
    this.#options = options;
    this.#mark = loadMark(options.records);
    this.#isUsable = this.#mark?.kind !== 'diverged';
    this.#changed();
  }

  get mark(): Mark | null {
    return this.#mark;
  }

  /**
   * The state machine in memory is complete and right, although some values cannot be read. If not,
   * no entry is applied, and the member is withdrawn until its repair.
   */
  get isUsable(): boolean {
    return this.#isUsable;
  }

  get level(): TrustLevel {
    if (this.#mark === null) return 'trusted';
    return this.#lacksDonor && this.#isUsable ? 'degraded' : 'withdrawn';
  }

  /** Error for the calls that need the state, while the member is withdrawn; otherwise null. */
  get refusal(): KvorumError | null {
    return this.#refusal;
  }

  /** Number of repairs in the life of this member. */
  get repairs(): number {
    return (this.#options.records.get(REPAIRS) as number | undefined) ?? 0;
  }

  /** Number of repairs in the last day. A restart keeps it. */
  get recentRepairs(): number {
    return this.#recentTimes().length;
  }

  /** A time that lies far in the future was taken from a wrong clock. */
  #recentTimes(): readonly number[] {
    const { records, wallTime } = this.#options;
    const times = (records.get(REPAIR_TIMES) as readonly number[] | undefined) ?? [];
    return times.filter((timeMs) => Math.abs(wallTime() - timeMs) < DAY_MS);
  }

  /** Calls `listener` after each change of `mark`, `level` or `isUsable`. */
  subscribe(listener: () => void): void {
    this.#listeners.push(listener);
  }

  /** Some stored records cannot be read. The state machine in memory is not affected. */
  damaged(reason: string): void {
    if (this.#mark === null) this.#set({ kind: 'damaged', reason });
  }

  /** Damage has made the state machine incomplete, or the state takes no more writes. */
  lost(reason: string): void {
    if (!this.#isUsable) return;
    this.#isUsable = false;
    this.#set({ kind: 'damaged', reason });
  }

  /** A majority has another state at this index. */
  outvoted(index: number): void {
    if (!this.#isUsable) return;
    this.#isUsable = false;
    this.#set({ kind: 'diverged', reason: `it differs from the state of a majority at log index ${index}` });
  }

  /** Replaces the reason of a mark by one that also says where the damage is. */
  locate(mark: Mark, reason: string): void {
    if (this.#mark === mark && loadMark(this.#options.records) !== null) this.#set({ ...mark, reason });
  }

  setLacksDonor(lacksDonor: boolean): void {
    if (lacksDonor === this.#lacksDonor) return;
    this.#lacksDonor = lacksDonor;
    if (this.#mark !== null) this.#changed();
  }

  /**
   * The next commit replaces the state by a verified one. The stored mark goes with the state that
   * it is about. Otherwise a crash before `repaired` would leave an intact member marked: it would
   * need a donor again, and could not decide a dispute between the others.
   */
  replacing(): void {
    this.#options.records.set(MARK, undefined);
  }

  /** The state that was to replace the marked one is damaged too. */
  notRepaired(reason: string): void {
    this.#isUsable = false;
    this.#set({ kind: 'damaged', reason });
  }

  /** The verified state of another member has replaced the state. */
  repaired(): void {
    const repairs = this.repairs + 1;
    const times = [...this.#recentTimes(), Math.round(this.#options.wallTime())];
    this.#options.records.set(REPAIRS, repairs);
    this.#options.records.set(REPAIR_TIMES, times.slice(-MAX_REPAIR_TIMES));
    this.#options.logger.warn({ node: this.#options.name, repairs }, 'the state was repaired from another member');
    this.#clear();
  }

  /** A check of all files and records has found no damage, as after the damaged key was deleted. */
  verified(): void {
    if (this.level !== 'degraded') return;
    this.#options.logger.warn({ node: this.#options.name }, 'the state was checked, and has no damage any more');
    this.#clear();
  }

  #clear(): void {
    this.#isUsable = true;
    this.#lacksDonor = false;
    this.#set(null);
  }

  #set(mark: Mark | null): void {
    const { logger, name, records, staged } = this.#options;
    this.#mark = mark;
    records.set(MARK, mark ?? undefined);
    staged();
    if (mark !== null) logger.error({ node: name }, `the state was marked as ${mark.kind}: ${mark.reason}`);
    this.#changed();
  }

  #changed(): void {
    // The reason may name a key, which the caller may have no right to know.
    const message = `the state of the member ${this.#options.name} is ${this.#mark?.kind}, and awaits its repair; use another member`;
    this.#refusal = this.level === 'withdrawn' ? new KvorumError('ERR_UNAVAILABLE', message) : null;
    for (const listener of this.#listeners) listener();
  }
}
