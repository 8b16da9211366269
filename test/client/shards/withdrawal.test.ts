/** Tests instances that cannot work on a simulated cluster: who withdraws, and who must not. */
import { afterEach, describe, expect, test } from 'vitest';

import { failingInstances, TRIAL_VERSION } from '../../../src/api/shard-failures.ts';
import type { FailingInstance } from '../../../src/api/shard-failures.ts';
import type { Shard, ShardCheck, ShardInstance, ShardMap } from '../../../src/client/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { Random } from '../../../src/testing/random.ts';
import { playShards } from '../generated/shard-case.ts';
import { ShardProgram, ShardWorld, SPACE } from '../generated/shard-program.ts';
import type { ProgramStyle } from '../generated/shard-program.ts';
import { IS_THOROUGH } from '../../support/seed.ts';

let cluster: SimCluster;
let world: ShardWorld;

afterEach(() => cluster?.close());

type Three = readonly [ShardProgram, ShardProgram, ShardProgram];

async function three(style: ProgramStyle, shards = 64, poisoned: readonly number[] = []): Promise<Three> {
  cluster = await simCluster({ nodes: 1 });
  world = new ShardWorld(cluster, shards);
  for (const shard of poisoned) world.poisoned.add(shard);
  const programs = ['a', 'b', 'c'].map((name) => new ShardProgram(world, name, style));
  await cluster.run(Promise.all(programs.map((program) => program.join({ address: `${program.name}:1` }))));
  await cluster.advance('15s');
  return programs as unknown as Three;
}

const map = (): Promise<ShardMap> => cluster.run(cluster.client().shards(SPACE).get());
const tokens = async (): Promise<unknown> => (await map()).owners.map(({ token }) => token);
const isServed = (): boolean => world.unserved.length === 0;

async function records(): Promise<FailingInstance[]> {
  return failingInstances((await cluster.run(cluster.client().services.list(`${SPACE}.failing`))).instances);
}

const STYLES = [
  ['check', { hasCheck: true }],
  ['work', { hasWorker: true }],
] as const;

describe.each(STYLES)('found by its %s', (cause, style) => {
  test('a failing instance withdraws from shards and registry, says why, and returns', async () => {
    const [a] = await three(style);
    const register = (address: string) => cluster.run(a.client.services.register(SPACE, { address }));
    const [own, other] = [await register('a:1'), await register('a:2')];
    a.isBroken = true;
    await cluster.until(isServed, 'the others serve all shards', 25_000);
    await cluster.advance(100);
    expect(a.instance).toMatchObject({ withdrawal: 'no database', isAlive: false });
    expect(await records()).toMatchObject([{ name: 'a', state: 'withdrawn', cause, reason: 'no database' }]);
    expect(String(a.errors.at(-1))).toContain('"a" cannot work, and leaves its shards to the others: no database');
    const { instances } = await cluster.run(a.client.services.list(SPACE, { passing: true }));
    expect(instances.map(({ instance }) => instance)).toEqual([other.instance]);

    a.isBroken = false;
    await cluster.until(() => a.instance!.owned.length === 21, 'it has its share', 40_000);
    expect([a.instance!.withdrawal, own.status, await records()]).toEqual([null, 'passing', []]);
  });

  test('if all instances fail, no shard moves, also when they recover one after the other', async () => {
    const programs = await three(style);
    const before = await tokens();
    for (const program of programs) program.isBroken = true;
    await cluster.advance('3m');
    expect((await records()).map(({ state }) => state)).toEqual(['failing', 'failing', 'failing']);
    for (const program of programs) {
      program.isBroken = false;
      await cluster.advance('1s');
    }
    await cluster.advance('40s');
    expect([await tokens(), await records(), isServed()]).toEqual([before, [], true]);
  });

  test('failures of 8 s move no shard', async () => {
    const [a] = await three(style);
    const before = await tokens();
    for (let round = 0; round < 4; round++) {
      a.isBroken = true;
      await cluster.advance('8s');
      a.isBroken = false;
      await cluster.advance(25_000 + round * 1300);
    }
    expect(await tokens()).toEqual(before);
  });

  test('the last instance stays, and a withdrawn one returns to a space without others', async () => {
    const [a, b, c] = await three(style);
    a.isBroken = true;
    await cluster.until(() => a.instance!.withdrawal !== null, 'it withdraws');
    await cluster.run(Promise.all([b.client.close(), c.client.close()]));
    await cluster.advance('5s');
    const before = await map();
    expect(before.instances).toMatchObject([{ name: 'a', appVersion: null }]);
    await cluster.advance('2m');
    expect((await map()).owners).toEqual(before.owners);
  });
});

