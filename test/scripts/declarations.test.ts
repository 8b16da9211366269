import { expect, test } from 'vitest';

import { publishedDeclarations } from '../../scripts/declarations.ts';

const lines = (...emitted: string[]): string[] => publishedDeclarations(emitted.join('\n')).split('\n');

test('relative imports of all forms name the JavaScript file', () => {
  expect(lines("import './a.ts';", "export { B } from '../b.ts';", 'type C = import("./c.ts").C;')).toEqual([
    "import './a.js';",
    "export { B } from '../b.js';",
    'type C = import("./c.js").C;',
  ]);
});

test('a file with disposable types loads their library', () => {
  for (const line of ['class Lock implements AsyncDisposable {}', '[Symbol.dispose](): void;']) {
    expect(lines(line)).toEqual(['/// <reference lib="esnext.disposable" />', line]);
  }
});

test('a file with types of Node.js loads @types/node, and compiles without that package', () => {
  const ignore = expect.stringMatching(/^\/\/ @ts-ignore/) as unknown;
  for (const line of ["import type { Server } from 'node:http';", 'type Server = import("node:net").Server;']) {
    expect(lines(line)).toEqual([ignore, '/// <reference types="node" />', ignore, line]);
  }
});

test('an import in the example of a comment loads no types of Node.js', () => {
  const comment = ['/**', " * import { DatabaseSync } from 'node:sqlite';", ' */'];
  expect(lines(...comment)).toEqual(comment);
});

test('a file with ErrorOptions loads their library', () => {
  const line = 'constructor(options?: ErrorOptions);';
  expect(lines(line)).toEqual(['/// <reference lib="es2022.error" />', line]);
});

test('a class has only its public members, so that its copies are compatible', () => {
  const open = ['/** Open. */', 'open(): void;'];
  const hidden = ['#private;', '/**', ' * Hidden.', ' */', 'protected begin(): void;', 'protected readonly at: 1;'];
  expect(lines('class A {', ...open, ...hidden, '}')).toEqual(['class A {', ...open, '}']);
});
