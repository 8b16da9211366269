/**
 * Program for any runtime: a node joins a cluster, reads and writes, and closes. Then it starts
 * again from its files, in a worker thread. Arguments: ADDRESS SECRET. Writes to the working
 * directory.
 */
import assert from 'node:assert/strict';

import { startNode } from '../../../src/index.ts';

const [address = '', secret] = process.argv.slice(2);
const options = { name: 'guest', listen: '127.0.0.1:0', join: [address], role: 'learner', secret } as const;
const text = 'kvorum'.repeat(30_000);

const node = await startNode({ ...options, http: { port: 0 } });
await node.put('from-guest', text);
assert.equal(await (await fetch(`${node.url}/v1/kv/from-guest`)).text(), text);
// The gateway writes the chunks of a stream to the socket itself.
const body = JSON.stringify({ create_request: { key: btoa('from-guest'), start_revision: 1 } });
let lines = '';
for await (const bytes of (await fetch(`${node.url}/v3/watch`, { method: 'POST', body })).body!) {
  if ((lines += new TextDecoder().decode(bytes)).split('\n').length > 2) break;
}
assert.ok(lines.includes(`"value":"${btoa(text)}"`));
await node.close();

const isolated = await startNode({ ...options, isolate: true });
assert.equal(isolated.id, node.id);
assert.equal((await isolated.client().get('from-guest'))?.value, text);
await isolated.close();
console.log('closed');
