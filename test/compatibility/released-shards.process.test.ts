/** Deploys of a service on shards fail no request, also alongside instances of the last release. */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';

import { expect, onTestFinished, test } from 'vitest';

import { json } from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';
import { needs } from '../support/needs.ts';
import { history, LAST_RELEASE, releasedVersion } from '../support/processes/released-version.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { ROOT } from './released.ts';

type Version = 'released' | 'current';

const OPTIONS = { ...needs('posix', history(LAST_RELEASE.commit)), timeout: 180_000 };
const SHARDS = 16;
const STARTING = { timeout: 30_000 };

async function deployment(refusal: 'from-signal' | 'after-close') {
  const release = releasedVersion(LAST_RELEASE.commit);
  onTestFinished(() => release.remove());
  const node = await startNode({ dataDir: testDirectory(), http: { port: 0 } });
  onTestFinished(() => node.close());
  const client = node.client();
  const space = client.shards('carts');
  await space.create({ shards: SHARDS, stabilizationTime: 1 });
  const failures: string[] = [];
  const items: string[] = [];

  const start = async (version: Version) => {
    const module = pathToFileURL(join(version === 'released' ? release.root : ROOT, 'src/client/index.ts'));
    const program = join(import.meta.dirname, 'sharded-service.ts');
    const child = fork(program, [module.href, node.url!, refusal], { execArgv: [], silent: true });
    onTestFinished(() => void child.kill('SIGKILL'));
    child.stderr!.on('data', (chunk) => failures.push(`a ${version} instance has logged: ${String(chunk)}`));
    const exit = once(child, 'exit');
    const [port] = (await once(child, 'message')) as [number];
    const url = `http://127.0.0.1:${port}`;
    const owned = async (): Promise<number> => Number(await (await fetch(`${url}/owned`)).text());
    return { url, owned, stop: () => (child.kill('SIGTERM'), exit) };
  };

  /** Stores an item. With `streamMs`, the response is a stream that ends after that time. */
  const add = async (url: string, cart: number, streamMs?: number, onOpen?: () => void): Promise<void> => {
    const item = `item-${items.length}`;
    items.push(item);
    const path = streamMs === undefined ? `add/${cart}/${item}` : `stream/${cart}/${item}/${streamMs}`;
    try {
      const response = await fetch(`${url}/${path}`, { method: 'POST' });
      onOpen?.();
      const body = await response.text();
      if (!body.endsWith('data: stored\n\n')) failures.push(`${path}: ${response.status} ${body}`);
    } catch (error) {
      failures.push(`${path}: ${String(error)}`);
    }
  };

  /** Resolves when the subscription is open. `closed` resolves when its connection breaks. */
  const subscribe = async (url: string, cart: number, signal?: AbortSignal) => {
    const response = await fetch(`${url}/subscribe/${cart}`);
    if (response.status !== 200) failures.push(`subscribe/${cart}: ${response.status}`);
    return { closed: response.body!.pipeTo(new WritableStream(), { ...(signal && { signal }) }).catch(() => null) };
  };

  const expectEachItemOnce = async (): Promise<void> => {
    const stored: string[] = [];
    for await (const { value } of client.with(json<string[]>()).entries({ prefix: 'carts/' })) stored.push(...value);
    expect(failures).toEqual([]);
    expect(stored.toSorted()).toEqual(items.toSorted());
  };
  return { space, start, add, subscribe, expectEachItemOnce };
}

test.for<{ readonly leaving: Version; readonly staying: Version }>([
  { leaving: 'current', staying: 'current' },
  { leaving: 'current', staying: 'released' },
  { leaving: 'released', staying: 'current' },
])(
  'a $staying instance sends no request into the 503 of a $leaving owner that waits for a stream',
  OPTIONS,
  async (versions) => {
    const { space, start, add, subscribe, expectEachItemOnce } = await deployment('from-signal');
    await space.pause();
    const leaving = await start(versions.leaving);
    await expect.poll(leaving.owned, STARTING).toBe(SHARDS);
    const staying = await start(versions.staying);
    const subscriptions = await Promise.all([leaving, staying].map(({ url }) => subscribe(url, 42)));
    const opened = Promise.withResolvers<void>();
    const stream = { isOpen: true };
    // Senders of 0.10.0 may call a draining owner after the first second.
    const sent = [add(staying.url, 42, 3500, opened.resolve).finally(() => (stream.isOpen = false))];
    await opened.promise;

    const exit = leaving.stop();
    // Nothing can save a request that is on its way when the middleware begins to refuse.
    await expect.poll(staying.owned, STARTING).toBeGreaterThanOrEqual(SHARDS - 1);
    const reconnected = subscribe(staying.url, 42);
    while (stream.isOpen) {
      sent.push(add(staying.url, 42));
      await sleep(100);
    }
    await Promise.all([...sent, reconnected, ...subscriptions.map(({ closed }) => closed)]);
    expect(await exit).toEqual([0, null]);
    expect(sent.length).toBeGreaterThan(5);
    await expectEachItemOnce();
  },
);

test('an upgrade and its rollback under load fail no request, and cut off no streamed response', OPTIONS, async () => {
  const { start, add, subscribe, expectEachItemOnce } = await deployment('after-close');
  const behindBalancer = async (version: Version) => ({ ...(await start(version)), open: 0 });
  const serving = [await behindBalancer('released'), await behindBalancer('released')];
  const stop = new AbortController();
  onTestFinished(() => stop.abort());
  let turns = 0;
  /** Starts callers that repeat a request. The load balancer does not wait for subscriptions. */
  const repeat = (length: number, send: (url: string, cart: number) => Promise<{ closed: Promise<unknown> } | void>) =>
    Array.from({ length }, async () => {
      while (!stop.signal.aborted) {
        const instance = serving[++turns % serving.length]!;
        instance.open++;
        const subscription = await send(instance.url, turns % 31);
        instance.open--;
        await (subscription?.closed ?? sleep(20));
      }
    });
  const callers = [
    ...repeat(4, add),
    ...repeat(6, (url, cart) => add(url, cart, 2000)),
    ...repeat(10, (url, cart) => subscribe(url, cart, stop.signal)),
  ];

  for (const version of ['current', 'current', 'released', 'released'] as const) {
    serving.push(await behindBalancer(version));
    const old = serving.shift()!;
    await expect.poll(() => old.open, STARTING).toBe(0);
    expect(await old.stop()).toEqual([0, null]);
  }
  stop.abort();
  await Promise.all(callers);
  await expectEachItemOnce();
});
