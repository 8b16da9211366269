/** An embedded node in the process of a user: under fake timers, in workers, and in a bundle. */
import { execFile } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { build } from 'rolldown';
import { expect, onTestFinished, test, vi } from 'vitest';

import { connect } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { freePorts } from '../support/processes/ports.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const SOURCES = join(import.meta.dirname, '../../src');
const sourceUrl = (file: string): string => JSON.stringify(pathToFileURL(join(SOURCES, file)).href);

async function start(): Promise<EmbeddedNode> {
  const node = await startNode({ dataDir: testDirectory(), http: { port: 0 } });
  onTestFinished(() => node.close());
  return node;
}

/** Fakes what Vitest fakes by default, and `more`. */
function fakeAllTimers(...more: 'queueMicrotask'[]): void {
  const timers = ['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval', 'setImmediate'] as const;
  vi.useFakeTimers({ toFake: [...timers, ...more, 'performance', 'Date'] });
  onTestFinished(() => void vi.useRealTimers());
}

async function outputOf(file: string, cwd: string): Promise<unknown> {
  const { stdout } = await promisify(execFile)(process.execPath, [file], { cwd, timeout: 100_000 });
  return JSON.parse(stdout);
}

test('a node and its client start, keep a lock and close while the timers are fake', async () => {
  const realMs = Date.now();
  fakeAllTimers();
  vi.setSystemTime('2040-01-01');
  const node = await start();
  // Jest fakes this too. LevelDB and Fastify need it for their start.
  vi.useRealTimers();
  fakeAllTimers('queueMicrotask');
  vi.setSystemTime('2040-01-01');
  const client = node.client();
  await client.withLock('a', { ttl: '3s' }, async (lock) => {
    vi.advanceTimersByTime(3_600_000);
    // Only a renewal adds to the remaining time.
    for (let last = Infinity; lock.remaining() <= last && !lock.signal.aborted; await sleep(50))
      last = lock.remaining();
    lock.guard();
    const { holders } = await client.locks.get('a');
    expect(holders).toMatchObject([{ token: lock.token, owner: { host: hostname(), pid: process.pid } }]);
    expect(holders[0]!.since - realMs).toBeLessThan(600_000);
  });
  await client.put('a', 'b');
  vi.useRealTimers();
  fakeAllTimers();
  await node.close();
});

test.for([
  ['timers that are advanced', () => vi.advanceTimersByTime(60_000)],
  ['a date that is set', () => vi.setSystemTime(Date.now() + 60_000)],
] as const)('a lock over HTTP that is lost by %s names the jump of the clock', async ([, jump]) => {
  const client = connect((await start()).url!);
  onTestFinished(() => client.close());
  const lock = await client.lock('a');
  fakeAllTimers();
  lock.guard();
  jump();
  expect(() => lock.guard()).toThrow(/the clock jumped \d+ ms ahead/u);
  vi.useRealTimers();
});

test('`await using` closes a node', async () => {
  const node = await start();
  {
    await using used = node;
    await used.put('a', 'b');
  }
  await expect(node.get('a')).rejects.toMatchObject({ code: 'ERR_CLOSED' });
});

test(
  'workers of node:cluster share a fixed HTTP port, and neither port 0 nor a peer port',
  { timeout: 120_000 },
  async () => {
    const folder = testDirectory();
    const [api, health] = await freePorts(2);
    writeFileSync(
      join(folder, 'main.mjs'),
      `import cluster from 'node:cluster';
    import { once } from 'node:events';
    if (cluster.isPrimary) {
      const started = async (taken) => (await once(cluster.fork({ TAKEN: taken }), 'message'))[0];
      const first = await started('');
      console.log(JSON.stringify([first, await started(first.ports[2])]));
      for (const worker of Object.values(cluster.workers)) worker.process.kill('SIGKILL');
    } else {
      const { startNode } = await import(${sourceUrl('index.ts')});
      const { HealthServer } = await import(${sourceUrl('kit/health/health-server.ts')});
      const options = { listen: '127.0.0.1:0', secret: 'a secret only for this test', http: { port: 0 } };
      const node = await startNode({ ...options, dataDir: 'n' + cluster.worker.id });
      const listen = (port) => HealthServer.listen({ host: '127.0.0.1', port, registry: node.registry });
      const ports = [node.address, node.url, (await listen(0)).url].map((address) => address.split(':').at(-1));
      await startNode({ ...options, dataDir: 'fixed' + cluster.worker.id, http: { port: ${api} } });
      await listen(${health});
      process.send({ ports, refusal: await listen(Number(process.env.TAKEN)).then(() => null, ({ code }) => code) });
    }`,
    );
    const workers = (await outputOf('main.mjs', folder)) as { ports: string[]; refusal: string | null }[];
    expect(new Set(workers.flatMap(({ ports }) => ports)).size).toBe(6);
    expect(workers.map(({ refusal }) => refusal)).toEqual([null, 'ERR_ADDRESS_IN_USE']);
  },
);

test('a bundled node says what to mark as external, and writes nothing', { timeout: 120_000 }, async () => {
  const folder = testDirectory();
  writeFileSync(
    join(folder, 'main.mjs'),
    `import { startNode } from ${JSON.stringify(join(SOURCES, 'index.ts'))};
    const refusal = (isolate) => startNode({ isolate }).then((node) => node.close(), (e) => e.code + ' ' + e.message);
    Promise.all([refusal(false), refusal(true)]).then((all) => console.log(JSON.stringify(all)));`,
  );
  await build({
    input: join(folder, 'main.mjs'),
    platform: 'node',
    tsconfig: false,
    logLevel: 'silent',
    output: { file: join(folder, 'bundle.cjs'), format: 'cjs', codeSplitting: false },
  });
  const advice: unknown = expect.stringMatching(/^ERR_CONFIG .*kvorum.* as external/u);
  expect(await outputOf('bundle.cjs', folder)).toEqual([advice, advice]);
  expect(existsSync(join(folder, '.kvorum'))).toBe(false);
});
