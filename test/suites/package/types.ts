/**
 * Checks the published types with the newest two versions of TypeScript, with and without
 * `@types/node`. The compiler also checks the declarations themselves, with one exception. The
 * option `platform` of `kvorum/testing` has types of libp2p, which need `@types/node` and the DOM.
 * If either is missing, that entry point is checked with `skipLibCheck`.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { INSTALL, makeProject, root, run, step } from './workspace.ts';

const OPTIONS = ['--ignoreConfig', '--noEmit', '--strict', '--module', 'nodenext'];

const PROGRAM = `import { startNode, type KvorumNode } from 'kvorum';
import { connect } from 'kvorum/client';
import { service } from 'kvorum/kit';
const node: KvorumNode = await startNode({ name: 'n1' });
const answer: { revision: number } = await node.put('key', new Uint8Array(1));
// @ts-expect-error: a number is no value
await node.put('key', 1);
// @ts-expect-error: no such option
await startNode({ nmae: 'n1' });
await using client = connect('http://127.0.0.1:7101');
await using orders = service('orders', { cluster: client });
export { answer };
`;

const TEST_PROGRAM = `import { check, simCluster } from 'kvorum/testing';
const cluster = await simCluster({ seed: 1 });
const verdict: 'ok' | 'bad' | 'unknown' = check([], { model: 'kv' }).verdict;
export { cluster, verdict };
`;

/** Fails if the types of Node.js have become `any`. */
const NODE_TYPES_PROGRAM = `import { service } from 'kvorum/kit';
// @ts-expect-error: a port is no server
await service('orders').close({ server: 8080 });
`;

/** A project for browsers must not get the globals of Node.js through the client. */
const BROWSER_PROGRAM = `export { connect } from 'kvorum/client';
// @ts-expect-error: no such global
process.exit();
`;

/** With `module: commonjs`, TypeScript 5 ignores `exports`, and needs `typesVersions`. */
const COMMONJS_PROGRAM = `export { startNode } from 'kvorum';
export { connect } from 'kvorum/client';
export { service } from 'kvorum/kit';
export { simCluster } from 'kvorum/testing';
`;
const COMMONJS_OPTIONS = ['--noEmit', '--strict', '--skipLibCheck', '--module', 'commonjs', '--target', 'es2022'];

/** Uses the small package alone, in a project that checks all declarations. */
const SMALL_PROGRAM = `import { connect, KvorumError, type LockSet } from 'kvorum-client';
export async function transfer(): Promise<number | undefined> {
  const set: LockSet = await connect().lock(['a', 'b']);
  // @ts-expect-error: each name has its own token
  set.token;
  return connect().withLock('a', (lock) => lock.token).catch((error) => (error instanceof KvorumError ? error.status : 0));
}
`;

/** Passes the values of each package to the other. */
const MIXED_PROGRAM = `import * as small from 'kvorum-client';
import * as full from 'kvorum/client';
export async function mix(): Promise<small.KvorumError> {
  const [ours, theirs]: [full.Client, small.Client] = [small.connect(), full.connect()];
  const lock: full.Lock = await theirs.lock('a', { lease: await ours.lease() });
  await ours.with(small.json<number>()).txn({ if: [small.token('a').is(lock.token)], then: [small.put('k', 1)] });
  return new full.KvorumError('ERR_LOCK_HELD', 'held');
}
`;
const MIXED_KIT_PROGRAM = `import { connect } from 'kvorum-client';
import { service } from 'kvorum/kit';
export { startNode } from 'kvorum';
export const orders = service('orders', { cluster: connect() });
`;
const ES2021_OPTIONS = ['--noEmit', '--strict', '--target', 'es2021', '--lib', 'es2021', '--types', 'node'];

export function checkTypes(tarball: string, clientTarball: string): void {
  const compilers = newestVersions(2).map((version) => ({ version, program: installCompiler(version) }));
  step('install for the checks of types');
  const project = makeProject('types-project');
  run('npm', [...INSTALL, tarball, clientTarball, 'zod'], project);
  const write = (name: string, code: string): string => {
    writeFileSync(join(project, `${name}.mts`), code);
    return `${name}.mts`;
  };
  const compile = (name: string, ...args: string[]): void => {
    for (const { version, program } of compilers) {
      step(`TypeScript ${version}: ${name}`);
      run(program, [...OPTIONS, ...args], project);
    }
  };
  const [program, testProgram] = [write('program', PROGRAM), write('test', TEST_PROGRAM)];
  const tutorial = tutorialParts().map((code, part) => write(`kit-${part}`, code));

  compile('without @types/node', program);
  compile('kvorum/testing without @types/node', '--skipLibCheck', testProgram);

  run('npm', [...INSTALL, '@types/node'], project);
  compile('with @types/node', program, testProgram, write('node-types', NODE_TYPES_PROGRAM));
  const mixed = [write('small', SMALL_PROGRAM), write('mixed', MIXED_PROGRAM), write('mixed-kit', MIXED_KIT_PROGRAM)];
  compile('both packages', ...mixed);
  compile('with @types/node, for browsers', write('browser', BROWSER_PROGRAM));
  const withoutDom = ['--types', 'node', '--target', 'es2023', '--lib', 'es2023'];
  compile('with @types/node in `types`, without the DOM', ...withoutDom, program);
  compile('kvorum/testing and the tutorial without the DOM', ...withoutDom, '--skipLibCheck', testProgram, ...tutorial);

  const olderCompiler = installCompiler('5.9');
  step('TypeScript 5.9: module commonjs');
  writeFileSync(join(project, 'commonjs.ts'), COMMONJS_PROGRAM);
  run(olderCompiler, [...COMMONJS_OPTIONS, 'commonjs.ts'], project);

  step('TypeScript 5.9: lib es2021, as ES modules and as CommonJS');
  writeFileSync(join(project, 'small.cts'), SMALL_PROGRAM);
  writeFileSync(join(project, 'mixed.cts'), MIXED_PROGRAM);
  run(olderCompiler, [...ES2021_OPTIONS, '--module', 'node16', ...mixed, 'small.cts', 'mixed.cts'], project);

  const oldestCompiler = installCompiler('5.7');
  step('TypeScript 5.7: kvorum-client with module commonjs');
  const browserTypes = ['--lib', 'es2021,dom', '--typeRoots', 'none'];
  run(
    oldestCompiler,
    ['--noEmit', '--strict', '--target', 'es2021', '--module', 'commonjs', ...browserTypes, 'small.cts'],
    project,
  );
}

/** Returns the newest minor versions of TypeScript, such as '7.1'. */
function newestVersions(count: number): string[] {
  const versions = JSON.parse(run('npm', ['view', 'typescript', 'versions', '--json'], root)) as string[];
  const minors = new Set(versions.flatMap((version) => /^(\d+\.\d+)\.\d+$/.exec(version)?.[1] ?? []));
  return [...minors].toSorted((a, b) => a.localeCompare(b, 'en', { numeric: true })).slice(-count);
}

/** Installs a version of TypeScript, and returns the path of its compiler. */
function installCompiler(version: string): string {
  step(`install TypeScript ${version}`);
  const home = makeProject(`typescript-${version}`);
  run('npm', [...INSTALL, `typescript@${version}`], home);
  return join(home, 'node_modules', '.bin', 'tsc');
}

function tutorialParts(): string[] {
  const page = readFileSync(join(root, 'docs', 'workflows', 'tutorial.md'), 'utf8');
  return [...page.matchAll(/^```ts\n([^]*?)^```/gm)].map(([, code = '']) => code);
}
