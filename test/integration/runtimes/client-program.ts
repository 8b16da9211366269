/** Program for any runtime: uses a client, and closes it. Arguments: ENDPOINT [SECRET]. */
import assert from 'node:assert/strict';

import { connect, put, value } from '../../../src/client/index.ts';

const [endpoint = '', secret] = process.argv.slice(2);
const client = connect(endpoint, { secret });

// Sizes below and above the limit of each cipher, and of several messages of noise.
for (const size of [1, 600, 200_000]) {
  const text = 'kvorum'.repeat(size).slice(0, size);
  await client.put('text', text);
  assert.equal((await client.get('text'))?.value, text);
}

const key = 'stock';
await client.put(key, '3');
for await (const batch of client.watch({ prefix: key, initial: true })) {
  if (!batch.resync) break;
  await client.withLock(key, { wait: '5s' }, () => client.txn({ if: [value(key).is('3')], then: [put(key, '2')] }));
}

if (secret === undefined) {
  const batching = connect(endpoint, { batch: true });
  const names = ['a', 'b', 'c'];
  for (const round of ['1', '2']) {
    await Promise.all(
      names.map((name) => batching.withLock(name, { awaitRelease: false }, () => batching.put(name, round))),
    );
  }
  await batching.close();
  for (const name of names) assert.equal((await client.get(name))?.version, 2);
  assert.deepEqual(await client.locks.list(), []);
  assert.match(await (await fetch(`${endpoint}/metrics`)).text(), /route="\/v1\/batch"/u);
}

await client.close();
console.log('closed');