test('an instance that stays broken is tried on three shards, with growing pauses', async () => {
  const [a] = await three({ hasWorker: true }, 256);
  a.isBroken = true;
  await cluster.until(isServed, 'the others serve all shards');
  const trials = new Map<string, number>();
  let most = 0;
  const stop = new AbortController();
  const watching = (async () => {
    for await (const { instances, owners } of cluster.client().shards(SPACE).watch({ signal: stop.signal })) {
      const trial = instances.find(({ appVersion }) => appVersion === TRIAL_VERSION);
      if (trial !== undefined) trials.set(trial.lease, trial.since);
      const lease = instances.find(({ name }) => name === 'a')?.lease;
      most = Math.max(most, owners.filter((owner) => owner.lease === lease).length);
    }
  })();
  await cluster.advance('200s');
  stop.abort();
  await cluster.run(watching);
  const times = [...trials.values()];
  const pauses = times.slice(1).map((time, at) => time - times[at]!);
  expect([most, pauses.length]).toEqual([3, 3]);
  expect(pauses).toEqual(pauses.toSorted((one, other) => one - other));
});

test('a shard that fails everywhere drives out no instance, even one that has no other shard', async () => {
  cluster = await simCluster({ nodes: 1 });
  world = new ShardWorld(cluster, 16);
  world.poisoned.add(5);
  const programs = Array.from({ length: 16 }, (_, at) => new ShardProgram(world, `i${at}`));
  const instances = await cluster.run(Promise.all(programs.map((program) => program.join())));
  const leases = instances.map(({ lease }) => lease);
  await cluster.advance('5m');
  expect([instances.map(({ lease }) => lease), await records()]).toEqual([leases, []]);
});

test('a few shards that fail everywhere drive out no instance', async () => {
  const programs = await three({ ttlMs: 20_000 }, 256, [1, 2, 3, 4]);
  const leases = (): unknown => programs.map(({ instance }) => instance!.lease);
  const before = leases();
  const grants = world.grants.size;
  await cluster.advance('10m');
  await cluster.until(isServed, 'all other shards are served', 5000);
  expect(leases()).toEqual(before);
  // One withdrawal would move 170 shards.
  expect(world.grants.size - grants).toBeLessThan(150);
});

test('no shard moves in an outage that polling workers notice one after the other', async () => {
  cluster = await simCluster({ nodes: 1 });
  let downAt = Infinity;
  const poll = async ({ number, draining }: Shard, offsetMs: number): Promise<void> => {
    // The polls of an instance are spread over 28 s of each minute.
    const dueAt = downAt + offsetMs + (number % 8) * 4000;
    if (cluster.now >= dueAt) throw new Error('no database');
    if (!draining.aborted) await new Promise<void>((resolve) => void cluster.time.schedule(1000, resolve));
  };
  for (const offsetMs of [0, 20_000]) {
    const worker = async (shard: Shard): Promise<void> => {
      while (!shard.draining.aborted) await poll(shard, offsetMs);
    };
    const space = cluster.client().shards(SPACE);
    await cluster.run(space.join({ shards: 16, worker, onError: () => undefined }));
  }
  await cluster.advance('40s');
  const before = await tokens();
  downAt = cluster.now;
  await cluster.advance('2m');
  expect([await tokens(), (await records()).length]).toEqual([before, 2]);
});

