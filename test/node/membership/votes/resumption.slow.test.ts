/** Resumption from a final backup: what it keeps, who does it, and what may interrupt it. */
import { expect, test } from 'vitest';
import { FEATURE_LEVEL } from '../../../../src/machine/feature-level.ts';
import type { Node } from '../../../../src/node/node.ts';
import type { Platform } from '../../../../src/node/platform/platform.ts';
import type { SimNode } from '../../../../src/testing/sim-node.ts';
import { playFleet } from '../../../sim/life/fleet-history.ts';
import type { FleetWorld } from '../../../sim/life/fleet-world.ts';
import { BUCKET } from '../../backup/simulated-bucket.ts';
import { emptyFleet, fleetOf, followers, orderAt } from './fleet.ts';

const DAY_MS = 86_400_000;
const RESTORING = 'restoring the final backup';

function running(resume = true, keep = 72): Promise<FleetWorld> {
  return fleetOf(2, { ephemeral: true, backup: { to: BUCKET, resume, keep } });
}

async function stopAll(world: FleetWorld): Promise<FleetWorld> {
  await world.cluster.run(Promise.all(world.instances.map((instance) => world.close(instance))));
  expect(world.bucket.isFinal).toBe(true);
  return world;
}

async function wake(world: FleetWorld, count = 1): Promise<void> {
  await world.ready(world.start(count));
  expect(await orderAt(world, world.leader!)).toBe('paid');
}

function call<T>(world: FleetWorld, action: (node: Node) => Promise<T>): Promise<T> {
  return world.cluster.run(world.leader!.call((node) => action(node as Node)));
}

const filesOf = ({ bucket }: FleetWorld, part: string): string[] =>
  [...bucket.files.keys()].filter((name) => name.includes(part)).sort();
const backupsOf = (world: FleetWorld): string[] => filesOf(world, '').filter((name) => name.endsWith('.kvorum'));
const count = ({ lines }: FleetWorld, start: string): number => lines.filter((line) => line.startsWith(start)).length;

/** Resolves when a request for such a file has begun. Each of them takes `delayMs`. */
async function untilRequest({ bucket, cluster }: FleetWorld, part: string, delayMs: number): Promise<void> {
  let hasBegun = false;
  bucket.delayMs = (name) => (name.includes(part) ? ((hasBegun = true), delayMs) : 20);
  await cluster.until(() => hasBegun, `a request for ${part}`);
}

async function foundFrom(world: FleetWorld, backup: string): Promise<void> {
  world.start(2, { backup: { to: BUCKET } });
  await world.cluster.run(world.found(await world.founder(world.bucket.files.get(backup))));
  await world.ready();
}

test('an outside service keeps its locks, watches, entities and runs through interrupted resumptions', async () => {
  // With this seed, an instance also joins and leads while a spare is still closing.
  expect(await playFleet(30_000, undefined, ['interruptResumptions'])).toEqual([]);
});

test.for([0, -3, 3])('leases, numbers and history continue, with a clock that is %i days off', async (days) => {
  const world = await running();
  const held = await call(world, (node) => node.locks.acquire('payouts', { ttlMs: 60_000 }));
  const { id: lease } = await call(world, (node) => node.leases.grant({ ttlMs: DAY_MS }));
  const { revision } = await call(world, (node) => node.put('order', 'paid', { lease }));
  await stopAll(world);
  const next = world.add();
  next.jumpClock(days * DAY_MS);
  void next.start();
  await world.ready();
  await expect(call(world, (node) => node.locks.acquire('payouts', { ttlMs: 5000 }))).rejects.toMatchObject({
    code: 'ERR_LOCK_HELD',
  });
  expect(await call(world, (node) => node.put('next', 'x'))).toMatchObject({ revision: revision + 1 });
  expect((await call(world, (node) => node.get('order', { revision: revision - 1 }))).entry).toMatchObject({
    lease: null,
  });
  await world.cluster.advance('62s');
  const { token } = await call(world, (node) => node.locks.acquire('payouts', { ttlMs: 5000 }));
  expect(token - held.token).toSatisfy((step: number) => step > 0 && step < 1000);
  expect(await orderAt(world, next)).toBe('paid');
});

