/** Runs the bundled command line, and counts the modules that it loads. */
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { pathToFileURL } from 'node:url';

import { afterAll, beforeAll, expect, test } from 'vitest';

const root = join(import.meta.dirname, '..', '..');
const folder = mkdtempSync(join(tmpdir(), 'kvorum-bundle-'));
const command = join(folder, 'dist', 'cmd', 'kvorum.js');
const hook = join(folder, 'hook.mjs');
const loaded = join(folder, 'loaded');

beforeAll(() => {
  symlinkSync(join(root, 'node_modules'), join(folder, 'node_modules'), 'junction');
  execFileSync(process.execPath, [join(root, 'scripts', 'bundle-command.ts'), join(folder, 'dist', 'cmd')]);
  writeFileSync(
    hook,
    `import { appendFileSync } from 'node:fs';
    import { registerHooks } from 'node:module';
    registerHooks({
      load: (url, context, next) => {
        if (!url.startsWith('node:')) appendFileSync(${JSON.stringify(loaded)}, url + '\\n');
        return next(url, context);
      },
    });`,
  );
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));

/** Environment of the command: no options of this process, and no lasting cache. */
const env = {
  ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('KVORUM_'))),
  NODE_DISABLE_COMPILE_CACHE: '1',
};
const flags = ['--import', pathToFileURL(hook).href, command];

function takeLoaded(): string[] {
  const modules = readFileSync(loaded, 'utf8').trimEnd().split('\n');
  rmSync(loaded);
  return modules;
}

test('`kvorum put` loads few modules', () => {
  const { status, stderr } = spawnSync(
    process.execPath,
    [...flags, 'put', 'a', 'b', '--endpoints', 'http://127.0.0.1:1'],
    {
      env,
      encoding: 'utf8',
    },
  );
  expect(stderr).toContain('ERR_UNAVAILABLE');
  expect(status).toBe(5);
  expect(takeLoaded().length).toBeLessThan(30);
});

test('a command over plain HTTP loads neither undici nor HTTP/2', () => {
  const probe = 'data:text/javascript,process.on("exit", () => console.log(process.moduleLoadList.join()))';
  const args = ['--import', probe, command, 'get', 'a', '--endpoints', 'http://127.0.0.1:1'];
  const { stdout } = spawnSync(process.execPath, args, { env, encoding: 'utf8' });
  expect(stdout).toContain('_http_client');
  expect(stdout).not.toMatch(/undici|http2/u);
});

test('the library loads no part of the HTTP API or of the AWS SDK before a node needs it', () => {
  const library = pathToFileURL(join(root, 'src', 'index.ts')).href;
  execFileSync(process.execPath, ['--import', pathToFileURL(hook).href, '--import', library, '--eval', '']);
  expect(takeLoaded().filter((name) => /\/(?:src\/http|fastify|typebox|@aws-sdk|@smithy)\//u.test(name))).toEqual([]);
});

/** Runs `kvorum start` until it is ready, calls `use` with its URL, and stops it. */
async function withNode(
  args: readonly string[],
  more: NodeJS.ProcessEnv,
  use: (url: string) => Promise<void> | void = () => undefined,
): Promise<void> {
  const options = ['--data-dir', join(folder, 'data'), '--http', '127.0.0.1:0', '--stop-on-stdin-end'];
  const node = spawn(process.execPath, [...args, ...options], { env: { ...env, ...more } });
  const errors = text(node.stderr);
  const exited = once(node, 'exit');
  try {
    const line = await Promise.race([once(node.stdout, 'data').then(String), errors]);
    const [, url] = /^n1 is ready: (\S+)/u.exec(line) ?? [];
    expect(url, line).toBeDefined();
    await use(url!);
  } finally {
    node.stdin.end();
  }
  expect(await exited, await errors).toEqual([0, null]);
}

test("`kvorum start` loads few modules and bytes, and etcd's API at its first request", async () => {
  // The key of another command is no error.
  const config = join(folder, 'config.json');
  writeFileSync(config, '{"endpoints": "http://127.0.0.1:1"}');
  await withNode([...flags, 'start', '--config', config], {}, async (url) => {
    const modules = takeLoaded();
    expect(modules.length).toBeLessThan(60);
    expect(modules.join()).not.toContain('@aws-sdk');
    expect(modules.filter((name) => name.includes('/dist/cmd/node/'))).toEqual([]);
    expect(statSync(join(folder, 'dist', 'cmd', 'node', 'start.cjs')).size).toBeLessThan(3.75 * 2 ** 20);

    await fetch(`${url}/v1/kv/a`, { method: 'PUT', body: 'b' });
    const range = await fetch(`${url}/v3/kv/range`, { method: 'POST', body: JSON.stringify({ key: btoa('a') }) });
    expect(await range.json()).toMatchObject({ kvs: [{ value: btoa('b') }] });
    expect(takeLoaded().join()).toContain('etcd-server.cjs');
    expect(await (await fetch(`${url}/openapi.json`)).json()).toHaveProperty('paths');
    expect(await (await fetch(`${url}/metrics`)).text()).toContain('kvorum_');
  });
});

test('the first node writes a code cache, and the next node uses it', async () => {
  const cached = { NODE_DISABLE_COMPILE_CACHE: undefined, NODE_COMPILE_CACHE: join(folder, 'cache') };
  const caches = join(folder, 'cache', 'kvorum');
  await withNode([command, 'start'], cached);
  const files = readdirSync(caches).map((name) => join(caches, name));
  expect(files).toHaveLength(1);
  utimesSync(files[0]!, 0, 0);
  await withNode([command, 'start'], cached);
  // A node replaces a cache that V8 has rejected.
  expect(statSync(files[0]!).mtimeMs).toBe(0);
});
