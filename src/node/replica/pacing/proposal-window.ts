/**
 * ProposalWindow is admission control for the log: it limits the estimated work of the proposals
 * that are appended, or forwarded to the leader, and not yet applied (ADR 0041).
 *
 * The log is applied in order. If 100 range deletions of 200 ms each were appended at once, a lease
 * renewal behind them would wait for 20 s. A renewal can only overtake proposals that are still in
 * the queue, so the window keeps them there: ahead of a renewal are at most some tens of
 * milliseconds of work, or one long entry.
 *
 * Light and heavy commands have a limit each, so neither kind starves the other. Commands with
 * large answers count as heavy, and also need memory for the answer. Priority commands,
 * such as renewals and releases, pass these limits.
 */
import { SMALL_ANSWER_BYTES } from '../../../base/budget.ts';
import { LIGHT_WORK, type Cost } from '../../../kv/cost.ts';
import { STEP_WORK, workOfRecord } from '../../../kv/slices.ts';
import { isPriority } from '../../../machine/command.ts';

/**
 * Limit on the work of each kind: about 7,000 small writes, or the 4 MiB of entries that may be in
 * flight to a follower. The command that crosses the limit is still admitted.
 */
const WINDOW_WORK = 32 * STEP_WORK;
/** Times that the bytes of a command are handled: logged, sent to two followers, and applied. */
const PASSES = 4;
/** Limit on the large answers in flight: half the send queue of a link to a follower. */
const WINDOW_ANSWER_BYTES = 8 * 1024 * 1024;

export interface CostedCommand {
  readonly data: Uint8Array;
  /** Cost besides that of `data`. Default: none. */
  readonly cost?: Cost | undefined;
}

export interface WindowConditions {
  /** Whether priority commands, and whether all other commands, may be admitted now. */
  readonly takesPriority: boolean;
  readonly takesOthers: boolean;
  /** The memory budget has room for large answers. */
  readonly hasRoom: () => boolean;
}

function workOf({ data, cost }: CostedCommand): number {
  return workOfRecord(PASSES * data.length) + (cost?.work ?? 0);
}

function hasLargeAnswer({ cost }: CostedCommand): boolean {
  return cost !== undefined && cost.answerBytes > SMALL_ANSWER_BYTES;
}

/** True for a priority command: it frees something or keeps it alive, and has a small answer. */
export function isPriorityCommand(command: CostedCommand): boolean {
  return isPriority(command.data) && !hasLargeAnswer(command);
}

/** The command fills a window by itself. */
export function isLongCommand(command: CostedCommand): boolean {
  return workOf(command) >= WINDOW_WORK;
}

export class ProposalWindow {
  #lightWork = 0;
  #heavyWork = 0;
  #answerBytes = 0;
  #hasLong = false;

  /** A command in the window fills it by itself. */
  get hasLong(): boolean {
    return this.#hasLong;
  }

  add(command: CostedCommand): void {
    const work = workOf(command);
    const isLarge = hasLargeAnswer(command);
    if (isLarge) this.#answerBytes += command.cost!.answerBytes;
    if (isLarge || work > LIGHT_WORK) this.#heavyWork += work;
    else this.#lightWork += work;
    this.#hasLong ||= work >= WINDOW_WORK;
  }

  addAll(other: ProposalWindow): void {
    this.#lightWork += other.#lightWork;
    this.#heavyWork += other.#heavyWork;
    this.#answerBytes += other.#answerBytes;
    this.#hasLong ||= other.#hasLong;
  }

  /**
   * Returns a function that is asked about the queued commands in order, and adds each command that
   * may go now. Commands of one kind never overtake each other.
   */
  admitter({ takesPriority, takesOthers, hasRoom }: WindowConditions): (command: CostedCommand) => boolean {
    // Once false it stays false, so that no large answer overtakes one that was refused.
    let takesLarge: boolean | null = null;
    const mayGo = (command: CostedCommand): boolean => {
      // A priority command can be long too, such as revoking a lease with many keys. Only one long
      // command goes at a time, so that renewals can pass the others.
      if (isPriorityCommand(command)) return takesPriority && !(this.#hasLong && isLongCommand(command));
      if (!takesOthers) return false;
      if (!hasLargeAnswer(command)) {
        return (workOf(command) > LIGHT_WORK ? this.#heavyWork : this.#lightWork) < WINDOW_WORK;
      }
      const fits = this.#answerBytes === 0 || this.#answerBytes + command.cost!.answerBytes <= WINDOW_ANSWER_BYTES;
      takesLarge = fits && this.#heavyWork < WINDOW_WORK && (takesLarge ?? hasRoom());
      return takesLarge;
    };
    return (command) => {
      const isAdmitted = mayGo(command);
      if (isAdmitted) this.add(command);
      return isAdmitted;
    };
  }
}
