/**
 * The generators of `npm run sim` that live beside the tests of their subject. Each is loaded when
 * it is first needed.
 */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

type Log = ((line: string) => void) | undefined;

/** Plays one seed, and resolves with the rules that it has broken. An error is a finding too. */
type Generator = (seed: number, log: Log) => Promise<readonly string[]>;

/** Cases of a world of flows: about ten seconds. `npm run flows` plays larger worlds. */
const FLOW_CASES = 200;
const FUZZ_FRAMES = 2000;
/** Growth of the heap after the first episodes of the fuzzer. Caches may fill; a leak goes on. */
const MAX_GROWTH_MIB = 48;
const WARM_UP_EPISODES = 30;

const fuzzed = { episodes: 0, warmMiB: 0 };

export const GENERATORS = {
  async hosts(seed) {
    const { playCommonTrouble, playHedgedCalls } = await import('../node/hosts/generated-hosts.ts');
    for (const play of [playCommonTrouble, playHedgedCalls]) {
      using ends = new DisposableStack();
      await play(seed, (end) => ends.defer(end));
    }
    return [];
  },

  async flows(seed, log) {
    const { planWorld } = await import('../kit/flow/generated/cases.ts');
    const { playLoops } = await import('../kit/flow/generated/loop-world.ts');
    const { playWorld } = await import('../kit/flow/generated/world.ts');
    const { playLag } = await import('../kit/local-reads/lag-world.ts');
    const { faults } = await playWorld(planWorld(seed, FLOW_CASES, false), { log });
    const loops = await playLoops(seed, {});
    return [
      ...Array.from(faults, ([id, all]) => `${id}: ${all.join('; ')}`),
      ...loops.faults,
      ...(await playLag(seed)),
    ];
  },

  async owners(seed, log) {
    const { playLocks } = await import('../client/generated/lock-programs.ts');
    const { playShards } = await import('../client/generated/shard-case.ts');
    const { playOutages } = await import('../client/generated/outage-programs.ts');
    const { playUpdates } = await import('../client/generated/update-programs.ts');
    const faults: string[] = [];
    for (const play of [playLocks, playShards, playOutages, playUpdates]) faults.push(...(await play(seed, log)));
    return faults;
  },

  async transact(seed, log) {
    const { playTransactions } = await import('../client/generated/transact-programs.ts');
    return await playTransactions(seed, log);
  },

  async life(seed, log) {
    const { playLife } = await import('./life/life-history.ts');
    const { playDeploys } = await import('./life/deploys.ts');
    return [...(await playLife(seed, log)), ...(await playDeploys(seed, log))];
  },

  async fleet(seed, log) {
    const { playFleet } = await import('./life/fleet-history.ts');
    return await playFleet(seed, log);
  },

  async fuzz(seed, log) {
    const { playEpisode } = await import('../suites/fuzz/episode.ts');
    const { playHandshakes } = await import('../suites/fuzz/handshakes.ts');
    const outcomes = new Map((await playEpisode(seed, FUZZ_FRAMES)).outcomes);
    playHandshakes(seed, outcomes);
    for (const [what, count] of outcomes) log?.(`${what}: ${count}`);
    if (++fuzzed.episodes % WARM_UP_EPISODES !== 0) return [];
    const usedMiB = heapMiB();
    fuzzed.warmMiB ||= usedMiB;
    const grownMiB = usedMiB - fuzzed.warmMiB;
    return grownMiB > MAX_GROWTH_MIB
      ? [`the heap has grown by ${grownMiB.toFixed(1)} MiB in ${fuzzed.episodes} seeds`]
      : [];
  },
} as const satisfies Record<string, Generator>;

export type GeneratorName = keyof typeof GENERATORS;

export class GeneratorFailure extends Error {}

export function isGenerator(layer: string): layer is GeneratorName {
  return Object.hasOwn(GENERATORS, layer);
}

/** Rejects with a `GeneratorFailure` if the seed breaks a rule, or leaves a rejection unhandled. */
export async function playGenerator(name: GeneratorName, seed: number, log?: Log): Promise<void> {
  const faults: string[] = [];
  const onError = (error: unknown): void =>
    void faults.push(error instanceof Error ? String(error.stack) : String(error));
  process.on('unhandledRejection', onError);
  await GENERATORS[name](seed, log).then((found) => faults.push(...found), onError);
  await new Promise((resolve) => setImmediate(resolve));
  process.off('unhandledRejection', onError);
  if (faults.length > 0) throw new GeneratorFailure(`seed ${seed}: ${faults.join('\n  ')}`);
}

function heapMiB(): number {
  setFlagsFromString('--expose-gc');
  (runInNewContext('gc') as () => void)();
  const { heapUsed, external } = process.memoryUsage();
  return (heapUsed + external) / 1024 / 1024;
}
