/** Tests locks and elections with a callback. */
import { expect, test, vi } from 'vitest';

import { failure } from './fake-time.ts';
import type { Scene } from './fake-transport.ts';
import { fails, gives, scene } from './fake-transport.ts';

function granting(): Scene {
  const made = scene();
  const grant = gives({ name: 'orders', token: 41, lease: '500', ttlMs: 15_000 });
  made.node.always('lockAcquire', grant);
  made.node.always('electionCampaign', grant);
  made.node.always('lockRenew', gives({ ttlMs: 15_000 }));
  made.node.always('lockRelease', gives({ released: true }));
  made.node.always('electionResign', gives({ resigned: true }));
  return made;
}

test('withLock holds the lock while the function runs, and returns its result', async () => {
  const made = granting();
  const result = await made.time.until(
    made.client.withLock('orders', { ttl: '20s', wait: '5s' }, async (lock) => {
      await made.time.pass(30_000);
      lock.guard();
      expect(made.node.of('lockRelease')).toHaveLength(0);
      return lock.token + 1;
    }),
  );
  expect(result).toBe(42);
  expect(made.node.of('lockAcquire')[0]!.request).toMatchObject({ ttlMs: 20_000, waitMs: 5000 });
  expect(made.node.of('lockRelease')).toHaveLength(1);
  expect(await made.time.until(made.client.withLock('orders', () => 'no options'))).toBe('no options');
});

test('after an error the lock is released, and the error is thrown even if the release fails', async () => {
  const made = granting();
  made.node.always('lockRelease', fails('ERR_UNAUTHENTICATED'));
  const work = (): never => {
    throw new Error('no paper');
  };
  expect(await failure(made.time.until(made.client.withLock('orders', work)))).toMatchObject({ message: 'no paper' });
  expect(made.node.of('lockRelease')).toHaveLength(1);
});

test('the signal is aborted when the lock is lost', async () => {
  const made = granting();
  made.node.always('lockRenew', fails('ERR_LOCK_LOST'));
  const reason = await made.time.until(
    made.client.withLock('orders', async ({ signal }) => {
      await made.time.pass(6000);
      return signal.reason as unknown;
    }),
  );
  expect(reason).toMatchObject({ code: 'ERR_LOCK_LOST' });
});

test('the function does not run without the lock', async () => {
  const made = granting();
  made.node.always('lockAcquire', fails('ERR_LOCK_HELD'));
  let ran = false;
  const asked = made.client.withLock('orders', () => {
    ran = true;
  });
  expect(await failure(made.time.until(asked))).toMatchObject({ code: 'ERR_LOCK_HELD' });
  expect(ran).toBe(false);
  const without = made.client.withLock('orders', { ttl: '5s' } as never);
  expect(await failure(without)).toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
});

test('withElection leads while the function runs, then resigns', async () => {
  const made = granting();
  const token = await made.time.until(made.client.withElection('relay', { value: 'me' }, (term) => term.token));
  expect(token).toBe(41);
  expect(made.node.of('electionCampaign')[0]!.request).toMatchObject({ name: 'relay', value: 'me' });
  expect(made.node.of('electionResign')).toHaveLength(1);
  expect(await made.time.until(made.client.withElection('relay', (term) => term.signal.aborted))).toBe(false);
});

/** Returns a scene whose releases wait for `commit`. */
function releasingLate(): Scene & { readonly commit: () => void } {
  const made = granting();
  const { promise, resolve } = Promise.withResolvers<object>();
  made.node.always('lockRelease', () => promise);
  return { ...made, commit: () => resolve({ released: true }) };
}

test('with awaitRelease: false, only the next acquisition of the name waits for the release', async () => {
  const { client, node, time, commit } = releasingLate();
  const returned = vi.fn<(isAborted: boolean) => void>();
  void client
    .withLock('orders', { awaitRelease: false }, (lock) => lock)
    .then(({ signal }) => returned(signal.aborted));
  await time.pass(100);
  expect(returned).toHaveBeenCalledWith(true);
  const next = client.lock('orders');
  await time.until(client.lock('stock'));
  expect(node.of('lockAcquire')).toHaveLength(2);
  commit();
  await time.until(next);
  expect(node.of('lockAcquire')).toHaveLength(3);
});

test.each([
  ['close() after awaitRelease: false', { awaitRelease: false }, true],
  ['withLock by default', {}, false],
  ['withLock with a lease and a lock delay', { awaitRelease: false, lease: '500', delay: '1s' }, false],
] as const)('%s waits for the release', async (_, options, closes) => {
  const { client, node, time, commit } = releasingLate();
  const ended = vi.fn<() => void>();
  const done = client
    .withLock('orders', options, () => 0)
    .then(() => (closes ? client.close() : undefined))
    .then(ended);
  await time.pass(1000);
  expect([node.of('lockRelease').length, ended.mock.calls.length]).toEqual([1, 0]);
  commit();
  await time.until(done);
});

test('a refused release that nobody waits for becomes a warning', async () => {
  const { client, node, time } = granting();
  using warning = vi.spyOn(process, 'emitWarning').mockReturnValue();
  node.always('lockRelease', fails('ERR_UNAUTHENTICATED'));
  await time.until(client.withLock('orders', { awaitRelease: false }, () => 0).then(() => client.close()));
  expect(warning).toHaveBeenCalledExactlyOnceWith(
    expect.stringContaining('stays until its lease ends'),
    'KvorumWarning',
  );
});
