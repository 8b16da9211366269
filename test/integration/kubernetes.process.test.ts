/**
 * The StatefulSet of ops/kubernetes without Kubernetes: a process for each pod, with the
 * environment of its container. The DNS names of the pods become ports on loopback.
 */
import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { parseAllDocuments } from 'yaml';

import { cleanEnvironment, ENTRY } from '../cmd/cli.ts';
import { freePorts } from '../processes/ports.ts';
import { retryingFetch } from './retries.ts';
import { until } from './until.ts';

interface Variable {
  readonly name: string;
  readonly value?: string;
}

interface StatefulSet {
  readonly spec: {
    readonly template: { readonly spec: { readonly containers: { args: string[]; env: Variable[] }[] } };
  };
}

const MANIFEST = path.join(import.meta.dirname, '../../ops/kubernetes/kvorum.yaml');
const PODS = 5;
const TOKEN = 'a-token-of-the-test';

let directory: string;
let ports: readonly number[];
let container: StatefulSet['spec']['template']['spec']['containers'][number];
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
  container = set.spec.template.spec.containers[0]!;
});

afterEach(async () => {
  await Promise.all([...pods.keys()].map((pod) => kill(pod)));
  rmSync(directory, { recursive: true });
});

/** Puts the ports of this test in place of the names of the pods, and of their own addresses. */
function local(value: string, pod: number): string {
  return value
    .replaceAll('$(KVORUM_NAME)', `kvorum-${pod}`)
    .replaceAll(/(?:kvorum-(\d)\.kvorum|0\.0\.0\.0):(7\d)01/g, (_, other: string | undefined, kind: string) => {
      const port = ports[Number(other ?? pod) + (kind === '71' ? 0 : PODS)];
      return `127.0.0.1:${port}`;
    })
    .replace('/secrets/', `${directory}/`);
}

function start(pod: number): void {
  const dataDir = path.join(directory, `data-${pod}`);
  mkdirSync(dataDir, { recursive: true });
  const env = container.env.map(({ name, value }) => [name, value === undefined ? `kvorum-${pod}` : local(value, pod)]);
  const child = spawn(process.execPath, [ENTRY, ...container.args], {
    env: cleanEnvironment({ ...(Object.fromEntries(env) as Record<string, string>), KVORUM_DATA_DIR: dataDir }),
    stdio: ['ignore', 'ignore', 'inherit'],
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
  rmSync(path.join(directory, 'data-1'), { recursive: true });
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

test('pods with new volumes join a recovered member, also if it is not the first one', async () => {
  for (const pod of [0, 1, 2]) start(pod);
  await ready(0, 1, 2);
  expect((await call(0, 'PUT', '/v1/kv/a', 'value')).status).toBe(200);
  await until(async () => (await call(2, 'GET', '/v1/kv/a?consistency=stale')).status === 200, {
    what: 'kvorum-2 has the value',
  });
  const { clusterId } = (await (await call(2, 'GET', '/v1/cluster')).json()) as { readonly clusterId: string };
  for (const pod of [0, 1, 2]) await kill(pod);
  for (const pod of [0, 1]) rmSync(path.join(directory, `data-${pod}`), { recursive: true });
  const recovery = ['recover', '--data-dir', path.join(directory, 'data-2'), '--lost', 'kvorum-0,kvorum-1'];
  const recovered = spawn(process.execPath, [ENTRY, ...recovery, '--yes', clusterId], {
    env: cleanEnvironment({}),
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  expect(await once(recovered, 'exit')).toEqual([0, null]);

  for (const pod of [0, 1, 2]) start(pod);
  await ready(0, 1, 2);
  for (const pod of [0, 1, 2]) expect(await (await call(pod, 'GET', '/v1/kv/a')).text()).toBe('value');
  await until(async () => (await voters()).length === 3, { what: 'three voters' });
});
