/** Tests `kvorum kit` against one real node. Each test has services and topics of its own. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { z } from 'zod';

import type { Client } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { service } from '../../src/kit/index.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

const directory = suiteDirectory();
let node: EmbeddedNode;
let client: Client;

beforeAll(async () => {
  node = await startNode({ dataDir: join(directory, 'node'), http: { port: 0 } });
  client = node.client();
});
afterAll(() => node.close());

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
    ['settings nosuch'],
    ['set nosuch vat 1'],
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

test('settings are listed, checked and stored, until a reset deletes the stopped service', async () => {
  const shop = service('shop', { cluster: client });
  shop.setting('rules', z.object({ vat: z.number() }), { vat: 19 });
  shop.flow('checkout', () => Promise.resolve());
  await shop.start();
  const row = async (): Promise<string | undefined> => (await kit('settings', 'shop')).stdout.split('\n')[1];
  try {
    expect(await row()).toBe('rules  (default)  {"vat":19}  shop');
    expect(await kit('set', 'shop', 'rules', '{"vat":"x"}')).toMatchObject({ code: 2, stdout: '' });
    expect(await kit('set', 'shop', 'rule', '{}')).toMatchObject({ code: 3, stdout: '' });
    expect((await kit('set', 'shop', 'rules', '{vat:21}')).stderr).toContain('If the shell has removed the quotes');
    // As PowerShell saves a file.
    const file = join(directory, 'rules.json');
    writeFileSync(file, Buffer.from('\uFEFF{\r\n  "vat": 21, // since July\r\n}\r\n', 'utf16le'));
    expect(await kit('set', 'shop', 'rules', '--file', file)).toMatchObject({ code: 0, stderr: '' });
    expect(await row()).toBe('rules  {"vat":21}  {"vat":19}  shop');
    expect(await kit('runs', 'shop', '--flow', 'chekout')).toMatchObject({
      code: 3,
      stderr: expect.stringContaining('there is no flow "chekout"; known: "checkout"'),
    });
    expect((await kit('reset', 'shop', '--yes')).code).toBe(4);
  } finally {
    await shop.close();
  }
  await inProcess(['kit', 'set', 'shop', 'rules'], { KVORUM_ENDPOINTS: node.url! }, [], '\uFEFF{"vat":7}\r\n');
  expect(await kit('reset', 'shop')).toMatchObject({ code: 2, stderr: expect.stringContaining('confirm with --yes') });
  expect(await row()).toBe('rules  {"vat":7}  {"vat":19}  shop');
  expect(await kit('reset', 'shop', '--yes')).toMatchObject({ code: 0, stdout: expect.stringContaining('kit_done') });
  expect([(await kit('settings', 'shop')).code, (await kit('reset', 'shop', '--yes')).code]).toEqual([3, 3]);
});
