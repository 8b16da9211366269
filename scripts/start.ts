/**
 * `npm start`: runs the command line from a bundle of the present sources. Three nodes start from
 * it in a third of the time.
 */
import { execFileSync } from 'node:child_process';
import { enableCompileCache } from 'node:module';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';

import { cachedBuild } from './cached-build.ts';

const root = join(import.meta.dirname, '..');
const inputs = ['cmd', 'src', 'scripts', 'package-lock.json'].map((name) => join(root, name));

// Not in dist/: `npm pack` empties that folder, and running nodes load some of their parts late.
const folder = cachedBuild(join(root, '.cache', 'start'), inputs, (target) => {
  execFileSync(process.execPath, [join(root, 'scripts', 'bundle-command.ts'), join(target, 'cmd')], {
    stdio: 'inherit',
  });
});
// The compiled code of a bundle is removed with the bundle.
process.env['NODE_COMPILE_CACHE'] ??= folder;
enableCompileCache();
await import(pathToFileURL(join(folder, 'cmd', 'kvorum.js')).href);
