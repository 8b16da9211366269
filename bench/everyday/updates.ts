/** The cases `updates` and `entities` read a value, change it and store it, safely. */
import { join } from 'node:path';
import { NODES } from '../cluster.ts';
import { EtcdCluster } from '../etcd-cluster.ts';
import { CHECKOUT, KvorumCluster } from '../kvorum-cluster.ts';
import { installPackages } from '../peer-packages.ts';
import { IOREDIS, startDatabase, startRedis } from '../peers.ts';
import type { Program } from '../program.ts';
import type { EverydayCase, EverydayRun } from './everyday-case.ts';
import { takeTurns } from './turns.ts';
import type { UpdateRun, UpdaterOptions } from './updates-load.ts';

const LOAD = join(import.meta.dirname, 'updates-load.ts');
const INSTANCES = 3;
const SHAPES: Readonly<Record<string, Omit<UpdateRun, 'seconds'>>> = {
  busy: { callers: 32, keys: 32 },
  alone: { callers: 1, keys: 1 },
  hot: { callers: 32, keys: 1 },
};

export const UPDATES: EverydayCase = {
  description: 'Measure entities, update and withLock, which each add 1 to a stored number.',
  help: `
Shapes:
  busy   32 callers, each with its own key
  alone  one caller
  hot    32 callers of one key

All callers are in one process, which owns all entities. Only with "forwarded" do they send HTTP
requests, in turn to three instances. Each system has three servers that sync their writes. etcd3
uses its STM. Redlock needs redis-server in the PATH, and keeps the value on only one server.`,
  otherSystems: ['etcd', 'redlock'],
  own: ['entities'],
  seconds: 2,
  warmupSeconds: 2,
  figures: [
    { key: 'perSecond', title: 'updates/s', digits: 0, better: 'more' },
    { key: 'p50Ms', title: 'p50 ms', digits: 1, better: 'less' },
    { key: 'longestMs', title: 'longest ms', digits: 0, better: 'less' },
  ],
  async *measure(run) {
    yield* takeTurns(run, SHAPES, await startServices(run));
  },
};

export const ENTITIES: EverydayCase = {
  ...UPDATES,
  description: 'Measure updates of entities in Kvorum and in the rows of PostgreSQL.',
  help: `
The shapes are those of "updates". One process owns all entities, with and without the option
soleWriter. PostgreSQL must be installed. It gets a new server that syncs its commits, and a pool of
10 connections.`,
  otherSystems: [],
  own: ['entities', 'rows', 'entities, soleWriter', 'rows, soleWriter'],
  async *measure(run) {
    yield* takeTurns(run, SHAPES, await startOwners(run));
  },
};

async function startOwners({ sandbox, checkouts }: EverydayRun): Promise<Map<string, Program>> {
  const database = await startDatabase(sandbox);
  const services = new Map<string, Program>();
  const start = async (name: string, options: UpdaterOptions): Promise<void> => {
    const service = sandbox.converse(process.execPath, [LOAD, JSON.stringify(options)]);
    await service.readLine();
    services.set(name, service);
  };
  for (const [at, checkout] of [CHECKOUT, ...checkouts].entries()) {
    const cluster = await KvorumCluster.createOf(checkout, sandbox, `kvorum-${at}`);
    await cluster.start();
    for (const kind of ['entities', 'rows'] as const) {
      const options: UpdaterOptions = { kind, checkout, endpoints: cluster.endpoints('http'), instances: 1, database };
      if (at === 0) await start(`${kind}, soleWriter`, { ...options, soleWriter: true });
      await start(at === 0 ? kind : `${kind} of ${checkout}`, options);
    }
  }
  return services;
}

async function startServices({ sandbox, etcd, hasRedlock, checkouts }: EverydayRun): Promise<Map<string, Program>> {
  const services = new Map<string, Program>();
  const start = (options: UpdaterOptions): Program =>
    sandbox.converse(process.execPath, [LOAD, JSON.stringify(options)]);
  for (const [at, checkout] of [CHECKOUT, ...checkouts].entries()) {
    const cluster = await KvorumCluster.createOf(checkout, sandbox, `kvorum-${at}`);
    await cluster.start();
    const client = { checkout, endpoints: cluster.endpoints('http'), instances: INSTANCES };
    for (let left = INSTANCES; left > 0; left--) start({ kind: 'instance', ...client });
    for (const kind of ['entities', 'forwarded', 'update', 'withLock'] as const) {
      services.set(at === 0 ? kind : `${kind} of ${checkout}`, start({ kind, ...client }));
    }
  }
  if (etcd !== null) {
    const cluster = await EtcdCluster.create(sandbox, 'etcd', { server: etcd, programs: '' });
    await cluster.start();
    services.set('etcd3', start({ kind: 'etcd3', hosts: cluster.clientAddresses() }));
  }
  if (hasRedlock) {
    const packages = await installPackages(sandbox, ['redlock@5.0.0-beta.2', IOREDIS]);
    const servers = await Promise.all(Array.from({ length: NODES }, () => startRedis(sandbox)));
    services.set('redlock', start({ kind: 'redlock', packages, ports: servers.map(({ port }) => port) }));
  }
  for (const service of services.values()) await service.readLine();
  return services;
}
