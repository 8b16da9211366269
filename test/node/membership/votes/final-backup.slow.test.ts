/** The final backup and `kvorum found --if-needed`, from both sides: what resumes, and what not. */
import { expect, test } from 'vitest';
import type { SimNode } from '../../../../src/testing/sim-node.ts';
import { playFleet } from '../../../sim/life/fleet-history.ts';
import type { FleetWorld } from '../../../sim/life/fleet-world.ts';
import { originOf, restoreDisk } from '../../../support/simulated-backup.ts';
import { BUCKET } from '../../backup/simulated-bucket.ts';
import { emptyFleet, fleetOf, orderAt } from './fleet.ts';

const OPTIONS = { ephemeral: true, backup: { to: BUCKET } } as const;

/** Returns a fleet that has shrunk to one instance, after its first scheduled backup. */
async function soleInstance(): Promise<[FleetWorld, SimNode]> {
  const world = await fleetOf(2, OPTIONS);
  await world.cluster.run(world.close(world.instances[0]!));
  await world.until(() => world.lines.includes('backup stored'), 'a backup is stored');
  return [world, world.instances[0]!];
}

async function stoppedFleet(): Promise<[FleetWorld, SimNode]> {
  const [world, last] = await soleInstance();
  await world.cluster.run(world.close(last));
  expect(world.bucket.isFinal).toBe(true);
  return [world, last];
}

function resume(world: FleetWorld): Promise<boolean> {
  world.start();
  return world.cluster.run(world.foundIfNeeded());
}

function ship({ cluster }: FleetWorld, instance: SimNode): Promise<unknown> {
  return cluster.run(instance.call((node) => node.put('order', 'shipped', { timeoutMs: 1000 })));
}

function backupsOf({ bucket }: FleetWorld): [name: string, file: Buffer][] {
  return [...bucket.files].filter(([name]) => name.endsWith('.kvorum'));
}

function delayFiles({ bucket }: FleetWorld, end: string, delayMs: number): void {
  bucket.delayMs = (name) => (name.endsWith(end) ? delayMs : 20);
}

test('no orderly stop loses a write', async () => {
  expect(await playFleet(2, undefined, ['scaleToZero', 'deployAllAtOnce', 'scaleWildly'])).toEqual([]);
});

test('one instance resumes a cluster whose instances have all closed at once, and only once', async () => {
  const world = await fleetOf(5, { ...OPTIONS, voters: 5 });
  await world.cluster.run(Promise.all(world.instances.map((instance) => world.close(instance))), 5000);
  expect(world.lines.filter((line) => /has ended|consent/u.test(line))).toEqual([]);
  expect([await resume(world), await resume(world)]).toEqual([true, false]);
  expect(await orderAt(world, world.instances[0]!)).toBe('paid');
});

test('a learner gets no write acknowledged during the final backup', async () => {
  const [world, last] = await soleInstance();
  const [learner] = world.start(1, { role: 'learner' });
  await world.ready();
  delayFiles(world, '.kvorum', 3000);
  void world.close(last);
  await world.cluster.advance('1s');
  await expect(ship(world, learner!)).rejects.toThrow('in time');
});

test('an instance that comes during the upload takes over, and no mark is stored', async () => {
  const [world, last] = await soleInstance();
  delayFiles(world, '.kvorum', 1000);
  world.writeMs = (name) => (name === last.name ? 0.3 : 200);
  void world.close(last);
  await world.ready(world.start());
  await world.ended();
  await ship(world, world.instances[0]!);
  expect([...world.bucket.files.keys()].filter((name) => name.endsWith('.final'))).toEqual([]);
});

test('an instance that comes during the mark is not admitted, and resumes later', async () => {
  const [world, last] = await soleInstance();
  delayFiles(world, '.final', 8000);
  void world.close(last);
  await world.cluster.advance('2s');
  const [late] = world.start();
  await world.ended();
  expect([late!.node.clusterId, await resume(world)]).toEqual(['', true]);
});

