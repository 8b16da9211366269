/**
 * Bundles the library (ADR 0067). All entries share one graph, so a class or a table exists once,
 * whichever entries a program imports. The `dependencies` of package.json stay outside.
 */
import { readFileSync } from 'node:fs';
import { join, relative } from 'node:path';

import { build, type PreRenderedChunk } from 'rolldown';

import { finishBundle } from './bundle-files.ts';
import { lazyBuiltins } from './lazy-builtins.ts';

const ROOT = join(import.meta.dirname, '..');

/** Modules behind `exports` of package.json. */
export const PUBLIC_ENTRIES = ['index', 'client/index', 'kit/index', 'lab/index', 'testing/index'];

/** Modules that a worker, the CommonJS client or `browser` of package.json finds by their path. */
const FOUND_BY_PATH = ['client/stream/open', 'client/stream/browser', 'isolate/worker', 'lab/network/proxy-worker'];

/** This module finds the worker beside its own file, and knows a user's bundle by another name. */
const ISOLATED_NODE = 'isolate/isolated-node';

const sourceOf = (name: string): string => join(ROOT, 'src', `${name}.ts`);

/** Writes the JavaScript of `dist/src` into `folder`. */
export async function bundleLibrary(folder: string): Promise<void> {
  const { dependencies } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { dependencies: object };
  const { output } = await build({
    cwd: ROOT,
    input: {
      ...Object.fromEntries([...PUBLIC_ENTRIES, ...FOUND_BY_PATH].map((name) => [name, sourceOf(name)])),
      // As an entry, the module gets a part of its own, which `fileNameOf` puts in its place.
      'isolate/index': sourceOf(ISOLATED_NODE),
    },
    platform: 'node',
    tsconfig: false,
    external: new RegExp(`^(?:${Object.keys(dependencies).join('|')})(?:/|$)`, 'u'),
    checks: { ineffectiveDynamicImport: false, pluginTimings: false },
    // Not the other modules: only an `import` of the timers keeps a node safe from fake timers.
    plugins: [lazyBuiltins(/^node:http$/u)],
    output: {
      dir: folder,
      format: 'esm',
      comments: false,
      // The client shares the helpers of the bundler, and browsers have no `node:module`.
      polyfillRequire: false,
      minifyInternalExports: false,
      chunkFileNames: fileNameOf,
      // Nearly every program loads the client, which would otherwise be split into 30 small parts.
      codeSplitting: { groups: [{ name: 'client', test: (id) => id === sourceOf('client/connect') }] },
    },
  });
  finishBundle(folder, output);
}

/** Names a part after the folder of most of its modules, because stack traces show this name. */
function fileNameOf({ moduleIds }: PreRenderedChunk): string {
  if (moduleIds.includes(sourceOf(ISOLATED_NODE))) return `${ISOLATED_NODE}.js`;
  if (moduleIds.includes(sourceOf('index'))) return 'parts/start-node.js';
  const folders = moduleIds.flatMap((id) => /^src[\\/](\w+)[\\/]/u.exec(relative(ROOT, id))?.[1] ?? []);
  const count = (folder: string): number => folders.filter((each) => each === folder).length;
  const [main] = [...new Set(folders)].toSorted((a, b) => count(b) - count(a));
  return folders.length > 1 ? `parts/${main}.js` : 'parts/[name].js';
}
