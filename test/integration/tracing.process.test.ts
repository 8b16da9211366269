/** A trace contains the call of a client, its follower, and the commit of the leader. */
import path from 'node:path';

import { afterAll, beforeAll, expect, test } from 'vitest';

import { connect } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { MemoryTracer, type MemorySpan } from '../support/memory-tracer.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { Running } from './cli-process.ts';
import { retryingFetch } from './retries.ts';

const SECRET = 'a secret of sixteen bytes or more';
const tracers = { client: new MemoryTracer(), follower: new MemoryTracer(), leader: new MemoryTracer() };
const directory = suiteDirectory();
let leader: EmbeddedNode;
let follower: EmbeddedNode;

beforeAll(async () => {
  const common = { secret: SECRET, listen: '127.0.0.1:0' };
  leader = await startNode({ ...common, dataDir: path.join(directory, 'n1'), tracer: tracers.leader });
  follower = await startNode({
    ...common,
    name: 'n2',
    dataDir: path.join(directory, 'n2'),
    join: [leader.address],
    role: 'learner',
    http: { port: 0 },
    tracer: tracers.follower,
  });
});
afterAll(async () => {
  await follower.close({ drainTimeoutMs: 0 });
  await leader.close({ drainTimeoutMs: 0 });
});

function childOf(parent: MemorySpan, tracer: MemoryTracer): MemorySpan {
  const [child, ...others] = tracer.spans.filter(({ parentId }) => parentId === parent.spanContext().spanId);
  expect(others).toEqual([]);
  expect(child?.spanContext().traceId).toBe(parent.spanContext().traceId);
  return child!;
}

test.each([
  ['http', 'PUT /v1/kv/{name}', 'kvorum putKey', 'GET /v1/kv/{name}', 'kvorum getKey'],
  ['kvorum', 'kvorum put', 'kvorum put', 'kvorum get', 'kvorum get'],
])('%s: a write and a read through a follower', async (scheme, put, served, get, read) => {
  const endpoint = scheme === 'http' ? follower.url! : `kvorum://${follower.address}`;
  const client = connect(endpoint, { secret: SECRET, tracer: tracers.client });
  try {
    await client.put(`orders/${scheme}`, 'x');
    await client.get(`orders/${scheme}`);
    await expect(client.put(`orders/${scheme}`, 'y', { condition: 'absent' })).rejects.toThrow('condition');
  } finally {
    await client.close();
  }
  const named = (name: string): MemorySpan[] => tracers.client.spans.filter((span) => span.name === name);
  const [written, refused] = named(put);
  const onFollower = childOf(written!, tracers.follower);
  const onLeader = childOf(onFollower, tracers.leader);
  expect([written!.kind, onFollower.kind, onLeader.kind]).toEqual([2, 1, 1]);
  expect(onFollower).toMatchObject({ name: served, events: ['kvorum.forwarded', 'kvorum.committed'], status: 0 });
  expect(onLeader).toMatchObject({ name: 'kvorum commit', events: ['kvorum.appended', 'kvorum.committed'] });
  expect(refused!.status).toBe(2);

  const onReader = childOf(named(get)[0]!, tracers.follower);
  expect(onReader).toMatchObject({ name: read, events: ['kvorum.read_confirmed'] });
  const all = Object.values(tracers).flatMap(({ spans }) => spans);
  expect(all.filter(({ ends }) => ends !== 1)).toEqual([]);
});

test('kvorum: the spans of regular calls keep their released names', async () => {
  const tracer = new MemoryTracer();
  const client = connect(`kvorum://${follower.address}`, { secret: SECRET, tracer });
  try {
    const lease = await client.lease();
    const lock = await client.lock('traced', { lease });
    await client.locks.get('traced');
    await client.locks.break('traced', { token: lock.token + 1 });
    await client.locks.break('unused');
    await lock.release();
    const term = await client.election('elected').campaign({ lease });
    await term.proclaim('value');
    await client.election('elected').leader();
    await term.resign();
    await client.barrier('passed', 1).enter({ lease });
    await client.barrier('passed', 1).look();
    await client.counter('traced').add();
    await client.counter('traced').get();
    await client.counter('traced').delete();
    await client.shards('traced').create();
  } finally {
    await client.close();
  }
  // Renewals and the check of the cluster depend on the time.
  const names = new Set(tracer.spans.map(({ name }) => name).filter((name) => !/Renew$|cluster$/u.test(name)));
  expect([...names]).toEqual(
    [
      'leaseGrant',
      'lockAcquire',
      'lockGet',
      'lockBreak',
      'lockRelease',
      'electionCampaign',
      'electionProclaim',
      'electionGet',
      'electionResign',
      'barrierEnter',
      'barrierGet',
      'counterAdd',
      'counterGet',
      'counterDelete',
      'shardsCreate',
      'leaseRevoke',
    ].map((name) => `kvorum ${name}`),
  );
});

test('a request without a trace gets no span', async () => {
  const before = tracers.follower.spans.length;
  const client = connect(follower.url!);
  await client.put('orders/1', 'x');
  await client.close();
  expect(tracers.follower.spans).toHaveLength(before);
});

test('tracer must be a tracer', async () => {
  const wrong = { tracer: { start: () => undefined } as never };
  await expect(startNode({ dataDir: path.join(directory, 'n3'), ...wrong })).rejects.toMatchObject({
    code: 'ERR_CONFIG',
    message: 'tracer must be a Tracer of OpenTelemetry',
  });
  await expect(startNode({ isolate: true, tracer: tracers.leader })).rejects.toThrow('in another thread');
});

test('`kvorum start` uses the SDK that Node.js has loaded', async () => {
  const sdk = path.join(import.meta.dirname, 'print-spans.ts');
  const options = ['--data-dir', path.join(directory, 'traced'), '--http', '127.0.0.1:0', '--output', 'json'];
  const node = new Running(['start', ...options], '', { NODE_OPTIONS: `--import ${sdk}` });
  const [ready] = await node.says(/.+\n/u);
  const { url } = JSON.parse(ready) as { url: string };
  const trace = 'ab'.repeat(16);
  const headers = { traceparent: `00-${trace}-${'cd'.repeat(8)}-01` };
  const response = await retryingFetch(`${url}/v1/kv/order`, { method: 'PUT', body: 'x', headers });
  expect(response.status).toBe(200);
  await node.says(new RegExp(`span kvorum putKey ${trace} .*kvorum.committed`, 'u'), 'stderr');
  node.kill('SIGTERM');
  expect(await node.code).toBe(0);
});
