import { existsSync, globSync } from 'node:fs';
import path from 'node:path';
import { expect, test } from 'vitest';

import { llmsText } from '../../scripts/api-reference/llms-text.ts';
import { PAGES, readPage, ROOT } from '../support/pages.ts';

const withoutCode = (markdown: string): string => markdown.replaceAll(/^ *```.*?^ *```$/gmsu, '');

/** Named anchors, and those that GitHub makes of headings. */
function anchorsOf(markdown: string): Set<string> {
  const named = markdown.matchAll(/<a id="([^"]+)">/gu);
  const anchors = new Set([...named].map(([, id = '']) => id));
  for (const [, heading = ''] of withoutCode(markdown).matchAll(/^#{1,6} (.+)$/gmu)) {
    const text = heading.replaceAll(/\]\([^)]*\)/gu, '').toLowerCase();
    const anchor = text.replaceAll(/[^\p{L}\p{N}\s_-]/gu, '').replaceAll(' ', '-');
    let unique = anchor;
    for (let count = 1; anchors.has(unique); count++) unique = `${anchor}-${count}`;
    anchors.add(unique);
  }
  return anchors;
}

/** Relative links and pictures of all pages. `file` is relative to the repository. */
const LINKS = PAGES.flatMap((page) =>
  Array.from(withoutCode(readPage(page)).matchAll(/(?:\]\(|\bsrc=")(?!https?:)([^)\s"]+)[)"]/gu), ([, target = '']) => {
    const [file = '', anchor] = target.split('#');
    const linked = file === '' ? page : path.posix.join(path.posix.dirname(page), file);
    return { page, place: `${page}: ${target}`, file: linked, anchor };
  }),
);

test('every link between the pages leads to a file, and to a heading in it', () => {
  const anchors = new Map(PAGES.map((page) => [page, anchorsOf(readPage(page))]));
  const broken = LINKS.filter(
    ({ file, anchor }) =>
      !existsSync(path.join(ROOT, file)) || (anchor !== undefined && anchors.get(file)?.has(anchor) === false),
  );
  expect(broken.map(({ place }) => place)).toEqual([]);
});

test('the package has every page for users, and every file that such a page links to', () => {
  const { files } = JSON.parse(readPage('package.json')) as { files: string[] };
  const isListed = (file: string): boolean => files.some((entry) => `${file}/`.startsWith(`${entry}/`));
  const isShipped = (file: string): boolean => isListed(file) && !isListed(`!${file}`);
  const forContributors = PAGES.filter((page) => /^(?:CONTRIBUTING|docs\/(?:adr|internals)\/)/u.test(page));
  expect(PAGES.filter((page) => !isShipped(page))).toEqual(forContributors);
  const dead = LINKS.filter(({ page, file }) => isShipped(page) && !isShipped(file)).map(({ place }) => place);
  expect(dead, 'name a file outside of the package in backquotes, without a link').toEqual([]);
});

test.for([
  ['docs', '{.,start,concepts,coordinate,workflows,operate,reference}/*.md'],
  ['docs/internals', '*.md'],
] as const)('%s/README.md links to every page', ([folder, pattern]) => {
  const index = readPage(`${folder}/README.md`);
  const missing = globSync(pattern, { cwd: path.join(ROOT, folder) }).filter(
    (page) => page !== 'README.md' && !index.includes(`](${page.replaceAll(path.sep, '/')})`),
  );
  expect(missing).toEqual([]);
});

test('llms.txt is current, and links to every page of the manual', () => {
  const text = readPage('llms.txt');
  expect(text, 'run `npm run docs:api`').toBe(llmsText());
  const manual = PAGES.filter((page) => /^docs\/(?!adr|api|internals)\w+\//u.test(page));
  expect(manual.filter((page) => !text.includes(`](${page})`))).toEqual([]);
});

test('prose wraps at 100 columns', () => {
  const wide: string[] = [];
  for (const page of PAGES) {
    for (const line of withoutCode(readPage(page)).split('\n')) {
      const isProse = !line.trimStart().startsWith('|') && line.includes(' ');
      if (isProse && line.length > 100) wide.push(`${page}: ${line}`);
    }
  }
  expect(wide).toEqual([]);
});
