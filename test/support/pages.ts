/**
 * Tables, headings and links of the pages in docs/, for the tests that compare them with the code.
 */
import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';

export const ROOT = path.join(import.meta.dirname, '../..');

export const PAGES = [
  'README.md',
  'CONTRIBUTING.md',
  'SECURITY.md',
  ...globSync('{docs,examples}/**/*.md', { cwd: ROOT, exclude: ['**/node_modules'] }),
]
  .map((page) => page.replaceAll(path.sep, '/'))
  // Its links are placeholders.
  .filter((page) => page !== 'docs/adr/template.md');

/** `page`: relative to the repository, such as `docs/reference/limits.md`. */
export function readPage(page: string): string {
  return readFileSync(path.join(ROOT, page), 'utf8');
}

/**
 * Cells of every table row that has as many cells as `columns`, without the header and its rule.
 */
export function tableRows(markdown: string, columns: number): string[][] {
  const rows: string[][] = [];
  for (const [table] of markdown.matchAll(/^\|.*\|$(?:\n\|.*\|$)*/gmu)) {
    for (const line of table.split('\n').slice(2)) {
      const cells = line
        .slice(1, -1)
        .split(/(?<!\\)\|/u)
        .map((cell) => cell.trim());
      if (cells.length === columns) rows.push(cells);
    }
  }
  return rows;
}

/** Text between backquotes. */
export function codeIn(cell: string): string[] {
  return [...cell.matchAll(/`([^`]+)`/gu)].map(([, code]) => code!);
}

/** Returns the first code block of a page that contains a text, without its indentation. */
export function sampleOf(page: string, text: string): string {
  const blocks = [...readPage(page).matchAll(/^( *)```.*\n([^]*?)^ *```$/gmu)];
  const [, indentation = '', sample] = blocks.find(([block]) => block.includes(text)) ?? [];
  if (sample === undefined) throw new Error(`${page} has no code block with ${JSON.stringify(text)}`);
  return sample.replaceAll(new RegExp(`^${indentation}`, 'gmu'), '');
}

/**
 * Asserts that `output` has the wording, order and layout of a sample of the manual. The commands
 * of the sample, which begin with `$ `, are ignored. `…` in the sample stands for omitted text
 * within its line. `varying`, with the flag `g`, matches the values that differ between runs, both
 * in the output and in the sample.
 */
export function assertMatchesSample(output: string, sample: string, varying = /(?!)/gu): void {
  const linesOf = (text: string): string[] => text.replaceAll(varying, '<varies>').trimEnd().split('\n');
  const documented = linesOf(sample.replaceAll(/^\$ (?:.*\\\n)*.*\n/gmu, ''));
  const actual = linesOf(output).map((line, at) => {
    const shown = documented[at] ?? '';
    const pattern = shown.replaceAll(/[$()*+.?[\\\]^{|}]/gu, String.raw`\$&`).replaceAll('…', '.+');
    return new RegExp(`^${pattern}$`, 'u').test(line) ? shown : line;
  });
  assert.equal(actual.join('\n'), documented.join('\n'));
}

export interface Block {
  readonly page: string;
  /** Of the first line of the code. */
  readonly line: number;
  readonly code: string;
}

/** Returns the TypeScript and JavaScript blocks of a page. */
export function blocksOf(page: string): Block[] {
  const text = readPage(page);
  // The other blocks of the reference are signatures.
  const before = page.startsWith('docs/api/') ? '(?<=^Example.*:\\n\\n)' : '';
  const found = text.matchAll(new RegExp(`${before}^ *\`\`\`[jt]s(?: .*)?\\n([^]*?)^ *\`\`\`$`, 'gmu'));
  return Array.from(found, ({ 1: code = '', index }) => ({
    page,
    line: text.slice(0, index).split('\n').length + 1,
    code,
  }));
}
