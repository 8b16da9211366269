/**
 * Compares undos with a model, after generated writes. The undos read the history or a snapshot,
 * are interrupted and repeated, and race with another writer.
 */
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { runUndo, type UndoRequest } from '../../cmd/undo/undo-run.ts';
import { bytes, connect } from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';
import { bytesToKey, keyToBytes, prefixEnd } from '../../src/kv/keys.ts';
import { Random } from '../../src/testing/random.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';
import { inProcess } from '../support/in-process-cli.ts';

const CASES = IS_THOROUGH ? 30 : 12;
const PREFIXES = ['', 'a', 'a\0', 'a/', '\xff', 'kit/', 'kit'];
const LETTERS = ['a', '/', '\0', '\x80', '\xff'];
const TYPES = ['application/octet-stream', 'text/plain', 'application/json'];

interface Stored {
  readonly value: string;
  readonly contentType: string | null;
  readonly isLeased: boolean;
}
type Store = ReadonlyMap<string, Stored>;

/** The rule of an undo: returns what becomes of a key that nobody writes meanwhile. */
function undone(key: string, past: Stored | undefined, now: Stored | undefined, overwrite: boolean) {
  if (key.startsWith('kit/') || past?.isLeased === true || now?.isLeased === true) return now;
  return overwrite ? past : (now ?? past);
}

const sorted = (store: Store) => [...store].sort(([a], [b]) => (a < b ? -1 : 1));

test(`undos leave the keys as the model does (seed ${TEST_SEED})`, { timeout: 120_000 }, async () => {
  const random = new Random(TEST_SEED);
  const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-undo-'));
  const folder = mkdtempSync(path.join(directory, 'work-'));
  const snapshot = path.join(directory, 'backup.kvorum');
  const node = await startNode({ dataDir: path.join(directory, 'n1'), http: { port: 0 } });
  const client = connect(node.url!, { timeout: 30_000 });
  onTestFinished(async () => {
    await client.close();
    await node.close();
    rmSync(directory, { recursive: true });
  });
  const { id: lease } = await node.leases.grant({ ttlMs: 600_000 });

  const read = async (): Promise<Store> => {
    const { entries, nextCursor } = await client.with(bytes).list({ limit: 1000 });
    expect(nextCursor).toBeNull();
    return new Map(
      entries.map(({ keyBytes, value, contentType, lease: owner }) => [
        bytesToKey(keyBytes),
        { value: Buffer.from(value).toString('hex'), contentType, isLeased: owner !== null },
      ]),
    );
  };
  const anyKey = (): string =>
    random.pick(PREFIXES) + Array.from({ length: random.between(1, 3) }, () => random.pick(LETTERS)).join('');
  const writeSome = async (count: number): Promise<void> => {
    const write = async (): Promise<unknown> => {
      const key = keyToBytes(anyKey());
      if (random.chance(0.2)) return await node.delete(key);
      const options = { contentType: random.pick(TYPES), ...(random.chance(0.1) && { lease }) };
      return await node.put(key, random.bytes(random.pick([0, 1, 20])), options);
    };
    await Promise.all(Array.from({ length: count }, write));
  };

  const totals = { restored: 0, replaced: 0, deleted: 0, kept: 0, skipped: 0, unchanged: 0, interrupted: 0 };
  for (let index = 0; index < CASES; index++) {
    await writeSome(random.pick([5, 300]));
    const [past, { revision }] = [await read(), node.head()];
    const usesSnapshot = index % 2 === 1;
    if (usesSnapshot) expect((await inProcess(['snapshot', 'save', snapshot, '--endpoints', node.url!])).code).toBe(0);
    const start = index % 5 === 0 ? '' : random.pick(PREFIXES);
    await node.deleteRange(start === '' ? { all: true } : { prefix: keyToBytes(start) });
    await writeSome(random.between(0, 40));

    const [now, overwrite] = [await read(), random.chance(0.5)];
    const range = { start, end: start !== '' && random.chance(0.2) ? `${start}a` : prefixEnd(start) };
    const expected = new Map(now);
    for (const key of new Set([...past.keys(), ...now.keys()])) {
      if (key < range.start || (range.end !== null && key >= range.end)) continue;
      const stored = undone(key, past.get(key), now.get(key), overwrite);
      if (stored === undefined) expected.delete(key);
      else expected.set(key, stored);
    }
    const request: UndoRequest = {
      client,
      clusterId: node.clusterId,
      range,
      // Little memory makes the sort merge many parts.
      past: usesSnapshot ? { snapshot, sortedBytes: random.pick([5000, 1e6]) } : { revision },
      overwrite,
      folder,
      progress: () => undefined,
      // Another caller writes between the plan and the writes. Its values stay in any case.
      confirm: async () => {
        for (const key of [...past.keys()].filter(() => random.chance(0.02))) {
          await node.put(keyToBytes(key), Buffer.from('ffffffff', 'hex'), { contentType: 'text/plain' });
          expected.set(key, { value: 'ffffffff', contentType: 'text/plain', isLeased: false });
        }
      },
    };
    if (index % 3 === 0) {
      const interruption = new Error('interrupted');
      const progress: UndoRequest['progress'] = (step) => {
        if (step === 'writing') throw interruption;
      };
      await runUndo({ ...request, progress, confirm: async () => undefined }).catch(async (error: unknown) => {
        expect(error).toBe(interruption);
        totals.interrupted++;
        await node.compact(node.head().revision);
      });
    }
    const counts = await runUndo(request);
    for (const [verdict, count] of Object.entries(counts)) totals[verdict as keyof typeof counts] += count;
    expect(sorted(await read()), `case ${index}`).toEqual(sorted(expected));
    expect(readdirSync(folder)).toEqual([]);
  }
  expect(Object.entries(totals).filter(([, count]) => count === 0)).toEqual([]);
});
