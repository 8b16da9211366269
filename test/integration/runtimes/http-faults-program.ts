/**
 * Program for any runtime: calls a node through the proxy of faulty-proxy.ts, and ends without
 * closing its client. Arguments: PROXY REFUSING_URL WAY.
 */
import assert from 'node:assert/strict';

import { connect, put } from '../../../src/client/index.ts';

const [proxy = '', refusing = '', way] = process.argv.slice(2);
const original = fetch;
const wrapped = (url: string, init: RequestInit): Promise<Response> => original(url, init);
if (way === 'replaced fetch') Object.assign(globalThis, { fetch: wrapped });
const options = { attemptTimeout: '20s', timeout: '40s', ...(way === 'option fetch' && { fetch: wrapped }) } as const;
const client = connect(proxy, options);
const UNKNOWN = { code: 'ERR_UNAVAILABLE', outcome: 'unknown' };

// Small and large bodies have different readers.
for (const value of ['€', '€'.repeat(100_000)]) {
  for (const key of ['plain', 'gzip']) {
    await client.put(key, value);
    assert.equal((await client.get(key))?.value, value);
  }
  // The retry gets the whole answer.
  for (const fault of ['cut', 'gzip-cut']) {
    const key = `${fault}-once-${value.length}`;
    await client.txn({ then: [put(key, value)] });
    assert.equal((await client.get(key))?.value, value);
  }
}

const watch = client.watch({ prefix: 'gzip' });
await watch.ready();
await client.put('gzip', 'watched');
assert.equal((await watch.next()).value?.events[0]?.key, 'gzip');
await watch.close();

// These faults hit a reused connection. Only a numbered write is repeated.
for (const fault of ['reset', 'cut', 'redirect', 'upgrade']) {
  assert.equal(await client.counter(`${fault}-once-numbered`).add(1), 1, fault);
  // Deno's `fetch` repeats such a request by itself, as browsers do.
  if (fault === 'reset' && 'Deno' in globalThis) continue;
  await assert.rejects(client.counter(`${fault}-once-unnumbered`).add(1, { once: false }), UNKNOWN, fault);
  assert.equal(await client.counter(`${fault}-once-unnumbered`).get(), 1, fault);
}

// The first pause would outlast the call, so it fails at once.
const refused = connect(refusing, { ...options, backoff: { baseMs: 1e9, maxMs: 1e9 } });
await assert.rejects(refused.put('a', 'b', { once: false }), { code: 'ERR_UNAVAILABLE', outcome: 'none' });

// An abort closes the connection, so the node removes the waiter.
await client.lock('busy', { ttl: '1m' });
const untilWaiting = async (count: number): Promise<void> => {
  while ((await client.locks.get('busy')).queue.length !== count) await new Promise((done) => setTimeout(done, 10));
};
const controller = new AbortController();
const reason = new Error('given up');
const waiting = client.lock('busy', { wait: '50s', once: false, signal: controller.signal });
await untilWaiting(1);
controller.abort(reason);
await assert.rejects(waiting, reason);
await untilWaiting(0);

console.log('done');
