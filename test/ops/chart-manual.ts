/** The commands and values in the manual of the chart, which tests and drills use as they are. */
import assert from 'node:assert/strict';
import { parse } from 'yaml';

import { readPage } from '../support/pages.ts';

const PAGES = ['docs/operate/kubernetes.md', 'docs/reference/helm-chart.md'];

/** Returns the code blocks between a heading and the next heading. */
export function blocksOf(heading: string, language: 'bash' | 'yaml'): string[] {
  const sections = PAGES.flatMap((page) => readPage(page).split(/^##+ /mu));
  const section = sections.find((text) => text.startsWith(`${heading}\n`));
  const blocks = section?.match(new RegExp(`(?<=\`\`\`${language}\n).*?(?=\`\`\`)`, 'gsu'));
  assert.ok(blocks, `the manual has no ${language} under the heading "${heading}"`);
  return blocks;
}

export function valuesOf(heading: string): object {
  return parse(blocksOf(heading, 'yaml')[0]!) as object;
}
