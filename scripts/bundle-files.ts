/** Last steps of the bundles of the library and of the command line. */
import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import { join, sep } from 'node:path';

import type { RolldownOutput } from 'rolldown';

const MODULES = `${sep}node_modules${sep}`;

/** Makes the files of a bundle ASCII, and lists its packages in `folder`/LICENSES.txt. */
export function finishBundle(folder: string, output: readonly RolldownOutput['output'][number][]): void {
  for (const { fileName } of output) escapeFile(join(folder, fileName));
  const modules = output.flatMap((file) => (file.type === 'chunk' ? Object.keys(file.modules) : []));
  writeFileSync(join(folder, 'LICENSES.txt'), licenses(modules));
}

/** Escapes characters beyond ASCII. V8 stores a source with one of them in twice the memory. */
function escapeFile(file: string): void {
  const code = readFileSync(file, 'utf8');
  const escaped = code.replaceAll(
    /[^\0-\x7F]/g, // oxlint-disable-line no-control-regex
    (unit) => String.raw`\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
  if (escaped !== code) writeFileSync(file, escaped);
}

/** Returns the licenses of all packages that have a module in the bundle. */
function licenses(ids: readonly string[]): string {
  const folders = new Set<string>();
  for (const id of ids) {
    const at = id.lastIndexOf(MODULES);
    if (at === -1) continue;
    const [first = '', second = ''] = id.slice(at + MODULES.length).split(sep);
    folders.add(join(id.slice(0, at), 'node_modules', first.startsWith('@') ? join(first, second) : first));
  }
  return [...folders]
    .toSorted()
    .map((folder) => {
      const { name, version, license } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8')) as {
        readonly name: string;
        readonly version: string;
        readonly license?: string;
      };
      const texts = globSync('{LICEN[CS]E,licen[cs]e}*', { cwd: folder }).filter((file) =>
        existsSync(join(folder, file)),
      );
      const text = texts.map((file) => readFileSync(join(folder, file), 'utf8').trim());
      return [
        `${name} ${version} (${license ?? 'see below'})`,
        ...(text.length > 0 ? text : [termsWithoutFile(folder, license)]),
      ].join('\n\n');
    })
    .join(`\n\n${'-'.repeat(80)}\n\n`);
}

/** Returns the terms of a package that ships no file with them. */
function termsWithoutFile(folder: string, license = ''): string {
  if (license.split(' OR ').includes('Apache-2.0'))
    return "Used under Apache-2.0, whose text is in Kvorum's file LICENSE.";
  const [readme] = globSync('{README,Readme,readme}.md', { cwd: folder });
  const terms = readme && /^#+ Licen[cs]e\s+([^#]+)/mu.exec(readFileSync(join(folder, readme), 'utf8'))?.[1];
  if (!terms) throw new Error(`${folder} states no terms of its license, and cannot be bundled`);
  return terms.trim();
}
