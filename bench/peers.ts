/**
 * Systems that the kit is compared with, each with its server on loopback: DBOS on PostgreSQL, and
 * BullMQ on Redis. Both servers sync each commit to the disk, as Kvorum does.
 */
import { chmodSync, chownSync, existsSync, globSync, mkdirSync, readFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import type { BullmqLoadOptions } from './bullmq-load.ts';
import type { DbosLoadOptions } from './dbos-load.ts';
import { cpuSeconds } from './machine.ts';
import { installPackages } from './peer-packages.ts';
import { freeAddresses, until, type ProcessSandbox } from './process-sandbox.ts';
import type { Program } from './program.ts';
import type { Figures, LoadResult } from './result.ts';

export type PeerName = 'dbos' | 'bullmq';

export interface PeerLoad {
  readonly clients: number;
  readonly seconds: number;
  readonly warmupSeconds: number;
}

/** Measures the system once, with a new server. */
export type MeasurePeer = (load: PeerLoad) => Promise<Figures>;

export interface PeerServer {
  readonly process: Program;
  readonly port: number;
}

export const IOREDIS = 'ioredis@6.2.0';
const START_TIMEOUT_MS = 30_000;
/** User `nobody`. PostgreSQL refuses to run as root. */
const NOBODY = 65_534;

/** Case in which each system takes part. */
export const PEER_CASES: Readonly<Record<PeerName, 'flows' | 'events'>> = { dbos: 'flows', bullmq: 'events' };

/** Installs the packages of a system. Rejects with the reason if it cannot be measured here. */
export async function preparePeer(sandbox: ProcessSandbox, name: PeerName): Promise<MeasurePeer> {
  return name === 'dbos' ? await prepareDbos(sandbox) : await prepareBullmq(sandbox);
}

/** Calls `work` with the URL of a new PostgreSQL, such as DBOS gets. */
export async function withPostgres<T>(sandbox: ProcessSandbox, work: (url: string) => Promise<T>): Promise<T> {
  const server = await startPostgres(sandbox, postgresPrograms());
  try {
    return await work(urlOf(server));
  } finally {
    await server.process.kill();
  }
}

/** Starts a new PostgreSQL, which ends with the sandbox. Resolves with its URL. */
export async function openPostgres(sandbox: ProcessSandbox): Promise<string> {
  return urlOf(await startPostgres(sandbox, postgresPrograms()));
}

/** Starts a PostgreSQL server that ends with the sandbox, and resolves with its URL. */
export async function startDatabase(sandbox: ProcessSandbox): Promise<string> {
  return urlOf(await startPostgres(sandbox, postgresPrograms()));
}

function urlOf({ port }: PeerServer): string {
  return `postgresql://postgres@127.0.0.1:${port}/postgres`;
}

function postgresPrograms(): string {
  const programs = globSync('/usr/lib/postgresql/*/bin')
    .toSorted()
    .findLast((folder) => existsSync(join(folder, 'initdb')));
  if (programs === undefined) throw new Error('PostgreSQL is not installed');
  return programs;
}

async function prepareDbos(sandbox: ProcessSandbox): Promise<MeasurePeer> {
  const programs = postgresPrograms();
  const packages = await installPackages(sandbox, ['@dbos-inc/dbos-sdk@5.3.0']);
  return async (load) => {
    const server = await startPostgres(sandbox, programs);
    const database = urlOf(server);
    return await measure(sandbox, server, 'dbos-load.ts', { ...load, packages, database } satisfies DbosLoadOptions);
  };
}

async function prepareBullmq(sandbox: ProcessSandbox): Promise<MeasurePeer> {
  await sandbox.run('redis-server', ['--version']);
  const packages = await installPackages(sandbox, ['bullmq@6.7.12', IOREDIS]);
  return async (load) => {
    const server = await startRedis(sandbox);
    const options: BullmqLoadOptions = { ...load, packages, port: server.port };
    return await measure(sandbox, server, 'bullmq-load.ts', options);
  };
}

/** PostgreSQL with its defaults. */
async function startPostgres(sandbox: ProcessSandbox, programs: string): Promise<PeerServer> {
  const port = await freePort();
  const folder = join(sandbox.folder, `postgres-${port}`);
  mkdirSync(folder);
  let command: readonly string[] = [];
  if (process.getuid?.() === 0) {
    chmodSync(sandbox.folder, 0o711);
    chownSync(folder, NOBODY, NOBODY);
    command = ['setpriv', `--reuid=${NOBODY}`, `--regid=${NOBODY}`, '--clear-groups'];
  }
  const [initialize, ...first] = [...command, join(programs, 'initdb')];
  await sandbox.run(initialize, [...first, '-D', folder, '-U', 'postgres', '-E', 'UTF8', '--locale=C', '--auth=trust']);
  const [serve, ...second] = [...command, join(programs, 'postgres')];
  const address = ['-h', '127.0.0.1', '-p', String(port), '-c', 'unix_socket_directories='];
  return await listening(sandbox.start(serve, [...second, '-D', folder, ...address]), port);
}

/** Redis that syncs each write. */
export async function startRedis(sandbox: ProcessSandbox): Promise<PeerServer> {
  const port = await freePort();
  const folder = join(sandbox.folder, `redis-${port}`);
  mkdirSync(folder);
  const process = sandbox.start('redis-server', [
    '--bind',
    '127.0.0.1',
    '--port',
    String(port),
    '--dir',
    folder,
    '--appendonly',
    'yes',
    '--appendfsync',
    'always',
    '--save',
    '',
  ]);
  return await listening(process, port);
}

async function freePort(): Promise<number> {
  const [address = ''] = await freeAddresses(1);
  return Number(address.split(':')[1]);
}

async function listening(process: Program, port: number): Promise<PeerServer> {
  await until(`server on port ${port}`, START_TIMEOUT_MS, async () => {
    if (!process.alive) throw new Error(`the server has ended: ${process.logTail()}`);
    return await new Promise<true | null>((resolve) => {
      const socket = connect(port, '127.0.0.1', () => {
        socket.destroy();
        resolve(true);
      }).on('error', () => resolve(null));
    });
  });
  return { process, port };
}

async function measure(
  sandbox: ProcessSandbox,
  { process: server }: PeerServer,
  program: string,
  options: object,
): Promise<Figures> {
  let before: number | null = null;
  let after: number | null = null;
  let result: (LoadResult & { readonly serviceCpuUs: number }) | null = null;
  await sandbox.run(process.execPath, [join(import.meta.dirname, program), JSON.stringify(options)], (text) => {
    const line = JSON.parse(text) as { event: string } | (LoadResult & { readonly serviceCpuUs: number });
    if ('event' in line) before = cpuOfAll(server.pid);
    else [after, result] = [cpuOfAll(server.pid), line];
  });
  await server.kill();
  if (result === null) throw new Error(`${program} gave no result`);
  const { perSecond, p50Ms, p99Ms, serviceCpuUs, ops } = result as LoadResult & { readonly serviceCpuUs: number };
  const cpuMicrosecondsPerOp = before === null || after === null ? null : ((after - before) / ops) * 1e6;
  return { perSecond, p50Ms, p99Ms, serviceCpuUs, cpuMicrosecondsPerOp };
}

/** CPU time of a server and its children: PostgreSQL has a process for each connection. */
function cpuOfAll(pid: number): number | null {
  const own = cpuSeconds(pid);
  if (own === null) return null;
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim().split(' ').filter(Boolean);
  return children.reduce((sum, child) => sum + (cpuSeconds(Number(child)) ?? 0), own);
}
