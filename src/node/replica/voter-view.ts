/** VoterView gathers what the leader knows of the voters, for `judgeVoters`. */
import type { NodeId, RaftStatus } from '../../raft/types.ts';
import type { TrustLevel } from './repair/state-trust.ts';
import { judgeVoters, type JudgedVoter } from './voter-fitness.ts';

export interface VoterViewOptions {
  readonly status: () => RaftStatus;
  readonly trustLevelOf: (id: NodeId) => TrustLevel;
  readonly isSick: (id: NodeId) => boolean;
  readonly distanceMs: (id: NodeId) => number;
  /** Makes the members report their links for some seconds. */
  readonly askForLinks: () => void;
  /** Null until one of the two has applied `index`, and has reported since. */
  readonly areLinked: (id: NodeId, other: NodeId, index: number) => boolean | null;
}

export class VoterView {
  readonly #options: VoterViewOptions;

  constructor(options: VoterViewOptions) {
    this.#options = options;
  }

  trustLevelOf(id: NodeId): TrustLevel {
    return this.#options.trustLevelOf(id);
  }

  /**
   * Judges `voters`, which must have stored the log up to `index`. `provesLinks`: asks for the
   * links between followers, which count as missing until they are reported.
   */
  judge(voters: readonly NodeId[], index: number, provesLinks = false): JudgedVoter[] {
    const { areLinked, askForLinks, distanceMs, isSick, trustLevelOf, status } = this.#options;
    const { id: ownId, configurationIndex, persistedIndex, progress } = status();
    const followerOf = (id: NodeId) => progress.find((follower) => follower.id === id);
    return judgeVoters(voters, {
      trustLevelOf,
      isSick,
      distanceMs,
      isSilent: (id) => id !== ownId && followerOf(id)?.active !== true,
      isBehind: (id) =>
        id === ownId ? persistedIndex < index : followerOf(id)!.state === 'snapshot' || followerOf(id)!.match < index,
      areLinked: (id, other) => {
        if (id === ownId || other === ownId) return true;
        if (provesLinks) askForLinks();
        return areLinked(id, other, configurationIndex) ?? !provesLinks;
      },
    });
  }

  /** Judges the other voters, which must have stored the log up to `index`. */
  candidates(index: number): JudgedVoter[] {
    const { id: ownId, configuration } = this.#options.status();
    return this.judge(configuration.voters, index).filter(({ id }) => id !== ownId);
  }

  /** Returns the voter that should lead after this one, fit or not; null if no other voter can. */
  successor(): NodeId | null {
    const { commit, progress } = this.#options.status();
    const getsLog = (id: NodeId): boolean => progress.some((one) => one.id === id && one.state !== 'snapshot');
    const canLead = ({ id, flaws: [worst] }: JudgedVoter): boolean =>
      worst !== 'silent' && worst !== 'withdrawn' && getsLog(id);
    return this.candidates(commit).find(canLead)?.id ?? null;
  }
}
