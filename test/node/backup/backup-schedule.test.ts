/** Schedules of several members on virtual time, with a repository in memory that fails. */
import { Registry } from 'prom-client';
import { expect, test } from 'vitest';
import { BackupSchedule } from '../../../src/node/backup/backup-schedule.ts';
import { backupAt, listBackups, newestBackup, parseName } from '../../../src/node/backup/repository/catalog.ts';
import { failure, type Repository } from '../../../src/node/backup/repository/repository.ts';
import { Metrics } from '../../../src/node/health/metrics-text.ts';
import { encodeHeader } from '../../../src/storage/snapshot-file/snapshot-format.ts';
import { Random } from '../../../src/testing/random.ts';
import { VirtualTime } from '../../../src/testing/virtual-time.ts';
import { TEST_SEED } from '../../support/seed.ts';

const MINUTE_MS = 60_000;
const EVERY_MS = 10 * MINUTE_MS;
const KEEP = 3;
const PARTS = ['head ', 'body ', 'end'];
const FOREIGN = ['notes.txt', '000001-20260101T000000Z-7.kvorum.bak', '000001-20260101T000000Z-7-manual.kvorum'];

type Fault = 'none' | 'full' | 'refused' | 'damaged' | 'hangs' | 'undeletable';

/** Members of one or more clusters that share a repository. */
class World {
  readonly time = new VirtualTime();
  readonly files = new Map<string, string>(FOREIGN.map((name) => [name, 'foreign']));
  readonly parts = new Set<string>();
  readonly members: Member[] = [];
  readonly confirmed: string[] = [];
  clockOffsetMs = Date.UTC(2027, 0, 1);
  stepMs = 1000;
  uploads = 0;

  /** Scheduled backups of a cluster, the oldest first. */
  of(clusterId: string): string[] {
    const names = [...this.files.keys()].filter((name) => !FOREIGN.includes(name));
    return names.filter((name) => parseName(name)?.clusterId === clusterId).sort();
  }

  add(clusterId: string, count: number, isEmpty = false): Member[] {
    const added = Array.from({ length: count }, () => new Member(this, clusterId, isEmpty));
    this.members.push(...added);
    return added;
  }
}

class Member {
  fault: Fault = 'none';
  registry = new Registry();
  readonly errors: unknown[] = [];
  #stop: () => void = () => undefined;
  readonly #world: World;
  readonly clusterId: string;
  readonly #isEmpty: boolean;

  constructor(world: World, clusterId: string, isEmpty: boolean) {
    this.#world = world;
    this.clusterId = clusterId;
    this.#isEmpty = isEmpty;
    this.restart();
  }

  async metrics(): Promise<Metrics> {
    return new Metrics(await this.registry.metrics());
  }

  async reasons(): Promise<unknown[]> {
    return (await this.metrics()).labels('kvorum_backup_failed').map(({ reason }) => reason);
  }

  /** Kills the process in whatever step it is, and starts another. */
  restart(): void {
    this.#stop();
    const world = this.#world;
    const { clusterId } = this;
    const env = world.time.process(() => 0.5);
    this.#stop = () => env.stop();
    const step = (): Promise<void> => new Promise((resolve) => env.after(world.stepMs, resolve));
    const peers = (): Member[] => world.members.filter((member) => member.clusterId === clusterId);
    let written = '';
    async function* file(): AsyncGenerator<Buffer> {
      for (const part of PARTS) yield Buffer.from(part);
    }
    const schedule = new BackupSchedule({
      plan: { to: 'memory', everyMs: EVERY_MS, keep: KEEP, resume: false },
      name: 'n',
      logger: { debug() {}, info() {}, warn() {}, error: (_, message) => void this.errors.push(message) },
      env,
      wallTime: () => world.time.now + world.clockOffsetMs,
      clusterId,
      turn: () => peers().indexOf(this),
      isEmpty: () => this.#isEmpty,
      isAnotherAtWork: async () => {
        const others = await Promise.all(peers().flatMap((peer) => (peer === this ? [] : [peer.metrics()])));
        return others.some((metrics) => metrics.max('kvorum_backup_running') === 1);
      },
      confirm: async () => {
        world.confirmed.push(world.files.get(written) ?? 'missing');
      },
      snapshot: async () => ({
        revision: 1,
        file: file(),
        content: () => Promise.reject(new Error('unused')),
        close() {},
      }),
      open: async () => repositoryOf(world, this, step, (name) => (written = name)),
    });
    this.registry = new Registry();
    schedule.register(this.registry);
    env.every(2000, () => schedule.tick());
  }
}

