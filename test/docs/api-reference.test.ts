import { globSync } from 'node:fs';
import path from 'node:path';
import { parseSync } from 'oxc-parser';
import { expect, test } from 'vitest';

import { ENTRY_POINTS } from '../../scripts/api-reference/entry-points.ts';
import { makeReference } from '../../scripts/api-reference/reference.ts';
import { readPage, ROOT } from '../support/pages.ts';

const RENEW = 'run `npm run docs:api`';
const { pages, undocumented } = makeReference();

test('the reference has a page for each entry point of the package', () => {
  const { exports } = JSON.parse(readPage('package.json')) as { exports: Record<string, unknown> };
  const specifiers = Object.keys(exports)
    .filter((subpath) => subpath !== './package.json')
    .map((subpath) => path.posix.join('kvorum', subpath));
  expect(ENTRY_POINTS.map(({ specifier }) => specifier).sort()).toEqual(specifiers.sort());
});

test('every exported name has a doc comment', () => {
  expect(undocumented).toEqual([]);
});

test('the pages in docs/api are those that the sources give', () => {
  // The page of the metrics needs a node: see metrics.cluster.test.ts.
  const names = [...pages.keys(), 'metrics.md'];
  expect(globSync('*', { cwd: path.join(ROOT, 'docs/api') }).sort(), RENEW).toEqual(names.sort());
  const outdated = [...pages].filter(([name, content]) => readPage(`docs/api/${name}`) !== content);
  expect(
    outdated.map(([name]) => name),
    RENEW,
  ).toEqual([]);
});

// The parser's own table of exports is independent of the code that writes the pages.
test.each(ENTRY_POINTS)('every name that $specifier exports has a heading in $page', ({ file, page }) => {
  const namesOf = (module: string): string[] =>
    parseSync(module, readPage(module)).module.staticExports.flatMap(({ entries }) =>
      entries.flatMap(
        ({ exportName, moduleRequest }) =>
          exportName.name ?? namesOf(path.posix.join(path.posix.dirname(module), moduleRequest!.value)),
      ),
    );
  const headings = Array.from(readPage(`docs/api/${page}`).matchAll(/^### (\w+)/gmu), ([, name]) => name);
  const names = namesOf(file);
  expect(names.length).toBeGreaterThan(page === 'lab.md' ? 10 : 30);
  expect(
    names.filter((name) => !headings.includes(name)),
    RENEW,
  ).toEqual([]);
});