test('a spare that never catches up leaves time for the final backup', async () => {
  const [world, last] = await soleInstance();
  await world.ready(world.start());
  world.kill(world.spares[0]!);
  delayFiles(world, '.kvorum', 6000);
  await world.cluster.run(world.close(last), 20_000);
  expect(await resume(world)).toBe(true);
});

test('a slow upload is marked once it has been read back', async () => {
  const [world, last] = await soleInstance();
  const { bucket } = world;
  bucket.delayMs = (name) => (name.endsWith('.kvorum') && !bucket.files.has(name) ? 17_000 : 20);
  await world.cluster.run(world.close(last));
  expect([bucket.files.has(`${backupsOf(world).at(-1)![0]}.sha256`), await resume(world)]).toEqual([true, true]);
});

test('a backup that cannot be read back stays, but is not marked as final', async () => {
  const [world, last] = await soleInstance();
  const { bucket } = world;
  bucket.delayMs = (name) => (name.endsWith('.kvorum') && bucket.files.has(name) ? 60_000 : 20);
  await world.cluster.run(world.close(last));
  expect([backupsOf(world).length, bucket.isFinal]).toEqual([2, false]);
  expect(world.lines).toContainEqual(expect.stringContaining('is not marked as final, because it was not read back'));
});

test('a backup that is read back with other bytes is stored again', async () => {
  const [world, last] = await soleInstance();
  const { bucket } = world;
  const damaged = Buffer.from('damaged');
  bucket.delayMs = (name) => {
    if (!name.endsWith('.kvorum') || !bucket.files.has(name)) return 20;
    bucket.files.set(name, damaged);
    bucket.delayMs = () => 20;
    return 20;
  };
  await world.cluster.run(world.close(last));
  expect([backupsOf(world).some(([, file]) => file === damaged), await resume(world)]).toEqual([false, true]);
});

test('a short outage of the bucket only delays the final backup', async () => {
  const [world, last] = await soleInstance();
  world.bucket.isDown = true;
  world.cluster.time.schedule(10_000, () => (world.bucket.isDown = false));
  await world.cluster.run(world.close(last));
  expect(await resume(world)).toBe(true);
});

test('if the bucket is down at the last stop, the node says what is lost, and the command refuses', async () => {
  const [world, last] = await soleInstance();
  world.bucket.isDown = true;
  await world.cluster.run(world.close(last), 23_000);
  expect(world.lines).toContainEqual(expect.stringMatching(/writes since the last backup.*the bucket is down/u));
  world.bucket.isDown = false;
  await expect(resume(world)).rejects.toThrow('it is not final');
});

test('without the option backup, the last voter says that all data ends, and the command refuses', async () => {
  const world = await fleetOf(2, { ephemeral: true });
  await world.cluster.run(Promise.all(world.instances.map((instance) => world.close(instance))), 3000);
  expect(world.lines.filter((line) => line.includes('all data up to revision'))).toHaveLength(1);
  await expect(resume(world)).rejects.toThrow('lacks the option backup');
});

test.for([false, true])('a stop during a restart is a loss unless the backup is final (%s)', async (isFinal) => {
  const [world, last] = await (isFinal ? stoppedFleet() : soleInstance());
  if (!isFinal) world.kill(last);
  world.bucket.isDown = true;
  // A sole voter first waits for the addresses behind its name, and this one is silent.
  world.start();
  await world.cluster.advance('1s');
  world.restart(last);
  world.isolate([last]);
  await world.cluster.advance(500);
  await world.cluster.run(world.close(last));
  expect(world.lines.some((line) => line.includes('stopped during its start'))).toBe(!isFinal);
});

test('the command refuses an empty place, and instances with different places', async () => {
  const world = emptyFleet(OPTIONS);
  await expect(resume(world)).rejects.toThrow('has no backup');
  world.start(1, { backup: { to: `${BUCKET}-typo` } });
  await expect(resume(world)).rejects.toThrow('different places');
});

