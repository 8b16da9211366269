/**
 * Tests worker processes of `kvorum shards run`, with shells as workers and shards that the test
 * grants.
 */
import { PassThrough } from 'node:stream';

import { beforeEach, expect, onTestFinished, test, vi } from 'vitest';

import { COMMAND_NOT_FOUND, COMMAND_NOT_STARTED } from '../../cmd/process/process-tree.ts';
import { ShardWorker, type WorkerShard } from '../../cmd/shards/shard-worker.ts';
import { eachTestNeeds } from '../support/needs.ts';

// Starts processes, which takes seconds on a busy machine.
vi.setConfig({ testTimeout: 40_000 });

// test/suites/platforms has a worker that runs on Windows.
beforeEach(eachTestNeeds('posix'));

class FakeShard implements WorkerShard {
  readonly number: number;
  readonly token: number;
  readonly lost = new AbortController();
  /** Number of calls of `release`. */
  releases = 0;

  constructor(number: number, token: number) {
    this.number = number;
    this.token = token;
  }

  get signal(): AbortSignal {
    return this.lost.signal;
  }

  release(): void {
    this.releases++;
  }
}

interface Running {
  readonly worker: ShardWorker;
  readonly reports: string[];
  readonly text: () => string;
}

function start(script: string, { killAfterMs = 5000, output = new PassThrough() } = {}): Running {
  return startCommand(['sh', '-c', script], { killAfterMs, output });
}

function startCommand(
  command: readonly string[],
  { killAfterMs = 5000, output = new PassThrough() }: { killAfterMs?: number; output?: PassThrough } = {},
): Running {
  const reports: string[] = [];
  const chunks: Buffer[] = [];
  output.on('data', (chunk: Buffer) => chunks.push(chunk));
  const worker = new ShardWorker({
    command,
    killAfterMs,
    output,
    environment: process.env,
    report: (message) => reports.push(message),
  });
  onTestFinished(() => worker.kill('SIGKILL'));
  return { worker, reports, text: () => Buffer.concat(chunks).toString() };
}

/** Prints its input, and releases the draining shards. */
const HONEST = `while read -r what shard token; do
  echo "$what $shard $token"
  if [ "$what" = drain ]; then echo "released $shard $token"; fi
done
echo end`;

test('a worker gets its shards, and releases them', async () => {
  const { worker, reports, text } = start(HONEST);
  const shards = [new FakeShard(17, 1_800_000_000_000_019), new FakeShard(3, 5)] as const;
  const [end, other] = await Promise.all(shards.map((shard) => worker.acquire(shard)));
  await end!();
  expect(shards.map(({ releases }) => releases)).toEqual([1, 0]);
  shards[0].lost.abort();
  await other!();
  worker.finish();
  expect(await worker.exited).toBe(0);
  await worker.flushed;
  expect(text()).toBe('acquire 17 1800000000000019\nacquire 3 5\ndrain 17 1800000000000019\ndrain 3 5\nend\n');
  expect([reports, worker.hasLost]).toEqual([[], false]);
});

test('a worker may release a shard that does not drain', async () => {
  const { worker, reports, text } = start('read -r _ shard token; echo "released $shard $token"; cat');
  const shard = new FakeShard(17, 5);
  const end = await worker.acquire(shard);
  await expect.poll(() => shard.releases).toBe(1);
  await end();
  worker.finish();
  expect([await worker.exited, text(), reports]).toEqual([0, '', []]);
});

test('a worker that exits ends the work on all its shards', async () => {
  const { worker } = start('read -r _; read -r _; exit 7');
  const end = await worker.acquire(new FakeShard(1, 5));
  const ended = end();
  expect(await worker.exited).toBe(7);
  await ended;
  const later = await worker.acquire(new FakeShard(2, 6));
  await later();
});

test('processes that a worker has left behind are killed', async () => {
  const { worker, text } = start('sh -c "echo left; sleep 5; echo still here" & read -r _; exit 0');
  await expect.poll(text).toBe('left\n');
  worker.finish();
  await worker.exited;
  // The pipe ends when no process has it open.
  await worker.flushed;
  expect(text()).toBe('left\n');
});

