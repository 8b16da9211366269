/**
 * `node test/etcd/restarts.ts [USERS]` keeps 200 Go clients with passwords and watches on three
 * nodes. It restarts each member, and then the whole cluster. The clients share 20 users by
 * default. Exit code 1: a watch has ended, or missed an event.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { Cluster } from '../support/processes/node-cluster.ts';
import { until } from '../../src/lab/until.ts';
import { canRun } from '../support/needs.ts';
import { ClientProcess } from './clients/client-process.ts';
import { buildGoProgram, goClient } from './clients/go-program.ts';

const CLIENTS = 200;
const USERS = Number(process.argv[2] ?? 20);
const TIME_LIMIT_MS = 1_800_000;
/** A member runs alone for longer than a stream with `hasleader` lasts, and than a login waits. */
const ALONE_MS = 8000;

async function run({ nodes, urls, directory }: Cluster): Promise<void> {
  const program = buildGoProgram('watchers', directory);
  let token = '';
  const post = async (path: string, body: object): Promise<Record<string, string>> => {
    const headers = { authorization: token };
    const response = await fetch(`${urls[0]}/v3/${path}`, { method: 'POST', headers, body: JSON.stringify(body) });
    if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
    return (await response.json()) as Record<string, string>;
  };
  const root = { name: 'root', password: 'password of root' };
  await post('auth/user/add', root);
  await post('auth/user/grant', { user: 'root', role: 'root' });
  await post('auth/role/add', { name: 'reader' });
  await post('auth/role/grant', { name: 'reader', perm: { permType: 'READ', key: btoa('round') } });
  for (let at = 0; at < USERS; at++) {
    await post('auth/user/add', { name: `user${at}`, password: `password of user${at}` });
    await post('auth/user/grant', { user: `user${at}`, role: 'reader' });
  }
  await post('auth/enable', {});
  token = (await post('auth/authenticate', root))['token']!;

  const clients = new ClientProcess([program, String(CLIENTS), String(USERS), ...urls], TIME_LIMIT_MS);
  let round = 0;
  const awaitRound = async (event: string): Promise<void> => {
    const startedAt = performance.now();
    const hasArrived = (): boolean => clients.stdout.includes(`round ${round}\n`) || !clients.isRunning;
    await until(hasArrived, { what: `round ${round}`, timeoutMs: 300_000, explain: () => clients.stderr.slice(-2000) });
    if (!clients.isRunning) throw new Error(`${event}: ${clients.stderr.slice(-2000)}`);
    console.log(`${event}: ${CLIENTS} watches are current after ${Math.round(performance.now() - startedAt)} ms`);
  };
  const writeRound = async (event: string): Promise<void> => {
    await post('kv/put', { key: btoa('round'), value: btoa(String(++round)) });
    await awaitRound(event);
  };
  await awaitRound('start');
  for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
    for (const node of nodes) {
      await node.kill(signal);
      await node.restart();
      await writeRound(`${signal} and start of ${node.name}`);
    }
  }
  await Promise.all(nodes.map((node) => node.kill('SIGKILL')));
  const first = nodes[0]!.restart();
  await until(async () => (await fetch(`${urls[0]}/livez`)).ok, { what: 'the first member listens' });
  await sleep(ALONE_MS);
  await Promise.all([first, ...nodes.slice(1).map((node) => node.restart())]);
  await writeRound(`SIGKILL of all members, and ${ALONE_MS / 1000} s with one member`);
  await clients.output();
  console.log(`PASSED: ${CLIENTS} clients of ${USERS} users have kept their watches, and got each event once.`);
}

if (!Number.isInteger(USERS) || USERS < 1) {
  console.log('usage: node test/etcd/restarts.ts [USERS]');
  process.exit(2);
} else if (canRun(goClient())) {
  const servers = await Cluster.launch();
  try {
    await run(servers);
  } catch (error) {
    console.log(`${servers.logTails()}\nFAILED: ${(error as Error).message}`);
    process.exitCode = 1;
  }
  await servers.destroy();
  process.exit();
}