function repositoryOf(
  world: World,
  member: Member,
  step: () => Promise<void>,
  created: (name: string) => void,
): Repository {
  const { files, parts } = world;
  const pass = async (...faults: readonly ('full' | 'refused' | 'undeletable')[]): Promise<void> => {
    await step();
    if (member.fault === 'hangs') await new Promise(() => undefined);
    const fault = faults.find((each) => each === member.fault);
    if (fault !== undefined) throw failure(fault === 'full' ? fault : 'refused', fault);
  };
  return {
    addressOf: (name) => name,
    async *list() {
      await pass('refused');
      yield* files.keys();
    },
    async *read(name) {
      await pass('refused');
      yield Buffer.from(files.get(name) ?? '');
    },
    create: async (name) => {
      let text = '';
      if (name.endsWith('.kvorum')) {
        world.uploads++;
        created(name);
      }
      parts.add(name);
      return {
        write: (bytes) => pass('full', 'refused').then(() => void (text += Buffer.from(bytes).toString())),
        finish: async () => {
          await pass('full', 'refused');
          files.set(name, member.fault === 'damaged' ? text.slice(1) : text);
          parts.delete(name);
        },
        discard: async () => void parts.delete(name),
      };
    },
    delete: (name) => pass('refused', 'undeletable').then(() => void files.delete(name)),
    async *leftovers() {
      for (const name of parts) yield { name, discard: async () => void parts.delete(name) };
    },
  };
}

test('five members make one backup in each interval, and keep the newest', async () => {
  const world = new World();
  world.add('7', 5);
  await world.time.pass(5.5 * EVERY_MS);
  expect(world.uploads).toBe(6);
  expect(world.of('7').map((name) => parseName(name)!.number)).toEqual([5, 6, 7]);
});

test('no other member begins while an upload takes longer than their turns', async () => {
  const world = new World();
  world.stepMs = 0.75 * MINUTE_MS;
  world.add('7', 5);
  await world.time.pass(0.9 * EVERY_MS);
  expect([world.uploads, world.confirmed.length]).toEqual([1, 1]);
});

test.each([
  ['full', 'full'],
  ['refused', 'refused'],
  ['damaged', 'damaged'],
  ['hangs', 'unreachable'],
  ['undeletable', 'cleanup'],
] as const)('if the store of the leader is %s, it reports %s, and the backups go on', async (fault, reason) => {
  const world = new World();
  const [leader] = world.add('7', 3);
  await world.time.pass(2.5 * EVERY_MS);
  leader!.fault = fault;
  await world.time.pass(1.3 * EVERY_MS);
  expect(world.confirmed).toHaveLength(4);
  for (const member of world.members) member.fault = fault;
  await world.time.pass(EVERY_MS);
  expect(await leader!.reasons()).toEqual([reason]);
  expect(leader!.errors.length === 0, 'a failed clean-up is no failed backup').toBe(reason === 'cleanup');
});

test('members retry a full store less and less often, and delete nothing meanwhile', async () => {
  const world = new World();
  world.add('7', 3);
  await world.time.pass(2.5 * EVERY_MS);
  const before = world.of('7');
  for (const member of world.members) member.fault = 'full';
  await world.time.pass(10 * EVERY_MS);
  expect(world.of('7')).toEqual(before);
  expect(world.uploads - before.length).toBeLessThanOrEqual(3 * 13);
});

test('a backup from a clock that was ahead is followed at once by another, and is deleted in its turn', async () => {
  const world = new World();
  world.add('7', 3);
  await world.time.pass(0.5 * EVERY_MS);
  world.clockOffsetMs += 400 * 86_400_000;
  await world.time.pass(MINUTE_MS);
  expect(world.uploads).toBe(1);
  await world.time.pass(0.6 * EVERY_MS);
  world.clockOffsetMs -= 400 * 86_400_000;
  await world.time.pass(2 * MINUTE_MS);
  const years = (): string[] => world.of('7').map((name) => name.slice(7, 11));
  expect(years()).toEqual(['2027', '2028', '2027']);
  await world.time.pass(2 * EVERY_MS);
  expect(years()).toEqual(['2027', '2027', '2027']);
});

