import { describe, expect, test } from 'vitest';
import { decodeCommand } from '../../../src/machine/command.ts';
import { FEATURE_LEVEL } from '../../../src/machine/feature-level.ts';
import { stageFirstEntries } from '../../../src/node/replica/first-entry.ts';
import type { Entry } from '../../../src/raft/types.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';

const members = [
  { id: '1', name: 'a', peerId: 'peer-a', address: 'a:1' },
  { id: '2', name: 'b', peerId: 'peer-b', address: 'b:1' },
];

async function firstEntries(featureLevel?: number): Promise<{ entries: readonly Entry[]; commit: number }> {
  const store = await openMemoryStore();
  stageFirstEntries(store, { clusterId: '99', members, ...(featureLevel !== undefined && { featureLevel }) });
  await new Promise<void>((resolve, reject) => {
    store.commit(true, (error) => (error === null ? resolve() : reject(error)));
  });
  const { log } = store;
  const entries = Array.from({ length: log.lastIndex() }, (_, i) => log.entries(i + 1, i + 2, Infinity)[0]!);
  const { commit } = log.hardState;
  await store.close();
  return { entries, commit };
}

function hex({ index, term, kind, data }: Entry): string {
  return `${index} ${term} ${kind} ${Buffer.from(data).toString('hex')}`;
}

describe('the first log entries', () => {
  test('of a cluster at the level of the first release are its member map alone', async () => {
    const { entries, commit } = await firstEntries();
    expect(entries.map(({ kind }) => kind)).toEqual(['config']);
    expect(commit).toBe(1);
    expect((await firstEntries(2)).entries.map(hex)).toEqual(entries.map(hex));
  });

  test('raise the feature level one by one, each with the bytes that all versions write, and uncommitted', async () => {
    const [first] = (await firstEntries()).entries;
    const { entries, commit } = await firstEntries(3);
    expect(entries.map(hex)).toEqual([hex(first!), '2 1 command 01001400000001000000000000000095c000c0009103']);
    expect(decodeCommand(entries[1]!.data).operation).toEqual({ type: 'upgrade', level: 3 });
    expect(commit).toBe(1);
  });

  test('go no further than this version knows', async () => {
    const { entries } = await firstEntries(FEATURE_LEVEL + 5);
    expect(entries).toHaveLength(1 + FEATURE_LEVEL - 2);
  });
});
