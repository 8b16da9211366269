/** The verdicts of the lab. test/suites/lab/planted.ts has whole services, with all faults. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { describe, expect, onTestFinished, test, vi } from 'vitest';

import { faultLab, type FaultLab, type LabClient } from '../../src/lab/index.ts';
import { until } from '../../src/lab/until.ts';
import { needs } from '../support/needs.ts';
import { assertMatchesSample, sampleOf } from '../support/pages.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const FAST = { rate: 200, clients: 2 };

/** A service that answers each request with the value of this expression. */
const answering = (expression: string): string[] => [
  process.execPath,
  '-e',
  `const post = (path) => fetch(process.env.BANK_URL + path, { method: 'POST' }).then((answer) => answer.text());
  require('http').createServer(async ({ url }, response) => response.end(await ${expression})).listen(process.env.PORT, process.env.HOST);`,
];

async function start(): Promise<FaultLab> {
  vi.stubEnv('TMPDIR', testDirectory());
  const lab = await faultLab({ nodes: 1, seed: 1 });
  onTestFinished(() => lab.close());
  return lab;
}

describe('the verdict of the lab', { ...needs('linux'), timeout: 240_000 }, () => {
  test('a failed invariant names its values, the fault, and the request that the fault hit', async () => {
    const lab = await start();
    const calls = new Map<string, number>();
    const bank = createServer(({ url = '' }, response) => {
      calls.set(url, (calls.get(url) ?? 0) + 1);
      response.end();
    });
    onTestFinished(() => void bank.close());
    await once(bank.listen(0, '127.0.0.1'), 'listening');
    const env = { BANK_URL: `http://127.0.0.1:${(bank.address() as AddressInfo).port}` };
    const shop = await lab.service(answering('post(url).catch(() => post(url))'), { env, name: 'shop', instances: 1 });
    let id = 0;
    const invariant = (): void => {
      for (const [url, count] of calls) assert.equal(count, 1, `charges of order ${url.split('/')[2]}`);
    };
    const result = await lab.run({ ...FAST, invariant, faults: ['lose-backend-answers'], timeout: '3s' }, (client) =>
      client.record({ op: 'pay' }, () => shop.call('POST', `/charges/${++id}`)),
    );

    const [twice] = [...calls].find(([, count]) => count === 2)!;
    const cause = `It had passed before lose-backend-answers: shop-1 lost the answer of BANK_URL to "POST ${twice}".`;
    expect(result.verdict, result.summary).toBe('violation');
    const failure = `The invariant failed: charges of order ${twice.split('/')[2]}.\n${cause}\n`;
    expect(result.summary).toContain(failure);
    const sample = sampleOf('docs/coordinate/fault-tests.md', 'The invariant failed');
    assertMatchesSample(failure, sample, /(?<=order |charges\/|shop-)[\da-f]+/gu);
    expect(result.summary).toContain('Actual: 2\nExpected: 1');
    expect(readFileSync(result.report!, 'utf8')).toContain(cause.replaceAll('"', '&#34;'));

    const direct = await lab.service(answering('process.env.BANK_URL'), {
      env,
      backends: false,
      name: 'direct',
      instances: 1,
    });
    expect(await direct.call('GET', '/')).toBe(env.BANK_URL);
  });

  test('an assertion is excused only by a fault, and the invariant is repeated while clients rest', async () => {
    const lab = await start();
    let [isDown, failures, calls] = [false, 0, 0];
    const keys: string[] = [];
    const sell = (client: LabClient): Promise<unknown> =>
      client.record({ op: 'sell' }, async () => {
        if (client.index === 0 && keys.at(-1) !== client.key) keys.push(client.key);
        calls++;
        if (isDown) failures++;
        assert.ok(!isDown);
      });
    const faults = async (): Promise<void> => {
      await lab.fault(
        'the database was down',
        () => (isDown = true),
        () => (isDown = false),
      );
      await until(() => failures > 0, { what: 'a failure' });
    };
    const counts: number[] = [];
    const invariant = (): boolean => counts.push(calls) % 2 === 0;
    const excused = await lab.run({ ...FAST, invariant, faults }, sell);
    expect(excused, excused.summary).toMatchObject({ verdict: 'ok', faults: [{ what: 'the database was down' }] });
    expect(excused.summary).toContain(`; ${failures} failed an assertion`);
    expect(counts).toEqual([...new Set(counts)].flatMap((count) => [count, count]));
    expect(keys.slice(0, 3)).toEqual(['k1', 'k2', 'k1']);

    const oversold = await lab.run({ ...FAST, check: () => true, faults: [] }, (client) =>
      client.record({ op: 'sell' }, async () => {
        expect(++calls % 3, 'stock').not.toBe(0);
      }),
    );
    expect(oversold.verdict).toBe('violation');
    expect(oversold.summary).toMatch(/^An assertion in the operation sell failed: stock/u);

    // Only the first visit to an earlier key fails, as if a later fault had emptied a stale cache.
    const visited: string[] = [];
    const stale = await lab.run(
      { ...FAST, clients: 1, invariant: () => true, faults: ['pause-leader'], time: '5s' },
      (client) =>
        client.record({ op: 'get' }, async () => {
          if (visited.at(-1) === client.key) return;
          assert.notEqual(visited.push(client.key), 3, 'stale');
        }),
    );
    expect(stale.summary).toMatch(/^An assertion in the operation get failed: stale/u);
    await expect(lab.fault('down', undefined as never)).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  });

  test('a run that could not have failed is void, and so is one whose node does not come back', async () => {
    const lab = await start();
    const shop = await lab.service(answering('""'), { instances: 1 });
    const add = (client: LabClient): Promise<unknown> => client.record({ op: 'add' }, () => shop.call('POST', '/'));
    const out = testDirectory();
    const idle = await lab.run({ ...FAST, model: 'counter', faults: ['kill-at-backend'], out }, async (client) => {
      await add(client);
      await client.record({ op: 'read' }, () => Promise.reject(new Error('no such route')));
    });
    expect(idle.verdict).toBe('void');
    const { voids } = JSON.parse(readFileSync(`${out}/verdict.json`, 'utf8')) as { voids: string[] };
    expect(voids.map((text) => text.split('\n')[0])).toEqual([
      'kill-at-backend was not injected: nothing to aim at',
      'no fault was injected',
      'no operation read succeeded',
      'the model counter could judge no answer',
      'no instance used the cluster of the lab',
    ]);

    vi.stubEnv('NODE_OPTIONS', '--no-such-option');
    expect(await lab.run({ ...FAST, check: () => false, faults: ['kill-leader'] }, add)).toMatchObject({
      verdict: 'void',
      summary: expect.stringContaining('a node of the lab did not come back'),
    });
  });

  test('a run passes if one named fault finds nothing to aim at, and its headline says so', async () => {
    const lab = await start();
    const result = await lab.run(
      { ...FAST, check: () => true, faults: ['kill-at-backend', 'pause-leader'] },
      (client) => client.record({ op: 'get' }, () => Promise.resolve(1)),
    );
    expect(result).toMatchObject({ verdict: 'ok', skipped: { 'kill-at-backend': 'nothing to aim at' } });
    expect(result.summary.split('\n')[0]).toContain('Skipped: kill-at-backend.');
    expect(result.summary).toContain('\nFaults: pause-leader.\nChecks: your check; recovery after faults.\n');
  });

  test('after SIGTERM, the service behind a script gets its time to shut down', async () => {
    const lab = await start();
    const program = `process.on('SIGTERM', () => setTimeout(() => (console.log('drained'), process.exit()), 200));
      require('http').createServer().listen(process.env.PORT, process.env.HOST);`;
    const shop = await lab.service(['sh', '-c', '"$0" -e "$1" & wait', process.execPath, program], { instances: 1 });
    await lab.stop(shop.instances[0]!);
    expect(shop.instances[0]!.logs()).toContain('drained');

    // A helper that ignores SIGTERM is killed, and is no reason to blame the service.
    const script = '(trap "" TERM; exec sleep 600) & exec sleep 600';
    const worker = await lab.service(['sh', '-c', script], {
      name: 'worker',
      instances: 1,
      ready: false,
      stopTimeout: '1s',
    });
    await expect((await lab.stop(worker.instances[0]!)).heal()).resolves.toBeUndefined();
  });
});
