/** The kinds of faults that a run injects into a user's service and its cluster. */
import { Random } from '../../testing/random.ts';
import type { FaultName } from '../lab-api.ts';
import { probeProxy } from '../network/proxy.ts';
import type { Instance } from '../service/instance.ts';
import type { Fault, LabNode, ListedNemesis } from '../types.ts';
import { lagNode, loseAnswers, pauseHolder, type Scope } from './aimed-faults.ts';
import { cutOff, kill, pause, probeSignals, slow, stop, throttle } from './plain-faults.ts';

/** Time for which an aimed fault waits for its moment. */
const AIM_TIMEOUT_MS = 2000;
const DIRECTIONS = ['both', 'in', 'out'] as const;

interface Kind extends Pick<ListedNemesis, 'turns' | 'isFirst' | 'holdMs'> {
  readonly about: string;
  readonly probe?: () => string | null;
  /** `chance` belongs to this injection, so that its draws do not shift those of later ones. */
  readonly inject: (chance: Random) => Promise<Fault | null>;
}

export function serviceNemeses(scope: Scope): ListedNemesis[] {
  return Object.entries(kindsOf(scope)).map(([name, { about, probe, inject, ...place }]) => ({
    ...place,
    layer: 'process',
    nemesis: {
      name,
      about,
      probe: async () => probe?.() ?? null,
      inject: ({ chance }) => inject(new Random(chance.between(1, 2 ** 31))),
    },
  }));
}

function kindsOf(scope: Scope): Record<FaultName, Kind> {
  const { lab, instances, holders } = scope;
  const atInstance = (inject: (instance: Instance, chance: Random) => Fault | Promise<Fault | null>) => {
    return async (chance: Random): Promise<Fault | null> =>
      instances.length === 0 ? null : await inject(chance.pick(instances), chance);
  };
  const atLeader = (inject: (leader: LabNode, chance: Random) => Fault | Promise<Fault>) => {
    return async (chance: Random): Promise<Fault | null> => {
      const leader = await lab.leader();
      if (leader === null) return null;
      const fault = await inject(leader, chance);
      return { ...fault, what: `the leader ${fault.what}` };
    };
  };
  const names = instances.map(({ name }) => name);
  let pauses = 0;
  return {
    'pause-holder': {
      about: 'the holder of a lock, a leadership or shards is paused beyond its TTL',
      probe: probeSignals,
      isFirst: true,
      // A random moment is the only one for a holder that keeps its data elsewhere.
      turns: 3,
      holdMs: 0,
      inject: async (chance) =>
        holders.all.length === 0
          ? null
          : await pauseHolder(scope, { isAfterRead: pauses++ % 2 === 0, timeoutMs: AIM_TIMEOUT_MS, chance }),
    },
    'lag-node': {
      about: 'a follower lags, and an instance can read only there',
      probe: probeProxy,
      isFirst: true,
      turns: 2,
      inject: atInstance((instance) => lagNode(scope, instance, AIM_TIMEOUT_MS)),
    },
    'lose-cluster-answers': {
      about: 'a write is applied, but the instance gets no answer',
      isFirst: true,
      inject: () => loseAnswers(scope, null, AIM_TIMEOUT_MS),
    },
    'lose-service-answers': {
      about: 'an instance has done the work, but its caller gets no answer',
      isFirst: true,
      inject: () => loseAnswers(scope, names, AIM_TIMEOUT_MS),
    },
    'kill-instance': { about: 'SIGKILL, and a new start', inject: atInstance((one) => kill(lab, one)) },
    'stop-instance': {
      about: 'SIGTERM, and a new start',
      probe: probeSignals,
      inject: atInstance((one) => stop(lab, one)),
    },
    'pause-instance': { about: 'SIGSTOP, and SIGCONT', probe: probeSignals, inject: atInstance(pause) },
    'throttle-instance': {
      about: 'an instance runs for a tenth of the time',
      probe: probeSignals,
      inject: atInstance(throttle),
    },
    'cut-instance': {
      about: 'the links of an instance to the nodes are cut, in one direction or both',
      inject: atInstance((one, chance) => cutOff(lab, one, chance.pick(DIRECTIONS))),
    },
    'slow-instance': {
      about: 'the links of an instance to the nodes are slow',
      inject: atInstance((one, chance) => slow(lab, one, chance.pick([50, 150, 400]))),
    },
    'kill-leader': {
      about: 'SIGKILL to the leading node, and a new start',
      inject: atLeader((node) => kill(lab, node)),
    },
    'stop-leader': {
      about: 'SIGTERM to the leading node, and a new start',
      probe: probeSignals,
      inject: atLeader((node) => stop(lab, node)),
    },
    'pause-leader': { about: 'SIGSTOP to the leading node, and SIGCONT', probe: probeSignals, inject: atLeader(pause) },
    'cut-leader': {
      about: 'the leading node is cut off from the others, in one direction or both',
      probe: probeProxy,
      inject: atLeader((node, chance) => cutOff(lab, node, chance.pick(DIRECTIONS))),
    },
  };
}
