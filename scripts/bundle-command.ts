/**
 * Bundles the command line and its dependencies into a few files. A node otherwise loads 1,600
 * modules, which takes longer than all other parts of its start.
 *
 *   node scripts/bundle-command.ts [FOLDER]    writes kvorum.js, parts/, node/; default: dist/cmd
 */
import { chmodSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { build, type InputOptions, type RolldownOutput } from 'rolldown';

import { finishBundle } from './bundle-files.ts';
import { lazyBuiltins } from './lazy-builtins.ts';
import { ENTRY, nodeScript } from './node-script.ts';

const root = join(import.meta.dirname, '..');

/**
 * Packages that stay outside: they load native code from their own folder. Only direct
 * dependencies, because some package managers hide the others from Kvorum.
 */
const NATIVE = ['classic-level', 'msgpackr'];
/** Only a bucket needs these large packages, and each of the two bundles would have a copy. */
const AWS_SDK = /^@(?:aws-sdk|smithy)\//u;

const folder = process.argv[2] ?? join(root, 'dist', 'cmd');
const START = join(root, 'cmd', 'commands', 'start.ts');
const LIBRARY = '../../src/index.ts';

/** Small modules that every command with a client loads. */
const CLIENT_BASE =
  /src[\\/](?:client[\\/][\w-]+|api[\\/]client-limits|base[\\/](?:bisect|name-addresses|duration-\w+|environment|hosts|count|utf8|warning|xxh32))\.ts$/u;

/** With all that they import, these modules are what a command such as `kvorum get` needs. */
const COMMAND_BASE = /[\\/]cmd[\\/](?:program|requests[\\/]client)\.ts$/u;

const common = {
  platform: 'node',
  external: [...NATIVE, AWS_SDK],
  // The main file of this package loads its parts in a way that no bundler follows.
  resolve: { alias: { 'jsonc-parser': 'jsonc-parser/lib/esm/main.js' } },
  tsconfig: false,
  checks: { ineffectiveDynamicImport: false, pluginTimings: false },
} satisfies InputOptions;

rmSync(folder, { recursive: true, force: true });
finishBundle(folder, [...(await bundleCommands()), ...(await bundleNode())]);
chmodSync(join(folder, 'kvorum.js'), 0o755);

/** Bundles all commands, in parts that are loaded when they are needed. */
async function bundleCommands(): Promise<RolldownOutput['output']> {
  const { output } = await build({
    ...common,
    input: { kvorum: join(root, 'cmd', 'kvorum.ts') },
    plugins: [
      // The helpers of the bundler call `createRequire` before the check of the version.
      lazyBuiltins(/^node:(?!module$)/u),
      {
        // Only `kvorum -- start` gets here. It uses the library, which saves a copy of the node.
        name: 'node-from-library',
        resolveDynamicImport: (source, importer) =>
          importer === START && source === LIBRARY ? { id: '#library', external: true } : null,
      },
    ],
    output: {
      dir: folder,
      format: 'esm',
      comments: false,
      paths: { '#library': '../../src/index.js' },
      // The sources find `kvorum.js` in the folder above theirs.
      chunkFileNames: 'parts/[name].js',
      // Otherwise each small module that several parts share gets a file of its own.
      codeSplitting: {
        groups: [
          { name: 'client-base', test: CLIENT_BASE, minShareCount: 2, maxModuleSize: 4096 },
          { name: 'feature-level', test: /src[\\/]machine[\\/]feature-level\.ts$/u },
          { name: 'state-machine', test: /[\\/]src[\\/](?:kv|machine)[\\/].+\.ts$/u, minShareCount: 2 },
          { name: 'command-base', test: COMMAND_BASE },
        ],
      },
    },
  });
  return output;
}

/**
 * Bundles `kvorum start` with all that a node needs for its first answer, as one script. It is
 * CommonJS, because Node.js offers V8's code cache only for scripts (cmd/v8/cached-script.ts).
 */
async function bundleNode(): Promise<RolldownOutput['output']> {
  const { output } = await build({
    ...common,
    input: { start: ENTRY },
    plugins: [nodeScript()],
    // No comment around each module: a node keeps the text of this script in memory.
    experimental: { attachDebugInfo: 'none' },
    output: {
      dir: folder,
      format: 'cjs',
      comments: false,
      strict: true,
      dynamicImportInCjs: false,
      // Adding the function at each start would copy the whole text.
      postBanner: ({ isEntry }) => (isEntry ? '(function (exports, require, module, __filename, __dirname) {' : ''),
      postFooter: ({ isEntry }) => (isEntry ? '})' : ''),
      // Otherwise modules that the script shares with later parts get files of their own.
      codeSplitting: { groups: [{ name: 'start', tags: ['$initial'] }] },
      entryFileNames: 'node/[name].cjs',
      chunkFileNames: 'node/[name].cjs',
    },
    preserveEntrySignatures: 'allow-extension',
  });
  return output;
}
