/**
 * Runs the samples of `PAGES` with the packed packages: Fastify, a serverless function, the
 * starters of NestJS with their Jest, and a production build of Next.js. The first line of a sample
 * names its file. Only the time of the cron job is changed, to every second.
 */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { connect, type Client } from '../../../src/client/index.ts';
import { freePorts } from '../../support/processes/ports.ts';
import { folder, INSTALL, makeProject, root, run, step, TIMEOUT_MS } from './workspace.ts';

const PAGES = ['start/add-kvorum-to-your-service.md', 'reference/frameworks-and-build-tools.md'];
const SECTIONS = PAGES.flatMap((page) => readFileSync(join(root, 'docs', page), 'utf8').split(/^## /m));

/** The code of the reader. It records each report in the cluster. */
const SHOP = `import { connect, type Lock } from 'kvorum-client';
export async function pay(id: string, lock: Lock) {
  if (id === 'slow') await new Promise((resolve) => setTimeout(resolve, 1500));
  lock.guard();
  return { paid: id, token: lock.token };
}
export async function sendReport() {
  const client = connect();
  await client.counter('reports').add(1);
  await client.close();
}
`;

const HANDLER_TEST = `import assert from 'node:assert/strict';
import { connect } from 'kvorum-client';
import { handler } from './handler.ts';
const pay = () => handler({ pathParameters: { id: '42' } });
const client = connect();
assert.equal((await client.withLock('orders/42', pay)).statusCode, 409);
assert.equal((await pay()).statusCode, 200);
await client.close();
`;

const FULL_CLIENT_SPEC = `import { connect } from 'kvorum/client';
import { KvorumError } from 'kvorum-client';
it('kvorum/client holds a lock', async () => {
  const client = connect();
  await client.withLock('spec', () => expect(client.lock('spec')).rejects.toBeInstanceOf(KvorumError));
  await client.close();
}, 30_000);
`;

/** Needs `--experimental-vm-modules`, which the starter of NestJS 12 has. */
const EMBEDDED_SPEC = `import { startNode } from 'kvorum';
it('fake timers do not reach an embedded node', async () => {
  const node = await startNode({ dataDir: 'data-spec' });
  jest.useFakeTimers({ now: 0 });
  await node.client().withLock('a', async (lock) => {
    jest.advanceTimersByTime(3_600_000);
    await node.put('a', 'b');
    lock.guard();
  });
  await node.close();
  jest.useRealTimers();
}, 60_000);
`;

interface Setting {
  readonly tarballs: readonly string[];
  readonly client: Client;
  /** Names the cluster. */
  readonly env: NodeJS.ProcessEnv;
}

export async function checkSamples(tarball: string, clientTarball: string): Promise<void> {
  const [port, peerPort] = await freePorts(2);
  const url = `http://127.0.0.1:${port}`;
  // A process of its own, because `run` blocks this one.
  const flags = [
    '--log-level',
    'error',
    '--data-dir',
    'node',
    '--http',
    `127.0.0.1:${port}`,
    '--listen',
    `127.0.0.1:${peerPort}`,
  ];
  await using _node = start([join(root, 'dist/cmd/kvorum.js'), 'start', ...flags], folder, process.env);
  await until('the node is ready', async () => (await fetch(`${url}/readyz`)).ok);
  await using client = connect(url, { timeout: '60s' });
  const env = { ...process.env, KVORUM_ENDPOINTS: url, NEXT_TELEMETRY_DISABLED: '1' };
  const setting = { tarballs: [tarball, clientTarball], client, env };
  await checkFastify(setting);
  await checkNest(setting, 11);
  await checkNest(setting, 12);
  await checkNext(setting);
}

async function checkFastify(setting: Setting): Promise<void> {
  step('Fastify, and a serverless function');
  const project = makeProject('fastify', { type: 'module' });
  run('npm', [...INSTALL, ...setting.tarballs, 'fastify', 'croner'], project);
  writeSamples(project, '.', ['Fastify or Express', 'A serverless function'], { 'try-handler.ts': HANDLER_TEST });
  run(process.execPath, ['--test', 'app.test.ts'], project);
  run(process.execPath, ['try-handler.ts'], project, setting.env);
  await tryInstances(setting, project, ['server.ts']);
}

async function checkNest(setting: Setting, version: 11 | 12): Promise<void> {
  step(`NestJS ${version}: install the starter`);
  const home = makeProject(`nest-${version}`);
  run('npm', [...INSTALL, `@nestjs/cli@${version}`], home);
  const nest = join(home, 'node_modules', '.bin', 'nest');
  const choices = version === 11 ? [] : ['--type', 'cjs', '--no-observe', '--skip-skills'];
  run(nest, ['new', 'shop', '--skip-install', '--skip-git', '--package-manager', 'npm', ...choices], home);
  const project = join(home, 'shop');
  // Linters and tools for deploys take most of the time of an installation.
  edit(
    project,
    'package.json',
    /^ +"(?:@nestjs\/(?:cli|mau|schematics)|[^"]*lint[^"]*|prettier)": "[\^~\d].*,\n/gm,
    '',
  );
  edit(project, 'package.json', /,\n +"typescript-eslint": .*|(?=\n\}\s*$)/, '');
  run('npm', [...INSTALL, ...setting.tarballs, `@nestjs/schedule@${version === 11 ? 6 : version}`], project);
  writeSamples(project, 'src', ['NestJS'], {
    'src/full-client.spec.ts': FULL_CLIENT_SPEC,
    ...(version === 12 && { 'src/embedded.spec.ts': EMBEDDED_SPEC }),
  });
  const imports = "import { KvorumModule } from './kvorum.module';\nimport { OrdersModule } from './orders.module';\n";
  edit(project, 'src/app.module.ts', /^([^]*)imports: \[\]/, `${imports}$1imports: [KvorumModule, OrdersModule]`);
  edit(project, 'src/main.ts', /await app\.listen/, 'app.enableShutdownHooks();\n  $&');

  step(`NestJS ${version}: npm test, nest build, two instances`);
  run('npm', ['test', '--', '--runInBand', '--cacheDirectory', join(home, 'jest')], project, setting.env);
  run(nest, ['build'], project);
  await tryInstances(setting, project, ['dist/main.js']);
}

async function checkNext(setting: Setting): Promise<void> {
  step('Next.js: install');
  const project = makeProject('next');
  const packages = ['next', 'react', 'react-dom', 'croner', 'typescript@5', '@types/node', '@types/react'];
  run('npm', [...INSTALL, ...setting.tarballs, ...packages], project);
  writeSamples(project, 'lib', ['Next.js'], {
    'tsconfig.json': JSON.stringify({ compilerOptions: { strict: true, paths: { '@/*': ['./*'] } } }),
  });
  step('Next.js: next build, two instances');
  const next = join(project, 'node_modules/next/dist/bin/next');
  run(next, ['build'], project, { ...setting.env, KVORUM_ENDPOINTS: undefined });
  await tryInstances(setting, project, [next, 'start', '--hostname', 'localhost']);
}

/** Writes the samples of `sections`, and `more` files. `shared`: folder of the common files. */
function writeSamples(project: string, shared: string, sections: string[], more: Record<string, string>): void {
  const samplesOf = (heading: string): [string, string][] => {
    const section = SECTIONS.find((text) => text.startsWith(`${heading}\n`)) ?? '';
    const samples = [...section.matchAll(/^```ts\n\/\/ (\S+)\n([^]*?)^```/gm)];
    assert.notEqual(samples.length, 0, `the page has no samples for ${heading}`);
    return samples.map(([, name, code]) => [name!, code!.replace('0 3 * * *', '* * * * * *')]);
  };
  const common = [...samplesOf('A cron job that runs once'), ['shop.ts', SHOP] as const];
  for (const [name, code] of [
    ...common.map(([name, code]) => [join(shared, name), code] as const),
    ...sections.flatMap(samplesOf),
    ...Object.entries(more),
  ]) {
    mkdirSync(dirname(join(project, name)), { recursive: true });
    writeFileSync(join(project, name), code);
  }
}

function edit(project: string, file: string, pattern: RegExp, replacement: string): void {
  const text = readFileSync(join(project, file), 'utf8');
  assert.match(text, pattern, `the starter has another ${file}`);
  writeFileSync(join(project, file), text.replace(pattern, replacement));
}

/** Two instances exclude each other, send one report, and finish a request at SIGTERM. */
async function tryInstances({ client, env }: Setting, project: string, args: readonly string[]): Promise<void> {
  const reports = async (): Promise<number> => client.counter('reports').add(0);
  await client.delete('jobs/report');
  const [before, day] = [await reports(), new Date().getUTCDate()];
  const ports = await freePorts(2);
  await using first = start(args, project, { ...env, PORT: String(ports[0]) });
  await using _second = start(args, project, { ...env, PORT: String(ports[1]) });
  const pay = (at: number, id: string): Promise<Response> =>
    fetch(`http://localhost:${ports[at]}/orders/${id}/pay`, { method: 'POST', headers: { connection: 'close' } });
  for (const at of [0, 1]) await until('an instance pays', async () => (await pay(at, '42')).ok);

  const refused = await client.withLock('orders/42', () => pay(1, '42'));
  assert.deepEqual([refused.status, await refused.json()], [409, { code: 'ERR_LOCK_HELD' }]);

  // While this process holds the lock of the job, the timers of both instances queue for it.
  await until('the report is sent', async () => (await reports()) > before);
  await client.withLock('jobs/report', { wait: '1m' }, () =>
    until('both instances wait for the job', async () => {
      const { queue } = await client.locks.get('jobs/report');
      return new Set(queue.map(({ owner }) => JSON.stringify(owner))).size === 2;
    }),
  );
  const sent = (await client.withLock('jobs/report', { wait: '1m' }, reports)) - before;
  assert.ok(sent === 1 || (sent === 2 && new Date().getUTCDate() !== day), `${sent} reports were sent`);

  const paying = pay(0, 'slow');
  await until('the order is locked', async () => (await client.locks.get('orders/slow')).holders.length > 0);
  await first.stop();
  assert.ok((await paying).ok, 'the request has failed at the shutdown');
  assert.deepEqual((await client.locks.get('orders/slow')).holders, []);
}

interface Running extends AsyncDisposable {
  /** Sends SIGTERM. Rejects if the process does not end by itself. */
  stop(): Promise<void>;
}

function start(args: readonly string[], cwd: string, env: NodeJS.ProcessEnv): Running {
  const child = spawn(process.execPath, args, { cwd, env, stdio: ['ignore', 'ignore', 'inherit'] });
  const exited = once(child, 'exit');
  const stop = async (): Promise<void> => {
    child.kill('SIGTERM');
    const timer = setTimeout(() => child.kill('SIGKILL'), 30_000);
    await exited;
    clearTimeout(timer);
    assert.notEqual(child.signalCode, 'SIGKILL', `${args.join(' ')} did not end at SIGTERM`);
  };
  return { stop, [Symbol.asyncDispose]: stop };
}

/** Repeats `check` until it resolves with true. A rejection counts as false. */
async function until(what: string, check: () => Promise<boolean>): Promise<void> {
  const deadline = performance.now() + TIMEOUT_MS;
  let cause: unknown;
  while (!(await check().catch((error: unknown) => ((cause = error), false)))) {
    if (performance.now() > deadline) throw new Error(`timed out until ${what}`, { cause });
    await sleep(100);
  }
}
