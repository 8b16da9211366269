/** Tests the client and the commands through a real nginx with its defaults, below a path. */
import { join } from 'node:path';

import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { connect, type Client } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { inProcess } from '../support/in-process-cli.ts';
import { seededRandom } from '../support/random.ts';
import { until } from '../../src/lab/until.ts';
import { needs } from '../support/needs.ts';
import { NGINX, Nginx } from '../support/processes/nginx.ts';
import { TEST_SEED } from '../support/seed.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { goThroughOutage } from './through-outage.ts';

describe('behind nginx', { ...needs('posix', NGINX), timeout: 120_000 }, () => {
  const directory = suiteDirectory();
  let node: EmbeddedNode;
  let nginx: Nginx;
  let direct: Client;

  beforeAll(async () => {
    node = await startNode({ dataDir: join(directory, 'node'), http: { port: 0 } });
    direct = node.client();
    nginx = await Nginx.start(directory, node.url!);
  });

  afterAll(async () => {
    await nginx.stop();
    await node.close();
  });

  test('watches, waits, locks, pickers and shards go on while it restarts without its route', () =>
    goThroughOutage(nginx.url, direct, 'shop/', async (client) => {
      for (const [rule, text] of [
        ['return 404', 'answered 404'],
        ['return 302 http://127.0.0.1:1/login?state=1', 'answered 302 with a redirect to http://127.0.0.1:1/login,'],
        ['return 200 "Welcome"', 'answered 200'],
        ['proxy_pass http://127.0.0.1:1/', 'answered 502'],
      ] as const) {
        await nginx.restart(rule);
        const failure = (): Promise<string> => client.get('a', { timeout: '250ms' }).then(() => '', String);
        await until(async () => (await failure()).includes(text), { what: `a read says "${text}"` });
      }
      await nginx.restart();
    }));

  test(`every name arrives as it is (seed ${TEST_SEED})`, async () => {
    const random = seededRandom(TEST_SEED);
    const pieces = ['/', '/', '/', '..', '.', 'a', 'add', '~', '~0', '~1', '%2F', '%', '?', '#', ' ', '+', 'ö', '\\'];
    const piece = (): string => pieces[Math.floor(random() * pieces.length)]!;
    const generated = Array.from({ length: 60 }, () => Array.from({ length: 3 + random() * 4 }, piece).join(''));
    const names = new Set(['orders/42', 'https://a/b', '/a', 'a/', 'a/../b', '/'.repeat(512), ...generated]);
    await using client = connect(nginx.url);
    for (const name of names) {
      expect([name, await client.counter(name).add(1), await direct.counter(name).get()]).toEqual([name, 1, 1]);
      await client.put(name, name);
      expect((await direct.get(name))?.value).toBe(name);
    }
  });

  test('a command finds a name with slashes', async () => {
    await using lock = await direct.lock('jobs//nightly/');
    const { stdout } = await inProcess(['lock', '--inspect', 'jobs//nightly/', '-o', 'json', '--endpoints', nginx.url]);
    expect(JSON.parse(stdout)).toMatchObject({ holders: [{ token: lock.token }] });
  });

  test('a request with %2F is told what to do', async () => {
    const answer = await fetch(`${nginx.url}/v1/locks/orders%2F42`);
    expect([answer.status, await answer.text()]).toEqual([404, expect.stringContaining('nameEncoding=tilde')]);
  });

  test('a caller that gives up leaves the queue', async () => {
    await using _ = await direct.lock('busy');
    const giveUp = new AbortController();
    const headers = { 'content-type': 'application/json' };
    const init = { method: 'POST', headers, body: '{"wait":"60s"}', signal: giveUp.signal };
    const waited = fetch(`${nginx.url}/v1/locks/busy/acquire`, init).catch((error: Error) => error.name);
    await until(async () => (await direct.locks.get('busy')).queue.length === 1, { what: 'the caller waits' });
    giveUp.abort();
    expect(await waited).toBe('AbortError');
    await until(async () => (await direct.locks.get('busy')).queue.length === 0, {
      what: 'it has left',
      timeoutMs: 30_000,
    });
  });
});
