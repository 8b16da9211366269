/** Holds the memory that a write leaves in the old generation, whose collection is costly. */
import { expect, test } from 'vitest';

import { encodeCommand } from '../../src/machine/command.ts';
import { Machine } from '../../src/machine/machine.ts';
import type { CommandResult, Once, Operation } from '../../src/machine/types.ts';
import { MERGE_BELOW_BYTES } from '../../src/node/replica/state-flusher.ts';
import { openMemoryStore } from '../../src/storage/memory/memory-store.ts';
import { oldBytesOf } from '../support/heap.ts';

const BATCH = 32;
const BATCHES = 8;

/** Returns the old bytes of a numbered write whose state is not flushed. */
async function bytesOf(operationOf: (sequence: number, lease: string) => Operation): Promise<number> {
  const store = await openMemoryStore();
  const { state } = store;
  const machine = new Machine(state);
  machine.restored();
  const apply = (operation: Operation, once: Once | null = null): CommandResult => {
    const data = encodeCommand({ version: 1, group: 1, time: 1, principal: null, authRevision: 0, once, operation });
    const result = machine.apply({ index: machine.appliedIndex + 1, term: 1, kind: 'command', data });
    if (result?.ok !== true) throw new Error(`${operation.type} was refused: ${JSON.stringify(result)}`);
    return result;
  };
  apply({ type: 'upgrade', level: 2 });
  const { id: session } = apply({ type: 'leaseGrant', ttlMs: 60_000, owner: null }) as { id: string };
  let sequence = 0;
  const bytes = oldBytesOf(60, () => {
    for (let batch = 0; batch < BATCHES; batch++) {
      const lowestUnanswered = sequence + 1;
      for (let i = 0; i < BATCH; i++) apply(operationOf(++sequence, session), { session, sequence, lowestUnanswered });
      machine.writeMeta();
      machine.takeEffects();
      state.seal({ index: machine.appliedIndex, term: 1 }, MERGE_BELOW_BYTES);
    }
  });
  await store.close();
  return bytes / (BATCH * BATCHES);
}

test('a put leaves little more than its version in the old generation', async () => {
  const value = new Uint8Array(256);
  const put = { type: 'put', value, contentType: null, lease: null, prev: false, condition: null } as const;
  expect(await bytesOf((sequence) => ({ ...put, key: `k${sequence}` }))).toBeLessThan(350);
});

test('a lock that is released leaves next to nothing in the old generation', async () => {
  const lock = { kind: 'lock', mode: 'write', limit: 1, delayMs: 0, owner: null, value: null, wait: false } as const;
  const bytes = await bytesOf((sequence, lease) =>
    sequence % 2 === 1
      ? { type: 'lockAcquire', name: 'a', lease, ...lock }
      : { type: 'lockRelease', name: 'a', kind: 'lock', holder: { lease } },
  );
  expect(bytes).toBeLessThan(120);
});
