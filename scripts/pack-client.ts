/**
 * Packs `kvorum-client` from dist/: `kvorum/client` without `kvorum://`, and so without
 * dependencies. `npm run pack:client` builds dist/ first.
 *
 *   node scripts/pack-client.ts [FOLDER]    writes kvorum-client-VERSION.tgz; default: the checkout
 */
import { execSync } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { bundleClient, copyClientTypes } from './client-bundle.ts';

const root = join(import.meta.dirname, '..');
const { version, license, engines, repository } = JSON.parse(
  readFileSync(join(root, 'package.json'), 'utf8'),
) as Readonly<Record<'version' | 'license', string> & Record<'engines' | 'repository', unknown>>;

const MANIFEST = {
  name: 'kvorum-client',
  version,
  description: 'Client of a Kvorum cluster over HTTP: locks, elections, keys, watches and shards. No dependencies.',
  license,
  repository,
  engines,
  type: 'module',
  main: './index.cjs',
  types: './index.d.cts',
  exports: {
    '.': {
      types: { import: './index.d.ts', default: './index.d.cts' },
      // Bundlers and Node.js load one copy, by `import` and by `require`.
      module: './index.js',
      'module-sync': './index.js',
      require: './index.cjs',
      default: './index.js',
    },
    './package.json': './package.json',
  },
};

const README = `# kvorum-client

The client of a Kvorum cluster over HTTP, without dependencies, for \`import\` and \`require\`.

\`\`\`js
import { connect } from 'kvorum-client';

const client = connect('http://127.0.0.1:7101');
await client.withLock('orders/42', { wait: '5s' }, (lock) => console.log('fencing token', lock.token));
await client.close();
\`\`\`

It has everything of \`kvorum/client\` except \`kvorum://\` endpoints. The package \`kvorum\` has the
nodes, the command line and the manual: begin with its page docs/start/add-kvorum-to-your-service.md.
`;

const folder = mkdtempSync(join(tmpdir(), 'kvorum-client-'));
try {
  await bundleClient(folder, 'esm', false);
  await bundleClient(folder, 'cjs', false);
  copyClientTypes(folder);
  cpSync(join(folder, 'index.d.cts'), join(folder, 'index.d.ts'));
  cpSync(join(root, 'LICENSE'), join(folder, 'LICENSE'));
  writeFileSync(join(folder, 'README.md'), README);
  writeFileSync(join(folder, 'package.json'), `${JSON.stringify(MANIFEST, null, 2)}\n`);
  // In a shell, because npm is a batch file on Windows.
  execSync('npm pack --loglevel=error', { cwd: folder, stdio: ['ignore', 'ignore', 'inherit'] });
  const tarball = `${MANIFEST.name}-${version}.tgz`;
  cpSync(join(folder, tarball), join(process.argv[2] ?? root, tarball));
  console.log(tarball);
} finally {
  rmSync(folder, { recursive: true, force: true });
}
