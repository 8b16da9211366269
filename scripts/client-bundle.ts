/**
 * Bundles the client for two uses: as CommonJS for `require('kvorum/client')` in loaders
 * without ES modules, such as Jest's, and as the package `kvorum-client` (ADR 0061).
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';

import { build } from 'rolldown';

import { finishBundle } from './bundle-files.ts';
import { DOC_COMMENT, reachableDeclarations } from './declarations.ts';

const SOURCES = join(import.meta.dirname, '..', 'src');
const BUILT = join(import.meta.dirname, '..', 'dist', 'src');
const CLIENT = join(SOURCES, 'client');
/** The only import of the client that leads to other packages: the code for `kvorum://`. */
const STREAMS = '../stream/open.ts';
/** The client's types import these internals of a node, whose comments its users never see. */
const INTERNALS = /^(?:raft|dht|gossip|kv|machine|lock|shard|api[\\/](?:call-table|inspect|dht|etcd-calls))\b/u;
/** One level of the indentation of tsc. A tab takes less of the small package. */
const INDENT = /(?<=^ *?) {4}/gmu;

/**
 * Writes `index.cjs`, or `index.js` with its parts, into `folder`. With `hasStreams`, the bundle
 * loads the code for `kvorum://` from the package around it; otherwise it refuses such endpoints.
 */
export async function bundleClient(folder: string, format: 'cjs' | 'esm', hasStreams: boolean): Promise<void> {
  const streams = hasStreams
    ? { id: relative(folder, join(BUILT, 'client', 'stream', 'open.js')).replaceAll('\\', '/'), external: true }
    : join(CLIENT, 'stream', 'browser.ts');
  const { output } = await build({
    input: join(CLIENT, 'index.ts'),
    platform: 'neutral',
    tsconfig: false,
    makeAbsoluteExternalsRelative: false,
    plugins: [{ name: 'streams', resolveId: (source) => (source === STREAMS ? streams : null) }],
    output: {
      dir: folder,
      format,
      comments: false,
      ...(format === 'esm'
        ? { chunkFileNames: 'parts/[name].js' }
        : // Jest refuses `import()`, and every load after the end of a test.
          { entryFileNames: 'index.cjs', codeSplitting: false, strict: true }),
    },
  });
  const needed = output.flatMap((file) => (file.type === 'chunk' ? [...file.imports, ...file.moduleIds] : []));
  const foreign = needed.filter((id) =>
    /^node:|node_modules[\\/](?!eventsource-parser)/u.test(id.replace(SOURCES, '')),
  );
  if (foreign.length > 0) throw new Error(`the client must load no other package: ${foreign.join(', ')}`);
  finishBundle(folder, output);
}

/**
 * Copies the declarations of the client to `folder`/types, marked as CommonJS. TypeScript lets both
 * kinds of module import those.
 */
export function copyClientTypes(folder: string): void {
  for (const file of reachableDeclarations([join(BUILT, 'client', 'index.d.ts')])) {
    const [name, text] = [relative(BUILT, file), readFileSync(file, 'utf8')];
    mkdirSync(dirname(join(folder, 'types', name)), { recursive: true });
    const kept = INTERNALS.test(name) ? text.replaceAll(DOC_COMMENT, '') : text;
    writeFileSync(join(folder, 'types', name), kept.replaceAll(INDENT, '\t'));
  }
  writeFileSync(join(folder, 'types', 'package.json'), '{ "type": "commonjs" }\n');
  writeFileSync(join(folder, 'index.d.cts'), "export * from './types/client/index.js';\n");
}
