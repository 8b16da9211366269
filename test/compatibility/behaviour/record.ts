/**
 * Records the outcomes of all cases, and prints them as JSON. Each recording has a process of its
 * own, because copies of the client share state.
 *
 *   record.ts SOURCES_OF_CLIENT_AND_COMMANDS SOURCES_OF_NODE
 */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { inspect } from 'node:util';

import type * as ClientExports from '../../../src/client/index.ts';
import { parseJson } from '../../../src/client/transport/wire-json.ts';
import type * as NodeExports from '../../../src/index.ts';
import { CALLS, COMMANDS, REQUESTS } from './cases.ts';

export interface Outcome {
  readonly isOk: boolean;
  /** Status, error code or exit code. */
  readonly code: string;
  /** Fields of the result with their types, such as `.holders[].token: number`. */
  readonly fields: readonly string[];
}

const TOKEN = 'a-token-for-the-comparison-0123456789';
const [root, nodeRoot] = process.argv.slice(2) as [string, string];
const load = (path: string): Promise<unknown> => import(pathToFileURL(join(root, 'src', path)).href);
const library = (await load('client/index.ts')) as typeof ClientExports;
const cwd = mkdtempSync(join(tmpdir(), 'kvorum-behaviour-'));
const env = { PATH: process.env['PATH'], KVORUM_HTTP_TOKEN_FILE: 'token', NODE_COMPILE_CACHE: join(cwd, 'cache') };
const outcomes: Record<string, Outcome> = {};

function fieldsOf(value: unknown, path = ''): string[] {
  const own = `${path}: ${value === null ? 'null' : typeof value}`;
  if (value === null || typeof value !== 'object' || ArrayBuffer.isView(value)) return [own];
  const pathOf = (name: string): string => (Array.isArray(value) ? `${path}[]` : `${path}.${name}`);
  return [...new Set([own, ...Object.entries(value).flatMap(([name, each]) => fieldsOf(each, pathOf(name)))])];
}

async function outcomeOf(call: () => Promise<unknown>): Promise<Outcome> {
  try {
    return { isOk: true, code: 'ok', fields: fieldsOf(await call()) };
  } catch (error) {
    const { code, name } = error as NodeJS.ErrnoException;
    return { isOk: false, code: code ?? name, fields: [] };
  }
}

async function recordCalls(kind: string, client: ClientExports.Client): Promise<void> {
  for (const [values, ...calls] of CALLS) {
    for (const call of calls) {
      const label = `${kind}: ${String(call).replace(/^.*?=>\s*/u, '')}`;
      for (const value of values) {
        outcomes[`${label} with ${inspect(value)}`] = await outcomeOf(() => call(client, value as never, library));
      }
    }
  }
  await client.close();
}

async function recordRequests(url: string): Promise<void> {
  for (const line of REQUESTS) {
    const [method = '', path = '', body] = line.split(' ');
    for (const variant of ['plain', 'unknown option', 'wrong token']) {
      const option = variant === 'unknown option' ? `${path.includes('?') ? '&' : '?'}x=1` : '';
      const headers = {
        authorization: `Bearer ${variant === 'wrong token' ? 'wrong' : TOKEN}`,
        ...(body?.startsWith('{') && { 'content-type': 'application/json' }),
      };
      const answer = await fetch(url + path + option, { method, headers, ...(body && { body }) });
      const type = answer.headers.get('content-type') ?? '';
      const json = type.includes('json') ? parseJson(await answer.text()) : undefined;
      if (!answer.bodyUsed) await answer.body?.cancel();
      outcomes[`${line} (${variant})`] = {
        isOk: answer.ok,
        code: [answer.status, json?.['code']].join(' '),
        fields: [...fieldsOf(json), type, ...[...answer.headers.keys()].filter((name) => /^(?:x-|etag)/u.test(name))],
      };
    }
  }
}

async function recordCommands(url: string, gateway: string): Promise<void> {
  const options = { cwd, env: { ...env, KVORUM_ENDPOINTS: url }, timeout: 60_000 };
  for (const line of COMMANDS) {
    const args = line
      .replace(/(?= -- )|$/u, ' -o json')
      .replace('$', `${gateway}/`)
      .split(' ');
    outcomes[`kvorum ${line}`] = await new Promise((resolve) => {
      execFile(process.execPath, [join(root, 'cmd/kvorum.ts'), ...args], options, (error, stdout, stderr) => {
        const code = `exit ${error?.code ?? error?.signal ?? 0} ${/ERR_[A-Z_]+/u.exec(stderr)?.[0] ?? ''}`;
        resolve({ isOk: error === null, code, fields: fieldsOf(parseJson(stdout)) });
      });
    });
  }
}

async function recordWay(way: string, endpoint: string, options: ClientExports.ConnectOptions = {}): Promise<void> {
  await using client = library.connect(endpoint, { token: TOKEN, timeout: '2s', ...options });
  outcomes[`client: c.get('k') through ${way}`] = await outcomeOf(() => client.get('k'));
}

async function recordAll(url: string): Promise<void> {
  const { startNode } = (await load('index.ts')) as typeof NodeExports;
  // Redirects lead to this node, which needs no token: another origin gets none.
  const embedded = await startNode({ dataDir: join(cwd, 'embedded'), http: { port: 0 } });
  const server = createServer(({ url: path = '' }, answer) => {
    answer.writeHead(Number(path.slice(1, 4)), { location: embedded.url! + path.slice(4) }).end('a page');
  });
  try {
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const gateway = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    await recordCalls('client', library.connect(url, { token: TOKEN }));
    await recordCommands(url, gateway);
    if (root !== nodeRoot) return;
    await recordRequests(url);
    for (const status of [307, 401, 404, 413, 502]) await recordWay(`a gateway's ${status}`, `${gateway}/${status}`);
    await recordWay('a fetch that drops headers', url, {
      fetch: async (...request) => Response.json(await (await fetch(...request)).json()),
    });
    await recordCalls('embedded', embedded.client());
  } finally {
    server.close().closeAllConnections();
    await embedded.close();
  }
}

writeFileSync(join(cwd, 'token'), TOKEN, { mode: 0o600 });
writeFileSync(join(cwd, 'wrong'), `not-${TOKEN}`, { mode: 0o600 });
const start = 'start --data-dir data --http 127.0.0.1:0 --stop-on-stdin-end -o json'.split(' ');
const node = spawn(process.execPath, [join(nodeRoot, 'cmd/kvorum.ts'), ...start], {
  cwd,
  env,
  stdio: ['pipe', 'pipe', 'ignore'],
});
const exited = once(node, 'exit');
try {
  const [line] = (await Promise.race([once(node.stdout, 'data'), exited])) as unknown[];
  if (!Buffer.isBuffer(line)) throw new Error(`the node of ${nodeRoot} has not started`);
  await recordAll((JSON.parse(String(line)) as { url: string }).url);
  console.log(JSON.stringify(outcomes));
} finally {
  node.stdin.end();
  await exited;
  rmSync(cwd, { recursive: true, force: true });
}