test.for([
  ['a founding from the file', (world: FleetWorld) => foundFrom(world, backupsOf(world).at(-1)!)],
  [
    'a command with --end-tokens or --above',
    (world: FleetWorld) => (world.start(), world.cluster.run(world.foundIfNeeded(true))),
  ],
] as const)('%s is a restore, which ends all leases', async ([, restore]) => {
  const world = await running(false);
  await call(world, (node) => node.locks.acquire('payouts', { ttlMs: DAY_MS }));
  await restore(await stopAll(world));
  await world.ready();
  expect(world.bucket.isFinal).toBe(false);
  await call(world, (node) => node.locks.acquire('payouts', { ttlMs: 5000 }));
});

test.for([FEATURE_LEVEL - 1, FEATURE_LEVEL])('a resumption keeps the feature level %i', async (featureLevel) => {
  const world = emptyFleet({ ephemeral: true, backup: { to: BUCKET, resume: true } });
  world.platform = () => ({ featureLevel });
  await stopAll(await world.begin(2));
  world.platform = () => ({});
  await world.ready(world.start());
  expect(world.leader!.node.cluster().featureLevel).toBe(featureLevel);
});

test('of five instances, one restores the backup, and all vote within seconds', async () => {
  const world = await stopAll(await running());
  world.options = { ...world.options, voters: 5 };
  world.start(5);
  await world.settle(10_000);
  expect(count(world, RESTORING)).toBe(1);
});

test.for([
  ['without the option', false],
  ['after a crash', true],
] as const)('instances wait for an operator %s', async ([, resume]) => {
  const world = await running(resume);
  if (resume) await world.until(() => count(world, 'backup stored') > 0, 'a backup is stored');
  if (resume) for (const instance of world.instances) world.kill(instance);
  else await stopAll(world);
  const [next] = world.start();
  await world.cluster.advance('40s');
  expect([next!.node.clusterId, count(world, RESTORING)]).toEqual(['', 0]);
  expect(world.lines.some((line) => /cannot resume automatically: .*it is not final/u.test(line))).toBe(resume);
});

test('during a slow claim, no instance advises the operator to accept a loss', async () => {
  const world = await stopAll(await running());
  const before = world.lines.length;
  const instances = world.start(2);
  await world.until(() => count(world, RESTORING) > 0, 'an instance restores');
  for (const instance of instances) world.hide(instance, 40_000);
  await world.cluster.advance('40s');
  await world.ready(instances);
  expect(world.lines.slice(before).filter((line) => line.includes('kvorum found'))).toEqual([]);
});

test('a claim without a cluster leads to that advice after a minute', async () => {
  const world = await stopAll(await running());
  world.bucket.files.set(
    `${backupsOf(world).at(-1)}.continued-by-1`,
    world.bucket.files.get(filesOf(world, '.final').at(-1)!)!,
  );
  world.start();
  await world.cluster.advance('55s');
  expect(count(world, 'cannot resume automatically')).toBe(0);
  await world.cluster.advance('15s');
  expect(count(world, 'cannot resume automatically')).toBe(1);
});

test('claimants that collide withdraw, and then one of them goes on', async () => {
  const world = await stopAll(await running());
  world.bucket.delayMs = (name) => (name.includes('continued') ? 3000 : 20);
  const instances = world.start(3);
  for (const instance of instances) world.hide(instance, 5000);
  await world.settle();
  expect(filesOf(world, 'withdrawn').length).toBeGreaterThan(1);
  expect(filesOf(world, 'continued')).toHaveLength(filesOf(world, 'withdrawn').length + 1);
  expect(new Set(instances.map(({ node }) => node.clusterId)).size).toBe(1);
});

