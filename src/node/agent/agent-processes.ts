/**
 * AgentProcesses caches the facts about agents that gossip does not carry: process id and versions.
 * Members know them from their links. They never change while a process runs, so an agent asks for
 * them once, and the traffic at rest does not grow with the number of agents.
 */
import type { MemberInfo } from '../../api/members.ts';
import { bootEpochOf, type Member } from '../../gossip/index.ts';

type ProcessFacts = Pick<MemberInfo, 'pid' | 'version' | 'featureLevel' | 'protocols'>;

const UNKNOWN: ProcessFacts = { pid: null, version: null, featureLevel: null, protocols: null };
/** New agents in one request: an answer of about 32 KiB. */
const MAX_ASKED = 128;

export class AgentProcesses {
  /** By id, the oldest answer first. */
  readonly #answers = new Map<string, { readonly bootEpoch: number; readonly facts: ProcessFacts }>();

  of({ id, incarnation }: Member): ProcessFacts {
    const answer = this.#answers.get(id);
    return answer?.bootEpoch === bootEpochOf(incarnation) ? answer.facts : UNKNOWN;
  }

  /**
   * Forgets all processes but those of the `running` agents, and returns the ids to ask for: the
   * new agents, and in turn one to which the member had no link.
   */
  wanted(running: readonly Member[]): string[] {
    const fresh = new Map(running.map(({ id, incarnation }) => [id, bootEpochOf(incarnation)]));
    const again: string[] = [];
    for (const [id, { bootEpoch, facts }] of this.#answers) {
      if (fresh.get(id) === bootEpoch) {
        fresh.delete(id);
        if (facts.pid === null && again.length === 0) again.push(id);
      } else this.#answers.delete(id);
    }
    return [...again, ...fresh.keys()].slice(0, MAX_ASKED);
  }

  /** Takes the agents in the answer of a member. */
  add(agents: readonly MemberInfo[]): void {
    for (const { id, incarnation, pid, version, featureLevel, protocols } of agents) {
      const facts = { pid, version, featureLevel, protocols };
      this.#answers.delete(id);
      this.#answers.set(id, { bootEpoch: bootEpochOf(incarnation ?? 0), facts });
    }
  }
}
