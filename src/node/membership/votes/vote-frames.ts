/** Fields of the Hello, and frames on the `client` channel, by which members move their votes. */
import { isCount } from '../../../base/count.ts';
import type { Hello } from '../../../transport/types.ts';
import { FRAME, malformedFrame, packFrame, unpackBody } from '../../peers/frame-kinds.ts';
import { VOTER_COUNTS, type ResolvedOptions } from '../../options/options.ts';
import { versionsOf } from '../../types/versions.ts';

/** The options of a member that concern its vote. */
export interface VoteOptions {
  readonly voters: number | null;
  /** It was started with the role `learner`. */
  readonly neverVotes: boolean;
  /** It is the node of `kvorum found`. */
  readonly isFounder: boolean;
  /** Its process has made the cluster from a final backup. */
  readonly hasResumed?: boolean;
  readonly isEphemeral: boolean;
  readonly version: string | null;
}

/** Returns the fields of `Hello.extra`. */
export function voteFields(
  { ephemeral, role, voters }: ResolvedOptions,
  isFounder: boolean,
): Readonly<Record<string, unknown>> {
  return {
    voters: voters ?? 0,
    ephemeral,
    ...(role === 'learner' && { neverVotes: true }),
    ...(isFounder && { isFounder }),
  };
}

export function voteOptionsOf(hello: Hello): VoteOptions {
  const { ephemeral, isFounder, neverVotes, voters } = hello.extra;
  return {
    voters: VOTER_COUNTS.find((count) => count === voters) ?? null,
    neverVotes: neverVotes === true,
    isFounder: isFounder === true,
    ...(hello.extra['resumed'] !== undefined && { hasResumed: true }),
    isEphemeral: ephemeral === true,
    version: versionsOf(hello).version,
  };
}

const PHASES = ['joining', 'restarting', 'closing', 'proven'] as const;

/** A time in which a member waits for the leader. `proven` is only a report, without an answer. */
export type Phase = (typeof PHASES)[number];

export interface Verdict {
  /** Why the member must wait; null if it may go on. */
  readonly reason: string | null;
  /** Index of the committed configuration that the verdict is about. */
  readonly index: number;
}

/** The question of a member in a phase, or with `verdict` the answer of the leader. */
export interface VoteMessage {
  /** Boot epoch of the member that asks. */
  readonly bootEpoch: number;
  readonly phase: Phase;
  readonly verdict: Verdict | null;
}

export function encodeVote({ bootEpoch, phase, verdict }: VoteMessage): Uint8Array[] {
  return packFrame(FRAME.votes, [bootEpoch, phase, verdict?.index ?? null, verdict?.reason ?? null]);
}

/** Throws ERR_INVALID_ARGUMENT. */
export function decodeVote(bytes: Uint8Array): VoteMessage {
  const [bootEpoch, given, index, reason] = unpackBody(bytes, 'votes');
  const phase = PHASES.find((one) => one === given);
  if (!isCount(bootEpoch) || phase === undefined) throw malformedFrame('votes');
  if (index === null) return { bootEpoch, phase, verdict: null };
  if (!isCount(index) || (reason !== null && typeof reason !== 'string')) throw malformedFrame('votes');
  return { bootEpoch, phase, verdict: { index, reason } };
}
