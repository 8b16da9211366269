/**
 * A member whose store fills its heap of 128 MiB gets the worst bodies that each interface reads.
 * It must refuse them for little work, and live on.
 */
import { rejects } from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { connect as connectHttp2 } from 'node:http2';
import { afterAll, beforeAll, expect, test, vi } from 'vitest';

import { connect, del, KvorumError, put } from '../../src/client/index.ts';
import { METHODS } from '../../src/etcd/methods.ts';
import { MESSAGES } from '../../src/etcd/schema.ts';
import { MAX_JSON_BYTES } from '../../src/http/options.ts';
import { ROUTES } from '../../src/http/routes/routes.ts';
import { Random } from '../../src/testing/random.ts';
import { bundleCommand } from '../support/bundled-command.ts';
import { Cluster, type NodeProcess } from '../support/processes/node-cluster.ts';
import { TEST_SEED } from '../support/seed.ts';

const MIB = 2 ** 20;
const LIMITS = { maxKeyBytes: 4096, maxValueBytes: 1.5 * MIB };
const JSON_TYPE = { 'content-type': 'application/json' };

const stack = new AsyncDisposableStack();
let cluster: Cluster;
let member: NodeProcess;

beforeAll(async () => {
  const wrap = () => ['env', 'NODE_OPTIONS=--max-old-space-size=128 --max-semi-space-size=8'];
  cluster = stack.adopt(await Cluster.create({ nodes: 1, wrap }), (each) => each.destroy());
  member = cluster.nodes[0]!;
  // The limit of the store suits the package. The sources would take more of the heap.
  member.entry = stack.adopt(bundleCommand(), ({ remove }) => remove()).entry;
  await cluster.startAll();
  await using client = connect([member.url], { timeout: '2m' });
  const metrics = async (): Promise<string> => await (await fetch(`${member.url}/metrics`)).text();
  await vi.waitUntil(async () => /^kvorum_state_heap_limit_bytes\S* [1-9]/mu.test(await metrics()), 60_000);
  const fill = async (): Promise<never> => {
    for (let count = 0; ;)
      await client.txn({ then: Array.from({ length: 128 }, () => put(String(count++).padEnd(4000, 'k'), '')) });
  };
  await rejects(fill(), { code: 'ERR_QUOTA' });
}, 300_000);

afterAll(() => stack.disposeAsync());

/** Time that the main thread of the member has worked, so that other tests do not count. */
function busyMs(): number {
  const fields = readFileSync(`/proc/${member.pid}/task/${member.pid}/stat`, 'utf8').split(' ');
  return 10 * (Number(fields[13]) + Number(fields[14]));
}

async function expectRefusal(what: string, isRefused: () => Promise<boolean>): Promise<void> {
  const before = busyMs();
  const refused = await isRefused().catch((cause: unknown) => {
    throw new Error(`${what}: no response\n${cluster.logTails().slice(-3000)}`, { cause });
  });
  expect(refused, what).toBe(true);
  expect(busyMs() - before, what).toBeLessThan(1000);
}

/** Returns JSON of about `bytes` bytes in each shape that takes much memory or stack. */
function* jsonBodies(field: string, bytes: number, random: Random): Generator<readonly [string, string]> {
  const repeated = (part: string, room = bytes): string => part.repeat((room - 100) / Buffer.byteLength(part));
  const item = random.pick(['{}', '[]', '0.5', '""', '{"delete":{"key":"a"}}']);
  const fields = Array.from({ length: bytes / 12 - 10 }, (_, at) => `"${at.toString(36)}":{}`);
  const text = repeated('x');
  const shapes = {
    [`items ${item}`]: `[${repeated(`${item},`)}0]`,
    'items just below their limit': `[${repeated('{},', Math.min(bytes, 190_000))}0]`,
    'nested lists': repeated('[', bytes / 2) + repeated(']', bytes / 2),
    'nested objects': `${repeated('{"a":', (5 * bytes) / 6)}0`.padEnd(bytes - 200, '}'),
    fields: `{${fields.join(',')}}`,
    text: `[{"put":{"key":"a","value":"${text}"}}]`,
    'text of two bytes a character': `[{"put":{"key":"a","value":"€${text}"}}]`,
    'escaped text': `[{"put":{"key":"\\u20ac${text}"}}]`,
    name: `[{"€${text}":0}]`,
  };
  for (const [shape, value] of Object.entries(shapes)) yield [`${shape} in ${field}`, `{"${field}":${value}}`];
}

async function isRefusedAt(method: string, path: string, body: string): Promise<boolean> {
  const response = await fetch(member.url + path, { method, body, headers: JSON_TYPE });
  const text = await response.text();
  expect(text.length, path).toBeLessThan(2000);
  // A stream of etcd's gateway has its error in the body, and its status can be 429.
  return (response.status >= 400 && response.status < 500) || text.startsWith('{"error"');
}

