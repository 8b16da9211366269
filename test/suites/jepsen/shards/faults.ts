/** Faults of the workers of the order service, and how faults follow each other. */
import { shuffled } from '../choices.ts';
import type { Stage } from '../scenarios/stage.ts';
import type { Chance, Fault } from '../../../../src/lab/types.ts';
import type { Fleet } from './fleet.ts';
import type { MapHistory } from './map-history.ts';
import type { WorkerProcess } from './worker-process.ts';

export interface FaultKind {
  readonly name: string;
  /** Null if there is nothing to do now. */
  inject(): Promise<Fault | null>;
}

const MAX_HOLD_MS = 4000;
/** Shards of a paused worker that others claim first. One is too few: it may have no orders. */
const MIN_CLAIMS = 8;
/** On a busy machine, the next owners may take long. */
const MAX_PAUSE_MS = 60_000;

/**
 * Injects one fault after the other until the time is over. Each kind comes once before one comes
 * again; the first time in the order given.
 */
export async function injectFaults(
  stage: Stage,
  kinds: readonly FaultKind[],
  options: { readonly chance: Chance; readonly durationMs: number; readonly maxBetweenMs: number },
): Promise<void> {
  const { chance, durationMs, maxBetweenMs } = options;
  const endAt = performance.now() + durationMs;
  let next = kinds.toReversed();
  while (performance.now() < endAt) {
    if (next.length === 0) next = shuffled(chance, kinds);
    const kind = next.pop();
    const fault = (await kind?.inject()) ?? null;
    if (kind !== undefined && fault !== null) {
      stage.say(`${kind.name}: ${fault.what}`);
      await stage.pause(chance.between(0, MAX_HOLD_MS));
      await fault.heal();
    }
    await stage.pause(chance.between(0, maxBetweenMs));
  }
}

const namesOf = (workers: readonly WorkerProcess[]): string => workers.map(({ name }) => name).join(' ');

/** SIGKILL; started again under the same names. */
export function killWorkers(fleet: Fleet): FaultKind {
  return {
    name: 'kill workers',
    inject: async () => {
      const killed = fleet.pick(2);
      if (killed.length === 0) return null;
      await Promise.all(killed.map(async (worker) => await worker.kill()));
      return { what: namesOf(killed), heal: () => fleet.refill(killed.map(({ instance }) => instance)) };
    },
  };
}

/** Whether other workers have claimed the fences of enough shards that the worker still holds. */
function isSuperseded({ tokens }: WorkerProcess, fleet: Fleet): boolean {
  const claimed = [...tokens].filter(([shard, token]) =>
    fleet.workers.some((other) => (other.tokens.get(shard) ?? 0) > token),
  );
  return claimed.length >= Math.min(MIN_CLAIMS, tokens.size);
}

/** SIGSTOP until other workers own the shards and write to them, then SIGCONT. */
export function pauseWorkers(fleet: Fleet, history: MapHistory, stage: Stage): FaultKind {
  return {
    name: 'pause workers',
    inject: async () => {
      const paused = fleet.pick(2);
      if (paused.length === 0) return null;
      for (const worker of paused) worker.pause();
      const heal = async (): Promise<void> => {
        await stage.comes(
          () => paused.every((worker) => history.owned(worker.address) === 0 && isSuperseded(worker, fleet)),
          MAX_PAUSE_MS,
        );
        for (const worker of paused) worker.resume();
      };
      return { what: namesOf(paused), heal };
    },
  };
}

/** SIGTERM; started again under the same names. */
export function restartWorkers(fleet: Fleet): FaultKind {
  return {
    name: 'restart workers',
    inject: async () => {
      const stopped = fleet.pick(3);
      if (stopped.length === 0) return null;
      await fleet.stop(stopped);
      return { what: namesOf(stopped), heal: () => fleet.refill(stopped.map(({ instance }) => instance)) };
    },
  };
}

/** New workers join. Later, as many others leave. */
export function replaceWorkers(fleet: Fleet): FaultKind {
  return {
    name: 'replace workers',
    inject: async () => {
      const leaving = fleet.pick(2);
      if (leaving.length === 0) return null;
      await fleet.start(leaving.length);
      return { what: namesOf(leaving), heal: () => fleet.stop(leaving.filter(({ isHealthy }) => isHealthy)) };
    },
  };
}

export function updateWorkers(fleet: Fleet): FaultKind {
  return {
    name: 'rolling update',
    inject: async () => {
      await fleet.update(3);
      return { what: 'done', heal: () => Promise.resolve() };
    },
  };
}
