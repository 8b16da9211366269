/** Damage that an entry takes in memory, between the check of its record and its write. */
import { promisify } from 'node:util';
import { expect, test } from 'vitest';

import type { Entry } from '../../src/raft/types.ts';
import { openMemoryStore } from '../../src/storage/memory/memory-store.ts';
import { encodeRun } from '../../src/storage/record.ts';

test.each([100, 20_000])('a start reports a damaged last entry of %i bytes, and does not drop it', async (size) => {
  const store = await openMemoryStore({ hasLogFiles: true });
  for (const index of [1, 2]) {
    const entry: Entry = { index, term: 1, kind: 'command', data: Buffer.alloc(size, 'value') };
    encodeRun([entry]);
    if (index === 2) entry.data[50]! ^= 1;
    store.log.append([entry]);
    await promisify(store.commit.bind(store))(true);
  }
  const lastIndex = store.crash().then(({ log }) => log.lastIndex());
  await expect(lastIndex).rejects.toThrow('entry 2 is damaged');
});
