/**
 * LoserProtection makes the writers of a client wait for a call that keeps losing against them.
 *
 * Suppose that a job lists `inbox/` within a timeout of 10 s, while the requests of its own process
 * append to that prefix. Each attempt of the job has a conflict. But waits slow down the writers
 * and change their order, so the job is protected only when it is likely to time out (ADR 0087):
 *
 * - After 5 s, the job is *starving*. Appends wait for its next two attempts. If it loses both,
 *   another client causes the conflicts. The protection is then *futile* for `inbox/`, and the next
 *   job goes without it, because such waits would add up.
 * - After 9 s, the job is *ending*. Appends wait until it has ended. If it times out all the same,
 *   `inbox/` is *hopeless*, and for a while no writer waits for a call that reads it.
 *
 * Additions wait for no writer, so a stream of them would win every race against a job that reads
 * and resets their number. They give way to such a *changer* from its first conflict on.
 */
import type { ClientEnvironment } from '../../base/environment.ts';
import { KvorumError } from '../../errors.ts';
import { changedName, CONFLICTS_IN_A_ROW, isSlow, SLOW_MS, type Call, type Group } from './call-group.ts';
import type { Intents } from './intents.ts';
import { RecentNames } from './recent-names.ts';

/** Longest wait for a call that has lost, which may go on losing against other clients. */
const MAX_WAIT_FOR_LOSER_MS = 1000;
/** Conflicts after which additions no longer wait for a call, because other clients cause them. */
const MAX_CHANGER_CONFLICTS = 3 * CONFLICTS_IN_A_ROW;
/** Time after a failed protection in which it is not repeated for a name: the default timeout. */
const FUTILE_MS = 10_000;
/** A losing call starves once it has only half of its time left, or only this many attempts. */
const STARVING_ATTEMPTS = 8;
/** The last protection of a call covers this many attempts, and at least this share of its time. */
const LAST_ATTEMPTS = 4;
const LAST_SHARE = 0.1;

export class LoserProtection {
  readonly #environment: ClientEnvironment;
  readonly #intents: Intents<Group>;
  /** Returns the groups behind which a call queues anyway. */
  readonly #blockersOf: (call: Call) => readonly Group[];
  /** Keys and ranges for which a call has lost although the writers of this client waited. */
  readonly #futile: RecentNames;
  /** Keys and ranges for which a call has timed out although a writer waited until then. */
  readonly #hopeless: RecentNames;

  constructor(environment: ClientEnvironment, intents: Intents<Group>, blockersOf: (call: Call) => readonly Group[]) {
    this.#environment = environment;
    this.#intents = intents;
    this.#blockersOf = blockersOf;
    this.#futile = new RecentNames(environment, FUTILE_MS);
    this.#hopeless = new RecentNames(environment, FUTILE_MS);
  }

