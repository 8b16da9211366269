import { describe, expect, test } from 'vitest';
import { PeerHistory } from '../../../src/node/peers/peer-history.ts';
import { commit } from '../../../src/node/identity/identity.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';

describe('the stored history of peers', () => {
  test('only grows, survives a restart, and is written at most once a second', async () => {
    const store = await openMemoryStore();
    const history = new PeerHistory(store.node);
    expect(history.get('7')).toBeUndefined();
    expect(history.stage(0)).toBe(false);
    history.noteEpoch('7', 3);
    history.noteIndex('7', 100);
    history.noteIndex('7', 50);
    history.noteEpoch('7', 2);
    history.noteIndex('8', 5);
    expect(history.get('7')).toEqual({ bootEpoch: 3, indexes: { 1: 100 } });
    expect(history.stage(10)).toBe(true);
    history.noteIndex('7', 101);
    expect(history.stage(900)).toBe(false);
    expect(history.stage(1010)).toBe(true);
    expect(history.stage(5000)).toBe(false);
    history.forget('8');
    expect(history.stage(6000)).toBe(true);
    await commit(store);
    const again = new PeerHistory((await store.crash()).node);
    expect(again.get('7')).toEqual({ bootEpoch: 3, indexes: { 1: 101 } });
    expect(again.get('8')).toBeUndefined();
  });

  test('a new start of a member is written at once', async () => {
    const store = await openMemoryStore();
    const history = new PeerHistory(store.node);
    history.noteEpoch('7', 1);
    expect(history.stage(0)).toBe(true);
    history.noteStart('7', [2, 'second']);
    expect(history.stage(1)).toBe(true);
    history.noteStart('7', [2, 'second']);
    expect(history.stage(5000)).toBe(false);
    await commit(store);
    const again = new PeerHistory((await store.crash()).node);
    expect(again.get('7')).toEqual({ bootEpoch: 1, start: [2, 'second'], indexes: {} });
  });

  test('a start that was admitted and turns out to be one on a copy is no longer that of the member', async () => {
    const store = await openMemoryStore();
    const history = new PeerHistory(store.node);
    history.noteEpoch('7', 3);
    history.noteStart('7', [3, 'on the copy']);
    history.noteCopy('7', 'on the copy');
    history.noteCopy('7', 'on the copy');
    expect(history.get('7')).toEqual({ bootEpoch: 0, copies: ['on the copy'], indexes: {} });
    history.stage(0);
    await commit(store);
    expect([...new PeerHistory((await store.crash()).node).copies()]).toEqual([['7', 'on the copy']]);
  });

  test('is empty when the record is not one', async () => {
    const store = await openMemoryStore();
    store.node.set('peers', { 7: { bootEpoch: 'x' }, 8: null, 9: { bootEpoch: 4, indexes: { 1: 'y' } } });
    const history = new PeerHistory(store.node);
    expect(history.get('7')).toBeUndefined();
    expect(history.get('9')).toEqual({ bootEpoch: 4, indexes: {} });
  });
});