test('an empty cluster stores nothing beside the backups of another, and says why', async () => {
  const world = new World();
  const [member] = world.add('8', 1, true);
  await world.time.pass(2 * EVERY_MS);
  expect([world.uploads, await member!.reasons()]).toEqual([0, ['empty']]);
});

test.each([0, 1])('kills, faults and clock jumps lose no good backup, and count no bad one (%i)', async (run) => {
  const random = new Random(TEST_SEED + run);
  const world = new World();
  world.stepMs = 15_000;
  world.add('7', 3);
  world.add('8', 2);
  const good = (id: string): number => world.of(id).filter((name) => world.files.get(name) === PARTS.join('')).length;
  await world.time.pass(3.5 * EVERY_MS);
  for (let step = 0; step < 200; step++) {
    const member = random.pick(world.members);
    const action = random.float();
    if (action < 0.3) member.restart();
    else if (action < 0.9)
      member.fault = random.pick<Fault>(['none', 'none', 'full', 'refused', 'damaged', 'undeletable']);
    else world.clockOffsetMs += random.between(-3, 3) * 86_400_000;
    await world.time.pass(random.between(1000, 2 * MINUTE_MS));
    expect(Math.min(good('7'), good('8'))).toBeGreaterThanOrEqual(KEEP);
  }
  for (const member of world.members) member.fault = 'none';
  await world.time.pass(5 * EVERY_MS);
  expect(new Set(world.confirmed)).toEqual(new Set([PARTS.join('')]));
  expect(FOREIGN.map((name) => world.files.get(name))).toEqual(['foreign', 'foreign', 'foreign']);
  for (const id of ['7', '8']) expect(world.of(id).length).toBeLessThanOrEqual(KEEP + 1);
  // Each cluster may be in the middle of a backup.
  expect(world.parts.size).toBeLessThanOrEqual(2);
});

/** Each digit is a backup of that cluster, the oldest first. Cluster 2 continues 1, and 3 both. */
test.each([
  ['111', '000003'],
  ['1122', '000004'],
  ['1133', '000004'],
  ['1119', null],
  ['9111', null],
  ['1212', null],
  ['1221', null],
])('the newest backup of %s is %s', async (clusters, expected) => {
  const names = clusters.split('').map((id, at) => `00000${at + 1}-20${90 - at}0101T000000Z-${id}.kvorum`);
  const repository = {
    addressOf: (name: string) => name,
    async *list() {
      yield* names.toReversed();
    },
    async *read(name: string) {
      const { clusterId } = parseName(name)!;
      const lineage = { ancestors: { 2: ['1'], 3: ['1', '2'] }[clusterId] ?? [], tokenIssuers: [] };
      yield encodeHeader({ clusterId, lineage, index: 1, term: 1, revision: 1, time: 1, featureLevel: 6 });
    },
  } as unknown as Repository;
  const newest = newestBackup(repository, await listBackups(repository));
  if (expected === null) await expect(newest).rejects.toThrow(/has backups of 2 clusters.*\n.+\n.+$/u);
  else expect((await newest).name.slice(0, 6)).toBe(expected);
});

/** Each digit is the hour of a backup, the oldest first. */
test.each([
  ['135', 4, 2],
  ['135', 3, 2],
  ['135', 9, 3],
  ['135', 0, 'the oldest is 000001'],
  ['1352', 4, 'a clock was wrong'],
  ['1935', 4, 'a clock was wrong'],
  ['1935', 2, 1],
])('of the backups at %s, that of hour %i is %s', (hours, hour, expected) => {
  const backups = hours.split('').map((each, at) => parseName(`00000${at + 1}-19700101T0${each}0000Z-7.kvorum`)!);
  const choose = (): number => backupAt({ addressOf: String }, backups, hour * 60 * MINUTE_MS).number;
  if (typeof expected === 'string') expect(choose).toThrow(expected);
  else expect(choose()).toBe(expected);
});