test('an instance that closes at any moment of its resumption leaves a final backup', async () => {
  const world = await stopAll(await running());
  for (let delayMs = 0; count(world, 'final backup stored') < 3; delayMs += 15) {
    const [instance] = world.start();
    await world.cluster.advance(delayMs);
    await stopAll(world);
    await world.cluster.advance(100);
    expect([instance!.failure, world.bucket.isFinal]).toEqual([null, true]);
  }
  expect(filesOf(world, 'withdrawn')).not.toEqual([]);
  await wake(world);
});

test('a claim that arrives after its withdrawal does not count', async () => {
  const world = await stopAll(await running());
  world.start();
  await untilRequest(world, 'continued', 10_000);
  await stopAll(world);
  await world.cluster.advance('10s');
  world.bucket.delayMs = () => 20;
  expect(filesOf(world, 'continued')).toHaveLength(1);
  await wake(world);
});

test('a disk whose withdrawal is on its way at a power failure never goes on under that claim', async () => {
  const world = await stopAll(await running());
  const [instance] = world.start();
  await untilRequest(world, 'continued', 20);
  void world.close(instance!);
  await untilRequest(world, 'withdrawn', 10_000);
  instance!.crash({ keepUnsynced: 0 });
  world.bucket.delayMs = (name) => (name.endsWith('.kvorum') ? 1e9 : 20);
  world.restart(instance!);
  await world.ready();
  await world.cluster.advance('10s');
  expect(world.bucket.isFinal).toBe(false);
});

test('a copy of the last disk never withdraws the claim under which that disk has gone on', async () => {
  const world = await running(false);
  await world.cluster.run(world.close(world.instances[0]!));
  const last = world.instances[0]!;
  await stopAll(world);
  const copy = world.add();
  copy.copyFrom(last);
  world.restart(last);
  await world.ready([last]);
  void copy.start();
  await untilRequest(world, 'continued', 1000);
  await world.cluster.run(world.close(copy));
  expect(filesOf(world, 'withdrawn')).toEqual([]);
});

test('a kill during the restore leaves the backup final', async () => {
  const world = await stopAll(await running());
  const [instance] = world.start();
  await world.cluster.until(() => count(world, RESTORING) > 0, 'the restore begins');
  world.kill(instance!);
  await wake(world);
});

test('an instance resumes after an outage of the bucket during its restore', async () => {
  const world = await stopAll(await running());
  world.start();
  await world.cluster.until(() => count(world, RESTORING) > 0, 'the restore begins');
  world.bucket.isDown = true;
  await world.cluster.advance('10m');
  world.bucket.isDown = false;
  await world.until(() => world.leader !== undefined, 'the instance leads', 10_000);
});

/** Returns a spare that has joined too late to take the vote of the last voter. */
async function strandedSpare(world: FleetWorld): Promise<SimNode> {
  await world.cluster.run(world.close(world.instances[0]!));
  await world.ready(world.start());
  const [last, spare] = [world.leader!, world.spares[0]!];
  world.isolate([spare]);
  spare.pause();
  await world.cluster.run(world.close(last));
  world.cluster.heal();
  return spare;
}

test.for(['itself', 'by another instance'])('a spare starts over when its ended cluster is resumed %s', async (how) => {
  const world = await running();
  const spare = await strandedSpare(world);
  if (how !== 'itself') await world.ready(world.start());
  spare.resume();
  await world.until(() => count(world, 'node starts over: cluster') === 1, 'the spare starts over');
  await world.ready();
  expect(await orderAt(world, spare)).toBe('paid');
});

test('a node that asks to join under a new key starts over when its cluster ends', async () => {
  const world = await running();
  const former = [...world.instances];
  const copy = world.add();
  copy.copyFrom(followers(world)[0]!);
  void copy.start();
  await world.cluster.until(() => count(world, 'member refused') > 0, 'the copy is refused');
  world.isolate([copy]);
  await world.cluster.advance('20s');
  expect(count(world, 'node starts over')).toBe(1);
  await world.cluster.run(Promise.all(former.map((instance) => world.close(instance))));
  world.cluster.heal();
  await world.ready();
  expect(await orderAt(world, copy)).toBe('paid');
});

