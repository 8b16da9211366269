/**
 * ReplicaComparison compares the states of the members at the same log indexes. Equal logs give
 * equal states. A replica that differs has a defect of its disk, memory or software, and would give
 * wrong answers without any other sign.
 *
 * Under load, the log alone decides where all members take their digests: at each multiple of
 * `COMPARE_EVERY`, and at the first entry of each `COMPARE_EVERY_MS` of its time. At rest they all
 * have the same last entry, and one asks the others for their digests there: after the last entry,
 * after its start, and now and then.
 */
import { isCount } from '../../base/count.ts';
import type { Machine } from '../../machine/machine.ts';
import type { NodeId } from '../../raft/types.ts';
import { FRAME, malformedFrame, packFrame, unpackBody } from '../peers/frame-kinds.ts';
import type { Messenger } from '../peers/messenger.ts';
import type { MemberPart } from '../types/member-part.ts';

/** Limits the entries for which a member differs unnoticed. */
export const COMPARE_EVERY = 4096;
/** Limits the time for which a member differs unnoticed. Each comparison costs two small frames. */
export const COMPARE_EVERY_MS = 5000;
/** Interval at which a member at rest repeats its digest, which a broken link may have lost. */
const REPEAT_MS = 60_000;
/** Changes with the way in which a digest is made. Only digests of one format are compared. */
const DIGEST_FORMAT = 1;
/** Digests kept of each member. A member that is further behind is not compared. */
const KEPT = 8;
const MAX_DIGEST_LENGTH = 64;

export type ComparedState = Pick<Machine, 'appliedIndex' | 'time' | 'digest' | 'sum'>;

/** `digest` covers all that was applied, `sum` all that is stored. */
interface Digests {
  readonly digest: string;
  readonly sum: number;
}

export interface ReplicaComparisonOptions {
  readonly id: NodeId;
  /** Current members with a replica, this node included. */
  readonly members: () => { readonly voters: readonly NodeId[]; readonly learners: readonly NodeId[] };
  /** Returns the own state; null while it is marked, is being replaced, or is within an entry. */
  readonly state: () => ComparedState | null;
  /** This member has applied what the leader has committed. */
  readonly isCaughtUp: () => boolean;
  readonly messenger: Pick<Messenger, 'send'>;
  /** Called when states begin to differ, and again when a majority shows which ones are wrong. */
  readonly differs: (difference: ReplicaDifference) => void;
  /** The state of this node differs from that of a majority. */
  readonly outvoted: (index: number) => void;
}

export interface ReplicaDifference {
  /** First index at which the states were seen to differ. */
  readonly index: number;
  readonly between: readonly NodeId[];
  /** Members that differ from a majority of the voters; null if there is no such majority yet. */
  readonly wrong: readonly NodeId[] | null;
}

export class ReplicaComparison implements MemberPart {
  readonly #options: ReplicaComparisonOptions;
  /** Digests by member and index, oldest first. */
  readonly #digests = new Map<NodeId, Map<number, Digests>>();
  #difference: ReplicaDifference | null = null;
  /** Newest index with a difference. */
  #lastIndex = 0;
  /** Digests at that index. */
  #differing = new Map<NodeId, Digests>();
  /** Number of the period of `COMPARE_EVERY_MS` with the last entry; null before any entry. */
  #period: number | null = null;
  /** Index of the last own digest. */
  #sharedIndex = 0;
  /** Times of the last look at the state, and of the last request for digests. */
  #lookedMs = -Infinity;
  #askedMs = -Infinity;
  /** An entry has caused a comparison since the last look. */
  #hasCompared = false;

  constructor(options: ReplicaComparisonOptions) {
    this.#options = options;
  }

  /** Null while all compared states are equal. */
  get difference(): ReplicaDifference | null {
    return this.#difference;
  }

  /** Called after each applied entry. */
  entryApplied({ appliedIndex, time }: ComparedState): void {
    const period = Math.floor(time / COMPARE_EVERY_MS);
    const isDue = period !== this.#period || appliedIndex % COMPARE_EVERY === 0;
    this.#period = period;
    if (isDue) this.#hasCompared = this.#share(false);
  }

