/** Runs the code of docs/coordinate/python.md against a real node. */
import { once } from 'node:events';
import { mkdtempSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { ClientProcess, PYTHON, whyMissing } from '../etcd/clients/client-process.ts';
import { needs } from '../support/needs.ts';
import { freePorts } from '../support/processes/ports.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { readPage } from './pages.ts';

const TOKEN = 'an-example-http-token';
/** Shorter than on the page, so that a lock outlives its TTL within seconds. */
const TTL_SECONDS = 3;
const [LOCK = '', ELECTION = '', MODULE = ''] = Array.from(
  readPage('docs/coordinate/python.md').matchAll(/^```python\n(.*?)^```$/gmsu),
  ([, code]) => code!,
);

/** The functions of the reader. They print their token, and work until the file `done` exists. */
const READER = `
import os, time
os.chdir(os.path.dirname(__file__))
def reports():
    while not os.path.exists("done"): yield None
def send(report=None, fence=None):
    print(fence, flush=True)
    time.sleep(0.05)
relay_one_batch = send
`;

describe(
  'docs/coordinate/python.md',
  { ...needs({ name: 'python', obstacle: whyMissing('Python', PYTHON, '-V') }), timeout: 60_000 },
  () => {
    const directory = suiteDirectory();
    let node: EmbeddedNode;
    const start = (name: string): Promise<EmbeddedNode> =>
      startNode({ dataDir: path.join(directory, name), http: { port: 0, token: TOKEN } });

    /** The first endpoint is a node that is down. */
    async function runExample(code: string, url = node.url): Promise<{ python: ClientProcess; finish: () => void }> {
      const folder = mkdtempSync(path.join(directory, 'example-'));
      const write = (name: string, text: string): string => (
        writeFileSync(path.join(folder, name), text),
        path.join(folder, name)
      );
      write('kvorum.py', MODULE);
      const variables = [
        `KVORUM_ENDPOINTS=http://127.0.0.1:${(await freePorts(1))[0]},${url}`,
        `KVORUM_HTTP_TOKEN_FILE=${write('token', `${TOKEN}\r\n`)}`,
      ];
      const main = write('main.py', READER + code.replace('ttl=15', `ttl=${TTL_SECONDS}`));
      const python = new ClientProcess(['env', ...variables, PYTHON, main]);
      onTestFinished(async () => await python.stop());
      return { python, finish: () => void write('done', '') };
    }
    const tokensOf = ({ stdout }: ClientProcess): number[] => stdout.split('\n').slice(0, -1).map(Number);

    beforeAll(async () => {
      node = await start('n1');
    });
    afterAll(() => node.close());

    test('a lock outlives its TTL, and its release lets a process in that has waited as long', async () => {
      const first = await runExample(LOCK);
      await expect.poll(() => tokensOf(first.python).length).toBeGreaterThan(0);
      const second = await runExample(LOCK);
      await expect.poll(async () => (await node.locks.get('reports/daily')).queue.length).toBe(1);
      const pieces = tokensOf(first.python).length + 20 * (TTL_SECONDS + 1.5);
      await expect.poll(() => tokensOf(first.python).length, { timeout: 30_000 }).toBeGreaterThan(pieces);
      expect(second.python.stdout).toBe('');
      first.finish();
      await first.python.output();
      await expect.poll(() => tokensOf(second.python)[0] ?? 0).toBeGreaterThan(tokensOf(first.python).at(-1)!);
      second.finish();
      await second.python.output();
      expect((await node.locks.get('reports/daily')).holders).toEqual([]);
    });

    test('a leader whose term is broken campaigns again', async () => {
      const { python } = await runExample(ELECTION);
      await expect.poll(() => tokensOf(python).length).toBeGreaterThan(0);
      expect(await node.elections.get('relay')).toMatchObject({ value: '10.0.0.7:8080', token: tokensOf(python)[0] });
      await node.locks.break('relay');
      await expect.poll(() => tokensOf(python).at(-1)).toBeGreaterThan(tokensOf(python)[0]!);
    });

    test('an answer of a proxy is an outage of its endpoint, whatever its status and body', async () => {
      const pages = [
        [200, '{"token":1}'],
        [404, '<h1>Not Found</h1>'],
        [410, '{"code":"ERR_LOCK_LOST","detail":""}'],
        [302, ''],
      ] as const;
      const asked: number[] = [];
      await using proxy = http.createServer((request, response) => {
        const [status, body] = pages[asked.length % pages.length]!;
        asked.push(status);
        request.resume().on('end', () => response.writeHead(status, { location: `${node.url}/v1/cluster` }).end(body));
      });
      await once(proxy.listen(0, '127.0.0.1'), 'listening');
      const proxies = pages.map(() => `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`);
      const { python, finish } = await runExample(LOCK, [...proxies, node.url].join());
      await expect.poll(() => tokensOf(python).length).toBeGreaterThan(0);
      expect((await node.locks.get('reports/daily')).holders).toMatchObject([{ token: tokensOf(python)[0] }]);
      expect(asked.slice(0, pages.length)).toEqual(pages.map(([status]) => status));
      finish();
      await python.output();
    });

    test('a holder stops by itself if no node answers', async () => {
      const lost = await start('lost');
      onTestFinished(async () => await lost.close());
      const { python } = await runExample(LOCK, lost.url);
      await expect.poll(() => tokensOf(python).length).toBeGreaterThan(0);
      await lost.close();
      await expect(python.output()).rejects.toThrow('ERR_LOCK_LOST');
    });
  },
);