test('an instance that joins a cluster aborts its own restore, which locks its data directory', async () => {
  const world = await stopAll(await running());
  const signals: (AbortSignal | undefined)[] = [];
  const slow = world.add();
  const openRepository: Platform['openRepository'] = async (_, signal) => {
    signals.push(signal);
    return world.bucket.open({ after: (delayMs, task) => world.cluster.time.schedule(delayMs, task) });
  };
  world.platform = (node) => (node === slow ? { openRepository } : {});
  void slow.start();
  await world.cluster.until(() => count(world, RESTORING) > 0, 'the restore begins');
  await untilRequest(world, '.kvorum', 1e9);
  world.bucket.delayMs = () => 20;
  world.start();
  await world.ready();
  expect([count(world, RESTORING), signals[0]!.aborted]).toEqual([2, true]);
});

test('a founding from a file makes no second cluster while an instance claims the final backup', async () => {
  const world = await stopAll(await running());
  const founder = await world.founder(world.bucket.files.get(backupsOf(world).at(-1)!));
  world.bucket.delayMs = (name) => (name.endsWith('.kvorum') && count(world, RESTORING) > 0 ? 2000 : 20);
  // The response to the last list of the claimant is slow, and its peer port is closed meanwhile.
  const open = world.bucket.open.bind(world.bucket);
  let isDelayed = false;
  world.bucket.open = (env) => ({
    ...open(env),
    async *list() {
      const names: string[] = [];
      for await (const name of open(env).list()) names.push(name);
      if (!isDelayed && (isDelayed = names.some((name) => name.includes('continued'))))
        await new Promise<void>((resolve) => env.after(10_000, resolve));
      yield* names;
    },
  });
  const instances = world.start(3);
  await world.cluster.until(() => count(world, RESTORING) > 0, 'the restore begins');
  await expect(world.cluster.run(world.found(founder))).rejects.toMatchObject({ code: 'ERR_BOOTSTRAP_CONFLICT' });
  await world.settle();
  expect(new Set(instances.map(({ node }) => node.clusterId)).size).toBe(1);
});

test('a member whose cluster has only lost its majority keeps its data', async () => {
  const world = await stopAll(await running());
  world.start(3);
  await world.settle();
  const before = count(world, 'node starts over');
  for (const instance of world.instances.slice(1)) world.kill(instance);
  await world.cluster.advance('1m');
  expect(count(world, 'node starts over')).toBe(before);
  await expect(world.cluster.run(world.foundIfNeeded(), 61_000)).rejects.toMatchObject({ code: 'ERR_TIMEOUT' });
});

test('the disks from before a resumption join the resumed cluster', async () => {
  const world = await running();
  const former = [...world.instances];
  await wake(await stopAll(world));
  for (const instance of former) world.restart(instance);
  await world.settle();
  expect(new Set(world.instances.map(({ node }) => node.clusterId)).size).toBe(1);
});

test('the command waits for a last voter that closes, and then resumes', async () => {
  const world = await running(false);
  await world.cluster.run(world.close(world.instances[0]!));
  void world.close(world.instances[0]!);
  await untilRequest(world, '.final', 3000);
  const [next] = world.start();
  expect(await world.cluster.run(world.foundIfNeeded())).toBe(true);
  expect(next!.node.readiness().ready).toBe(true);
});

test('a command that is killed leaves no dead cluster, and a long restore does not time out', async () => {
  const world = await stopAll(await running(false));
  const [next] = world.start();
  void Promise.allSettled([world.foundIfNeeded()]);
  await world.cluster.until(() => count(world, RESTORING) > 0, 'the restore begins');
  world.writeMs = (name) => (name === next!.name && count(world, 'node starts') === 0 ? 15_000 : 0.3);
  const startMs = world.cluster.now;
  world.founders[0]!.crash();
  await world.cluster.run(world.foundIfNeeded(), 300_000);
  expect(world.cluster.now - startMs).toBeGreaterThan(60_000);
  expect(await orderAt(world, next!)).toBe('paid');
});

