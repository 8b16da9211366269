/**
 * Repairer replaces the bad state of this member by the state of another, the donor (ADR 0046).
 *
 * A member is "marked" if its stored state is damaged, or differs from that of a majority (see
 * state-trust.ts). Say the leader n1 reads a record with a wrong checksum. It withdraws: it still
 * votes and appends, but answers no call from its state. It hands the leadership to n2, and asks
 * the follower n3 for a snapshot. Once that is verified and installed, n1 is trusted again.
 *
 * If no trusted voter can lead meanwhile, withdrawing would stop the cluster. So a member that has
 * only unreadable records then begins no repair, and serves the intact records (`degraded`). A
 * member whose state machine is incomplete or has diverged stays withdrawn.
 *
 * ```
 * marked member                                   other member
 *   trust {level, applied, wanted}, each tick  ──▶  if trusted, and `wanted` is an index,
 *                                              ◀──  trust; and a snapshot (snapshots.ts)
 * ```
 *
 * `wanted` is the log index that the snapshot must have reached. Only the chosen donor gets one.
 */
import type { Logger } from '../../../api/kvorum-node.ts';
import { isCount } from '../../../base/count.ts';
import { KvorumError, messageOf } from '../../../errors.ts';
import { members } from '../../../raft/configuration.ts';
import type { NodeId } from '../../../raft/types.ts';
import { FRAME, malformedFrame, packFrame, unpackBody } from '../../peers/frame-kinds.ts';
import type { Messenger } from '../../peers/messenger.ts';
import type { MemberPart } from '../../types/member-part.ts';
import type { Replica } from '../replica.ts';
import { isStoring } from '../voter-fitness.ts';
import type { VoterView } from '../voter-view.ts';
import { TRUST_LEVELS, type TrustLevel } from './state-trust.ts';

/**
 * Age from which the trust level of a member is unknown. Marked members repeat theirs each tick.
 */
const TRUST_KEPT_MS = 2000;
/** Time without a sign of a healthy voter, after which this one serves what it can verify. */
const DONOR_WAIT_MS = 5000;
/** Time for a donor to flush its state and to begin. Then the next donor is asked. */
const DONOR_TURN_MS = 3000;
/** Time for which a leader only hands over, and goes on answering the writes in its log. */
const HANDOVER_MS = 1000;
/** Pause after a failed repair. It doubles, since each attempt may fill the disk again. */
const FIRST_PAUSE_MS = 1000;
const MAX_PAUSE_MS = 60_000;
/** Interval of the log line of a member that has found no donor. */
const REMINDER_MS = 10 * 60_000;

export interface RepairerOptions {
  readonly id: NodeId;
  readonly name: string;
  readonly logger: Logger;
  readonly replica: Replica;
  readonly voters: Pick<VoterView, 'candidates' | 'successor'>;
  readonly now: () => number;
  readonly messenger: Messenger;
  /** Stops the node. */
  readonly fail: (error: KvorumError) => void;
}

interface PeerTrust {
  readonly level: TrustLevel;
  readonly appliedIndex: number;
  readonly atMs: number;
}

export class Repairer implements MemberPart {
  readonly #options: RepairerOptions;
  readonly #peers = new Map<NodeId, PeerTrust>();
  /** When the mark was noticed, a donor last seen, and its lack last logged. Null if trusted. */
  #marked: { readonly sinceMs: number; donorSeenMs: number; remindedMs: number } | null = null;
  #asked: { readonly id: NodeId; readonly sinceMs: number } | null = null;
  #pause = { untilMs: 0, nextMs: FIRST_PAUSE_MS };

  constructor(options: RepairerOptions) {
    this.#options = options;
  }