test('a release of another ownership is reported, and counts for nothing', async () => {
  const { worker, reports } = start('read -r _; echo "released 17 4"; echo "released 18 5"; cat');
  const shard = new FakeShard(17, 5);
  await worker.acquire(shard);
  await expect
    .poll(() => reports)
    .toEqual([
      'the worker released shard 17 with token 4, which it does not own',
      'the worker released shard 18 with token 5, which it does not own',
    ]);
  expect(shard.releases).toBe(0);
  worker.finish();
  expect(await worker.exited).toBe(0);
});

test('a worker that loses a shard is stopped', async () => {
  const { worker, reports } = start("trap 'exit 3' TERM; echo ready; while :; do sleep 0.05; done");
  const shard = new FakeShard(17, 5);
  const end = await worker.acquire(shard);
  const ended = end();
  shard.lost.abort(new Error('shard 17 of "orders" was not released within its drain timeout'));
  await ended;
  expect([143, 3]).toContain(await worker.exited);
  expect(worker.hasLost).toBe(true);
  expect(reports).toEqual(['shard 17 of "orders" was not released within its drain timeout: the worker is stopped']);
});

test('a worker that ignores SIGTERM is killed, also while it is paused', async () => {
  const { worker, text } = start("trap '' TERM; echo ready; kill -STOP $$; while :; do sleep 0.05; done", {
    killAfterMs: 200,
  });
  await expect.poll(text).toBe('ready\n');
  const shard = new FakeShard(17, 5);
  await worker.acquire(shard);
  shard.lost.abort();
  expect(await worker.exited).toBe(137);
});

test('a worker that still runs after the end of its standard input gets SIGTERM', async () => {
  const { worker, text } = start("trap 'exit 5' TERM; echo ready; while :; do sleep 0.05; done", { killAfterMs: 1000 });
  await expect.poll(text).toBe('ready\n');
  worker.finish();
  expect(await worker.exited).toBe(5);
});

test.each([
  ['output', 'exec >&-; while read -r _; do :; done; sleep 60'],
  ['input', 'exec <&-; while :; do sleep 0.05; done'],
])('a worker that closes its standard %s is stopped', async (name, script) => {
  const { worker, reports } = start(script);
  // Only a write shows that the worker no longer reads.
  let token = 1;
  const timer = setInterval(() => void worker.acquire(new FakeShard(1, token++)), 50);
  expect(await worker.exited).toBe(143);
  clearInterval(timer);
  expect(reports).toEqual([`the worker has closed its standard ${name}: the worker is stopped`]);
});

test('a worker that does not read is stopped before its lines fill the memory', async () => {
  const { worker, reports } = start('sleep 60');
  // A signal without listeners: 100,000 real ones would keep the garbage collector busy.
  const signal = { aborted: false, addEventListener: () => undefined } as unknown as AbortSignal;
  const shard = { number: 16_383, token: 1_800_000_000_000_019, signal, release: () => undefined };
  for (let count = 0; count < 300_000 && reports.length === 0; count++) void worker.acquire(shard);
  expect(await worker.exited).toBe(143);
  expect(reports).toEqual(['the worker does not read its standard input: the worker is stopped']);
});

test('a command that cannot be started', async () => {
  const missing = startCommand(['/does/not/exist']);
  expect(await missing.worker.exited).toBe(COMMAND_NOT_FOUND);
  expect(missing.reports).toEqual(['/does/not/exist: command not found']);
  await missing.worker.flushed;
  expect(await startCommand(['/']).worker.exited).toBe(COMMAND_NOT_STARTED);
});

test('output of any size and kind passes through a slow reader', async () => {
  const output = new PassThrough({ highWaterMark: 1024 });
  const { worker, text } = startCommand(
    [process.execPath, '-e', 'process.stdout.write("x".repeat(3e6)); process.stdout.write("\\nreleased 1 2\\nend")'],
    { output },
  );
  expect(await worker.exited).toBe(0);
  await worker.flushed;
  await expect.poll(() => text().length).toBe(3_000_004);
  expect(text().endsWith('x\nend')).toBe(true);
});

test('a worker continues when its output is no longer read', async () => {
  const output = new PassThrough({ highWaterMark: 1 });
  output.pause();
  const { worker } = start('echo one; read -r _ shard token; echo two; echo "released $shard $token"; cat', { output });
  output.on('error', () => undefined);
  output.destroy(new Error('EPIPE'));
  const shard = new FakeShard(17, 5);
  await worker.acquire(shard);
  await expect.poll(() => shard.releases).toBe(1);
  worker.finish();
  expect(await worker.exited).toBe(0);
});
