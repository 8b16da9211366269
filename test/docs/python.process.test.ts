/** Runs the code of docs/coordinate/python.md against a real node. */
import { once } from 'node:events';
import { mkdtempSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { beforeAll, beforeEach, describe, expect, onTestFinished, test } from 'vitest';

import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { ClientProcess, PYTHON } from '../etcd/clients/client-process.ts';
import { Relay } from '../integration/http-clients/relay.ts';
import { buildGo, python as pythonWith, PYTHON_VARIABLES } from '../integration/http-clients/toolchains.ts';
import { needs, program } from '../support/needs.ts';
import { freePorts } from '../support/processes/ports.ts';
import { suiteDirectory, testDirectory } from '../support/temporary-directory.ts';
import { readPage } from '../support/pages.ts';

const TOKEN = 'an-example-http-token';
/** Shorter than on the page, so that a lock outlives its TTL within seconds. */
const TTL_SECONDS = 3;
const samplesIn = (language: string): string[] =>
  Array.from(
    readPage('docs/coordinate/python.md').matchAll(new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\`$`, 'gmsu')),
    ([, code]) => code!,
  );
const [LOCK = '', ELECTION = '', OBSERVER = '', SETTINGS = '', WRITES = ''] = samplesIn('python');
const [WORKER = '', READ_EVENTS = ''] = samplesIn('go');

/** The functions of the reader. They print their token, and work until the file `done` exists. */
const READER = `
import os, time
os.chdir(os.path.dirname(__file__))
def reports():
    while not os.path.exists("done"): yield None
def send(report=None, fence=None):
    print(fence, flush=True)
    time.sleep(0.05)
relay_one_batch = send
`;

const directory = suiteDirectory();
let node: EmbeddedNode;

async function start(token = TOKEN): Promise<EmbeddedNode> {
  const started = await startNode({ dataDir: testDirectory(), http: { port: 0, token } });
  onTestFinished(async () => await started.close());
  return started;
}

/** Writes a file into a new folder, and returns its path. */
function writeAlone(name: string, text: string): string {
  const file = path.join(mkdtempSync(path.join(directory, 'example-')), name);
  writeFileSync(file, text);
  return file;
}

/** The first endpoint is a node that is down. */
async function run(command: readonly string[], url = node.url): Promise<ClientProcess> {
  const variables = [
    `KVORUM_ENDPOINTS=http://127.0.0.1:${(await freePorts(1))[0]},${url}`,
    `KVORUM_HTTP_TOKEN_FILE=${writeAlone('token', `${TOKEN}\r\n`)}`,
  ];
  const client = new ClientProcess(['env', ...variables, ...command]);
  onTestFinished(async () => await client.stop());
  return client;
}

async function runExample(code: string, url = node.url): Promise<{ python: ClientProcess; finish: () => void }> {
  const main = writeAlone('main.py', READER + code.replace('ttl=15', `ttl=${TTL_SECONDS}`));
  const python = await run([...PYTHON_VARIABLES, PYTHON, '-u', main], url);
  return { python, finish: () => writeFileSync(path.join(path.dirname(main), 'done'), '') };
}

async function compile(code: string): Promise<string> {
  const main = writeAlone('main.go', code);
  return await buildGo(path.join(path.dirname(main), 'main'), main);
}

const tokensOf = ({ stdout }: ClientProcess): number[] =>
  stdout
    .split('\n')
    .slice(0, -1)
    .map((line) => Number(line.split(' ')[0]));

/** Starts a sample that calls the node at this URL. */
type Sample = (url?: string) => Promise<ClientProcess>;

