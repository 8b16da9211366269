/** Checks the package `kvorum-client`, alone and beside the full package. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { folder, INSTALL, makeProject, root, run, step, weigh } from './workspace.ts';

const MAX_BYTES = 2_040_000;

const BODY = `
  const client = connect(process.argv[2]);
  await client.withLock('a', async ({ token }) => {
    await assert.rejects(client.lock(['b', 'a']), (error) => error instanceof KvorumError && error.status === 409);
    assert.equal((await client.locks.get('a')).holders[0].token, token);
  });
  await client.close();
  const stream = connect('kvorum://127.0.0.1:1', { secret: 'a secret only for this test' });
  await assert.rejects(stream.get('a'), /the full package/);
  await stream.close();`;

const REQUIRED = `const assert = require('node:assert/strict');
const { connect, KvorumError } = require('kvorum-client');`;

/** Name, flags of Node.js, and text. With the flag, Node.js loads the file that Jest loads. */
const PROGRAMS = [
  [
    'esm.mjs',
    [],
    `import assert from 'node:assert/strict';\nimport { connect, KvorumError } from 'kvorum-client';${BODY}`,
  ],
  [
    'one-copy.cjs',
    [],
    `${REQUIRED}\n(async () => { assert.equal((await import('kvorum-client')).connect, connect);${BODY}\n})();`,
  ],
  ['cjs.cjs', ['--no-experimental-require-module'], `${REQUIRED}\n(async () => {${BODY}\n})();`],
] as const;

/** Runs in the project of the full package. It serves `PROGRAMS`, and then mixes both packages. */
const MIXING = `import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { createRequire } from 'node:module';
import { promisify } from 'node:util';
import { KvorumError, startNode } from 'kvorum';
import * as full from 'kvorum/client';
import { service } from 'kvorum/kit';

const [project, programs] = [process.argv[2], JSON.parse(process.argv[3])];
const secret = 'a secret only for this test';
const node = await startNode({ dataDir: 'data-mixing', listen: '127.0.0.1:0', http: { port: 0 }, secret });
for (const args of programs) {
  const { stderr } = await promisify(execFile)(process.execPath, [...args, node.url], { cwd: project });
  assert.equal(stderr, '');
}

const require = createRequire(import.meta.url);
assert.equal(require('kvorum/client').connect, full.connect);
const small = createRequire(project + '/')('kvorum-client');
const forJest = require('./node_modules/kvorum/dist/client/index.cjs');
for (const copy of [small, forJest]) assert.deepEqual(Object.keys(copy).sort(), Object.keys(full).sort());

const [ours, theirs] = [forJest.connect('kvorum://' + node.address, { secret }), small.connect(node.url)];
// Callers on one lease exclude each other only if both copies know its handle.
const lease = await ours.lease();
const lock = await theirs.lock('a', { lease });
const isHeld = (error) => error instanceof KvorumError && error instanceof small.KvorumError && error.status === 409;
await assert.rejects(ours.lock('a', { lease }), isHeld);
await assert.rejects(node.client().lock('a', { lease }), isHeld);
const written = await ours.with(small.json()).txn({ if: [small.token('a').is(lock.token)], then: [full.put('k', 1)] });
assert.equal(written.succeeded, true);
await lease.close();
assert.throws(() => lock.guard(), KvorumError);

const errors = [];
const orders = service('orders', { cluster: theirs, onError: (error) => errors.push(error.message) });
const checkout = orders.flow('checkout', () => theirs.withLock('b', () => 'locked'));
await orders.start();
assert.equal(await orders.execute(checkout, '1', null), 'locked');
assert.match(errors.join(), /takes the lock "b" outside of a step/);
for (const open of [orders, ours, theirs, node]) await open.close();
`;

/** Packs the client from dist/, which must be built. Returns the path of the tarball. */
export function packClient(): string {
  step('pack kvorum-client');
  return join(folder, run(process.execPath, [join(root, 'scripts', 'pack-client.ts'), folder], root).trim());
}

/** `fullProject` has installed `kvorum`. */
export function checkSmallClient(tarball: string, fullProject: string): void {
  step('install kvorum-client in an empty project');
  const project = makeProject('small-project');
  run('npm', [...INSTALL, tarball], project);
  const { bytes, packages } = weigh(project);
  console.log(`kvorum-client: ${packages} package, ${(bytes / 2 ** 20).toFixed(1)} MiB`);
  if (packages !== 1 || bytes >= MAX_BYTES) throw new Error(`it installs ${packages} packages with ${bytes} bytes`);
  if (!readFileSync(join(project, 'node_modules/kvorum-client/LICENSE'), 'utf8').includes('Apache')) {
    throw new Error('kvorum-client lacks its license');
  }

  step('a lock by import and by require, and both packages in one program');
  for (const [name, , code] of PROGRAMS) writeFileSync(join(project, name), code);
  writeFileSync(join(fullProject, 'mixing.mjs'), MIXING);
  const programs = JSON.stringify(PROGRAMS.map(([name, flags]) => [...flags, name]));
  run(process.execPath, ['mixing.mjs', project, programs], fullProject);
}
