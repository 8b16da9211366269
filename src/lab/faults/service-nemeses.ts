/** The kinds of faults that a run injects into a user's service and its cluster. */
import { Random } from '../../testing/random.ts';
import type { FaultName } from '../lab-api.ts';
import { probeProxy } from '../network/proxy.ts';
import type { Instance } from '../service/instance.ts';
import type { Fault, LabNode, ListedNemesis } from '../types.ts';
import { lagNode, loseAnswers } from './aimed-faults.ts';
import { BackendTour, KILL, LOSE, PAUSE, type Strike } from './backend-faults.ts';
import { hitHolder, type HolderAim } from './holder-faults.ts';
import { cutInstance, cutOff, kill, pause, probeSignals, slow, stop, throttle } from './plain-faults.ts';
import type { Scope } from './scope.ts';

/** Time for which an aimed fault waits for its moment. */
const AIM_TIMEOUT_MS = 2000;
/** Time for each fault at backends, so that a run with the default faults ends in five minutes. */
const TOUR_MS = 35_000;
/** Its share of a run with a `time`, most of which must be left for the other faults. */
const TOUR_SHARE = 0.1;
const DIRECTIONS = ['both', 'in', 'out'] as const;

interface Kind extends Pick<ListedNemesis, 'turns' | 'isFirst' | 'holdMs' | 'continues' | 'progress'> {
  /** False leaves it out unless the test names it. */
  readonly isDefault?: boolean;
  readonly about: string;
  readonly probe?: () => string | null;
  /** `chance` belongs to this injection, so that its draws do not shift those of later ones. */
  readonly inject: (chance: Random) => Promise<Fault | null>;
}

/** `isNamed`: the test selects its faults by name. `totalMs`: its `time`. */
export function serviceNemeses(scope: Scope, isNamed: boolean, totalMs: number | null): ListedNemesis[] {
  const tourMs = Math.min(isNamed ? Infinity : TOUR_MS, TOUR_SHARE * (totalMs ?? Infinity));
  const kinds = Object.entries(kindsOf(scope, tourMs));
  return kinds
    .filter(([, { isDefault = true }]) => isNamed || isDefault)
    .map(([name, { about, probe, inject, ...place }]) => ({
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

function kindsOf(scope: Scope, tourMs: number): Record<FaultName, Kind> {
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
  const atHolder = async (aim: Omit<HolderAim, 'timeoutMs'>): Promise<Fault | null> =>
    holders.all.length === 0 ? null : await hitHolder(scope, { ...aim, timeoutMs: AIM_TIMEOUT_MS });
  const atBackends = (strike: Strike): Omit<Kind, 'about'> => {
    const tour = new BackendTour(scope, strike);
    const hasBackends = instances.some(({ backends }) => backends.length > 0);
    return {
      isDefault: hasBackends,
      isFirst: true,
      holdMs: 0,
      inject: async (chance) => (hasBackends ? await tour.inject(chance) : null),
      continues: (spentMs) => tour.continues(spentMs < tourMs),
      progress: () => tour.progress,
    };
  };
  const cutAny = atInstance((one, chance) => cutInstance(one, chance.pick(DIRECTIONS)));
  const names = instances.map(({ name }) => name);
  let [pauses, cuts] = [0, 0];
  return {
    'pause-holder': {
      about: 'the holder of a lock, a leadership or shards is paused beyond its TTL',
      probe: probeSignals,
      isFirst: true,
      // A random moment is the only one for a holder that keeps its data elsewhere.
      turns: 3,
      holdMs: 0,
      inject: (chance) => atHolder({ inject: pause, isAfterRead: pauses++ % 2 === 0, chance }),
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
    'lose-backend-answers': {
      about: 'a database or provider has done the work, but the instance gets no answer',
      ...atBackends(LOSE),
    },
    'pause-at-backend': {
      about: 'an instance is paused at the answer of a database or provider, beyond its TTL',
      probe: probeSignals,
      ...atBackends(PAUSE),
    },
    'kill-at-backend': { about: 'an instance is killed at the answer of a database or provider', ...atBackends(KILL) },
    'kill-instance': { about: 'SIGKILL, and a new start', inject: atInstance((one) => kill(scope, one)) },
    'stop-instance': {
      about: 'SIGTERM, and a new start',
      probe: probeSignals,
      inject: atInstance((one) => stop(scope, one)),
    },
    'pause-instance': { about: 'SIGSTOP, and SIGCONT', probe: probeSignals, inject: atInstance(pause) },
    'throttle-instance': {
      about: 'an instance runs for a tenth of the time',
      probe: probeSignals,
      inject: atInstance(throttle),
    },
    'cut-instance': {
      about: 'a holder is cut off from the nodes beyond its TTL, and any instance for a moment',
      turns: 2,
      inject: async (chance) => {
        // If only the answers were held back, a holder could still renew and release.
        const direction = chance.pick(['both', 'out'] as const);
        const aim = { inject: (one: Instance) => cutInstance(one, direction), isAfterRead: false, chance };
        return (cuts++ % 2 === 0 ? await atHolder(aim) : null) ?? (await cutAny(chance));
      },
    },
    'slow-instance': {
      about: 'the links of an instance to the nodes are slow',
      inject: atInstance((one, chance) => slow(lab, one, chance.pick([50, 150, 400]))),
    },
    'kill-leader': {
      about: 'SIGKILL to the leading node, and a new start',
      inject: atLeader((node) => kill(scope, node)),
    },
    'stop-leader': {
      about: 'SIGTERM to the leading node, and a new start',
      probe: probeSignals,
      inject: atLeader((node) => stop(scope, node)),
    },
    'pause-leader': { about: 'SIGSTOP to the leading node, and SIGCONT', probe: probeSignals, inject: atLeader(pause) },
    'cut-leader': {
      about: 'the leading node is cut off from the others, in one direction or both',
      probe: probeProxy,
      inject: atLeader((node, chance) => cutOff(lab, node, chance.pick(DIRECTIONS))),
    },
  };
}
