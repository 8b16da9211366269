/**
 * Adapts the declaration files of tsc to the projects of users. Such a project may have an older
 * compiler, lack `@types/node`, or leave it out of the option `types`.
 */
import { readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

export const DOC_COMMENT = /^ *\/\*\*[^]*?\*\//gm;
const PUBLISHED_IMPORT = /(?:from|import\(?)\s*['"](\.{1,2}\/[^'"]+)\.js['"]/g;
const RELATIVE_IMPORT = /((?:from|import\(?)\s*['"]\.{1,2}\/[^'"]+)\.ts(['"])/g;
/** A line of code, not of a comment, that imports a module of Node.js. */
const NODE_IMPORT = /^(?!\s*\/?\*).*(?:from |import\()['"]node:.*$/gm;
/**
 * Private fields, and protected members with their comments. With those, the same class of `kvorum`
 * and of `kvorum-client` would be two incompatible types.
 */
const HIDDEN_MEMBERS = /^ *(?:#private|(?:\/\*\*(?:(?!\*\/)[^])*\*\/\s*)?protected .*);\n/gm;
const DISPOSABLE = /\b(?:Async)?Disposable\b|\bSymbol\.(?:asyncDispose|dispose)\b/;
/** Without `@types/node`, the compiler then takes the types of Node.js for `any`. */
const OPTIONAL = '// @ts-ignore: @types/node is optional\n';

/** Returns the content of a declaration file as it is published. */
export function publishedDeclarations(emitted: string): string {
  // tsc rewrites `./x.ts` in JavaScript only. Older compilers do not resolve it in declarations.
  const resolvable = emitted.replaceAll(RELATIVE_IMPORT, '$1.js$2').replaceAll(HIDDEN_MEMBERS, '');
  const body = resolvable.replaceAll(NODE_IMPORT, `${OPTIONAL}$&`);
  return [
    DISPOSABLE.test(body) ? '/// <reference lib="esnext.disposable" />\n' : '',
    /\bErrorOptions\b/.test(body) ? '/// <reference lib="es2022.error" />\n' : '',
    body === resolvable ? '' : `${OPTIONAL}/// <reference types="node" />\n`,
    body,
  ].join('');
}

/** Returns the published declaration files `entries`, and all that they import. */
export function reachableDeclarations(entries: readonly string[]): Set<string> {
  const files = new Set(entries);
  for (const file of files) {
    const code = readFileSync(file, 'utf8').replaceAll(DOC_COMMENT, '');
    for (const [, path] of code.matchAll(PUBLISHED_IMPORT)) files.add(join(dirname(file), `${path}.d.ts`));
  }
  return files;
}
