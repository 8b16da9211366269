import { describe, expect, test } from 'vitest';
import { PeerHistory } from '../../src/node/peers/peer-history.ts';
import { commit } from '../../src/node/platform/identity.ts';
import { openMemoryStore } from '../../src/storage/memory/memory-store.ts';

describe('the stored history of peers', () => {
  test('only grows, survives a restart, and is written at most once a second', async () => {
    const store = await openMemoryStore();
    const memory = new PeerHistory(store.node);
    expect(memory.get('7')).toBeUndefined();
    expect(memory.stage(0)).toBe(false);
    memory.noteEpoch('7', 3);
    memory.noteIndex('7', 1, 100);
    memory.noteIndex('7', 1, 50);
    memory.noteEpoch('7', 2);
    memory.noteIndex('8', 2, 5);
    expect(memory.get('7')).toEqual({ bootEpoch: 3, indexes: { 1: 100 } });
    expect(memory.stage(10)).toBe(true);
    memory.noteIndex('7', 1, 101);
    expect(memory.stage(900)).toBe(false);
    expect(memory.stage(1010)).toBe(true);
    expect(memory.stage(5000)).toBe(false);
    memory.forget('8');
    expect(memory.stage(6000)).toBe(true);
    await commit(store);
    const again = new PeerHistory((await store.crash()).node);
    expect(again.get('7')).toEqual({ bootEpoch: 3, indexes: { 1: 101 } });
    expect(again.get('8')).toBeUndefined();
  });

  test('a new start of a member is written at once', async () => {
    const store = await openMemoryStore();
    const memory = new PeerHistory(store.node);
    memory.noteEpoch('7', 1);
    expect(memory.stage(0)).toBe(true);
    memory.noteStart('7', [2, 'second']);
    expect(memory.stage(1)).toBe(true);
    memory.noteStart('7', [2, 'second']);
    expect(memory.stage(5000)).toBe(false);
    await commit(store);
    const again = new PeerHistory((await store.crash()).node);
    expect(again.get('7')).toEqual({ bootEpoch: 1, start: [2, 'second'], indexes: {} });
  });

  test('a start that was admitted and turns out to be one on a copy is no longer that of the member', async () => {
    const store = await openMemoryStore();
    const memory = new PeerHistory(store.node);
    memory.noteEpoch('7', 3);
    memory.noteStart('7', [3, 'on the copy']);
    memory.noteCopy('7', 'on the copy');
    memory.noteCopy('7', 'on the copy');
    expect(memory.get('7')).toEqual({ bootEpoch: 0, copies: ['on the copy'], indexes: {} });
    memory.stage(0);
    await commit(store);
    expect([...new PeerHistory((await store.crash()).node).copies()]).toEqual([['7', 'on the copy']]);
  });

  test('is empty when the record is not one', async () => {
    const store = await openMemoryStore();
    store.node.set('peers', { 7: { bootEpoch: 'x' }, 8: null, 9: { bootEpoch: 4, indexes: { 1: 'y', 2: 6 } } });
    const memory = new PeerHistory(store.node);
    expect(memory.get('7')).toBeUndefined();
    expect(memory.get('9')).toEqual({ bootEpoch: 4, indexes: { 2: 6 } });
  });
});