test('short failures of a worker, with work between them, do not add up', async () => {
  const [a] = await three({ hasWorker: true });
  const before = await tokens();
  for (let round = 0; round < 6; round++) {
    a.isBroken = true;
    await cluster.advance('1s');
    a.isBroken = false;
    await cluster.advance('7s');
  }
  expect(await tokens()).toEqual(before);
});

test('an instance that fails only on new shards withdraws', async () => {
  const [a, , c] = await three({});
  a.isBroken = true;
  await cluster.run(c.client.close());
  await cluster.until(() => a.instance!.withdrawal !== null, 'it withdraws', 120_000);
  await cluster.until(isServed, 'the other serves all shards', 5000);
});

test('a recovered instance relieves its only peer, without its long back-off', async () => {
  const [a, b, c] = await three({ hasWorker: true }, 16);
  await cluster.run(c.client.close());
  a.isBroken = true;
  await cluster.advance('6m');
  [a.isBroken, b.isBroken] = [false, true];
  await cluster.until(isServed, 'it serves all shards', 90_000);
});

/** Starts instances whose check is `run`, and returns them with the messages of their errors. */
async function checked(
  count: number,
  run: (instance: number) => Promise<unknown>,
): Promise<{ readonly instances: readonly ShardInstance[]; readonly errors: readonly string[] }> {
  cluster = await simCluster({ nodes: 1 });
  const errors: string[] = [];
  const join = (_: unknown, at: number): Promise<ShardInstance> =>
    cluster
      .client()
      .shards(SPACE)
      .join({
        shards: 16,
        ttl: '30s',
        check: { run: () => run(at) },
        onAcquire: () => undefined,
        onError: (error) => void errors.push(String(error)),
      });
  const instances = await cluster.run(Promise.all(Array.from({ length: count }, join)));
  await cluster.advance('15s');
  return { instances, errors };
}

const query = (isBroken: boolean): Promise<void> =>
  isBroken ? Promise.reject(new Error('no database')) : Promise.resolve();

test.each([
  [2, 1],
  [3, 1],
  [4, 1],
  [5, 2],
])(
  'of %i instances that break one after the other, %i withdraw, and the others say why they stay',
  async (count, out) => {
    let broken = 0;
    const { instances, errors } = await checked(count, (at) => query(at < broken));
    for (broken = 1; broken <= count; broken++) await cluster.advance('30s');
    expect(instances.map(({ withdrawal }) => withdrawal !== null)).toEqual(instances.map((_, at) => at < out));
    expect(errors.slice(out)).toEqual(
      instances
        .slice(out)
        .map((_, at) => expect.stringContaining(`keeps its shards, since only ${count - out - at - 1} of ${count}`)),
    );
  },
);

test.each([0.1, 0.3, 0.5, 0.8])(
  'no shard moves if the checks of all instances time out with chance %d',
  async (chance) => {
    const random = new Random(1);
    let isSlow = false;
    await checked(4, () => (isSlow && random.chance(chance) ? new Promise(() => undefined) : Promise.resolve()));
    const before = await tokens();
    isSlow = true;
    await cluster.advance('5m');
    isSlow = false;
    await cluster.advance('30s');
    expect([await tokens(), await records()]).toEqual([before, []]);
  },
);

test('after failures that came and went, only a failure of a minute drives an instance out', async () => {
  let broken = 0;
  const { instances } = await checked(2, (at) => query(at < broken));
  for (broken of [1, 0, 1, 0]) await cluster.advance('8s');
  broken = 1;
  await cluster.advance('55s');
  expect(instances[0]!.withdrawal).toBeNull();
  await cluster.advance('15s');
  expect(instances[0]!.withdrawal).toBe('no database');
});

