/** Tests `kvorum kit` against one real node. Each test has services and topics of its own. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import type { Client } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { inProcess, type Ended } from './in-process.ts';

let directory: string;
let node: EmbeddedNode;
let client: Client;

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'kvorum-kit-'));
  node = await startNode({ dataDir: join(directory, 'node'), http: { port: 0 } });
  client = node.client();
});
afterAll(async () => {
  await node.close();
  rmSync(directory, { recursive: true });
});

const kit = (...args: string[]): Promise<Ended> => inProcess(['kit', ...args], { KVORUM_ENDPOINTS: node.url! });

describe('names', () => {
  beforeAll(async () => {
    // A stopped service may have left only keys, only its shard space, or only a position.
    await client.put('kit/s/a%2Fb/o', '1');
    await client.shards('idle').create();
    await client.put('kit/t/news/c/reader/0', '{"position":0,"starts":0}');
    await client.put('kit/s/%/edited', '');
  });

  test.each([
    ['runs nosuch'],
    ['export nosuch'],
    ['parked nosuch'],
    ['continue nosuch checkout 1 --skip x'],
    ['replay nosuch news 1'],
    ['replay nosuch news --dead'],
    ['drop nosuch news --event paid'],
    ['unsubscribe news nosuch'],
  ])('kit %s fails, and names the known services', async (line) => {
    const { code, stderr } = await kit(...line.split(' '));
    expect([code, stderr]).toEqual([
      3,
      'kvorum: ERR_NOT_FOUND: there is no service "nosuch"; known: "a/b", "idle", "reader"\n',
    ]);
  });

  test.each([['subscribers nosuch'], ['transfer nosuch idle'], ['drop reader nosuch 1'], ['unsubscribe nosuch idle']])(
    'kit %s fails, and names the known topics',
    async (line) => {
      const { code, stderr } = await kit(...line.split(' '));
      expect([code, stderr]).toEqual([3, 'kvorum: ERR_NOT_FOUND: there is no topic "nosuch"; known: "news"\n']);
    },
  );

  test.each(['a/b', 'idle', 'reader'])('the stopped service %s is known', async (name) => {
    expect(await kit('runs', name)).toMatchObject({ code: 0, stderr: '' });
  });

  test('the beginning of a name is not known, and export prints nothing for it', async () => {
    expect(await kit('export', 'a')).toMatchObject({ code: 3, stdout: '' });
  });
});