/** `candidate` prints its token while it leads `relay`. `follower` prints `settings/target`. */
function testBothLanguages(candidate: Sample, follower: Sample): void {
  const queue = async (): Promise<string[]> => (await node.locks.get('relay')).queue.map(({ lease }) => lease);

  test('a leader whose term is broken campaigns again', async () => {
    const leader = await candidate();
    await expect.poll(() => tokensOf(leader).length).toBeGreaterThan(0);
    expect(await node.elections.get('relay')).toMatchObject({ value: '10.0.0.7:8080', token: tokensOf(leader)[0] });
    await node.locks.break('relay');
    await expect.poll(() => tokensOf(leader).at(-1)).toBeGreaterThan(tokensOf(leader)[0]!);
  });

  test('a standby keeps its place for longer than its TTL, and queues again if its lease ends', async () => {
    const { token } = await node.elections.campaign('relay', { ttlMs: 60_000 });
    const standby = await candidate();
    await expect.poll(queue).toHaveLength(1);
    await node.leases.revoke((await queue())[0]!);
    await expect.poll(queue).toHaveLength(1);
    const [place] = await queue();
    // The rival behind it times out after more than a TTL of the standby, and keeps its place.
    const { id: lease } = await node.leases.grant({ ttlMs: 60_000 });
    const rival = node.elections.campaign('relay', { lease, keepPlace: true, waitMs: (TTL_SECONDS + 1.5) * 1000 });
    await expect(rival).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
    expect(await queue()).toEqual([place, lease]);
    await node.elections.resign('relay', { token });
    await expect.poll(() => tokensOf(standby)[0]).toBeGreaterThan(token);
  });

  test('a follower whose missed changes are compacted lists the keys again', async () => {
    const relay = await Relay.start(node.url!);
    onTestFinished(async () => await relay.close());
    await node.put('settings/target', Buffer.from('listed'));
    const client = await follower(relay.url);
    await client.prints(/listed/u);
    await node.put('settings/target', Buffer.from('watched'));
    await client.prints(/watched/u);
    relay.cut();
    await node.put('settings/target', Buffer.from('compacted'));
    await node.put('settings/target', Buffer.from('current'));
    await node.compact((await node.put('other', Buffer.from(''))).revision);
    relay.mode = 'pass';
    await client.prints(/current/u);
    await node.put('settings/target', Buffer.from('later'));
    await client.prints(/later/u);
    expect(client.stdout).not.toContain('compacted');
  });

  test('a follower whose token is refused fails instead of retrying', async () => {
    const other = await start(`not-${TOKEN}`);
    await expect((await follower(other.url!)).output()).rejects.toThrow('ERR_UNAUTHENTICATED');
  });
}

beforeEach(async () => {
  node = await start();
});

describe('the samples in Python', { ...needs(pythonWith()), timeout: 60_000 }, () => {
  testBothLanguages(
    async (url) => (await runExample(ELECTION, url)).python,
    async (url) => (await runExample(SETTINGS, url)).python,
  );

  test('a lock outlives its TTL, and its release lets a process in that has waited as long', async () => {
    const first = await runExample(LOCK);
    await expect.poll(() => tokensOf(first.python).length).toBeGreaterThan(0);
    const second = await runExample(LOCK);
    await expect.poll(async () => (await node.locks.get('reports/daily')).queue.length).toBe(1);
    const pieces = tokensOf(first.python).length + 20 * (TTL_SECONDS + 1.5);
    await expect.poll(() => tokensOf(first.python).length, { timeout: 30_000 }).toBeGreaterThan(pieces);
    expect(second.python.stdout).toBe('');
    first.finish();
    await first.python.output();
    await expect.poll(() => tokensOf(second.python)[0] ?? 0).toBeGreaterThan(tokensOf(first.python).at(-1)!);
    second.finish();
    await second.python.output();
    expect((await node.locks.get('reports/daily')).holders).toEqual([]);
  });

  test('an answer of a proxy is an outage of its endpoint, whatever its status and body', async () => {
    const pages = [
      [200, '{"token":1}'],
      [404, '<h1>Not Found</h1>'],
      [410, '{"code":"ERR_LOCK_LOST","detail":""}'],
      [302, ''],
    ] as const;
    const asked: number[] = [];
    await using proxy = http.createServer((request, response) => {
      const [status, body] = pages[asked.length % pages.length]!;
      asked.push(status);
      request.resume().on('end', () => response.writeHead(status, { location: `${node.url}/v1/cluster` }).end(body));
    });
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    const proxies = pages.map(() => `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`);
    const { python, finish } = await runExample(LOCK, [...proxies, node.url].join());
    await expect.poll(() => tokensOf(python).length).toBeGreaterThan(0);
    expect((await node.locks.get('reports/daily')).holders).toMatchObject([{ token: tokensOf(python)[0] }]);
    expect(asked.slice(0, pages.length)).toEqual(pages.map(([status]) => status));
    finish();
    await python.output();
  });

  test('a holder stops by itself if no node answers', async () => {
    const lost = await start();
    const { python } = await runExample(LOCK, lost.url);
    await expect.poll(() => tokensOf(python).length).toBeGreaterThan(0);
    await lost.close();
    await expect(python.output()).rejects.toThrow('ERR_LOCK_LOST');
  });

  test('a waiter that gives up leaves the queue', async () => {
    await node.locks.acquire('reports/daily', { ttlMs: 60_000 });
    const { python } = await runExample(LOCK.replace('wait=60', 'wait=1'));
    await expect(python.output()).rejects.toThrow('ERR_LOCK_HELD');
    expect((await node.locks.get('reports/daily')).queue).toEqual([]);
  });

  test('only the process that took a lock releases it, and a child passes its check until then', async () => {
    const { python } = await runExample(`
import sys
from kvorum import KvorumError, call, hold
def check(lock):
    try: print(lock.check())
    except KvorumError as error: print(error.code)
with hold("forked", ttl=1.5) as lock:
    if os.fork() == 0: sys.exit(time.sleep(2) or check(lock))
    os.wait()
    check(lock)
    print(call("GET", "/v1/locks/forked")["holders"][0]["token"] == lock.token)
    released, tell = os.pipe()
    if os.fork() == 0: sys.exit(os.read(released, 1) and check(lock))
os.write(tell, b"x")
os.wait()
check(lock)
`);
    expect(await python.output()).toBe('None\nNone\nTrue\nERR_LOCK_LOST\nERR_LOCK_LOST\n');
    expect((await node.locks.get('forked')).holders).toEqual([]);
  });

  test('a waiter that gets SIGTERM leaves the queue, and ends by that signal', async () => {
    await node.locks.acquire('reports/daily', { ttlMs: 60_000 });
    const { python } = await runExample(LOCK.replace('ttl=15', 'ttl=60'));
    await expect.poll(async () => (await node.locks.get('reports/daily')).queue, { timeout: 10_000 }).toHaveLength(1);
    await python.stop('SIGTERM');
    await expect(python.output()).rejects.toThrow('ended with SIGTERM');
    expect((await node.locks.get('reports/daily')).queue).toEqual([]);
  });

  test('a lock reaches a worker of multiprocessing, and its error reaches the parent', async () => {
    const { python } = await runExample(`
import multiprocessing
from kvorum import Holder, KvorumError, hold, post
with multiprocessing.get_context("fork").Pool(1) as pool, hold("passed") as lock:
    print(pool.apply(Holder.check, (lock,)))
    try: pool.apply(post, ("/v1/locks/free/renew", {"token": 1}, time.monotonic() + 10, 5))
    except KvorumError as error: print(error.code, error)
`);
    expect(await python.output()).toMatch(/^None\nERR_LOCK_LOST ERR_LOCK_LOST: \w/u);
  });

  test('an observer learns of a leader', async () => {
    const { python } = await runExample(OBSERVER);
    await python.prints(/the leader is None/u);
    await node.elections.campaign('relay', { value: 'n7' });
    await python.prints(/the leader is n7/u);
  });

  test('a follower gets a written text, and bytes that are not UTF-8', async () => {
    const { python } = await runExample(SETTINGS);
    expect(await (await runExample(WRITES)).python.output()).toBe('1\n');
    await python.prints(/the target is eu-west/u);
    await node.put('settings/target', Uint8Array.of(0xff));
    await python.prints(/the target is b'\\xff'/u);
  });
});

