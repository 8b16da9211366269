/**
 * The ordinary HTTP libraries of Python, Go and Java, curl, and the examples for Python and Go do
 * the same jobs (see http-clients/job-client.ts) on three nodes. All begin at the Raft leader,
 * which is then killed or frozen. The tests of a fault are the steps of one run, in order.
 */
import { randomUUID } from 'node:crypto';
import { globSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { PYTHON } from '../etcd/clients/client-process.ts';
import { needs, program } from '../support/needs.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { json } from '../support/processes/api.ts';
import { Cluster, type NodeProcess } from '../support/processes/node-cluster.ts';
import { JobClient, linesOf, type Settings } from './http-clients/job-client.ts';
import { Relay } from './http-clients/relay.ts';
import { buildGo, EXAMPLES, python, PYTHON_VARIABLES, runTool } from './http-clients/toolchains.ts';
import { until } from '../../src/lab/until.ts';

/** The TTL of all clients, which is the default of the examples. */
const TTL_MS = 15_000;
/** Python's libraries end a line at U+2028, U+2029 and U+0085. */
const TEXT = 'Grüße, 世界 🌍 \u2028 \u2029 \u0085 end';
const EXAMPLE_CLIENTS = ['python-example', 'go-example'];

const source = (file: string): string => path.join(import.meta.dirname, 'http-clients', file);
const NEEDS = needs('linux', python('requests', 'httpx'), ...['go', 'javac', 'java', 'curl'].map(program));

describe('clients in other languages', NEEDS, () => {
  const builds = suiteDirectory();
  const inPython = (file: string): string[] => ['env', ...PYTHON_VARIABLES, PYTHON, source(file)];
  const commands = {
    requests: inPython('library.py'),
    httpx: inPython('library.py'),
    urllib: inPython('library.py'),
    'python-example': inPython('example.py'),
    go: [path.join(builds, 'library')],
    'go-example': [path.join(builds, 'example')],
    java: ['java', '-XX:-UsePerfData', '-cp', builds, 'Library'],
    curl: ['bash', source('curl.sh')],
  };

  beforeAll(async () => {
    await runTool('javac', '-Xlint:all', '-Werror', '-d', builds, source('Library.java'));
    for (const name of ['library', 'example'])
      await buildGo(path.join(builds, name), source('jobs.go'), source(`${name}.go`));
  }, 300_000);

  describe.for(['killed', 'frozen'])('if their node is %s', (fault) => {
    const directory = suiteDirectory();
    const clients: JobClient[] = [];
    /** Each state of `settings/` since the clients have started. */
    const history: Settings[] = [];
    /** Tokens with which this test leads the elections of the standbys. */
    const terms = new Map<string, number>();
    let cluster: Cluster;
    let victim: NodeProcess;
    let survivor: NodeProcess;
    let relay: Relay;

    /** Repeats a call until the cluster has a leader again. */
    async function call<T>(method: string, route: string, body?: object): Promise<T> {
      const headers = {
        'content-type': 'application/json',
        ...(method !== 'GET' && { 'idempotency-key': randomUUID() }),
      };
      const options = { headers, ...(body !== undefined && { body: JSON.stringify(body) }) };
      const served = async (): Promise<T | null> => {
        const answer = await survivor.api.call(method, route, options);
        if (answer.status >= 500) throw new Error(answer.body.toString());
        return json(answer) as T;
      };
      return await until(served, { what: `${method} ${route}` });
    }

    async function put(values: Settings['values']): Promise<void> {
      const operations = Object.entries(values).map(([key, value]) => ({ put: { key, value } }));
      // oxlint-disable-next-line unicorn/no-thenable -- the field of a transaction
      const { revision } = await call<Settings>('POST', '/v1/txn', { then: operations });
      history.push({ revision, values: { ...history.at(-1)?.values, ...values } });
    }

    /** Waits until the condition holds for every client, and fails with the names of the others. */
    async function untilAll(what: string, holds: (client: JobClient) => boolean | Promise<boolean>): Promise<void> {
      let late = clients;
      const isOver = async (): Promise<boolean> => {
        const results = await Promise.all(late.map(async (client) => await holds(client)));
        late = late.filter((_, at) => results[at] !== true);
        return late.length === 0 || clients.some(({ isRunning }) => !isRunning);
      };
      const logsOf = (some: JobClient[]): string => some.map(({ name, stderr }) => `${name}: ${stderr}`).join('\n');
      await until(isOver, { what, pollMs: 200, explain: () => logsOf(late) });
      expect(logsOf(clients.filter(({ isRunning }) => !isRunning)), 'clients that have failed').toBe('');
    }

    const holders = (): string[][] => linesOf(path.join(directory, 'holders')).map((line) => line.split(' '));
    const queueOf = async (name: string): Promise<unknown[]> =>
      (await call<{ queue: unknown[] }>('GET', `/v1/locks/${name}`)).queue;

    async function untilAllWorkAgain(): Promise<void> {
      const turns = holders().length;
      const counts = new Map(clients.map(({ name }, at) => [name, clients[at]!.numbers('counts').length]));
      await untilAll('each client holds the lock', ({ name }) =>
        holders().some(([, holder], at) => at >= turns && holder === name),
      );
      await untilAll('each client writes', (client) => client.numbers('counts').length > counts.get(client.name)!);
    }

    async function untilAllHaveFollowed(): Promise<void> {
      const { revision } = history.at(-1)!;
      await untilAll('each client has the last change', (client) => client.settings().at(-1)?.revision === revision);
    }

    beforeAll(async () => {
      cluster = await Cluster.launch();
      victim = await cluster.leader();
      const others = cluster.nodes.filter((node) => node !== victim);
      survivor = others[0]!;
      relay = await Relay.start(victim.url);
      relay.mode = 'lose';
      for (let first = 0; first < 600; first += 100)
        await put(Object.fromEntries(Array.from({ length: 100 }, (_, at) => [`settings/old/${first + at}`, 'x'])));
      history.splice(0, history.length - 1);
      for (const name of Object.keys(commands)) {
        const campaign = { value: 'test', ttl: '10m' };
        terms.set(
          name,
          (await call<{ token: number }>('POST', `/v1/elections/${name}.standby/campaign`, campaign)).token,
        );
      }
      const endpoints = [relay, victim, ...others].map(({ url }) => url);
      for (const [name, command] of Object.entries(commands))
        clients.push(new JobClient(name, command, directory, endpoints));
    });
    afterAll(async () => {
      await Promise.all(clients.map(async (client) => await client.stop()));
      await relay.close();
      await cluster.destroy();
    });

    test('a write whose response is lost takes effect once', async () => {
      await untilAll('each client has written', (client) => client.numbers('counts').length > 0);
      relay.cut();
      const applied = relay.lost.filter((response) => response.startsWith('HTTP/1.1 200'));
      expect(applied.length).toBeGreaterThanOrEqual(clients.length);
      expect(clients.map((client) => client.numbers('counts')[0])).toEqual(clients.map(() => 1));
    });

    test('before the fault, each event arrives without waiting for the next', async () => {
      await untilAll('each observer knows the leader', (client) => client.leaders().at(-1)?.value === 'test');
      await untilAll('each client has listed the keys', (client) => client.settings().length > 0);
      await put({ 'settings/greeting': TEXT });
      await untilAllHaveFollowed();
    });

    test('each standby leads after the resignation; those of the examples in their turn and within one TTL', async () => {
      await untilAll('each incumbent leads', (client) => client.numbers('incumbent').length > 0);
      await untilAllWorkAgain();
      // A rival behind the standby would be elected if the standby lost its place.
      for (const name of EXAMPLE_CLIENTS) {
        await until(async () => (await queueOf(`${name}.standby`)).length === 1, { what: `${name} waits` });
        const { id } = await call<{ id: string }>('POST', '/v1/leases', { ttl: '10m' });
        await call('POST', `/v1/elections/${name}.standby/campaign`, { lease: id, wait: 1, keepPlace: true });
        expect(await queueOf(`${name}.standby`)).toHaveLength(2);
      }

      await put({ 'settings/moment': 'just before the fault' });
      if (fault === 'killed') await victim.kill();
      else victim.pause();

      const handOver = async (client: JobClient): Promise<void> => {
        const { name } = client;
        expect(client.numbers('standby'), name).toEqual([]);
        await call('POST', `/v1/elections/${name}.standby/resign`, { token: terms.get(name) });
        const token = await until(() => client.numbers('standby')[0], {
          what: `the standby of ${name} leads`,
          ...(EXAMPLE_CLIENTS.includes(name) && { timeoutMs: TTL_MS }),
          explain: () => client.stderr,
        });
        expect(token, name).toBeGreaterThan(terms.get(name)!);
      };
      const change = async (): Promise<void> => {
        await put({ 'settings/moment': 'just after the fault', 'settings/schlüssel': TEXT });
        const { revision } = await call<Settings>('DELETE', '/v1/kv?prefix=settings/old/');
        const kept = Object.entries(history.at(-1)!.values).filter(([key]) => !key.startsWith('settings/old/'));
        history.push({ revision, values: Object.fromEntries(kept) });
      };
      await Promise.all([change(), ...clients.map(handOver)]);
    });

    test('each observer learns of the new leader', async () => {
      await untilAll('each observer knows the new leader', (client) => {
        const { value, token } = client.leaders().at(-1) ?? {};
        return value === client.name && token === client.numbers('standby')[0];
      });
    });

    test('no change is missed or repeated across the reconnect', async () => {
      await untilAllHaveFollowed();
      await put({ 'settings/moment': 'after the reconnect' });
      await untilAllHaveFollowed();
      for (const client of clients) {
        const [list, ...changes] = client.settings();
        expect(list?.values, client.name).toEqual(history[0]!.values);
        expect(changes, client.name).toEqual(history.slice(1));
      }
    });

    test('no holders overlap, no leader loses its term, and no write is repeated, even when the node returns', async () => {
      await untilAllWorkAgain();
      // A thawed node still has the requests that its clients have given up.
      if (fault === 'frozen') victim.resume();
      else await victim.restart();
      await until(async () => await victim.api.ready(), { what: 'the node is back' });
      await untilAllWorkAgain();
      for (const client of clients) {
        for (const role of ['incumbent', 'standby'] as const) {
          const election = await call('GET', `/v1/elections/${client.name}.${role}`);
          expect(election).toMatchObject({ value: client.name, token: client.numbers(role)[0] });
        }
        const counts = client.numbers('counts');
        expect(counts, client.name).toEqual(counts.map((_, at) => at + 1));
      }
      const turns = holders();
      const entries = turns.filter(([step]) => step === 'enter');
      const inTurn = entries.flatMap(([, ...holder]) => [
        ['enter', ...holder],
        ['leave', ...holder],
      ]);
      expect(turns).toEqual(inTurn.slice(0, turns.length));
      const tokens = entries.map(([, , token]) => Number(token));
      expect(tokens).toEqual([...new Set(tokens)].toSorted((left, right) => left - right));
    });
  });
});

test('the Go programs pass gofmt and go vet', needs(program('go'), program('gofmt')), async () => {
  expect(await runTool('gofmt', '-d', '.', source('.'))).toBe('');
  await runTool('go', 'vet', './...');
  for (const file of ['library.go', 'example.go']) await runTool('go', 'vet', source('jobs.go'), source(file));
});

test('the Python programs pass black and pyflakes', needs(python('black', 'pyflakes')), async () => {
  const files = globSync([path.join(EXAMPLES, 'python/*.py'), source('*.py')]);
  expect(await runTool(PYTHON, '-m', 'black', '--line-length=100', '--diff', ...files)).toBe('');
  expect(await runTool(PYTHON, '-m', 'pyflakes', ...files)).toBe('');
});
