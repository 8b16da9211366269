/** Deploys of a release that crashes, and their rollback. The old instances must keep writing. */
import assert from 'node:assert/strict';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import type { FleetWorld } from './fleet-world.ts';
import { isReady } from './life-world.ts';

export interface BadRelease {
  readonly surge: number;
  readonly unavailable: number;
  /** Number of old instances that still run at the rollback, at least. */
  readonly kept: number;
  /** The release passes its readiness probe, so the platform goes on until the crash. */
  readonly getsReady: boolean;
  /** Returns the time from the end of `startNode()` to a crash; if negative, from its begin. */
  readonly lifeMs: () => number;
  readonly rollbackAfterMs: number;
}

/** An election may follow a crash, and a call that was forwarded to the dead leader times out. */
const MAX_PAUSE_MS = 8000;

export async function deployBadRelease(world: FleetWorld, release: BadRelease): Promise<void> {
  const { cluster, random } = world;
  const { time } = cluster;
  const { surge, unavailable, kept, getsReady } = release;
  // The old release has run for a while.
  await cluster.advance('31s');
  const old = world.some(world.instances);
  const [size, bad] = [old.length, new Set<SimNode>()];
  const crashLoop = (instance: SimNode): void => {
    if (!bad.has(instance)) return;
    const lifeMs = release.lifeMs();
    const crash = (): void => {
      if (!bad.has(instance)) return;
      world.log(`  ${instance.name} crashes`);
      instance.crash({ keepUnsynced: Infinity });
      time.schedule(random.pick([100, 10_000, 40_000]), () => crashLoop(instance));
    };
    const started = instance.start();
    if (lifeMs < 0) time.schedule(-lifeMs, crash);
    else void started.then(() => time.schedule(lifeMs, crash));
  };
  let writtenMs = cluster.now;
  const write = async (): Promise<void> => {
    const put = old[0]!.call((node) => node.put('probe', 'written'));
    void Promise.allSettled([put.then(() => (writtenMs = cluster.now))]);
    await cluster.advance(500);
    assert(
      cluster.now - writtenMs < MAX_PAUSE_MS,
      `a bad release has stopped the writes of ${old.length} old instances`,
    );
  };
  for (const endMs = cluster.now + release.rollbackAfterMs; cluster.now < endMs; await write()) {
    const available = getsReady ? [...bad].filter(isReady).length : 0;
    while (old.length > kept && old.length + available > size - unavailable) {
      const instance = old.pop()!;
      // A pod drains its requests first.
      time.schedule(random.pick([0, 1000, 5000]), () => void world.close(instance));
    }
    while (bad.size < size && old.length + bad.size < size + surge) {
      const instance = world.add();
      bad.add(instance);
      time.schedule(random.pick([0, 300, 2000]), () => crashLoop(instance));
    }
  }
  const how = random.pick(['close', 'kill'] as const);
  for (const instance of bad) void world[how](instance);
  bad.clear();
  world.start(size - old.length);
  for (const endMs = cluster.now + MAX_PAUSE_MS; cluster.now <= endMs;) await write();
}
