/** `kvorum/client` loads few files beside its own, and stays small. */
import { readFileSync } from 'node:fs';
import { stripTypeScriptTypes } from 'node:module';
import { dirname, join, relative, sep } from 'node:path';
import { fileURLToPath } from 'node:url';
import { gzipSync } from 'node:zlib';

import { parseSync } from 'oxc-parser';
import { expect, test } from 'vitest';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const nameOf = (file: string): string => relative(ROOT, file).replaceAll(sep, '/');

/**
 * Bytes of all files together, without types, comments and indentation, with long names; and the
 * same compressed. A bundler that shortens the names halves that. Services take a quarter. They
 * cannot be loaded later, because a picker answers synchronously. Raise the limits only for a good
 * reason.
 */
const MAX_BYTES = 186_000;
const MAX_COMPRESSED_BYTES = 48_000;

/**
 * Files that are loaded on first use: `kvorum://` endpoints, locks and leases, registrations of
 * instances, health checks by TCP, instances and requests of shard spaces, tracing, cells, the
 * addresses of a name, scopes, the ways of HTTP, and the streams and occasional calls over HTTP.
 */
const LAZY = new Set([
  "src/client/connect.ts './transport/foreign-answer.ts'",
  "src/client/fence/fence.ts './orm-connection.ts'",
  "src/client/connect.ts './transport/batcher.ts'",
  "src/client/scope.ts './scoped-transport.ts'",
  "src/client/cells/connect-cells.ts './open-cells.ts'",
  "src/client/transport/stream-endpoints.ts '../stream/open.ts'",
  "src/client/locks/lock-loader.ts './lock-runtime.ts'",
  "src/client/services/registration-loader.ts './registration.ts'",
  "src/client/shards/runtime-loader.ts './runtime.ts'",
  "src/client/connect.ts './transport/traced-fetch.ts'",
  "src/client/connect.ts './transport/default-fetch.ts'",
  "src/client/connect.ts './transport/cluster-check.ts'",
  "src/client/connect.ts './transport/name-endpoints.ts'",
  "src/client/transport/http-link.ts './event-stream.ts'",
  "src/client/transport/fetch-transport.ts './occasional-requests.ts'",
  "src/client/transport/fetch-transport.ts '../shards/shard-requests.ts'",
]);

/** Files that a file loads when it runs: imports and re-exports of values. */
function loadedBy(file: string): string[] {
  const source = stripTypeScriptTypes(readFileSync(file, 'utf8'));
  const { program, module, errors } = parseSync(file.replace(/\.ts$/u, '.js'), source, { sourceType: 'module' });
  expect(errors).toEqual([]);
  expect(program.body.length).toBeGreaterThan(0);
  for (const { moduleRequest } of module.dynamicImports) {
    const written = source.slice(moduleRequest.start, moduleRequest.end);
    expect([...LAZY], 'loads something while it runs').toContain(`${nameOf(file)} ${written}`);
  }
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
    'src/api/call-table/client-limits.ts',
    'src/api/call-table/routed-groups.ts',
    'src/api/call-timing.ts',
    'src/api/members.ts',
    'src/api/regular-calls.ts',
    'src/base/backoff.ts',
    'src/base/bisect.ts',
    'src/base/count.ts',
    'src/base/duration-option.ts',
    'src/base/duration.ts',
    'src/base/environment.ts',
    'src/base/hosts.ts',
    'src/base/list-cursor.ts',
    'src/base/outside-text.ts',
    'src/base/prefix-end.ts',
    'src/base/race.ts',
    'src/base/retry.ts',
    'src/base/supported-node.ts',
    'src/base/utf8.ts',
    'src/base/warning.ts',
    'src/errors.ts',
  ]);
});

/** Globals that are used if they exist. The file also works without them. */
const OPTIONAL_GLOBALS: Readonly<Record<string, string>> = {
  'src/base/warning.ts': 'process',
  'src/client/runtime-check.ts': 'process',
  'src/base/environment.ts': 'process',
  'src/client/from-environment.ts': 'process',
  'src/client/transport/node-answer.ts': 'process',
};

test('no global of Node is needed', () => {
  for (const [file, source] of graph()) {
    const { program } = parseSync(file, source, { sourceType: 'module', lang: 'js' });
    const names = new Set<string>();
    JSON.stringify(program, (_, node: unknown) => {
      if (typeof node === 'object' && node !== null && 'type' in node && node.type === 'Identifier' && 'name' in node) {
        names.add(String(node.name));
      }
      return node;
    });
    for (const name of ['process', 'Buffer', 'require', 'setImmediate', 'global', '__dirname']) {
      if (OPTIONAL_GLOBALS[nameOf(file)] === name) continue;
      expect(names.has(name), `${file} names ${name}`).toBe(false);
    }
  }
});

test('it is small', () => {
  const code = [...graph().values()]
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
