/** `kvorum recover --drop-damaged` on real directories with seeded damage, against a model. */
import { cp, readdir, rm } from 'node:fs/promises';
import path from 'node:path';
import { beforeAll, describe, expect, test, vi } from 'vitest';

import type { SnapshotSource } from '../../src/api/snapshot.ts';
import { startNode } from '../../src/index.ts';
import type { Losses } from '../../src/node/backup/salvage.ts';
import { loadMachine } from '../../src/node/replica/load-machine.ts';
import type { Mark } from '../../src/node/replica/repair/state-trust.ts';
import { openLevelStore } from '../../src/storage/leveldb/level-store.ts';
import { Random } from '../../src/testing/random.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { DAMAGES, buildDirectory, flipValue, type Model, type Shape } from './damaged-directories.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

const CASES = IS_THOROUGH ? 2 : 1;
const PATIENT = { timeoutMs: 30_000 };

const directory = suiteDirectory();
let dataDir: string;

beforeAll(async () => {
  dataDir = path.join(directory, 'damaged');
});

const recover = (...args: string[]): Promise<Ended> => inProcess(['recover', '--data-dir', dataDir, ...args]);

async function copyFrom(template: string): Promise<void> {
  await rm(dataDir, { recursive: true, force: true });
  await cp(path.join(directory, template), dataDir, { recursive: true });
}

/** Loads the state, which verifies its sum, and compares it with the model. */
async function expectState({ writes, count }: Model, losses: Losses | null): Promise<void> {
  const store = await openLevelStore({ directory: dataDir });
  try {
    expect(store.state.flushed.sum).toBeTypeOf('number');
    const { kv, coordinator } = await loadMachine(store);
    const isUnknown = (revision: number): boolean =>
      losses?.unknownRevisions.some(({ from, to }) => revision >= from && revision <= (to ?? Infinity)) === true;
    for (const [key, history] of writes) {
      const entry = kv.get(key);
      const value = entry === null ? null : Buffer.from(entry.value).toString();
      const fate = losses?.keys.find((listed) => listed.key === key)?.current;
      const last = history.at(-1)!;
      if (fate === 'uncertain') expect([null, ...history.map((write) => write.value)], key).toContain(value);
      else if (fate === 'lost') expect(value, key).toBeNull();
      else if (fate === 'intact' || value !== null || !isUnknown(last.revision)) expect(value, key).toBe(last.value);
    }
    const isListed = [...(losses?.dropped ?? []), ...(losses?.uncertain ?? [])].includes('the counter "count"');
    const mayBeMissing = losses?.mayLackOthers === true && !coordinator.counters.has('count');
    if (!isListed && !mayBeMissing) expect(coordinator.counters.get('count')).toBe(count);
    expect([0, 1, 2, 3].flatMap((run) => kv.get(`leased/${run}`) ?? [])).toEqual([]);
    expect([coordinator.leaseCount, coordinator.locks.get('shared')?.holders.length ?? 0]).toEqual([0, 0]);
  } finally {
    await store.close();
  }
}

/** Returns null if the damage has hit nothing that is in use. */
async function recoverAndCompare(model: Model): Promise<Losses | null> {
  const { code, stdout, stderr } = await recover('--drop-damaged', '--yes', model.clusterId, '-o', 'json');
  if (code !== 0) {
    expect(stderr).toContain('nothing is lost: start it');
    return null;
  }
  const { losses, kept } = JSON.parse(stdout) as { losses: Losses; kept: string };
  expect(await readdir(path.join(dataDir, kept))).toContain('db');
  await expectState(model, losses);
  return losses;
}

const SHAPES: Readonly<Record<string, Shape>> = {
  whole: { isCompacted: false, hasTail: false, dropsHistory: false },
  compacted: { isCompacted: true, hasTail: false, dropsHistory: true },
  'compacted, with a tail': { isCompacted: true, hasTail: true, dropsHistory: false },
};

