import { describe, expect, it, vi } from 'vitest';
import { commit } from '../../../src/node/identity/identity.ts';
import type { SnapshotMeta } from '../../../src/raft/types.ts';
import { openMemoryStore, type MemoryStore } from '../../../src/storage/memory/memory-store.ts';
import { readErrorOf } from '../../../src/storage/shortage.ts';
import type { StateStore } from '../../../src/storage/types.ts';
import { encodeRecord, recordKey } from '../../../src/machine/record-table.ts';
import { TABLES } from '../../../src/machine/tables.ts';
import { unpack } from '../../../src/base/msgpack.ts';
import { Snapshots } from '../../../src/node/replica/snapshots.ts';

const configuration = { voters: ['1', '2'], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
const times = { stalledAfterMs: 1000, keepMs: 5000 };

interface End {
  readonly snapshots: Snapshots;
  readonly store: MemoryStore;
  readonly sent: Uint8Array[];
  readonly received: SnapshotMeta[];
  /** Transfers whose end was reported to the core. */
  readonly ended: { readonly index: number; readonly ok: boolean }[];
}

function rethrow(error: unknown): never {
  throw error;
}

function end(store: MemoryStore, self: string, bootEpoch: number, now = (): number => 0, step = turn): End {
  const sent: Uint8Array[] = [];
  const received: SnapshotMeta[] = [];
  const ended: { index: number; ok: boolean }[] = [];
  const snapshots = new Snapshots(
    {
      self,
      bootEpoch,
      state: store.state,
      now,
      turn: step,
      send: (_to, parts) => sent.push(Buffer.concat(parts)) > 0,
      describe: (index) => ({ index, term: 1, configuration }),
      sent: (_to, index, ok) => void ended.push({ index, ok }),
      undecided: () => false,
      needsRepair: () => false,
      received: ({ meta }) => void received.push(meta),
      damaged: rethrow,
      repairFailed: rethrow,
      failed: rethrow,
    },
    times,
  );
  return { snapshots, store, sent, received, ended };
}

async function turn(): Promise<void> {
  await new Promise((resolve) => setImmediate(resolve));
}

/** Stores a record with a right checksum, since a sender verifies what it reads. */
function putRecord(state: StateStore, name: string, value: unknown): void {
  const key = recordKey(TABLES.counters, name);
  state.put(key, encodeRecord(key, value).bytes);
}

/** Returns a store whose state is one record, applied at `index`. */
async function filled(index: number, value: string): Promise<MemoryStore> {
  const store = await openMemoryStore();
  const { state } = store;
  putRecord(state, 'key', value);
  state.seal({ index, term: 1 });
  state.stageFlush(1000);
  await commit(store);
  return store;
}

/** Returns a store whose snapshot has 40 chunks of one record. */
async function large(): Promise<MemoryStore> {
  const store = await openMemoryStore();
  const { state } = store;
  for (let i = 0; i < 40; i++) putRecord(state, `key ${i}`, Buffer.alloc(200_000));
  state.seal({ index: 5, term: 1 });
  state.stageFlush(Infinity);
  await commit(store);
  return store;
}

/** Carries frames both ways until none is left. Returns the most chunks that were in flight. */
async function exchange(sender: End, receiver: End, carry: (frame: Uint8Array) => Uint8Array | null): Promise<number> {
  const deliver = async (frames: Uint8Array[], from: string, to: End): Promise<void> => {
    for (const frame of frames.splice(0).map(carry)) if (frame !== null) to.snapshots.frame(from, frame);
    for (let i = 0; i < 30; i++) await turn();
  };
  let most = 0;
  while (sender.sent.length > 0) {
    most = Math.max(most, sender.sent.length);
    await deliver(sender.sent, '1', receiver);
    await deliver(receiver.sent, '2', sender);
  }
  return most;
}

it('several transfers read one chunk for each step that the event loop grants', async () => {
  const steps: (() => void)[] = [];
  const sender = end(await large(), '1', 1, undefined, () => new Promise((resolve) => void steps.push(resolve)));
  const receivers = ['2', '3', '4'];
  for (const id of receivers) sender.snapshots.start(id, 1, 1);
  for (const [at, begin] of sender.sent.splice(0).entries()) {
    const receiver = end(await openMemoryStore(), receivers[at]!, 1);
    receiver.snapshots.frame('1', begin);
    await vi.waitUntil(() => receiver.sent.length > 0);
    sender.snapshots.frame(receivers[at]!, receiver.sent[0]!);
  }
  for (let granted = 0; granted <= receivers.length; granted++) {
    for (let i = 0; i < 30; i++) await turn();
    expect(sender.sent).toHaveLength(granted);
    steps.shift()!();
  }
});

it('learners get their snapshots two at a time and in order, unless they stop asking', async () => {
  let nowMs = 0;
  const { snapshots } = end(await filled(5, 'value'), '1', 1, () => nowMs);
  const ask = (id: string): boolean => {
    const isAdmitted = snapshots.admits(id);
    if (isAdmitted) snapshots.start(id, 1, 1);
    return isAdmitted;
  };
  expect(['a', 'b', 'c', 'd'].filter(ask)).toEqual(['a', 'b']);
  snapshots.peerGone('a');
  expect(['a', 'd', 'c'].filter(ask)).toEqual(['c']);
  snapshots.peerGone('b');
  expect(ask('a')).toBe(false);
  nowMs += times.stalledAfterMs + 1;
  expect(ask('a')).toBe(true);
});

describe('several chunks in flight', () => {
  const [CHUNK, ACK] = [3, 4];
  const fieldsOf = (frame: Uint8Array): unknown[] => unpack(frame, 1) as unknown[];

  async function begun(): Promise<[End, End]> {
    const sender = end(await large(), '1', 1);
    sender.snapshots.start('2', 1, 1);
    return [sender, end(await openMemoryStore(), '2', 1)];
  }

  it('are at most 4 MiB, and an acknowledgement stands for the lost ones before it', async () => {
    const [sender, receiver] = await begun();
    const isLost = (frame: Uint8Array): boolean =>
      frame[0] === ACK && [2, 3, 38].includes(fieldsOf(frame)[3] as number);
    expect(await exchange(sender, receiver, (frame) => (isLost(frame) ? null : frame))).toBe(20);
    expect([receiver.received.length, sender.ended]).toEqual([1, [{ index: 5, ok: true }]]);
  });

  it('are not written after a lost one, where the next transfer continues', async () => {
    const [sender, receiver] = await begun();
    await exchange(sender, receiver, (frame) => (frame[0] === CHUNK && fieldsOf(frame)[3] === 30 ? null : frame));
    expect([receiver.received, sender.ended]).toEqual([[], []]);
    sender.snapshots.peerGone('2');
    sender.snapshots.start('2', 1, 1);
    let chunks = 0;
    await exchange(sender, receiver, (frame) => {
      if (frame[0] === CHUNK) chunks++;
      return frame;
    });
    expect([chunks, receiver.received.length]).toEqual([10, 1]);
  });
});

describe('Snapshots', () => {
  it('does not take an answer to the process before for one to its own transfer of the same number', async () => {
    const receiver = end(await openMemoryStore(), '2', 1);
    const before = end(await filled(5, 'five'), '1', 1);
    const after = end(await filled(9, 'nine'), '1', 2);
    before.snapshots.start('2', 1, 1);
    after.snapshots.start('2', 2, 1);
    // The disk of the receiver hangs. The sender restarts and begins again, but those frames are
    // lost.
    receiver.store.disk.hold();
    receiver.snapshots.frame('1', before.sent.shift() as Uint8Array);
    receiver.snapshots.frame('1', after.sent.shift() as Uint8Array);
    await turn();
    receiver.store.disk.release();
    await turn();
    // The answer reaches the new process, whose records would be a different state under the old
    // description.
    for (const frame of receiver.sent.splice(0)) after.snapshots.frame('2', frame);
    await turn();
    for (const frame of after.sent.splice(0)) receiver.snapshots.frame('1', frame);
    await turn();
    expect(receiver.received).toEqual([]);
    // The same answer is valid in its own process.
    after.snapshots.close();
    const again = end(after.store, '1', 3);
    again.snapshots.start('2', 2, 1);
    for (let i = 0; i < 4; i++) {
      for (const frame of again.sent.splice(0)) receiver.snapshots.frame('1', frame);
      await turn();
      for (const frame of receiver.sent.splice(0)) again.snapshots.frame('2', frame);
      await turn();
    }
    expect(receiver.received).toMatchObject([{ index: 9 }]);
  });

  it('begins anew, with another snapshot, after a shortage of descriptors at either end', async () => {
    const shortage = readErrorOf('a table', { code: 'EMFILE' });
    const receiver = end(await openMemoryStore(), '2', 1);
    const sender = end(await filled(5, 'five'), '1', 1);
    const transfer = async (): Promise<void> => {
      sender.snapshots.start('2', 1, 1);
      for (let i = 0; i < 4; i++) {
        for (const frame of sender.sent.splice(0)) receiver.snapshots.frame('1', frame);
        await turn();
        for (const frame of receiver.sent.splice(0)) sender.snapshots.frame('2', frame);
        await turn();
      }
    };
    const failing = {
      position: { index: 5, term: 1 },
      read: () => Promise.reject(shortage),
      close: vi.fn<() => void>(),
    };
    vi.spyOn(sender.store.state, 'openSnapshot').mockReturnValueOnce(failing);
    await transfer();
    expect(sender.ended).toEqual([{ index: 5, ok: false }]);
    expect(failing.close).toHaveBeenCalled();

    vi.spyOn(receiver.store.state, 'receiveSnapshot').mockRejectedValueOnce(shortage);
    await transfer();
    sender.snapshots.peerGone('2');
    expect(receiver.received).toEqual([]);

    await transfer();
    expect(receiver.received).toMatchObject([{ index: 5 }]);
  });

  it('drops a partial snapshot whose sender is silent', async () => {
    let now = 0;
    const receiver = end(await openMemoryStore(), '2', 1, () => now);
    const sender = end(await filled(5, 'five'), '1', 1);
    sender.snapshots.start('2', 1, 1);
    receiver.snapshots.frame('1', sender.sent.shift() as Uint8Array);
    await turn();
    expect(receiver.snapshots.active).toBe(1);
    now = times.keepMs;
    receiver.snapshots.tick();
    expect(receiver.snapshots.active).toBe(1);
    now++;
    receiver.snapshots.tick();
    expect(receiver.snapshots.active).toBe(0);
    // Late chunks have no effect, and the same snapshot can begin again.
    for (const frame of receiver.sent.splice(0)) sender.snapshots.frame('2', frame);
    await turn();
    for (const frame of sender.sent.splice(0)) receiver.snapshots.frame('1', frame);
    await turn();
    expect(receiver.received).toEqual([]);
  });

  it('does not take a chunk of the transfer before for one of the transfer under way', async () => {
    const receiver = end(await openMemoryStore(), '2', 1);
    const before = end(await filled(5, 'five'), '1', 1);
    const after = end(await filled(9, 'nine'), '1', 2);
    before.snapshots.start('2', 1, 1);
    receiver.snapshots.frame('1', before.sent.shift() as Uint8Array);
    await turn();
    for (const frame of receiver.sent.splice(0)) before.snapshots.frame('2', frame);
    await turn();
    const late = before.sent.shift() as Uint8Array;
    // The sender restarts and begins again. Then a chunk of the previous process arrives.
    after.snapshots.start('2', 2, 1);
    receiver.snapshots.frame('1', after.sent.shift() as Uint8Array);
    await turn();
    expect(receiver.sent).toHaveLength(1);
    receiver.snapshots.frame('1', late);
    await turn();
    expect(receiver.sent).toHaveLength(1);
    expect(receiver.received).toEqual([]);
  });

  it('does not take a repeated answer for that to the next chunk', async () => {
    const store = await openMemoryStore();
    const { state } = store;
    for (let i = 0; i < 9; i++) putRecord(state, `key ${i}`, Buffer.alloc(50_000));
    state.seal({ index: 5, term: 1 });
    state.stageFlush(Infinity);
    await commit(store);
    const sender = end(store, '1', 1);
    const receiver = end(await openMemoryStore(), '2', 1);
    sender.snapshots.start('2', 1, 1);
    for (let i = 0; i < 2; i++) {
      for (const frame of sender.sent.splice(0)) receiver.snapshots.frame('1', frame);
      await turn();
      for (const frame of i === 0 ? receiver.sent.splice(0) : []) sender.snapshots.frame('2', frame);
      await turn();
    }
    const [answer] = receiver.sent.splice(0);
    for (let i = 0; i < 2; i++) {
      sender.snapshots.frame('2', answer as Uint8Array);
      await turn();
    }
    // The second and last chunk is under way, and only its own answer ends the transfer.
    expect([sender.sent.length, sender.snapshots.active, sender.ended]).toEqual([1, 1, []]);
    receiver.snapshots.frame('1', sender.sent.shift() as Uint8Array);
    await turn();
    sender.snapshots.frame('2', receiver.sent.shift() as Uint8Array);
    expect([sender.snapshots.active, sender.ended]).toEqual([0, [{ index: 5, ok: true }]]);
  });

  it('gives up a transfer without an answer, and continues the same snapshot on request', async () => {
    let now = 0;
    const sender = end(await filled(5, 'five'), '1', 1, () => now);
    sender.snapshots.start('2', 1, 1);
    now = times.stalledAfterMs;
    sender.snapshots.tick();
    expect(sender.ended).toEqual([]);
    now++;
    sender.snapshots.tick();
    expect([sender.snapshots.active, sender.ended]).toEqual([0, [{ index: 5, ok: false }]]);
    expect(sender.snapshots.oldestIndex).toBe(5);
    sender.snapshots.start('2', 1, 1);
    expect([sender.snapshots.active, sender.sent.length]).toEqual([1, 2]);
  });
});
