/**
 * Checks the types of the TypeScript and JavaScript blocks of all pages, and of the examples in doc
 * comments. Most blocks are fragments. So the usual names have their types from `CONTEXT`, and any
 * other undeclared name stands for code of the reader.
 */
import { symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { API } from 'typescript/sync';
import { expect, test } from 'vitest';

import { ENTRY_POINTS } from '../../scripts/api-reference/entry-points.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { blocksOf, PAGES, ROOT, type Block } from '../support/pages.ts';

const CONTEXT = `
declare const client: import('kvorum/client').Client;
declare const lock: import('kvorum/client').Lock;
declare const instance: import('kvorum/client').ShardInstance;
declare const node: import('kvorum').EmbeddedNode;
declare const orders: import('kvorum/kit').Service;
declare const run: import('kvorum/kit').Run;
declare const tx: import('kvorum/kit').Transaction<any>;
declare const startOrders: import('kvorum/testing').SimProcessMain<any>;
declare const { startNode, KvorumError }: typeof import('kvorum');
declare const { connect, connectCells, get, put, del, json, checkFence, claimFence, withFence }: typeof import('kvorum/client');
declare const { service, topic, percent, postgres, sqlite, NonRetryableError }: typeof import('kvorum/kit');
declare const { simCluster, crashEverywhere, checkReplay }: typeof import('kvorum/testing');
declare const lab: import('kvorum/lab').FaultLab;
declare const z: typeof import('zod').z;
`;

/**
 * Errors that a fragment may have: `return`, undeclared names, names declared twice, and imports
 * without an extension, as CommonJS projects write them.
 */
const OF_FRAGMENTS = new Set([1108, 2304, 2451, 2503, 2552, 2582, 2593, 2834, 2835, 18_004]);
const MISSING_MODULE = 2307;

/** Returns the errors of the type checker, each with its place on the page. */
function errorsIn(blocks: readonly Block[]): string[] {
  const folder = testDirectory();
  const write = (name: string, content: string): string => {
    writeFileSync(path.join(folder, name), content);
    return path.join(folder, name);
  };
  symlinkSync(path.join(ROOT, 'node_modules'), path.join(folder, 'node_modules'), 'junction');
  const checked = [{ page: 'CONTEXT', line: 1, code: CONTEXT }, ...blocks].map((block, at) => {
    const code = block.code.replaceAll('…', 'omitted()');
    return { ...block, code, file: write(at === 0 ? 'context.d.ts' : `${at}.mts`, code) };
  });
  const entryPoints = [...ENTRY_POINTS, { specifier: 'kvorum-client', file: 'src/client/index.ts' }];
  const compilerOptions = {
    paths: Object.fromEntries(entryPoints.map(({ specifier, file }) => [specifier, [path.join(ROOT, file)]])),
    experimentalDecorators: true,
    strict: true,
    noImplicitAny: false,
    useUnknownInCatchVariables: false,
    target: 'esnext',
    lib: ['esnext'],
    module: 'nodenext',
    types: ['node'],
    allowImportingTsExtensions: true,
    resolveJsonModule: true,
    noEmit: true,
  };
  const config = write('tsconfig.json', JSON.stringify({ compilerOptions, files: checked.map(({ file }) => file) }));
  const api = new API({ cwd: folder });
  try {
    const { program } = api.createSnapshot({ openProjects: [config] }).getConfiguredProject(config)!;
    return checked.flatMap(({ page, line, code, file }) =>
      [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)]
        .filter((error) => !OF_FRAGMENTS.has(error.code))
        // Pages also show packages that this project does not install.
        .filter((error) => error.code !== MISSING_MODULE || error.text.includes("'kvorum"))
        .map(({ pos, text }) => `${page}:${line + code.slice(0, pos).split('\n').length - 1}: ${text}`),
    );
  } finally {
    api.close();
  }
}

test('the code on all pages has no type error, and wrong calls would be noticed', () => {
  const blocks = PAGES.flatMap(blocksOf);
  expect(blocks.length).toBeGreaterThan(100);
  const wrong = [
    "await client.put('a', 'b', { tll: '1s' });",
    "import { nothing } from 'kvorum/kit';",
    "import * as x from 'kvorum/x';",
  ];
  const errors = errorsIn([...blocks, ...wrong.map((code, line) => ({ page: 'wrong', line, code }))]);
  expect(errors.filter((error) => !error.startsWith('wrong:'))).toEqual([]);
  expect(errors.map((error) => error.split(': ')[0])).toEqual(['wrong:0', 'wrong:1', 'wrong:2']);
});