describe.each(Object.entries(SHAPES))(`the only member, whose log is %s (seed ${TEST_SEED})`, (name, shape) => {
  let model: Model;
  beforeAll(async () => {
    model = await buildDirectory(path.join(directory, name), shape, new Random(TEST_SEED));
  }, 120_000);

  test.each(Object.keys(DAMAGES))(
    'after %s, each key that is not listed has its last value',
    async (kind) => {
      const random = new Random(TEST_SEED);
      for (let i = 0; i < (shape.isCompacted ? CASES : 1); i++) {
        await copyFrom(name);
        await DAMAGES[kind]!(path.join(dataDir, 'db'), random);
        const losses = await recoverAndCompare(model);
        if (kind.startsWith('a deleted') || kind === 'a missing record') expect(losses).not.toBeNull();
        if (losses === null) continue;
        expect(losses.source).toBe(shape.isCompacted ? 'files' : 'log');
        if (!shape.isCompacted || /MANIFEST|CURRENT/.test(kind)) {
          expect(losses).toMatchObject({ dropped: [], keys: [], uncertain: [], unknownRevisions: [] });
        }
      }
    },
    60_000,
  );

  test('after several kinds of damage at once too', async () => {
    const random = new Random(TEST_SEED);
    const kinds = Object.keys(DAMAGES).filter((kind) => kind !== 'a missing record');
    for (let i = 0; i < (shape.isCompacted ? 2 * CASES : 1); i++) {
      await copyFrom(name);
      // Bits are flipped before their files are deleted.
      const chosen = kinds.filter(() => random.chance(0.3));
      for (const kind of chosen) await DAMAGES[kind]!(path.join(dataDir, 'db'), random);
      await recoverAndCompare(model);
    }
  }, 60_000);
});

describe('damaged values', () => {
  const large = (text: string): string => text.padEnd(5000, '.');
  let clusterId: string;

  beforeAll(async () => {
    const template = path.join(directory, 'values');
    const node = await startNode({ dataDir: template, limits: { logKeepBytes: 1024 } });
    await node.put('a', large('old-a'), PATIENT);
    await node.put('a', 'current');
    await node.put('b', 'old');
    await node.put('b', large('current-b'));
    const { revision } = await node.put('c', large('current-c'));
    await node.put('d', large('current-d'));
    (await (node as unknown as SnapshotSource).snapshot()).close();
    await node.put('e', 'kept');
    clusterId = node.cluster().clusterId!;
    await node.close();
    // The entries of the next run follow the state.
    await cp(path.join(template, 'db'), `${template}-db`, { recursive: true });
    const next = await startNode({ dataDir: template });
    await next.put('c', 'swapped', { condition: { type: 'modRevision', revision }, ...PATIENT });
    await next.put('d', 'overwritten');
    await next.close();
    await rm(path.join(template, 'db'), { recursive: true });
    await cp(`${template}-db`, path.join(template, 'db'), { recursive: true });
  }, 60_000);

  async function damage(...marks: string[]): Promise<void> {
    await copyFrom('values');
    for (const mark of marks) await flipValue(path.join(dataDir, 'db'), mark);
  }

  async function valuesAfterStart(): Promise<Record<string, string>> {
    const node = await startNode({ dataDir });
    try {
      const values: Record<string, string> = {};
      for (const entry of (await node.list(PATIENT)).entries) {
        if ('value' in entry) values[entry.key] = Buffer.from(entry.value).toString().slice(0, 11);
      }
      return values;
    } finally {
      await node.close();
    }
  }

  test('are listed before the confirmation, and no older value takes their place', async () => {
    await damage('old-a', 'current-b', 'current-c', 'current-d');
    const inspected = await recover('--inspect');
    const list = inspected.stdout.slice(inspected.stdout.indexOf('Dropped records:'));
    expect(list).toMatch(/^- the key "a" at revision 2 \(\w+\.val at offset 0\)$/mu);
    expect(list).toContain('- the key "b" at revision 4\n');
    expect(list).toContain('- "a": the current value is intact\n- "b": the current value is LOST');
    expect(list).toContain('- "c": UNCERTAIN');
    expect(await recover('--drop-damaged')).toMatchObject({ code: 2, stderr: expect.stringContaining(list) });
    const { losses } = JSON.parse((await recover('--inspect', '-o', 'json')).stdout) as { losses: Losses };
    expect(losses.keys.map(({ key }) => key)).toEqual(['a', 'b', 'c', 'd']);
    expect(losses.unknownRevisions).toEqual([]);
    expect((await recover('--drop-damaged', '--yes', clusterId)).code).toBe(0);
    expect(await valuesAfterStart()).toEqual({ a: 'current', d: 'overwritten', e: 'kept' });
  }, 60_000);

  test('cost nothing else if they are superseded', async () => {
    await damage('old-a');
    const { stdout } = await recover('--drop-damaged', '--yes', clusterId, '-o', 'json');
    expect(JSON.parse(stdout).losses.keys).toEqual([{ key: 'a', current: 'intact' }]);
    expect(await valuesAfterStart()).toMatchObject({ a: 'current', b: 'current-b..', c: 'swapped' });
  }, 60_000);

  test('an intact only member is not recovered, unless it is marked', async () => {
    await damage();
    expect((await recover('--drop-damaged', '--yes', clusterId)).stderr).toContain('nothing is lost: start it');
    await setMark({ kind: 'damaged', reason: 'a finding' });
    expect((await recover('--inspect')).stdout).toContain('The state is marked as damaged: a finding\n');
    expect((await recover('--drop-damaged', '--yes', clusterId)).code).toBe(0);
    expect(JSON.parse((await recover('--inspect', '-o', 'json')).stdout)).toMatchObject({ mark: null, damage: null });
  }, 60_000);
});

