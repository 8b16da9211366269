import { expect, test } from 'vitest';

import { misnamedTests } from '../../../scripts/architecture/test-kinds.ts';

const HELPERS = {
  'test/cli.ts': "import { spawn } from 'node:child_process';",
  'test/index.ts': "export { kvorum } from './cli.ts';",
  'src/probe.ts': "import net from 'node:net';",
};

function expectedName(file: string, source: string): string {
  return misnamedTests(new Map(Object.entries({ ...HELPERS, [file]: source })))[0]?.expectedName ?? file;
}

test.each([
  ['a child process', "import { spawn } from 'node:child_process';", 'test/a.process.test.ts'],
  ['a child process through two helpers', "import { kvorum } from './index.ts';", 'test/a.process.test.ts'],
  ['a helper that it loads later', "await import('./cli.ts');", 'test/a.process.test.ts'],
  ['a socket and a process', "import 'node:net'; import './cli.ts';", 'test/a.process.test.ts'],
  ['a node', "import { startNode } from '../src/index.ts';", 'test/a.cluster.test.ts'],
  ['a socket', "import http from 'node:http';", 'test/a.cluster.test.ts'],
  ['only the type of a socket', "import type { Socket } from 'node:net';", 'test/a.test.ts'],
  ['a module of the product that can open sockets', "import { probe } from '../src/probe.ts';", 'test/a.test.ts'],
])('a test that imports %s has one right name', (_, source, name) => {
  for (const file of ['test/a.test.ts', 'test/a.cluster.test.ts', 'test/a.process.test.ts']) {
    expect(expectedName(file, source)).toBe(name);
  }
});

test('only a plain test is called slow', () => {
  expect(expectedName('test/a.slow.test.ts', '')).toBe('test/a.slow.test.ts');
  expect(expectedName('test/a.slow.test.ts', "import 'node:net';")).toBe('test/a.cluster.test.ts');
});

test('the report has the chain of imports', () => {
  const sources = new Map(Object.entries({ ...HELPERS, 'test/a.test.ts': "import './index.ts';" }));
  expect(misnamedTests(sources)[0]?.imports).toEqual(['test/index.ts', 'test/cli.ts', 'node:child_process']);
});