test('the command refuses a backup that is older than its mark says', async () => {
  const [world] = await stoppedFleet();
  const [name] = backupsOf(world).at(-1)!;
  world.bucket.files.set(`${name}.final`, Buffer.from('1000000\n'));
  await expect(resume(world)).rejects.toThrow('does not match its mark');
});

const WAYS_TO_GO_ON: Readonly<Record<string, (world: FleetWorld, last: SimNode) => Promise<unknown>>> = {
  'found --if-needed': resume,
  'a restart on the disk': async (world, last) => world.restart(last),
  'found from an older backup': async (world) => {
    world.start(2);
    await world.cluster.run(world.found(await world.founder(backupsOf(world)[0]![1])));
  },
  'snapshot restore': async (world) => {
    const instance = world.add({ name: 'restored' });
    const origin = await originOf(backupsOf(world).at(-1)![1]);
    instance.copyFrom(await restoreDisk(world.cluster, 'restored', origin, null, instance.address));
    world.start();
    void instance.start();
  },
};

test.each(Object.entries(WAYS_TO_GO_ON))('after %s and a kill, the command refuses', async (_, goOn) => {
  const [world, last] = await stoppedFleet();
  const { bucket } = world;
  // No scheduled backup ends, and the end of the mark is slow.
  bucket.delayMs = (name) => (bucket.files.has(name) || name === '' ? 20 : name.endsWith('.kvorum') ? 1e9 : 4000);
  await goOn(world, last);
  await world.ready();
  await ship(world, world.leader!);
  expect(bucket.isFinal).toBe(false);
  for (const instance of world.instances) world.kill(instance);
  await expect(resume(world)).rejects.toThrow('has gone on after it');
});

test('a disk that returns admits no member before its mark has ended', async () => {
  const [world, last] = await stoppedFleet();
  world.bucket.isDown = true;
  world.restart(last);
  const [next] = world.start();
  await world.cluster.advance('15s');
  expect(next!.node.clusterId).toBe('');
  world.bucket.isDown = false;
  await world.ready();
  expect(world.bucket.isFinal).toBe(false);
});

test('a disk that returns takes no write while the bucket is down, even if its mark arrives late', async () => {
  const [world, last] = await soleInstance();
  const { bucket, cluster } = world;
  delayFiles(world, '.final', 30_000);
  void world.close(last);
  await cluster.advance('3s');
  last.crash();
  bucket.isDown = true;
  world.restart(last);
  await cluster.advance('15s');
  await expect(ship(world, last)).rejects.toMatchObject({ outcome: 'none' });
  await expect(orderAt(world, last)).rejects.toMatchObject({ code: 'ERR_NO_LEADER' });
  expect(last.state).toBe('starting');
  bucket.isDown = false;
  await cluster.advance('15s');
  await ship(world, last);
  expect(bucket.isFinal).toBe(false);

  // The next start owes the bucket nothing.
  bucket.isDown = true;
  last.crash();
  await cluster.run(last.start());
  await ship(world, last);
});

test.each([0, 1000, 2000, 3000, 6000])(
  'a disk that returns after %i ms, and a new cluster, never both go on',
  async (delayMs) => {
    const [world, last] = await stoppedFleet();
    const { bucket, cluster } = world;
    bucket.delayMs = (name) => (name.includes('continued') ? 3000 : 20);
    const fresh = world.start(2);
    // The disk is in no DNS name, and finds nobody.
    last.options = { ...last.options, join: ['nowhere:1'] };
    cluster.time.schedule(delayMs, () => void last.start());
    await cluster.run(Promise.allSettled([world.foundIfNeeded()]));
    await cluster.advance('15s');
    expect([last.state, fresh[0]!.state]).not.toEqual(['running', 'running']);
    if (last.state !== 'running') expect(last.failure).toMatchObject({ code: 'ERR_BOOTSTRAP_CONFLICT' });
  },
);

