/**
 * The StatefulSet of ops/kubernetes without Kubernetes: a process for each pod, with the
 * environment of its container. The DNS names of the pods become ports on loopback.
 */
import { execFileSync, spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { parseAllDocuments } from 'yaml';

import { cleanEnvironment, ENTRY, kvorum } from '../support/cli.ts';
import { freePorts } from '../support/processes/ports.ts';
import { retryingFetch } from './retries.ts';
import { until } from '../../src/lab/until.ts';

interface Variable {
  readonly name: string;
  readonly value?: string;
}

interface PodSpec {
  readonly securityContext: { readonly fsGroupChangePolicy?: string };
  readonly containers: readonly { readonly args: readonly string[]; readonly env: readonly Variable[] }[];
}

interface StatefulSet {
  readonly spec: { readonly template: { readonly spec: PodSpec } };
}

const MANIFEST = path.join(import.meta.dirname, '../../ops/kubernetes/kvorum.yaml');
const PODS = 5;
const TOKEN = 'a-token-of-the-test';

let directory: string;
let ports: readonly number[];
let spec: PodSpec;
/** Standard error of all pods. */
let log: string;
const pods = new Map<number, ChildProcess>();

beforeEach(async () => {
  directory = mkdtempSync(path.join(tmpdir(), 'kvorum-kubernetes-'));
  writeFileSync(path.join(directory, 'secret'), 'the secret of the test\n', { mode: 0o600 });
  writeFileSync(path.join(directory, 'http-token'), TOKEN, { mode: 0o600 });
  ports = await freePorts(2 * PODS);
  const documents = parseAllDocuments(readFileSync(MANIFEST, 'utf8')).map(
    (document) => document.toJS() as { kind: string },
  );
  const set = documents.find(({ kind }) => kind === 'StatefulSet') as unknown as StatefulSet;
  spec = set.spec.template.spec;
  log = '';
});

afterEach(async ({ task }) => {
  if (task.result?.state === 'fail') console.log(log);
  await Promise.all([...pods.keys()].map((pod) => kill(pod)));
  rmSync(directory, { recursive: true });
});

/**
 * Puts the ports of this test in place of the names of the pods, and of their own addresses. Drops
 * the name of the headless Service, for which a new cluster would wait because it does not resolve.
 */
function local(value: string, pod: number): string {
  return value
    .replace(',kvorum:7201', '')
    .replaceAll('$(KVORUM_NAME)', `kvorum-${pod}`)
    .replaceAll(/(?:kvorum-(\d)\.kvorum|0\.0\.0\.0):(7\d)01/g, (_, other: string | undefined, kind: string) => {
      const port = ports[Number(other ?? pod) + (kind === '71' ? 0 : PODS)];
      return `127.0.0.1:${port}`;
    })
    .replace('/secrets/', `${directory}/`)
    .replace(/^\/data\b/u, volumeOf(pod));
}

const volumeOf = (pod: number): string => path.join(directory, `data-${pod}`);

/** Gives the group access to a volume, as the kubelet does for `fsGroup`. */
function mount(pod: number): void {
  if (existsSync(volumeOf(pod)) && spec.securityContext.fsGroupChangePolicy === 'OnRootMismatch') return;
  mkdirSync(volumeOf(pod), { recursive: true });
  execFileSync('chmod', ['-R', 'g+rwX', volumeOf(pod)]);
}

function environmentOf(pod: number): Record<string, string> {
  // The first value is that of the image.
  const variables: readonly Variable[] = [{ name: 'KVORUM_DATA_DIR', value: '/data' }, ...spec.containers[0]!.env];
  return Object.fromEntries(
    variables.map(({ name, value }) => [name, value === undefined ? `kvorum-${pod}` : local(value, pod)]),
  );
}

/** `options`: content of the secret `kvorum-options`. */
function start(pod: number, options: Readonly<Record<string, string>> = {}): void {
  mount(pod);
  const child = spawn(process.execPath, [ENTRY, ...spec.containers[0]!.args], {
    env: cleanEnvironment({ ...options, ...environmentOf(pod) }),
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    log += text;
  });
  pods.set(pod, child);
}

async function kill(pod: number): Promise<void> {
  const child = pods.get(pod)!;
  pods.delete(pod);
  if (child.exitCode !== null || child.signalCode !== null) return;
  const ended = once(child, 'exit');
  child.kill('SIGKILL');
  await ended;
}

const url = (pod: number): string => `http://127.0.0.1:${ports[pod]}`;

async function ready(...all: readonly number[]): Promise<void> {
  for (const pod of all) {
    await until(
      () =>
        fetch(`${url(pod)}/readyz`).then(
          ({ ok }) => ok,
          () => false,
        ),
      {
        what: `kvorum-${pod} is ready`,
      },
    );
  }
}

async function call(pod: number, method: string, route: string, body?: string): Promise<Response> {
  return await retryingFetch(url(pod) + route, {
    method,
    headers: { authorization: `Bearer ${TOKEN}` },
    body: body ?? null,
  });
}

async function voters(): Promise<readonly string[]> {
  const { members } = (await (await call(0, 'GET', '/v1/cluster')).json()) as {
    readonly members: readonly { readonly name: string; readonly role: string }[];
  };
  return members.flatMap(({ name, role }) => (role === 'voter' ? [name] : [])).toSorted();
}

test('pods form a cluster together, join it when it is scaled, and come back without their volume', async () => {
  for (const pod of [0, 1, 2]) start(pod);
  await ready(0, 1, 2);
  expect((await call(0, 'PUT', '/v1/kv/a', 'value')).status).toBe(200);

  for (const pod of [3, 4]) start(pod);
  await ready(3, 4);
  const all = [0, 1, 2, 3, 4].map((pod) => `kvorum-${pod}`);
  await until(async () => (await voters()).length === PODS, { what: 'five voters' });
  expect(await voters()).toEqual(all);

  await kill(1);
  rmSync(volumeOf(1), { recursive: true });
  start(1);
  await until(async () => (await fetch(`${url(1)}/livez`).catch(() => null))?.ok === true, {
    what: 'kvorum-1 waits',
  });
  expect((await call(0, 'DELETE', '/v1/cluster/members/kvorum-1')).status).toBe(200);
  await ready(1);
  expect(await (await call(1, 'GET', '/v1/kv/a')).text()).toBe('value');
  await until(async () => (await voters()).length === PODS, { what: 'five voters again' });
  expect(await voters()).toEqual(all);
});

test('pods with new volumes join any recovered member, and no pod warns of the modes of its volume', async () => {
  for (const pod of [0, 1, 2]) start(pod);
  await ready(0, 1, 2);
  expect((await call(0, 'PUT', '/v1/kv/a', 'value')).status).toBe(200);
  await until(async () => (await call(2, 'GET', '/v1/kv/a?consistency=stale')).status === 200, {
    what: 'kvorum-2 has the value',
  });
  const { clusterId } = (await (await call(2, 'GET', '/v1/cluster')).json()) as { readonly clusterId: string };
  for (const pod of [0, 1, 2]) await kill(pod);
  for (const pod of [0, 1]) rmSync(volumeOf(pod), { recursive: true });
  const recovery = ['recover', '--data-dir', environmentOf(2)['KVORUM_DATA_DIR']!, '--lost', 'kvorum-0,kvorum-1'];
  const recovered = spawn(process.execPath, [ENTRY, ...recovery, '--yes', clusterId], {
    env: cleanEnvironment({}),
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  expect(await once(recovered, 'exit')).toEqual([0, null]);

  for (const pod of [0, 1, 2]) start(pod);
  await ready(0, 1, 2);
  for (const pod of [0, 1, 2]) expect(await (await call(pod, 'GET', '/v1/kv/a')).text()).toBe('value');
  await until(async () => (await voters()).length === 3, { what: 'three voters' });
  expect(log).not.toContain('other users');
});

test('pods get their policy and their backups from options, and join the pod that has restored one', async () => {
  const policy = { enforce: true, principals: { root: { roles: ['admin'] }, orders: { write: ['orders/'] } } };
  writeFileSync(path.join(directory, 'access.json'), JSON.stringify(policy));
  const backups = path.join(directory, 'backups');
  mkdirSync(backups);
  const options = {
    KVORUM_INITIAL_POLICY: local('/secrets/access.json', 0),
    KVORUM_BACKUP_TO: backups,
    KVORUM_BACKUP_EVERY: '1s',
  };
  for (const pod of [0, 1, 2]) start(pod, options);
  await ready(0, 1, 2);
  const issued = await kvorum(['access', 'token', 'orders'], {
    env: { ...options, ...environmentOf(0), KVORUM_ENDPOINTS: url(0) },
  });
  expect(issued.code, issued.stderr).toBe(0);
  const headers = { authorization: `Bearer ${issued.stdout.trim()}` };
  expect((await retryingFetch(`${url(0)}/v1/kv/orders/1`, { method: 'PUT', headers, body: 'paid' })).status).toBe(200);
  await until(async () => (await kvorum(['snapshot', 'get', backups, 'orders/1'])).code === 0, { what: 'a backup' });

  for (const pod of [0, 1, 2]) await kill(pod);
  for (const pod of [0, 1, 2]) rmSync(volumeOf(pod), { recursive: true });
  // The maintenance pod has no other variables.
  const env = { ...options, KVORUM_DATA_DIR: environmentOf(2)['KVORUM_DATA_DIR']! };
  const restored = await kvorum(['snapshot', 'restore', backups, '--name', 'kvorum-2'], { env });
  expect(restored.code, restored.stderr).toBe(0);
  for (const pod of [0, 1, 2]) start(pod, options);
  await ready(0, 1, 2);
  for (const pod of [0, 1, 2]) {
    expect(await (await retryingFetch(`${url(pod)}/v1/kv/orders/1`, { headers })).text()).toBe('paid');
  }
});

test('a pod whose data is in the root of its volume does not start without that data', async () => {
  mkdirSync(path.join(volumeOf(0), 'db'), { recursive: true });
  writeFileSync(path.join(volumeOf(0), 'kvorum.json'), '{"kvorum":"data","format":3}');
  const { code, stderr } = await kvorum(spec.containers[0]!.args, { env: environmentOf(0) });
  expect({ code, stderr }).toEqual({ code: 2, stderr: expect.stringContaining(`use --data-dir ${volumeOf(0)},`) });
});