  /** The protection ends with the group, so it begins at the first conflict of a group. */
  noteIfStarving(call: Call): void {
    const { conflicts } = call;
    if (conflicts % CONFLICTS_IN_A_ROW === 1 && conflicts > 1 && this.#hasLessThan(call, STARVING_ATTEMPTS, 1 / 2))
      call.starvedAt = Math.min(call.starvedAt, conflicts);
  }

  /** Declares the intents for which writers wait, if a call that has lost needs them. */
  protect(group: Group, call: Call): void {
    if (call.conflicts < MAX_CHANGER_CONFLICTS && this.#intents.declareLostChanges(group, call.footprint))
      group.changer = call;
    const losses = call.conflicts - call.starvedAt;
    const isStarving = losses >= 0 && losses < CONFLICTS_IN_A_ROW - 1;
    if (this.#isEnding(call) || (isStarving && changedName(call, this.#futile) === undefined)) {
      group.loser = call;
      this.#intents.declareLostReads(group, call.footprint);
    }
  }

  /**
   * Whether a slow loser, whose protection has just begun, must let other commits of this client
   * settle. They were sent before the protection, and would spoil the next of few long attempts.
   */
  mustSettle(group: Group, conflicts: number): boolean {
    const intents = this.#intents;
    // The commit of a call that has timed out may still be on its way.
    const disturbs = (call: Call): boolean =>
      call.phase !== 'pending' && intents.losersOf(call.footprint).includes(group);
    const { loser } = group;
    if (conflicts !== loser?.starvedAt || !isSlow(loser)) return false;
    return [...intents.groups.keys()].some(({ calls }) => calls.some(disturbs));
  }

  noteIfFutile({ loser }: Group, conflicts: number): void {
    if (conflicts + 1 - CONFLICTS_IN_A_ROW === loser?.starvedAt) noteLoser(this.#futile, loser);
  }

  /** Returns the wait of a writer for a call that has lost. A writer waits only once. */
  giveWay(call: Call): Promise<void> | undefined {
    if (call.hasGivenWay || call.conflicts > 0) return undefined;
    const loser = this.#loserBefore(call);
    const wait = loser === undefined ? this.#waitForChanger(call) : this.#waitForLoser(call, loser);
    call.hasGivenWay = wait !== undefined;
    return wait;
  }

  /**
   * Lets an addition wait for two attempts of a call that reads and writes its key. Additions that
   * are under way spoil the first. The wait is short, so it also suits a call with a signal.
   */
  #waitForChanger(call: Call): Promise<void> | undefined {
    const group = this.#intents
      .changersOf(call.footprint)
      .find((each) => each.changer!.phase !== 'answered' && !this.#blockersOf(call).includes(each));
    if (group === undefined) return undefined;
    const { attemptMs, result } = group.changer!;
    const waitMs = Math.min(this.#spareMs(call), Math.max(SLOW_MS, 2 * attemptMs));
    return new Promise((resolve) => {
      const cancel = this.#environment.after(waitMs, resolve);
      const end = (): void => (cancel(), resolve());
      group.onEnd.push(end);
      // A group that has won may still back off.
      result.then(end, end);
    });
  }

  /** Returns a group that has lost, and for which a writer has to wait. */
  #loserBefore(call: Call): Group | undefined {
    // A signal may have a short deadline, which the call cannot see.
    if (call.signal !== undefined) return undefined;
    return this.#intents.losersOf(call.footprint).find((group) => {
      const loser = group.loser!;
      if (loser.phase === 'answered' || changedName(loser, this.#hopeless) !== undefined) return false;
      // A shorter wait only moves the write into a later attempt, which the loser may need.
      const neededMs = this.#isEnding(loser) ? this.#leftMs(loser) : loser.attemptMs;
      return neededMs <= this.#spareMs(call) && !this.#blockersOf(call).includes(group);
    });
  }

  /** A writer keeps its attempt, and leaves itself time for further attempts. */
  #waitForLoser(call: Call, { loser, onEnd }: Group): Promise<void> {
    return new Promise((resolve) => {
      const cancel = this.#environment.after(this.#spareMs(call), resolve);
      const end = (): void => (cancel(), resolve());
      const onFailure = (error: unknown): void => {
        if (KvorumError.is(error, 'ERR_TIMEOUT')) noteLoser(this.#hopeless, loser!);
        end();
      };
      if (this.#isEnding(loser!)) loser!.result.then(end, onFailure);
      else onEnd.push(end);
    });
  }

  #isEnding(call: Call): boolean {
    return this.#hasLessThan(call, LAST_ATTEMPTS, LAST_SHARE);
  }

  /** Whether a call has time for fewer attempts, or has less than this share of its time left. */
  #hasLessThan(call: Call, attempts: number, share: number): boolean {
    return this.#leftMs(call) < Math.max(attempts * call.attemptMs, share * call.timeoutMs);
  }

  #spareMs(call: Call): number {
    return Math.max(0, Math.min(MAX_WAIT_FOR_LOSER_MS, this.#leftMs(call) / 2 - call.last!.stopwatch.ms));
  }

  #leftMs({ deadline }: Call): number {
    return deadline - this.#environment.now();
  }
}

function noteLoser(names: RecentNames, loser: Call): void {
  const name = loser.contended ?? loser.footprint.prefixes[0];
  if (name !== undefined) names.add(name);
}