async function setMark(mark: Mark): Promise<void> {
  const store = await openLevelStore({ directory: dataDir });
  store.node.set('state/mark', mark);
  await new Promise((resolve) => store.commit(true, resolve));
  await store.close();
}

describe('a survivor', () => {
  let clusterId: string;
  beforeAll(async () => {
    const options = { secret: 'a-secret-for-this-test-0123456789', listen: '127.0.0.1:0' };
    const first = await startNode({ ...options, name: 'n1', dataDir: path.join(directory, 'survivor') });
    await first.put('key', 'old'.padEnd(5000, '.'), PATIENT);
    await first.put('key', 'current');
    const join = [first.address];
    const second = await startNode({ ...options, name: 'n2', dataDir: path.join(directory, 'lost'), join });
    const voters = (): number => first.cluster().members.filter(({ role }) => role === 'voter').length;
    await vi.waitUntil(() => voters() === 2, { timeout: 30_000 });
    clusterId = first.cluster().clusterId!;
    await Promise.all([first.close(), second.close()]);
  }, 60_000);

  test('with damage needs both --lost and --drop-damaged', async () => {
    await copyFrom('survivor');
    await flipValue(path.join(dataDir, 'db'), 'old..');
    const refused = await recover('--lost', 'n2', '--yes', clusterId);
    expect(refused).toMatchObject({ code: 1, stderr: expect.stringMatching(/the key "key".*--drop-damaged/u) });
    expect((await recover('--drop-damaged', '--yes', clusterId)).stderr).toContain('the other voters are n2');
    expect((await recover('--lost', 'n2', '--drop-damaged', '--yes', clusterId)).code).toBe(0);
    await expectState({ clusterId, writes: new Map([['key', [{ value: 'current', revision: 3 }]]]), count: 0 }, null);
  }, 60_000);

  test('that is marked as diverged gets a warning', async () => {
    await copyFrom('survivor');
    await setMark({ kind: 'diverged', reason: 'it differs' });
    const recovered = await recover('--lost', 'n2', '--yes', clusterId);
    expect(recovered).toMatchObject({
      code: 0,
      stderr: expect.stringContaining('WARNING: the state of n1 has diverged'),
    });
  }, 60_000);
});
