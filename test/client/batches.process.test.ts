/** Generated calls have the same results, refusals and audit records in batches as alone. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import type { IncomingMessage } from 'node:http';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';

import { accessOf } from '../../src/api/access.ts';
import { auditOf } from '../../src/api/audit.ts';
import {
  bytes,
  connect,
  exists,
  get,
  put,
  type Client,
  type ConnectOptions,
  type KvorumError,
} from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { seededRandom } from '../support/random.ts';
import { Authority } from '../support/authority.ts';
import { MemoryTracer } from '../support/memory-tracer.ts';
import { needs, program } from '../support/needs.ts';
import { NGINX, Nginx } from '../support/processes/nginx.ts';
import { freePorts } from '../support/processes/ports.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const ROUNDS = IS_THOROUGH ? 20 : 10;
/** A round has one call for each name, so the order of its calls does not matter. */
const NAMES = ['own/a', 'own/b', 'own//c', 'own/../d', 'own/ö ?#', 'own/~1%2F', 'own/e/', 'own/f', 'read/a', 'other/a'];
const VALUES = ['', 'text', 'é"\n\0', 'x'.repeat(4000), 'x'.repeat(20_000)];
const PATIENT = { timeout: '60s', attemptTimeout: '30s' } as const;

/** Fields that differ between two runs. */
const VARYING = /^(?:\w*[rR]evision|token|lease|since|requestId|time)$/u;