describe('the samples in Go', { ...needs(program('go')), timeout: 60_000 }, () => {
  let worker: string;
  const runWorker: Sample = async (url) => await run([worker], url);

  beforeAll(async () => {
    worker = await compile(WORKER.replace('15 * time.Second', `${TTL_SECONDS} * time.Second`));
  });

  testBothLanguages(runWorker, runWorker);

  test('the worker is examples/go/main.go', () => {
    expect(WORKER).toBe(readPage('examples/go/main.go'));
  });

  test('a leader resigns when it is stopped', async () => {
    const leader = await runWorker();
    await leader.prints(/\d/u);
    await leader.stop('SIGTERM');
    await leader.output();
    expect((await node.elections.get('relay')).leader).toBeNull();
  });

  test('a leader stops working if no node answers', async () => {
    const relay = await Relay.start(node.url!);
    onTestFinished(async () => await relay.close());
    const leader = await runWorker(relay.url);
    await leader.prints(/\d/u);
    relay.cut();
    await expect.poll(() => leader.stderr).toContain('campaigning again: ERR_LOCK_LOST');
  });

  test('Put stores a text, and readEvents reads a line of more than 64 KiB', async () => {
    const main = `package main
import ("bufio"; "context"; "fmt"; "io"; "net/http"; "os"; "strings"; "worker/kvorum")
${READ_EVENTS}
func main() {
	revision, err := kvorum.New().Put(context.Background(), "long", strings.Repeat("x", 100_000))
	if err != nil { panic(err) }
	request, _ := http.NewRequest("GET", fmt.Sprint("${node.url}/v1/watch?key=long&from=", revision), nil)
	request.Header.Set("Authorization", "Bearer ${TOKEN}")
	response, err := http.DefaultClient.Do(request)
	if err != nil { panic(err) }
	panic(readEvents(response.Body, func(fields map[string]string) {
		if fields["event"] == "" { fmt.Print(fields["data"]); os.Exit(0) }
	}))
}`;
    const printed = await (await run([await compile(main)])).output();
    expect(JSON.parse(printed)).toMatchObject({ events: [{ key: 'long', value: 'x'.repeat(100_000) }] });
  });
});
