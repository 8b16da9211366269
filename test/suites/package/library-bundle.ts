/** Checks those properties of the installed library that its bundling could break (ADR 0067). */
import assert from 'node:assert/strict';
import { globSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { BUNDLED_PACKAGES } from '../../../scripts/architecture/modules.ts';
import { root, run, step } from './workspace.ts';

const PROGRAM = String.raw`import assert from 'node:assert/strict';
import { registerHooks } from 'node:module';

const loaded = [];
registerHooks({ load: (url, context, next) => (loaded.push(url), next(url, context)) });
const isOurs = (url) => url.includes('/node_modules/kvorum/dist/');

const client = await import('kvorum/client');
assert.deepEqual(loaded.filter((url) => !isOurs(url)), []);
await import('kvorum/kit');
assert.deepEqual(loaded.filter((url) => /libp2p|fastify|classic-level/.test(url)), []);
assert.doesNotMatch(process.moduleLoadList.join(), /undici/);

const { KvorumError, startNode } = await import('kvorum');
assert.equal(KvorumError, client.KvorumError);
for (const isolate of [false, true]) {
  const node = await startNode({ dataDir: 'data-' + isolate, listen: '127.0.0.1:0', http: { port: 0 }, isolate });
  const local = node.client();
  const remote = client.connect(node.url);
  assert.equal(local.constructor, remote.constructor);
  await local.put('key', 'value');
  assert.equal((await remote.get('key')).value, 'value');
  const page = await fetch(node.url, { headers: { accept: 'text/html' } });
  assert.match(await page.text(), /<script type="module"/);
  for (const open of [local, remote, node]) await open.close();
}
assert.ok(loaded.filter(isOurs).length < 120, loaded.filter(isOurs).join());
await assert.rejects(startNode({ name: 'no name!' }), { stack: /at resolveOptions \(.*\/dist\/src\/parts\/node\d*\.js/ });

for (const entry of ['', '/client', '/kit', '/lab', '/testing']) {
  const [built, source] = [await import('kvorum' + entry), await import(process.argv[2] + entry + '/index.ts')];
  assert.deepEqual(Object.keys(built), Object.keys(source));
  // The bundler renames one of two classes of the same name, and traces show the names of errors.
  for (const name of Object.keys(built)) if (/^[A-Z][a-z]/.test(name)) assert.equal(built[name].name, source[name].name);
}
`;

/** `project` has installed `kvorum`. */
export function checkLibraryBundle(project: string): void {
  step('the bundle: exports, shared classes, a worker, the console, stack traces and declarations');
  writeFileSync(join(project, 'bundle.mjs'), PROGRAM);
  run(process.execPath, ['bundle.mjs', join(root, 'src')], project);

  const missing = new RegExp(String.raw`(?:from |import\()['"](?:${BUNDLED_PACKAGES.join('|')})['"/]`, 'u');
  for (const file of globSync(join(project, 'node_modules/kvorum/{dist,examples}/**/*.ts'))) {
    assert.ok(!missing.test(readFileSync(file, 'utf8')), `${file} imports a package that users do not have`);
  }
}
