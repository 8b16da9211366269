import { peerIdFromPrivateKey } from '@libp2p/peer-id';
import { describe, expect, test } from 'vitest';
import { commit, openIdentity } from '../../../src/node/identity/identity.ts';
import { MAX_STARTS, stageRefusal } from '../../../src/node/identity/starts.ts';
import { realPlatform } from '../../../src/node/platform/real-platform.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import { isU64 } from '../../../src/transport/handshake/hello.ts';

const { createKey } = realPlatform;

describe('an identity', () => {
  test('is made at the first start, kept over power loss, and counts starts', async () => {
    let store = await openMemoryStore();
    const first = await openIdentity(store, createKey, 'a start');
    expect(first.bootEpoch).toBe(1);
    expect(first.peerId).toBe(peerIdFromPrivateKey(first.privateKey).toString());
    expect(isU64(first.id)).toBe(true);
    for (let epoch = 2; epoch < 5; epoch++) {
      store = await store.crash();
      const again = await openIdentity(store, createKey, 'a start');
      expect(again).toMatchObject({ id: first.id, peerId: first.peerId, bootEpoch: epoch });
    }
    const other = await openIdentity(await openMemoryStore(), createKey, 'a start');
    expect(other.id).not.toBe(first.id);
  });

  test('keeps the ids of its last starts, and the id of a start that was refused for the next one', async () => {
    let store = await openMemoryStore();
    const start = async (id: string) => {
      store = await store.crash();
      return (await openIdentity(store, createKey, id)).starts;
    };
    expect(await start('a')).toEqual([[1, 'a']]);
    expect(await start('b')).toEqual([
      [1, 'a'],
      [2, 'b'],
    ]);
    stageRefusal(store);
    await commit(store);
    expect(await start('c')).toHaveLength(2);
    expect((await start('d')).at(-1)).toEqual([4, 'd']);
    for (let i = 0; i < MAX_STARTS; i++) await start(String(i));
    expect(await start('e')).toHaveLength(MAX_STARTS);
  });

  test('is not there before it is on disk', async () => {
    const store = await openMemoryStore();
    store.disk.failNextWrite(new Error('ENOSPC'));
    await expect(openIdentity(store, createKey, 'a start')).rejects.toMatchObject({ code: 'ERR_STORE_POISONED' });
  });

  test('is not replaced if the stored one is damaged', async () => {
    for (const [name, value] of [
      ['identity/privateKey', new Uint8Array([1, 2, 3])],
      ['identity/privateKey', 'a key'],
      ['identity/bootEpoch', 'three'],
      ['identity/bootEpoch', -1],
    ] as const) {
      const store = await openMemoryStore();
      await openIdentity(store, createKey, 'a start');
      store.node.set(name, value);
      await expect(openIdentity(store, createKey, 'a start')).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
    }
  });
});