  tick(nowMs: number): void {
    if (!this.#options.isCaughtUp() || nowMs - this.#lookedMs < COMPARE_EVERY_MS) return;
    const hasNews = !this.#hasCompared && this.#options.state()?.appliedIndex !== this.#sharedIndex;
    if (hasNews || nowMs - this.#askedMs >= REPEAT_MS) {
      if (!this.#share(true)) return;
      this.#askedMs = nowMs;
    }
    this.#lookedMs = nowMs;
    this.#hasCompared = false;
  }

  /** A snapshot has replaced the state, so the digests of the old one say nothing any more. */
  stateReplaced(): void {
    this.#digests.delete(this.#options.id);
    this.#differing.delete(this.#options.id);
    this.#lookedMs = this.#askedMs = -Infinity;
  }

  /**
   * True while the own state differs from that of a member which counts, and no majority says which
   * is right.
   */
  isDisputed(counts: (id: NodeId) => boolean): boolean {
    const { id: ownId } = this.#options;
    if (this.#difference === null) return false;
    const members = this.#members();
    const found = this.#differing;
    const own = found.get(ownId);
    if (own === undefined || this.#wrongOf(found).size > 0) return false;
    return [...found].some(([id, other]) => members.includes(id) && counts(id) && !areEqual(own, other));
  }

  /** Sends the digests of the own state. Returns false if it has none now. */
  #share(wantsAnswer: boolean): boolean {
    const { id, messenger, state } = this.#options;
    const own = state();
    if (own === null || own.appliedIndex === 0) return false;
    const { appliedIndex: index } = own;
    const [digest, sum] = [own.digest(), own.sum()];
    this.#sharedIndex = index;
    this.#keep(id, index, { digest, sum });
    const frame = packFrame(FRAME.digest, [DIGEST_FORMAT, index, digest, sum, wantsAnswer]);
    for (const other of this.#members()) if (other !== id) messenger.send(other, frame);
    this.#compare(index);
    return true;
  }

  /** Throws for a malformed frame. */
  frame(from: NodeId, bytes: Uint8Array): void {
    const [format, index, digest, sum, wantsAnswer] = unpackBody(bytes, 'digest');
    if (format !== DIGEST_FORMAT) return;
    const isValid = isCount(index) && typeof digest === 'string' && digest.length <= MAX_DIGEST_LENGTH;
    if (!isValid || !isCount(sum)) throw malformedFrame('digest');
    if (!this.#members().includes(from)) return;
    this.#keep(from, index, { digest, sum });
    this.#compare(index);
    if (wantsAnswer === true) this.#share(false);
  }

  #members(): readonly NodeId[] {
    const { voters, learners } = this.#options.members();
    return [...voters, ...learners];
  }

  #keep(id: NodeId, index: number, digests: Digests): void {
    const kept = this.#digests.getOrInsert(id, new Map());
    kept.set(index, digests);
    if (kept.size > KEPT) kept.delete(kept.keys().next().value as number);
  }

  #compare(index: number): void {
    const members = this.#members();
    const found = new Map<NodeId, Digests>();
    for (const [id, kept] of this.#digests) {
      const digests = kept.get(index);
      if (!members.includes(id)) this.#digests.delete(id);
      else if (digests !== undefined) found.set(id, digests);
    }
    const before = this.#difference;
    const all = [...found.values()];
    if (all.every((one) => all.every((other) => areEqual(one, other)))) {
      // A member that differed is equal again only if it was replaced, or has a new state.
      const hasAll = before?.between.every((id) => found.has(id) || !members.includes(id));
      if (hasAll === true && index >= this.#lastIndex) this.#difference = null;
      return;
    }
    const outvoted = this.#wrongOf(found);
    const wrong = outvoted.size === 0 ? null : [...outvoted];
    if (index >= this.#lastIndex) {
      this.#lastIndex = index;
      this.#differing = found;
      const difference = {
        index: before?.index ?? index,
        between: [...found.keys()],
        wrong: wrong ?? before?.wrong ?? null,
      };
      this.#difference = difference;
      if (before === null || (before.wrong === null && wrong !== null)) this.#options.differs(difference);
    }
    if (outvoted.has(this.#options.id)) this.#options.outvoted(index);
  }

  #wrongOf(found: ReadonlyMap<NodeId, Digests>): ReadonlySet<NodeId> {
    return new Set([...this.#outvoted(votesOf(found, 'digest')), ...this.#outvoted(votesOf(found, 'sum'))]);
  }

  /** Returns the members whose value differs from that of more than half of the voters. */
  #outvoted(values: ReadonlyMap<NodeId, string | number>): readonly NodeId[] {
    const { voters } = this.#options.members();
    const given = voters.flatMap((id) => values.get(id) ?? []);
    const expected = given.find((value) => given.filter((other) => other === value).length > voters.length / 2);
    return expected === undefined ? [] : [...values.keys()].filter((id) => values.get(id) !== expected);
  }
}

function areEqual(a: Digests, b: Digests): boolean {
  return a.digest === b.digest && a.sum === b.sum;
}

function votesOf(found: ReadonlyMap<NodeId, Digests>, field: keyof Digests): ReadonlyMap<NodeId, string | number> {
  return new Map([...found].map(([id, digests]) => [id, digests[field]]));
}

/** Returns the line for the log, with the names of the members. */
export function describeDifference(
  { index, between, wrong }: ReplicaDifference,
  members: readonly { readonly id: NodeId; readonly name: string }[],
): string {
  const names = (wrong ?? between).map((id) => members.find((member) => member.id === id)?.name ?? id).join(', ');
  if (wrong === null) {
    return `the states of ${names} differ at log index ${index}; they send no snapshot until a majority decides`;
  }
  return `the state of ${names} differs from that of a majority since log index ${index}`;
}