test('each route refuses a body beyond a limit, also in a batch', { timeout: 600_000 }, async () => {
  const random = new Random(TEST_SEED);
  const document = (await (await fetch(`${member.url}/openapi.json`)).json()) as {
    components: { schemas: Record<string, { properties?: object }> };
  };
  for (const { method, path: pattern, body: doc } of ROUTES) {
    if (doc === undefined) continue;
    const path = pattern.replaceAll(/:\w+|\{[^}]+\}|\*/gu, '7');
    const maxBytes = doc.maxBytes?.(LIMITS as never) ?? MAX_JSON_BYTES;
    await expectRefusal(`${path}: too many bytes`, () => isRefusedAt(method, path, ' '.repeat(maxBytes + 1)));
    if (doc.schema === undefined) continue;
    const fields = Object.keys(document.components.schemas[doc.schema]!.properties ?? {});
    const field = path === '/v1/txn' ? 'then' : random.pick(fields.length > 0 ? fields : ['unknown']);
    for (const [shape, body] of jsonBodies(field, maxBytes, random))
      await expectRefusal(`${path}: ${shape}`, () => isRefusedAt(method, path, body));
  }
  for (const [shape, body] of jsonBodies('then', 4000, random)) {
    const call = { method: 'POST', path: '/v1/txn', headers: { ...JSON_TYPE, 'idempotency-key': shape }, body };
    if (shape.startsWith('text')) continue;
    await expectRefusal(`batch: ${shape}`, async () => {
      const batch = JSON.stringify({ calls: Array.from({ length: 8 }, () => call) });
      const response = await fetch(`${member.url}/v1/batch`, { method: 'POST', body: batch, headers: JSON_TYPE });
      const { answers } = (await response.json()) as { answers: { status: number }[] };
      return answers.every(({ status }) => status === 400 || status === 413);
    });
  }
});

test("each method of etcd's gateway refuses a body beyond a limit", { timeout: 600_000 }, async () => {
  const random = new Random(TEST_SEED);
  for (const [name, { path, request }] of Object.entries(METHODS)) {
    if (path === '') continue;
    // The gateway ignores unknown fields, so only their number can be too large.
    const known = Object.keys(MESSAGES[request]);
    const bodies = [...jsonBodies(random.pick(known.length > 0 ? known : ['unknown']), 4 * MIB, random)].filter(
      ([shape]) => name === 'Txn' || /^(?:items [^j]|nested|fields)/u.test(shape),
    );
    for (const [shape, body] of name === 'Txn' ? bodies : [random.pick(bodies)]) {
      if (name === 'Txn' && /^(?:text|escaped|name)/u.test(shape)) continue;
      await expectRefusal(`${name}: ${shape}`, () => isRefusedAt('POST', `/v3/${path}`, body));
    }
  }
});

test("each method of etcd's gRPC refuses a message beyond a limit", { timeout: 600_000 }, async () => {
  const session = connectHttp2(member.url);
  const statusOf = (path: string, message: Buffer): Promise<string | undefined> =>
    new Promise((resolve, reject) => {
      const stream = session.request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc' });
      const onHeaders = (headers: Record<string, unknown>): void => {
        if (headers['grpc-status'] !== undefined) resolve(headers['grpc-status'] as string);
      };
      stream.on('response', onHeaders).on('trailers', onHeaders).on('error', reject).resume();
      const head = Buffer.alloc(5);
      head.writeUInt32BE(message.length, 1);
      stream.end(Buffer.concat([head, message]));
    });
  // Field 2 of a transaction is its list of operations, and field 4 of those a nested transaction.
  const operations = (count: number): Buffer => Buffer.alloc(2 * count, Buffer.of(0x12, 0));
  const delimited = (tag: number, bytes: Buffer): Buffer =>
    Buffer.concat([
      Buffer.of(tag, 0x80 | (bytes.length & 0x7f), 0x80 | ((bytes.length >> 7) & 0x7f), bytes.length >> 14),
      bytes,
    ]);
  let nested: Buffer = Buffer.alloc(0);
  for (let level = 0; level < 5000; level++) nested = delimited(0x12, delimited(0x22, nested));
  const messages = Object.entries(METHODS).map(
    ([name, { service }]) => [`/${service}/${name}`, Buffer.alloc(3 * MIB)] as const,
  );
  try {
    for (const [path, message] of [
      ...messages,
      ...[operations(1_000_000), operations(65_000), nested].map((each) => ['/etcdserverpb.KV/Txn', each] as const),
    ])
      await expectRefusal(`${path}: ${message.length} bytes`, async () => (await statusOf(path, message)) !== '0');
  } finally {
    session.destroy();
  }
});

test('the binary protocol refuses a transaction with too many operations', { timeout: 600_000 }, async () => {
  await using client = connect([`kvorum://${member.peerAddress}`], { secret: cluster.secret, timeout: '2m' });
  for (const count of [40_000, 350_000]) {
    const then = Array.from({ length: count }, (_, at) => del(String(at)));
    const isRefusal = (error: unknown): boolean => KvorumError.is(error) && error.status < 500;
    await expectRefusal(`${count} deletions`, () => client.txn({ then }).then(() => false, isRefusal));
  }
  expect(await client.count({ prefix: '1' })).toBeGreaterThan(0);
});
