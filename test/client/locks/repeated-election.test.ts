/** `withElection` with `repeat`. generated/outage-programs.ts has its outages. */
import { once } from 'node:events';
import { expect, onTestFinished, test, vi } from 'vitest';

import { simCluster, type SimCluster } from '../../../src/testing/index.ts';

async function start(): Promise<SimCluster> {
  const cluster = await simCluster({ seed: 1, nodes: 1 });
  onTestFinished(() => cluster.close());
  return cluster;
}

test('after a return, an error and a lost term the client leads again, and reports only the error', async () => {
  const cluster = await start();
  const client = cluster.client();
  const [errors, tokens] = [[] as unknown[], new Set<number>()];
  const leading = client.withElection('e', { repeat: true, onError: (error) => errors.push(error) }, async (term) => {
    const { size } = tokens.add(term.token);
    if (size === 1) return;
    if (size === 2) throw new Error('mine');
    await once(term.signal, 'abort');
    term.guard();
  });
  await cluster.advance('5s');
  await cluster.run(client.locks.break('e'));
  await cluster.advance('15s');
  await cluster.run(Promise.all([leading, client.close()]));
  expect([tokens.size, errors]).toEqual([4, [new Error('mine')]]);
});

test('a function that always throws is called with back-off', async () => {
  const cluster = await start();
  let errors = 0;
  void cluster
    .client()
    .withElection('e', { repeat: true, onError: () => errors++ }, () => Promise.reject(new Error('mine')));
  await cluster.advance('1m');
  expect(errors).toBeGreaterThan(5);
  expect(errors).toBeLessThan(30);
});

test('the signal aborts the term, and the next candidate leads only when the function has ended', async () => {
  const cluster = await start();
  const [stop, ended] = [new AbortController(), Promise.withResolvers<void>()];
  const events: string[] = [];
  const options = { repeat: true, ttl: '2s', signal: stop.signal } as const;
  const leading = cluster.client().withElection('e', options, async (term) => {
    await once(term.signal, 'abort');
    events.push('aborted');
    await ended.promise;
  });
  await cluster.advance('1s');
  const waiting = cluster.client().withElection('e', options, () => events.push('stopped candidate'));
  const next = cluster.client().withElection('e', () => events.push('next'));
  await cluster.advance('1s');
  stop.abort();
  await cluster.run(waiting);
  await cluster.advance('20s');
  expect(events).toEqual(['aborted']);
  ended.resolve();
  await cluster.run(Promise.all([leading, next]));
  expect(events).toEqual(['aborted', 'next']);
});

test('a cluster that is down at the start is reported and awaited, but an invalid option rejects', async () => {
  const cluster = await start();
  const [client, stop] = [cluster.client(), new AbortController()];
  cluster.nodes[0]!.crash();
  await expect(cluster.run(client.withElection('e', () => null))).rejects.toMatchObject({ code: 'ERR_CLOSED' });
  const errors: unknown[] = [];
  const options = { repeat: true, signal: stop.signal, onError: (error: unknown) => errors.push(error) } as const;
  const leading = client.withElection('e', options, () => stop.abort());
  await cluster.advance('30s');
  await cluster.start();
  await cluster.run(leading);
  expect(errors[0]).toMatchObject({ code: 'ERR_CLOSED' });
  const invalid = client.withElection('e', { repeat: true, ttl: 1 }, () => null);
  await expect(cluster.run(invalid)).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
});

test('waits that begin during an outage go on with one warning, and an earlier wait gives none', async () => {
  const cluster = await start();
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined);
  onTestFinished(() => warn.mockRestore());
  const client = cluster.client();
  const term = await cluster.run(cluster.client().election('e').campaign());
  const waits = [client.withElection('e', () => 'led')];
  await cluster.advance('1s');
  cluster.node('n1').crash();
  await cluster.advance('90s');
  expect(warn).not.toHaveBeenCalled();
  waits.push(...['f', 'g'].map((name) => client.withElection(name, () => 'led')));
  await cluster.advance('40s');
  expect(warn.mock.calls).toEqual([[expect.stringContaining('during an outage'), 'KvorumWarning']]);
  await cluster.run(cluster.node('n1').start());
  await cluster.run(term.close());
  expect(await cluster.run(Promise.all(waits))).toEqual(['led', 'led', 'led']);
});