async function foundByHand(world: FleetWorld, backup = backupsOf(world).at(-1)!): Promise<void> {
  world.start(2);
  await world.cluster.run(world.found(await world.founder(backup[1])));
  await world.ready();
}

test('a killed sole member stops if join leads to its successor', async () => {
  const [world, last] = await soleInstance();
  await world.cluster.advance('150s');
  expect(last.node.cluster().members).toHaveLength(1);
  world.kill(last);
  await foundByHand(world);
  world.restart(last);
  await world.cluster.advance('15s');
  expect(String(last.failure)).toContain('join leads to');
});

test('a killed sole voter with a spare stops if join leads to an unrelated cluster', async () => {
  const [world, last] = await soleInstance();
  expect(last.node.cluster().members).toHaveLength(2);
  world.kill(last);
  world.bucket.files.clear();
  world.start(2);
  await world.cluster.run(world.found(await world.founder()));
  await world.ready();
  world.restart(last);
  await world.cluster.advance('15s');
  expect(String(last.failure)).toContain('join leads to');
});

test.each([false, true])(
  'a sole voter with a spare stops for a leaderless cluster if that elects soon: %s',
  async (elects) => {
    const [world, last] = await soleInstance();
    world.kill(last);
    world.bucket.files.clear();
    const others = world.start(3);
    await world.cluster.run(world.found(await world.founder()));
    await world.ready();
    for (const other of others.slice(1)) world.kill(other);
    await world.cluster.advance('10s');
    world.restart(last);
    await world.cluster.advance('500ms');
    if (elects) world.restart(others[1]!);
    await world.cluster.advance('15s');
    expect(last.failure?.message ?? (await orderAt(world, last))).toContain(elects ? 'join leads to' : 'paid');
  },
);

test.each(['its mark', 'all its files'])('a disk that returns stops for a successor, even without %s', async (lost) => {
  const [world, last] = await stoppedFleet();
  const { bucket, cluster } = world;
  const former = backupsOf(world).map(([name]) => name);
  bucket.files.delete(`${former.at(-1)}.final`);
  if (lost === 'its mark') bucket.delayMs = (name) => (name.endsWith('.kvorum') && !bucket.files.has(name) ? 1e9 : 20);
  await foundByHand(world);
  if (lost === 'all its files') {
    await world.until(() => backupsOf(world).length > former.length, 'the successor has a backup');
    for (const name of bucket.files.keys()) if (former.some((own) => name.startsWith(own))) bucket.files.delete(name);
  }
  last.options = { ...last.options, join: ['nowhere:1'] };
  void last.start();
  await cluster.advance('15s');
  expect(last.failure).toMatchObject({ code: 'ERR_BOOTSTRAP_CONFLICT' });
});

test('a fleet resumes after a founding from an earlier day, unless the cluster left behind may still run', async () => {
  const [world] = await stoppedFleet();
  const earlier = backupsOf(world).at(-1)!;
  await resume(world);
  await world.ready();
  await ship(world, world.leader!);
  await world.cluster.run(world.close(world.leader!));
  const mark = `${backupsOf(world).at(-1)![0]}.final`;
  const marked = world.bucket.files.get(mark)!;
  world.bucket.files.delete(mark);
  await foundByHand(world, earlier);
  await world.cluster.run(Promise.all(world.instances.map((instance) => world.close(instance))));
  await expect(resume(world)).rejects.toThrow('backups of 2 clusters');
  world.bucket.files.set(mark, marked);
  expect(await resume(world)).toBe(true);
  await world.ready();
  expect(await orderAt(world, world.leader!)).toBe('paid');
});

test('a fleet resumes more often than a backup can name ancestors', async () => {
  const [world] = await stoppedFleet();
  for (let nights = 0; nights < 35; nights++) {
    await resume(world);
    await world.ready();
    expect(await orderAt(world, world.leader!)).toBe('paid');
    await world.cluster.run(world.close(world.leader!));
  }
});
