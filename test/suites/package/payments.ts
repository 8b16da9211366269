/**
 * `npm run test:payments`: installs examples/payments with the packed package, as a user does.
 * Lints it, and runs its type check, its tests, and its drill with real processes. Arguments select
 * scripts.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, globSync, rmSync } from 'node:fs';
import { basename, join } from 'node:path';

import { startNode } from '../../../src/index.ts';
import { PostgresServer } from '../../support/processes/postgres.ts';
import { folder, root, run, step } from './workspace.ts';

const scripts = process.argv.length > 2 ? process.argv.slice(2) : ['types', 'test', 'decline', 'drill'];
// The same path as in the checkout, because the lint rules depend on it.
const project = join(folder, 'examples/payments');

await using ends = new AsyncDisposableStack();
ends.defer(() => rmSync(folder, { recursive: true, force: true }));

step('pack and install');
run('npm', ['pack', '--pack-destination', folder], root);
cpSync(join(root, 'examples/payments'), project, {
  recursive: true,
  filter: (path) => basename(path) !== 'node_modules',
});
run('npm', ['install', '--no-audit', '--no-fund', '--ignore-scripts', ...globSync(join(folder, '*.tgz'))], project);

step('lint');
cpSync(join(root, '.oxlintrc.json'), join(folder, '.oxlintrc.json'));
run('oxlint', ['--deny-warnings', 'examples/payments'], folder);

const server = await PostgresServer.start();
ends.defer(server.stop);
const node = await startNode({ dataDir: join(folder, 'node'), listen: '127.0.0.1:0', http: { port: 0 } });
ends.defer(() => node.close());

for (const script of scripts) {
  step(script);
  const env = { ...process.env, DATABASE_URL: server.url, KVORUM_ENDPOINTS: node.url! };
  const [code] = (await once(
    spawn('npm', ['run', '--silent', script], { cwd: project, env, stdio: 'inherit' }),
    'exit',
  )) as unknown[];
  if (code !== 0) throw new Error(`npm run ${script} has failed`);
}
