/**
 * Bundles the command line and its dependencies into a few files. A node otherwise loads 1,600
 * modules, which takes longer than all other parts of its start.
 *
 *   node scripts/bundle-command.ts [FOLDER]    writes kvorum.js, parts/, node/; default: dist/cmd
 */
import { chmodSync, existsSync, globSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join, sep } from 'node:path';

import { build, type InputOptions, type RolldownOutput } from 'rolldown';

import { ENTRY, nodeScript } from './node-script.ts';

const root = join(import.meta.dirname, '..');
const MODULES = `${sep}node_modules${sep}`;

/**
 * Packages that stay outside: they load native code from their own folder. Only direct
 * dependencies, because some package managers hide the others from Kvorum.
 */
const NATIVE = ['classic-level', 'msgpackr'];

const folder = process.argv[2] ?? join(root, 'dist', 'cmd');
const START = join(root, 'cmd', 'commands', 'start.ts');
const LIBRARY = '../../src/index.ts';

/** Small modules that every command with a client loads. */
const CLIENT_BASE =
  /src[\\/](?:client[\\/][\w-]+|api[\\/]call-table[\\/]client-limits|base[\\/](?:name-addresses|duration-\w+|environment|hosts|count|utf8|warning))\.ts$/u;

/** Modules that every command loads, and that later parts such as `kvorum init` import, too. */
const COMMAND_BASE = /[\\/]cmd[\\/](?:requests[\\/]connection|commands[\\/]start)\.ts$/u;

const common = {
  platform: 'node',
  external: NATIVE,
  // The main file of this package loads its parts in a way that no bundler follows.
  resolve: { alias: { 'jsonc-parser': 'jsonc-parser/lib/esm/main.js' } },
  tsconfig: false,
} satisfies InputOptions;

rmSync(folder, { recursive: true, force: true });
const output = [...(await bundleCommands()), ...(await bundleNode())];
for (const { fileName } of output) escapeFile(join(folder, fileName));
const modules = output.flatMap((file) => (file.type === 'chunk' ? Object.keys(file.modules) : []));
writeFileSync(join(folder, 'LICENSES.txt'), licenses(modules));
chmodSync(join(folder, 'kvorum.js'), 0o755);

/** Bundles all commands, in parts that are loaded when they are needed. */
async function bundleCommands(): Promise<RolldownOutput['output']> {
  const { output } = await build({
    ...common,
    input: { kvorum: join(root, 'cmd', 'kvorum.ts') },
    plugins: [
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
    checks: { ineffectiveDynamicImport: false },
    plugins: [nodeScript()],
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

/** Escapes characters beyond ASCII. V8 stores a source with one of them in twice the memory. */
function escapeFile(file: string): void {
  const code = readFileSync(file, 'utf8');
  const escaped = code.replaceAll(
    /[^\0-\x7F]/g, // oxlint-disable-line no-control-regex
    (unit) => String.raw`\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
  if (escaped !== code) writeFileSync(file, escaped);
}

/** Returns the licenses of all packages that have a module in the bundle. */
function licenses(ids: readonly string[]): string {
  const folders = new Set<string>();
  for (const id of ids) {
    const at = id.lastIndexOf(MODULES);
    if (at === -1) continue;
    const [first = '', second = ''] = id.slice(at + MODULES.length).split(sep);
    folders.add(join(id.slice(0, at), 'node_modules', first.startsWith('@') ? join(first, second) : first));
  }
  return [...folders]
    .toSorted()
    .map((folder) => {
      const { name, version, license } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8')) as {
        readonly name: string;
        readonly version: string;
        readonly license?: string;
      };
      const texts = globSync('{LICEN[CS]E,licen[cs]e}*', { cwd: folder }).filter((file) =>
        existsSync(join(folder, file)),
      );
      const text = texts.map((file) => readFileSync(join(folder, file), 'utf8').trim());
      return [`${name} ${version} (${license ?? 'see below'})`, ...text].join('\n\n');
    })
    .join(`\n\n${'-'.repeat(80)}\n\n`);
}
