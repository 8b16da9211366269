/** Finds the advice in the messages of the product, so that new advice is tested without a list. */
import { globSync } from 'node:fs';

import { readPage, ROOT } from '../support/pages.ts';

/** Files with the advice of `kvorum doctor`. */
export const DOCTOR = ['src/node/health/*.ts', 'cmd/doctor/*.ts'];

/** Returns the text of each file, without the lines of comments in TypeScript. */
export function messagesIn(patterns: readonly string[]): { readonly file: string; readonly text: string }[] {
  return globSync([...patterns], { cwd: ROOT }).map((file) => ({
    file,
    text: readPage(file).replaceAll(/^\s*(?:\/\/|\/\*|\*).*\n/gmu, ''),
  }));
}

/** Returns the arguments of each `kvorum …` in backquotes, with `value` for each computed part. */
export function commandsIn(text: string, value: string): string[] {
  const filled = text.replaceAll(/\$\{[^{}`]*\}|\{\{.*?\}\}/gu, '\0').replaceAll(/\s+/gu, ' ');
  return Array.from(filled.matchAll(/`kvorum ([a-z][^`]*?)\\?`/gu), ([, args = '']) => args.replaceAll('\0', value));
}

/** Splits arguments as a shell does, as far as advice needs it. */
export function wordsOf(args: string): string[] {
  return Array.from(args.matchAll(/'([^']*)'|\S+/gu), ([word, quoted]) => quoted ?? word);
}
