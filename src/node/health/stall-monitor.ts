/**
 * StallMonitor finds out when this member cannot follow its cluster, and why. Such a member is
 * stalled: it refuses the calls that need its state, so that their callers use another member.
 *
 * A member that is only slow is never stalled. Each stall has a cause outside of applying, and the
 * monitor counts only the time in which the event loop turns.
 */
import { KvorumError } from '../../errors.ts';
import type { Logger } from '../../api/kvorum-node.ts';
import { STALL_REASONS, type StallReason } from '../../api/replica-status.ts';
import type { Store } from '../../storage/types.ts';
import type { Replica } from '../replica/replica.ts';
import type { MemberPart } from '../types/member-part.ts';

/** Time for which a cause may keep a member from applying while the others go on. */
const BEHIND_MS = 5000;
/** Age of a write from which the disk counts as a cause, and is named in the log. */
const SLOW_WRITE_MS = 2000;
/**
 * Age of a write that stalls a member although no other member is known to be ahead. Pauses of
 * cloud disks and failovers of storage systems are shorter.
 */
const HUNG_WRITE_MS = 60_000;

export interface StallMonitorOptions {
  readonly name: string;
  readonly logger: Logger;
  readonly replica: Replica;
  readonly store: Pick<Store, 'stats'>;
  /** Interval of `tick`. A tick counts as this time, however late it comes. */
  readonly tickMs: number;
  /** Called when a stall begins, after `Replica.stallError` is set. */
  readonly stalled: () => void;
}

export class StallMonitor implements MemberPart {
  readonly #options: StallMonitorOptions;
  #reason: StallReason | null = null;
  /** Time for which the oldest pending write has been observed. */
  #writeMs = 0;
  /** Time for which this member has been behind without applying an entry. */
  #behindMs = 0;
  #appliedIndex = 0;
  /** `#writeMs` after the last tick, if that write was logged. */
  #loggedWriteMs: number | null = null;

  constructor(options: StallMonitorOptions) {
    this.#options = options;
  }

  /** Null while this member is not stalled. */
  get reason(): StallReason | null {
    return this.#reason;
  }

  tick(): void {
    const { replica, store, tickMs } = this.#options;
    this.#writeMs = Math.min(store.stats().pendingWriteMs, this.#writeMs + tickMs);
    this.#logWrite();
    const cause = this.#causeOfLag();
    const { appliedIndex, isApplying } = replica.machine;
    const hasProgress = isApplying || appliedIndex !== this.#appliedIndex;
    this.#behindMs = cause === null || hasProgress ? 0 : this.#behindMs + tickMs;
    this.#appliedIndex = appliedIndex;
    this.update(cause);
  }

  /** Begins or ends a stall. Called by each tick, and at once when the trust has changed. */
  update(cause = this.#causeOfLag()): void {
    const { mark, level } = this.#options.replica.trust;
    if (level === 'withdrawn') this.#set(mark!.kind);
    else if (this.#writeMs >= HUNG_WRITE_MS) this.#set('disk');
    else this.#set(this.#behindMs >= BEHIND_MS ? cause : null);
  }

  /** Returns what keeps this member from entries that the leader may have; null for nothing. */
  #causeOfLag(): StallReason | null {
    const { replica } = this.#options;
    const { role, leader, commit, term, persistedTerm } = replica.core.status();
    if (role === 'leader') return null;
    const hasEntries = commit > replica.machine.appliedIndex;
    // Without its disk, a member can neither campaign nor answer in a new term. It gets no entries.
    const isMute = leader === null || persistedTerm < term;
    const isReceiving = replica.loading || replica.awaitsSnapshot;
    const isWaiting = isReceiving || (leader !== null && !replica.caughtUp && !hasEntries);
    if (this.#writeMs >= SLOW_WRITE_MS) return hasEntries || isMute || isWaiting ? 'disk' : null;
    return isWaiting ? 'snapshot' : null;
  }

  #logWrite(): void {
    const { logger, name: node } = this.#options;
    const isSlow = this.#writeMs >= SLOW_WRITE_MS;
    if (isSlow && this.#loggedWriteMs === null) {
      logger.warn(
        { node },
        `the disk has not finished a write for ${SLOW_WRITE_MS / 1000} s: check the disk of the data directory`,
      );
    } else if (!isSlow && this.#loggedWriteMs !== null) {
      logger.warn({ node }, `the disk finished a write after ${Math.round(this.#loggedWriteMs / 1000)} s`);
    }
    this.#loggedWriteMs = isSlow ? this.#writeMs : null;
  }

  #set(reason: StallReason | null): void {
    if (reason === this.#reason) return;
    this.#reason = reason;
    const { logger, name: node, replica, stalled } = this.#options;
    if (reason === null) {
      replica.stallError = null;
      logger.info({ node }, 'the member is no longer stalled');
      return;
    }
    const message = `the member ${node} is stalled: ${STALL_REASONS[reason]}`;
    replica.stallError = new KvorumError('ERR_UNAVAILABLE', `${message}; use another member`);
    logger.warn({ node, reason }, `${message}; it has ended its streams`);
    stalled();
  }
}
