#!/usr/bin/env node
/**
 * Entry point of the CLI. It checks the version of Node.js before it loads any other module: an
 * older version would fail with a syntax error or a missing function.
 */
import type { KvorumError } from '../src/errors.ts';
import type * as program from './program.ts';

const args = process.argv.slice(2);
try {
  await import('../src/base/node-version.ts');
  if (process.env['KVORUM_GROW_HEAP'] !== undefined) (await import('./v8/heap-size.ts')).restartWithLargerHeap(args);
} catch (error) {
  const { code, message } = error as KvorumError;
  console.error(`kvorum: ${code}: ${message}`);
  process.exit(1);
}
const { enableCompileCache } = await import('./v8/compile-cache.ts');
const cacheFolder = enableCompileCache(process.env);
if (args[0] === 'start' && import.meta.filename.endsWith('.js')) {
  // The package has all that a node needs in one script: see scripts/bundle-command.ts.
  const { loadCachedScript } = await import('./v8/cached-script.ts');
  const path = process.getBuiltinModule('node:path');
  const { exports, saveCache } = loadCachedScript(path.join(import.meta.dirname, 'node', 'start.cjs'), cacheFolder);
  await (exports as typeof program).main(args, saveCache);
} else {
  const { main } = await import('./program.ts');
  await main(args);
}
