/** Makes llms.txt, the list of the manual's pages for language models, from the manual's index. */
import { readFileSync } from 'node:fs';
import path from 'node:path';

const INDEX = path.join(import.meta.dirname, '../../docs/README.md');

/** Makes the links of the index relative to the root of the package. */
const fromRoot = (text: string): string =>
  text.replaceAll(/(?<=\]\()(?!https?:)[^)]+/gu, (target) => path.posix.join('docs', target));

/** Turns a section of the index into its heading and a list item for each row of its table. */
function listOf(section: string): string {
  const [heading] = section.split('\n', 1);
  const rows = section.matchAll(/^\| (\[.+?\)) \| (.+) \|$/gmu);
  return [`## ${heading}\n`, ...Array.from(rows, ([, link, topics]) => `- ${link}: ${topics}`)].join('\n');
}

/** Returns the content of llms.txt. Its summary is the first paragraph of the index. */
export function llmsText(): string {
  const [head = '', ...sections] = fromRoot(readFileSync(INDEX, 'utf8')).split(/^## /mu);
  const [, summary = ''] = head.split('\n\n');
  return `${['# Kvorum', `> ${summary.replaceAll('\n', ' ')}`, ...sections.map(listOf)].join('\n\n')}\n`;
}
