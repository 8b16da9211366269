/**
 * LeaderlessMonitor ends the streams of clients at a member that has known no leader for longer
 * than an election takes. The member may be cut off from a majority that goes on. Its streams would
 * be silent, and a client cannot tell that from keys that do not change.
 *
 * The member still opens new watches, and ends them each time that as long has passed again. So a
 * watch can begin, and read the history, while the whole cluster has no leader.
 */
import type { Logger } from '../../api/kvorum-node.ts';
import { KvorumError } from '../../errors.ts';
import type { Replica } from '../replica/replica.ts';
import type { MemberPart } from '../types/member-part.ts';

/** Election time-outs without a leader that end the streams. They suffice for a split vote. */
const LEADERLESS_ELECTIONS = 3;

export interface LeaderlessMonitorOptions {
  readonly name: string;
  readonly logger: Logger;
  readonly replica: Replica;
  readonly electionTimeoutMs: number;
  /** Interval of `tick`. A tick counts as this time, so a pause of the process ends no stream. */
  readonly tickMs: number;
  /** Called after `Replica.leaderlessError` is set. */
  readonly wakeStreams: () => void;
}

export class LeaderlessMonitor implements MemberPart {
  readonly #options: LeaderlessMonitorOptions;
  /** Time until the streams end; null while there is a leader. */
  #leftMs: number | null = null;

  constructor(options: LeaderlessMonitorOptions) {
    this.#options = options;
  }

  tick(): void {
    const { name, logger, replica, electionTimeoutMs, tickMs, wakeStreams } = this.#options;
    if (replica.core.status().leader !== null) {
      this.#leftMs = null;
      return;
    }
    this.#leftMs = this.#leftMs === null ? LEADERLESS_ELECTIONS * electionTimeoutMs : this.#leftMs - tickMs;
    if (this.#leftMs > 0) return;
    this.#leftMs = LEADERLESS_ELECTIONS * electionTimeoutMs;
    const message = `the member ${name} has known no leader for ${LEADERLESS_ELECTIONS} election time-outs`;
    if (replica.leaderlessError === null) logger.info({ node: name }, `${message}; it ends the streams of clients`);
    replica.leaderlessError = new KvorumError(
      'ERR_UNAVAILABLE',
      `${message}, and may miss changes; use another member`,
    );
    wakeStreams();
  }
}
