/** `kvorum/client` loads few files beside its own, and stays small. */
import { globSync, readFileSync } from 'node:fs';
import { stripTypeScriptTypes } from 'node:module';
import { dirname, join, relative, sep } from 'node:path';
import { fileURLToPath } from 'node:url';
import { gzipSync } from 'node:zlib';

import { parseSync } from 'oxc-parser';
import { expect, test } from 'vitest';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const nameOf = (file: string): string => relative(ROOT, file).replaceAll(sep, '/');

/**
 * Bytes of all files of the client, without types, comments and indentation, with long names; and
 * the same compressed. A bundler that shortens the names halves that. Files behind `import()` count
 * too. Raise the limits only for a good reason.
 */
const MAX_BYTES = 620_000;
const MAX_COMPRESSED_BYTES = 171_000;

/**
 * The only file that is loaded later: `kvorum://` endpoints need Node.js and libp2p. Any other
 * `import()` would fail in a running process whose files a deploy has removed.
 */
const STREAMS = { importer: 'src/client/transport/stream-endpoints.ts', specifier: '../stream/open.ts' };

/** The only package. The build bundles it, so that `kvorum-client` has no dependencies. */
const BUNDLED = 'eventsource-parser';

/** Files that a file loads when it runs: imports and re-exports of values. */
function loadedBy(file: string): string[] {
  const source = stripTypeScriptTypes(readFileSync(file, 'utf8'));
  const { program, module, errors } = parseSync(file.replace(/\.ts$/u, '.js'), source, { sourceType: 'module' });
  expect(errors).toEqual([]);
  expect(program.body.length).toBeGreaterThan(0);
  const later = module.dynamicImports.map(({ moduleRequest: { start, end } }) => source.slice(start + 1, end - 1));
  expect(later, `${file} loads a file while it runs`).toEqual(
    nameOf(file) === STREAMS.importer ? [STREAMS.specifier] : [],
  );
  return [
    ...module.staticImports.map(({ moduleRequest }) => moduleRequest.value),
    ...module.staticExports.flatMap(({ entries }) =>
      entries.flatMap(({ moduleRequest }) => (moduleRequest === null ? [] : [moduleRequest.value])),
    ),
  ];
}

function graph(): Map<string, string> {
  const files = new Map<string, string>();
  const visit = (file: string): void => {
    if (files.has(file)) return;
    files.set(file, stripTypeScriptTypes(readFileSync(file, 'utf8')));
    for (const specifier of loadedBy(file)) {
      if (specifier === BUNDLED) {
        visit(join(ROOT, 'node_modules', BUNDLED, 'dist/index.js'));
        continue;
      }
      expect(specifier, `${file} loads a package or a Node built-in`).toMatch(/^\.{1,2}\//u);
      visit(join(dirname(file), specifier));
    }
  };
  visit(join(ROOT, 'src/client/index.ts'));
  return files;
}

test('outside of src/client only the call table, limits and small helpers are loaded', () => {
  const outside = [...graph().keys()].map((file) => nameOf(file)).filter((file) => !file.startsWith('src/client/'));
  // Not src/api/fields.ts, which has the texts of the OpenAPI document.
  expect(outside.toSorted()).toEqual([
    'node_modules/eventsource-parser/dist/errors.js',
    'node_modules/eventsource-parser/dist/index.js',
    'node_modules/eventsource-parser/dist/parse.js',
    'src/api/batch.ts',
    'src/api/call-table/routed-groups.ts',
    'src/api/call-timing.ts',
    'src/api/client-limits.ts',
    'src/api/members.ts',
    'src/api/min-revision.ts',
    'src/api/regular-calls.ts',
    'src/api/shard-failures.ts',
    'src/api/shared-leases.ts',
    'src/base/backoff.ts',
    'src/base/bisect.ts',
    'src/base/bulkhead.ts',
    'src/base/count.ts',
    'src/base/duration-option.ts',
    'src/base/duration.ts',
    'src/base/environment.ts',
    'src/base/hosts.ts',
    'src/base/key-hash.ts',
    'src/base/kit-prefix.ts',
    'src/base/list-cursor.ts',
    'src/base/name-addresses.ts',
    'src/base/name-resolver.ts',
    'src/base/node-version.ts',
    'src/base/prefix-end.ts',
    'src/base/race.ts',
    'src/base/random-id.ts',
    'src/base/retry.ts',
    'src/base/sql-statements.ts',
    'src/base/stored-integer.ts',
    'src/base/stored-json.ts',
    'src/base/tracing.ts',
    'src/base/user-input.ts',
    'src/base/utf8.ts',
    'src/base/warning.ts',
    'src/base/xxh32.ts',
    'src/errors.ts',
  ]);
});

/** Globals that are used if they exist. The file also works without them. */
const OPTIONAL_GLOBALS: Readonly<Record<string, readonly string[]>> = {
  'src/base/warning.ts': ['process'],
  'src/base/node-version.ts': ['navigator'],
  'src/base/environment.ts': ['process'],
  'src/client/from-environment.ts': ['process'],
  'src/client/transport/node-answer.ts': ['process'],
  'src/client/transport/builtin.ts': ['process', 'setImmediate'],
  'src/client/cells/open-cells.ts': ['process'],
  'src/client/services/tcp-probe.ts': ['process'],
  // These use them only in functions that need the modules of Node.js too.
  'src/base/name-resolver.ts': ['process'],
  'src/client/transport/batcher.ts': ['Buffer'],
  'src/client/transport/message-answer.ts': ['Buffer'],
  'src/client/transport/node-fetch.ts': ['Buffer'],
  'src/client/transport/global-fetch.ts': ['process'],
};

test('no global of Node is needed', () => {
  for (const [file, source] of graph()) {
    const { program } = parseSync(file, source, { sourceType: 'module', lang: 'js' });
    const names = new Set<string>();
    JSON.stringify(program, (_, node: unknown) => {
      if (typeof node === 'object' && node !== null && 'type' in node && node.type === 'Identifier' && 'name' in node) {
        names.add(String(node.name));
      }
      return typeof node === 'bigint' ? null : node;
    });
    for (const name of ['process', 'Buffer', 'require', 'setImmediate', 'global', '__dirname']) {
      if (OPTIONAL_GLOBALS[nameOf(file)]?.includes(name) === true) continue;
      expect(names.has(name), `${file} names ${name}`).toBe(false);
    }
  }
});

test('it is small, with the files that it loads later', () => {
  const files = graph();
  // Also `stream/`, without the transport that it shares with a node.
  for (const file of globSync('src/client/stream/**/*.ts', { cwd: ROOT }).map((name) => join(ROOT, name))) {
    files.set(file, stripTypeScriptTypes(readFileSync(file, 'utf8')));
  }
  const code = [...files.values()]
    .map((source) =>
      source
        .replaceAll(/^\s*\/\*\*?[\s\S]*?\*\/\s*$/gmu, '')
        .replaceAll(/^\s*\/\/.*$/gmu, '')
        .replaceAll(/^\s+/gmu, '')
        // Removes the blanks that replace the types.
        .replaceAll(/ {2,}/gu, ' '),
    )
    .join('\n');
  expect(code).not.toContain('/**');
  expect(Buffer.byteLength(code)).toBeLessThan(MAX_BYTES);
  expect(gzipSync(code).length).toBeLessThan(MAX_COMPRESSED_BYTES);
});