  /**
   * Returns the trust level of a member. It is also `trusted` for a silent one: see `judgeVoters`.
   */
  trustLevelOf(id: NodeId): TrustLevel {
    if (id === this.#options.id) return this.#options.replica.trust.level;
    return this.#freshTrustOf(id)?.level ?? 'trusted';
  }

  /** Called periodically, and soon after the trust has changed. */
  tick(): void {
    const { replica } = this.#options;
    const { trust } = replica;
    if (trust.mark === null) return this.#trusted();
    const now = this.#options.now();
    const marked = (this.#marked ??= { sinceMs: now, donorSeenMs: now, remindedMs: -Infinity });
    const others = this.#others();
    if (isAlone(replica) && !trust.isUsable && !replica.isRepairing)
      return this.#options.fail(lostAlone(trust.mark.reason));
    const healthy = others.filter((id) => this.#isHealthy(id));
    const stalledDonor = this.#stalledDonor();
    const isUnderWay = replica.isRepairing || stalledDonor !== null;
    const hasDonor = isUnderWay || this.#possibleLeaders().some((id) => healthy.includes(id));
    if (hasDonor) marked.donorSeenMs = now;
    const { voters } = replica.core.status().configuration;
    // A member that joins knows no voters until the leader sends them.
    const isAwaited = voters.length === 0 || this.#otherVoters().some((id) => this.#freshTrustOf(id) === undefined);
    const lacksDonor = !hasDonor && (!isAwaited || now - marked.donorSeenMs >= DONOR_WAIT_MS);
    trust.setLacksDonor(lacksDonor);
    // A repair stops the member for its duration, so a member that must serve begins none.
    const donors = trust.level === 'withdrawn' ? healthy : [];
    const haveAllAnswered =
      others.length > 0 ? others.every((id) => this.#freshTrustOf(id) !== undefined) : isAlone(replica);
    const hasWaited = (lacksDonor && haveAllAnswered) || now - marked.sinceMs >= DONOR_WAIT_MS;
    if (donors.length === 0 && hasWaited && !isUnderWay && now - marked.remindedMs >= REMINDER_MS) {
      marked.remindedMs = now;
      this.#logMissingDonor(healthy);
    }
    const isHandingOver = trust.level === 'withdrawn' && this.#handOver() && now - marked.sinceMs < HANDOVER_MS;
    const donor = isHandingOver ? null : (stalledDonor ?? this.#chooseDonor(donors, now));
    replica.awaitRepair(donor !== null || replica.isRepairing);
    for (const id of others) this.#sendTrust(id, id === donor ? replica.repairIndex : null);
  }

  /**
   * Sends the trust level at once, for a new link or member. A member that has sent none counts as
   * trusted, so the leader might rely on this member before the next tick.
   */
  announce(): void {
    if (this.#marked !== null) for (const id of this.#others()) this.#sendTrust(id, null);
  }

  configurationChanged(): void {
    this.announce();
  }

  #trusted(): void {
    // The only voter of a cluster never withdraws, not even until the next tick.
    this.#options.replica.trust.setLacksDonor(this.#otherVoters().length === 0);
    if (this.#marked === null) return;
    this.#marked = this.#asked = null;
    this.#pause = { untilMs: 0, nextMs: FIRST_PAUSE_MS };
    for (const id of this.#others()) this.#sendTrust(id, null);
  }

  /** A repair could not be stored or verified. */
  failed(error: unknown): void {
    const { logger, name, now } = this.#options;
    const { nextMs } = this.#pause;
    this.#pause = { untilMs: now() + nextMs, nextMs: Math.min(MAX_PAUSE_MS, 2 * nextMs) };
    logger.warn({ node: name, err: error }, `a repair failed, retrying in ${nextMs / 1000} s: ${messageOf(error)}`);
  }

  /** Throws for a malformed frame. */
  frame(from: NodeId, bytes: Uint8Array): void {
    const [code, appliedIndex, wanted] = unpackBody(bytes, 'trust');
    const level = isCount(code) ? TRUST_LEVELS[code] : undefined;
    if (level === undefined || !isCount(appliedIndex) || (wanted !== null && !isCount(wanted))) {
      throw malformedFrame('trust');
    }
    const { now, replica } = this.#options;
    if (!this.#others().includes(from)) return;
    this.#peers.set(from, { level, appliedIndex, atMs: now() });
    if (level === 'trusted' || replica.trust.mark !== null) return;
    this.#sendTrust(from, null);
    if (wanted !== null) replica.donate(from, wanted);
  }

  #others(): readonly NodeId[] {
    const { id: ownId, replica } = this.#options;
    const others = new Set(members(replica.core.status().configuration));
    others.delete(ownId);
    for (const id of this.#peers.keys()) if (!others.has(id)) this.#peers.delete(id);
    return [...others];
  }

  #otherVoters(): readonly NodeId[] {
    const { id: ownId, replica } = this.#options;
    return replica.core.status().configuration.voters.filter((id) => id !== ownId);
  }

  #freshTrustOf(id: NodeId): PeerTrust | undefined {
    const peer = this.#peers.get(id);
    return peer !== undefined && this.#options.now() - peer.atMs < TRUST_KEPT_MS ? peer : undefined;
  }

  /** True if a member can do the work of this one. It cannot if it needs a snapshot to catch up. */
  #isHealthy(id: NodeId): boolean {
    const { messenger, replica } = this.#options;
    if (!messenger.isLinked(id)) return false;
    const peer = this.#freshTrustOf(id);
    return peer?.level === 'trusted' && peer.appliedIndex >= replica.core.status().firstIndex - 1;
  }

  /** Returns the other voters; on the leader, only those that have stored what is committed. */
  #possibleLeaders(): readonly NodeId[] {
    const { replica, voters } = this.#options;
    const { role, commit } = replica.core.status();
    if (role !== 'leader') return this.#otherVoters();
    return voters.candidates(commit).flatMap((candidate) => (isStoring(candidate) ? [candidate.id] : []));
  }

  /** Returns the donor whose link has stalled. Another donor would begin the copy anew. */
  #stalledDonor(): NodeId | null {
    const { messenger, replica } = this.#options;
    const id = replica.stalledDonor;
    return id !== null && messenger.isLinked(id) && this.trustLevelOf(id) === 'trusted' ? id : null;
  }

  /** Returns true if this member leads, and has asked another one to take over. */
  #handOver(): boolean {
    const { replica, voters } = this.#options;
    const successor = replica.softState.role === 'leader' ? voters.successor() : null;
    return successor !== null && replica.transferLeadership(successor);
  }

  /** Returns the member to ask now. Donors take turns, followers first: they have less work. */
  #chooseDonor(donors: readonly NodeId[], now: number): NodeId | null {
    const { replica } = this.#options;
    if (replica.isRepairing || now < this.#pause.untilMs || donors.length === 0) return null;
    const asked = this.#asked;
    if (asked !== null && donors.includes(asked.id) && now - asked.sinceMs < DONOR_TURN_MS) return asked.id;
    const isLeader = (id: NodeId): number => Number(id === replica.softState.leader);
    const order = donors.toSorted((a, b) => isLeader(a) - isLeader(b));
    const id = order[(order.indexOf(asked?.id ?? '') + 1) % order.length]!;
    this.#asked = { id, sinceMs: now };
    return id;
  }

  #sendTrust(to: NodeId, wanted: number | null): void {
    const { messenger, replica } = this.#options;
    messenger.send(
      to,
      packFrame(FRAME.trust, [TRUST_LEVELS.indexOf(replica.trust.level), replica.repairIndex, wanted]),
    );
  }

  #logMissingDonor(healthy: readonly NodeId[]): void {
    const { logger, name, replica } = this.#options;
    const { isUsable, level } = replica.trust;
    if (level === 'degraded' && healthy.length > 0) {
      const next = 'this member serves the records that it can verify; start a voter, or promote a healthy learner';
      return logger.error(
        { node: name },
        `no healthy voter can lead during a repair: ${next}; see docs/operate/damaged-members.md`,
      );
    }
    const next = isUsable
      ? 'this member serves the records that it can verify'
      : 'this member serves nothing until one returns';
    logger.error(
      { node: name },
      `no member was found to repair the state from: ${next}; see docs/operate/damaged-members.md`,
    );
  }
}

/** A member that joins is not alone, although it has no configuration until the leader sends it. */
export function isAlone({ core }: Replica): boolean {
  const { id, configuration } = core.status();
  const ids = members(configuration);
  return ids.length > 0 && ids.every((each) => each === id);
}

/** Returns the error of the only member of a cluster, if its state cannot be used. */
export function lostAlone(reason: string): KvorumError {
  return new KvorumError(
    'ERR_CORRUPT',
    `the state is damaged, and there is no other member to repair it from: ${reason}. Restore a backup, or keep the ` +
      'intact records with `kvorum recover --drop-damaged`',
  );
}
