/**
 * ProposalWindow limits the work of the proposals that are on their way through the log. The log is
 * applied in order, so a renewal can only overtake proposals that still wait in the queue. The
 * window keeps them there: at most some tens of milliseconds of work, or one long entry, are ahead.
 *
 * Light and heavy proposals have a window each, so neither kind starves the other. Freeing
 * proposals pass both.
 */
import { SMALL_ANSWER_BYTES } from '../../../base/budget.ts';
import { LIGHT_WORK, type Cost } from '../../../kv/cost.ts';
import { STEP_WORK, workOfRecord } from '../../../kv/slices.ts';
import { isFreeing } from '../../../machine/command.ts';

/** About 7,000 small writes, or the 4 MiB of entries that are in flight to a follower. */
const WINDOW_WORK = 32 * STEP_WORK;
/** The bytes of a command are written to the log, sent to two followers, and applied. */
const PASSES = 4;
/** Half the queue of a link, through which the leader answers a follower. */
const WINDOW_ANSWER_BYTES = 8 * 1024 * 1024;

export interface CostedCommand {
  readonly data: Uint8Array;
  /** Cost besides that of `data`. Default: none. */
  readonly cost?: Cost | undefined;
}

export interface WindowConditions {
  readonly takesFreeing: boolean;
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

/** The command frees something or keeps it alive, and takes no memory for its answer. */
export function isFreeingCommand(command: CostedCommand): boolean {
  return isFreeing(command.data) && !hasLargeAnswer(command);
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
  admitter({ takesFreeing, takesOthers, hasRoom }: WindowConditions): (command: CostedCommand) => boolean {
    let takesLarge: boolean | null = null;
    const mayGo = (command: CostedCommand): boolean => {
      // Even the ends of large leases go one at a time, so that renewals can pass them.
      if (isFreeingCommand(command)) return takesFreeing && !(this.#hasLong && isLongCommand(command));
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