test("after 100 resumptions, tokens work, few files are left, and an old backup is in nobody's way", async () => {
  const world = await running(true, 3);
  const policy = { enforce: false, principals: { root: { roles: ['admin'] } } };
  await call(world, (node) => node.access.apply(policy));
  const tokens: string[] = [];
  let monthly: [string, Buffer] | undefined;
  for (let wakes = 0; wakes < 100; wakes++) {
    if (wakes < 3) tokens.push((await call(world, (node) => node.access.createToken('root'))).token);
    await stopAll(world);
    expect(backupsOf(world).length).toBeLessThanOrEqual(4);
    if (wakes === 2) monthly = [backupsOf(world).at(-1)!, world.bucket.files.get(backupsOf(world).at(-1)!)!];
    if (wakes === 99) world.bucket.files.set(...monthly!);
    await wake(world);
  }
  expect(tokens.map((token) => (world.leader!.node as Node).access.authenticate(token)?.name)).toEqual([
    'root',
    'root',
    'root',
  ]);
  expect(world.bucket.files.size).toBeLessThan(20);
});

test('a founding from an earlier backup raises the tokens, and no later clean-up deletes what it has left', async () => {
  const world = await stopAll(await running(true, 8));
  const earlier = backupsOf(world).at(-1)!;
  const tokenOf = async (name: string) =>
    (await call(world, (node) => node.locks.acquire(name, { ttlMs: 5000 }))).token;
  let last = 0;
  for (const name of ['a', 'b', 'c']) {
    await wake(world);
    last = await tokenOf(name);
    await stopAll(world);
  }
  const left = backupsOf(world);
  await foundFrom(world, earlier);
  expect(await tokenOf('d')).toBeGreaterThan(last);
  world.options = { ...world.options, backup: { to: BUCKET, resume: true, keep: 1 } };
  for (let wakes = 0; wakes < 35; wakes++) await wake(await stopAll(world));
  await stopAll(world);
  expect(backupsOf(world).slice(0, -1)).toEqual(left);
});

test('after a founding from an earlier backup, a former collision does not block the next resumption', async () => {
  const world = await stopAll(await running());
  const earlier = backupsOf(world).at(-1)!;
  await wake(world);
  const claimed = backupsOf(await stopAll(world)).at(-1)!;
  // After its withdrawal, the instance claims the backup under an id that is not its cluster's.
  world.start();
  await untilRequest(world, 'continued', 20);
  world.bucket.files.set(`${claimed}.continued-by-1`, Buffer.from('1'));
  await untilRequest(world, 'withdrawn', 20);
  world.bucket.files.set(`${claimed}.withdrawn-by-1`, Buffer.from('1'));
  await world.ready();
  await foundFrom(await stopAll(world), earlier);
  await wake(await stopAll(world));
});

test('an unreadable backup of a cluster that the lineage no longer lists does not block a resumption', async () => {
  const world = await running();
  await wake(await stopAll(world));
  await stopAll(world);
  world.bucket.files.set('000000-20260101T000000Z-7-manual.kvorum', Buffer.from('archived'));
  await wake(world);
});

test('a final backup that was damaged on its way is stored again', async () => {
  const world = await running();
  const { bucket } = world;
  await world.until(() => count(world, 'backup stored') > 0, 'a backup is stored');
  let isDamaged = false;
  bucket.delayMs = (name) => {
    if (name.endsWith('.kvorum') && bucket.files.has(name) && !isDamaged) bucket.files.set(name, Buffer.from('x'));
    isDamaged ||= bucket.files.get(name)?.length === 1;
    return 20;
  };
  await wake(await stopAll(world));
  expect(isDamaged).toBe(true);
});