test('an instance returns without a trial when its check has passed for 10 s, however often it was out', async () => {
  let isBroken = false;
  const [a] = (await checked(3, (at) => query(at === 0 && isBroken))).instances as [ShardInstance];
  for (let round = 0; round < 4; round++) {
    isBroken = true;
    await cluster.until(() => a.withdrawal !== null, 'it withdraws', 25_000);
    for (isBroken of [false, true, false]) {
      await cluster.advance('6s');
      expect(a.isAlive).toBe(false);
    }
    await cluster.until(() => a.isAlive, 'it returns', 11_000);
    expect((await map()).instances.map(({ appVersion }) => appVersion)).toEqual([null, null, null]);
  }
});

test('an instance that is closed while it is withdrawn leaves nothing, also in the registry', async () => {
  const [a] = await three({ hasCheck: true });
  const registration = await cluster.run(a.client.services.register(SPACE, { address: 'a:1' }));
  a.isBroken = true;
  await cluster.until(isServed, 'the others serve all shards');
  await cluster.run(a.instance!.close());
  expect([await records(), registration.status]).toEqual([[], 'passing']);
  a.isBroken = false;
  await cluster.advance('30s');
  expect((await map()).instances).toHaveLength(2);
});

describe.each(['closes', 'is abandoned', 'withdraws', 'loses its client'] as const)('an instance that %s', (how) => {
  test.each([
    ['ends', 1000],
    ['outlasts closeTimeout', 7000],
  ])('keeps a lock on its lease for a function that %s', async (_, lagMs) => {
    const [a, b] = await three({ hasCheck: true }, 16);
    const { lease } = a.instance!;
    const events: string[] = [];
    const first = a.client.withLock('l', { lease }, async ({ signal }) => {
      await new Promise((resolve) => signal.addEventListener('abort', resolve));
      await new Promise<void>((resolve) => void cluster.time.schedule(lagMs, resolve));
      events.push('a ends');
    });
    const plain = await cluster.run(a.client.lock('plain', { lease }));
    await cluster.advance(100);
    const next = b.client.withLock('l', { wait: '50s' }, () => events.push(`b begins, ${plain.signal.aborted}`));
    a.isBroken = how === 'withdraws';
    const ends = {
      closes: () => a.instance!.close(),
      'is abandoned': () => a.instance!.abandon(),
      withdraws: () => Promise.resolve(),
      'loses its client': () => a.client.close(),
    };
    await cluster.run(Promise.all([ends[how](), next, Promise.allSettled([first])]));
    expect(events).toEqual(['a ends', 'b begins, true']);
  });
});

test('a critical registration stays critical while it drains', async () => {
  cluster = await simCluster({ nodes: 1 });
  const { services } = cluster.client();
  const registration = await cluster.run(services.register(SPACE, { address: 'a:1' }));
  await cluster.run(registration.report('critical', 'disk full'));
  await cluster.run(registration.drain());
  expect((await cluster.run(services.list(SPACE))).instances).toMatchObject([
    { status: 'critical', note: 'disk full' },
  ]);
});

test('a client that closes leaves the registry before its shards have drained', async () => {
  const [a, b] = await three({ slowMs: 5000 });
  await cluster.run(a.client.services.register(SPACE, { address: 'a:1' }));
  const closed = a.client.close();
  await cluster.advance(100);
  expect((await cluster.run(b.client.services.list(SPACE))).instances).toEqual([]);
  expect([...world.working.values()]).toContain(a);
  await cluster.run(closed);
});

test.each([[null], [{}], [{ ttl: '5s' }], [{ run: 1 }], [{ tcp: true }], [{ http: '/healthz' }]])(
  'the check %j is refused',
  async (check) => {
    cluster = await simCluster({ nodes: 1 });
    const space = cluster.client().shards(SPACE);
    const joining = space.join({ check: check as ShardCheck, onAcquire: () => undefined });
    await expect(cluster.run(joining)).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  },
);

test('generated programs are served, and nothing moves without a reason', async () => {
  for (let seed = 1; seed <= (IS_THOROUGH ? 15 : 6); seed++) expect(await playShards(seed), `seed ${seed}`).toEqual([]);
});