/** Returns a text without the scope and the numbers of one run. */
function comparable(value: unknown): string {
  const text = JSON.stringify([value], (name, field: unknown) => {
    if (field instanceof Uint8Array) return Buffer.from(field).toString('hex');
    return VARYING.test(name) && field !== null ? typeof field : field;
  });
  return text.replaceAll(/run\d+\//gu, '').replaceAll(/(x|78){100,}/gu, (long) => `${long.length} long`);
}

function generatedCall(client: Client, name: string, random: () => number): Promise<unknown> {
  const pick = <T>(choices: readonly T[]): T => choices[Math.floor(random() * choices.length)]!;
  const [value, prev, wait] = [pick(VALUES), pick([true, false]), pick([0, 20])];
  const guard = pick([{}, {}, { condition: 'absent' }, { condition: 'exists' }] as const);
  const raw = client.with(bytes);
  return pick<() => Promise<unknown>>([
    () => client.get(name),
    () => raw.get(name),
    () => client.put(name, value, { prev, ...guard }),
    () => client.put(name, value, { contentType: pick(['a/b; c=d,e', 'tëxt', 'x'.repeat(300)]) }),
    () => client.put(name, value, { lease: '1' }),
    () => raw.put(name, Uint8Array.of(255, 0, 10), { prev }),
    () => raw.delete(name, { prev, ...guard }),
    () => client.txn({ if: [exists(name)], then: [get(name)], else: [put(name, value)] }),
    () => client.withLock(name, { wait, ttl: '5m' }, (lock) => lock.name),
    () => client.withLock(name, { wait, ttl: '5m', mode: 'read' }, (lock) => lock.name),
  ])();
}

let runs = 0;

/** Returns the result of each call, and the keys at the end: their versions count the writes. */
async function runCalls(endpoints: readonly string[], options: ConnectOptions, seed: number): Promise<string[]> {
  await using root = connect(endpoints, { ...PATIENT, ...options });
  const client = root.scoped(`run${runs++}/`);
  const random = seededRandom(seed);
  await client.lock('own/a', { ttl: '5m' });
  const results: unknown[] = [];
  for (let round = 0; round < ROUNDS; round++) {
    const calls = NAMES.map((name) =>
      generatedCall(client, name, random).catch(({ code, outcome, details }: KvorumError) => ({
        code,
        outcome,
        details,
      })),
    );
    results.push(...(await Promise.all(calls)));
  }
  results.push(await client.with(bytes).list({ prefix: 'own/' }), await client.locks.list({ prefix: 'own/' }));
  return results.map(comparable);
}

describe(`under a policy (seed ${TEST_SEED})`, needs('posix', NGINX, program('openssl')), () => {
  const directory = suiteDirectory();
  const secret = 'a secret of sixteen bytes or more';
  let member: EmbeddedNode;
  let agent: EmbeddedNode;
  let secureUrl: string;
  let nginx: Nginx;
  let options: ConnectOptions;

  beforeAll(async () => {
    const authority = new Authority(directory);
    const { certFile, keyFile } = authority.issue('n1');
    const listen = '127.0.0.1:0';
    const port = (await freePorts(1))[0]!;
    secureUrl = `https://127.0.0.1:${port}`;
    const audit = { auditLog: join(directory, 'audit.log'), audit: 'writes' } as const;
    member = await startNode({
      dataDir: join(directory, 'n1'),
      secret,
      listen,
      http: { port: 0, tls: { port, certFile, keyFile } },
      ...audit,
    });
    const below = (folder: string): string[] => Array.from({ length: 6 }, (_, run) => `run${run}/${folder}/`);
    const rules = { write: below('own'), read: below('read') };
    const access = accessOf(member)!;
    await access.apply({ enforce: true, principals: { shop: rules, agents: rules } });
    const { token } = await access.createToken('shop');
    options = { token, ca: authority.certificate };
    agent = await startNode({ name: 'a1', role: 'agent', secret, join: [member.address], listen, http: { port: 0 } });
    nginx = await Nginx.start(directory, member.url!);
  });

  afterAll(async () => {
    await nginx.stop();
    await agent.close();
    await member.close();
  });

  /** Returns the results, and the audit records before the log sums up repeated refusals. */
  async function runAudited(...given: Parameters<typeof runCalls>): Promise<string[][]> {
    using record = vi.spyOn(auditOf(member)!, 'record');
    const results = await runCalls(...given);
    // The repetition after a large answer is a retry.
    const events = record.mock.calls.filter(
      ([event]) => !('replayed' in event) && JSON.stringify(event).includes('"run'),
    );
    return [results, events.map(comparable).toSorted()];
  }

  test.each([
    ['with TLS', 0],
    ['at an agent', 1],
    ['behind nginx', 2],
  ])('%s', async (_, at) => {
    const endpoints = [[secureUrl, agent.url!, nginx.url][at]!];
    const alone = await runAudited(endpoints, { ...options, batch: false }, TEST_SEED + at);
    let batches = 0;
    const count = (message: unknown): void => {
      if ((message as { request: IncomingMessage }).request.url!.startsWith('/v1/batch')) batches++;
    };
    subscribe('http.server.request.start', count);
    onTestFinished(() => void unsubscribe('http.server.request.start', count));
    const batched = await runAudited(endpoints, { ...options, tracer: new MemoryTracer() }, TEST_SEED + at);
    expect(batched).toEqual(alone);
    for (const texts of alone) expect(texts.join()).toContain('ERR_FORBIDDEN');
    expect(batches).toBeGreaterThanOrEqual(ROUNDS);
  });
});

test(`through a leader that is killed with a batch under way (seed ${TEST_SEED})`, { timeout: 120_000 }, async () => {
  const cluster = await Cluster.start();
  const endpoints = cluster.nodes.map(({ url }) => url);
  const alone = await runCalls(endpoints, { batch: false }, TEST_SEED);
  const leader = await cluster.leader();
  let batches = 0;
  // The eighth batch of writes is applied, and its answer is lost with the leader.
  const killing: ConnectOptions['fetch'] = async (url, init) => {
    const isFatal = url.includes('/v1/batch') && (init.body as string).includes('"PUT"') && ++batches === 8;
    const answer = await fetch(url, init);
    if (!isFatal) return answer;
    await answer.text();
    await leader.kill('SIGKILL');
    throw new Error('the connection was reset');
  };
  expect(await runCalls(endpoints, { batch: true, fetch: killing }, TEST_SEED)).toEqual(alone);
  expect(batches).toBeGreaterThanOrEqual(8);
});
