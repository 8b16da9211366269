/** Tests locks and elections with a callback. */
import { expect, test } from 'vitest';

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
