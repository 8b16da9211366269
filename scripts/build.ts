/**
 * Builds dist/ from src/ and cmd/: `npm run build`. prepare.ts runs it too, for a package and for
 * users who install from a git URL.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, globSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { bundleClient, copyClientTypes } from './client-bundle.ts';
import { publishedDeclarations, reachableDeclarations } from './declarations.ts';
import { buildExample } from './example-build.ts';
import { bundleLab } from './lab-bundle.ts';
import { bundleLibrary, PUBLIC_ENTRIES } from './library-bundle.ts';

const root = join(import.meta.dirname, '..');
const dist = join(root, 'dist');
// Files whose source was removed must not get into a package.
rmSync(dist, { recursive: true, force: true });
const compiler = join(root, 'node_modules', 'typescript', 'bin', 'tsc');
execFileSync(process.execPath, [compiler, '--project', join(root, 'tsconfig.build.json')], { stdio: 'inherit' });
const declarations = globSync('**/*.d.ts', { cwd: dist }).map((name) => join(dist, name));
for (const file of declarations) writeFileSync(file, publishedDeclarations(readFileSync(file, 'utf8')));
const reachable = reachableDeclarations(PUBLIC_ENTRIES.map((name) => join(dist, 'src', `${name}.d.ts`)));
for (const file of declarations) if (!reachable.has(file)) rmSync(file);
await bundleLibrary(join(dist, 'src'));
await bundleLab();
await buildExample(dist);
await bundleClient(join(dist, 'client'), 'cjs', true);
copyClientTypes(join(dist, 'client'));
for (const script of ['bundle-command.ts', 'build-console.ts']) {
  execFileSync(process.execPath, [join(root, 'scripts', script)], { stdio: 'inherit' });
}
for (const file of [
  'src/index.js',
  'src/index.d.ts',
  'src/testing/index.js',
  'src/testing/index.d.ts',
  'cmd/kvorum.js',
  'console/kvorum-console.json',
]) {
  if (!existsSync(join(dist, file))) throw new Error(`the build made no dist/${file}`);
}
