/** Code that must recognize an error reads a field of its `details`, so the message may change. */
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { explainNoResource } from '../../cmd/requests/unreachable.ts';
import { BATCH_PATH, type BatchedAnswer } from '../../src/api/batch.ts';
import { connect, type Client } from '../../src/client/index.ts';
import { problemOfText } from '../../src/client/transport/problem.ts';
import { KvorumError, startNode, type EmbeddedNode, type NodeOptions } from '../../src/index.ts';
import { freePorts } from '../support/processes/ports.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const secret = 'a secret of this test, long enough';
const PATIENT = { timeout: '30s', attemptTimeout: '30s' } as const;
const OTHER_PERMITS = {
  code: 'ERR_LOCK_HELD',
  message: expect.stringContaining('is in use with 3 permits, not 5') as string,
};

const directory = suiteDirectory();
const nodes = new Map<string, EmbeddedNode>();
let holder: Client;
const leader = (): EmbeddedNode => nodes.get('leader')!;

beforeAll(async () => {
  const start = async (name: string, options: NodeOptions = {}): Promise<void> => {
    nodes.set(name, await startNode({ name, dataDir: join(directory, name), secret, http: { port: 0 }, ...options }));
  };
  await start('leader');
  await start('learner', { join: [leader().address], role: 'learner', isolate: true });
  // If a member dialled the agent too, its link could replace the agent's own and fail a call.
  const advertise = `127.0.0.1:${(await freePorts(1))[0]}`;
  await start('agent', { join: [leader().address], role: 'agent', listen: '127.0.0.1:0', advertise });
  holder = leader().client(PATIENT);
  await holder.semaphore('pool', 3, { ttl: '10m' });
  await holder.shards('moved').create({ shards: 16 });
}, 60_000);
afterAll(async () => {
  await holder.close();
  for (const node of [...nodes.values()].toReversed()) await node.close({ drainTimeoutMs: 0 });
});

function closedLater(client: Client): Client {
  onTestFinished(() => client.close());
  return client;
}

const failureOf = (call: Promise<unknown>): Promise<unknown> => call.catch((error: unknown) => error);

describe('the fields of a refusal reach the caller', () => {
  test.for([
    ['leader', 'embedded'],
    ['leader', 'HTTP'],
    ['leader', 'a stream'],
    ['learner', 'embedded'],
    ['learner', 'HTTP'],
    ['agent', 'embedded'],
    ['agent', 'HTTP'],
  ] as const)('at the %s, %s', async ([name, way]) => {
    const node = nodes.get(name)!;
    const url = way === 'HTTP' ? node.url! : `kvorum://${node.address}`;
    const client = closedLater(way === 'embedded' ? node.client(PATIENT) : connect(url, { ...PATIENT, secret }));
    expect(await failureOf(client.semaphore('pool', 5))).toMatchObject({
      ...OTHER_PERMITS,
      cause: { details: { permits: 3 } },
    });
    expect(await failureOf(client.shards('moved').join({ shards: 64 }))).toMatchObject({
      details: { shards: 16 },
    });
  });

  test('in a batch', async () => {
    // A batch sends the call for a name in use back untried, so the name is free at first.
    const calls = [3, 5].map((permits) => ({
      method: 'POST',
      path: '/v1/locks/batched/acquire',
      headers: { 'content-type': 'application/json', 'idempotency-key': `permits-${permits}` },
      body: JSON.stringify({ permits, ttl: '10m' }),
    }));
    const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ calls }) };
    const { answers } = (await (await fetch(leader().url! + BATCH_PATH, init)).json()) as { answers: BatchedAnswer[] };
    expect(answers).toMatchObject([{ status: 200 }, { status: 400 }]);
    expect(problemOfText(answers[1]!.body)).toMatchObject({ details: { permits: 3 } });
  });

  test('from the stored result of a repeated call', async () => {
    const create = () => failureOf(leader().shards.create('moved', { shards: 64, once: { key: 'create' } }));
    expect(await create()).toMatchObject({ details: { shards: 16 } });
    expect(await create()).toMatchObject({ details: { shards: 16, replayed: true } });
  });
});

/** Returns a client that gets each problem document with these changes. */
function clientWith(changes: object, url = leader().url!): Client {
  const changing = async (to: string, init?: RequestInit): Promise<Response> => {
    const response = await fetch(to, init);
    if (response.ok) return response;
    const { status, headers } = response;
    return new Response(JSON.stringify({ ...((await response.json()) as object), ...changes }), { status, headers });
  };
  return closedLater(connect(url, { ...PATIENT, batch: false, fetch: changing }));
}

describe.for([
  ['a reworded message', { detail: 'other words' }, true],
  ['neither', { detail: 'other words', permits: undefined, isUnknownPath: undefined }, false],
] as const)('with %s', ([, changes, isRecognized]) => {
  test(`a semaphore with other permits is recognized: ${isRecognized}`, async () => {
    expect(await failureOf(clientWith(changes).semaphore('pool', 5))).toMatchObject(
      isRecognized ? OTHER_PERMITS : { code: 'ERR_INVALID_ARGUMENT' },
    );
  });

  test(`an endpoint with a wrong path is recognized: ${isRecognized}`, async () => {
    const endpoint = `${leader().url}/v1`;
    const error = await failureOf(clientWith(changes, endpoint).put('key', 'value'));
    expect(KvorumError.is(explainNoResource(error, [new URL(endpoint)]), 'ERR_CONFIG')).toBe(isRecognized);
  });
});

test.for([
  ['ERR_FEATURE_LEVEL', 'other words', 'ERR_FEATURE_LEVEL'],
  ['ERR_INVALID_ARGUMENT', '"if[0].prefix" is too long', 'ERR_INVALID_ARGUMENT'],
])('a list in a transaction that is refused with %s and %j fails with %s', async ([code, detail, expected]) => {
  const refusing = (url: string, init?: RequestInit): Promise<Response> => {
    if (!url.includes('/v1/txn') || !(init!.body as string).includes('"put"')) return fetch(url, init);
    const problem = JSON.stringify({ code, detail, outcome: 'none', field: 'if[0].prefix' });
    return Promise.resolve(
      new Response(problem, { status: 400, headers: { 'content-type': 'application/problem+json' } }),
    );
  };
  const client = closedLater(connect(leader().url!, { ...PATIENT, batch: false, fetch: refusing }));
  const listing = client.transact(async (tx) => tx.put('count', (await tx.list({ prefix: 'n/' })).length));
  const error = (await failureOf(listing)) as KvorumError;
  expect([error.code, error.message.includes('kvorum upgrade --finish')]).toEqual([
    expected,
    expected === 'ERR_FEATURE_LEVEL',
  ]);
});
