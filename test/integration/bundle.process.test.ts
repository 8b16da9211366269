/** Runs the bundled command line, and counts the modules that it loads. */
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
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

test('`kvorum start` loads few modules, starts a node and stops', async () => {
  const node = spawn(
    process.execPath,
    [...flags, 'start', '--data-dir', join(folder, 'data'), '--http', '127.0.0.1:0', '--stop-on-stdin-end'],
    { env, stdio: ['pipe', 'pipe', 'pipe'] },
  );
  const errors = text(node.stderr);
  let output = '';
  for await (const chunk of node.stdout.setEncoding('utf8')) {
    output += String(chunk);
    if (output.includes('is ready')) node.stdin.end();
  }
  expect(output, await errors).toContain('n1 is ready');
  expect(takeLoaded().length).toBeLessThan(100);
});
