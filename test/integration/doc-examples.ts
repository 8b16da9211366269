/** Code blocks of the documents, and a directory in which they run as printed. */
import { readFileSync } from 'node:fs';
import { mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import os from 'node:os';
import path from 'node:path';
import type { Cluster } from '../support/processes/node-cluster.ts';

export const ROOT = path.join(import.meta.dirname, '../..');

/** Resolves the package to the sources, as if a service had installed it. */
const RESOLVE = `
import { registerHooks } from 'node:module';
const sources = {
  kvorum: 'index.ts',
  'kvorum/client': 'client/index.ts',
  'kvorum/kit': 'kit/index.ts',
  'kvorum/testing': 'testing/index.ts',
};
registerHooks({
  resolve(specifier, context, next) {
    const source = sources[specifier];
    return source === undefined ? next(specifier, context) : next(${JSON.stringify(`file://${ROOT}/src/`)} + source, context);
  },
});
`;

export interface Block {
  readonly page: string;
  readonly line: number;
  readonly code: string;
}

export function blocks(page: string, language: 'js' | 'ts'): Block[] {
  const text = readFileSync(path.join(ROOT, page), 'utf8');
  return [...text.matchAll(new RegExp(`^\`\`\`${language}\\n([\\s\\S]*?)^\`\`\``, 'gm'))].map((match) => ({
    page,
    line: text.slice(0, match.index).split('\n').length,
    code: match[1] ?? '',
  }));
}

/** Replaces the ports of `npm start` in the code by those of this cluster. */
export function ported(code: string, cluster: Cluster): string {
  return code.replaceAll(/127\.0\.0\.1:710([123])/g, (_, n: string) => {
    return `127.0.0.1:${cluster.nodes[Number(n) - 1]!.httpPort}`;
  });
}

/**
 * Returns a directory in which `node --import ./resolve.mjs FILE` finds the package, and a function
 * that removes it.
 */
export async function exampleDirectory(): Promise<{ readonly directory: string; remove(): Promise<void> }> {
  const directory = await mkdtemp(path.join(os.tmpdir(), 'kvorum-docs-'));
  await writeFile(path.join(directory, 'resolve.mjs'), RESOLVE);
  await writeFile(path.join(directory, 'package.json'), '{"type":"module"}');
  await symlink(path.join(ROOT, 'node_modules'), path.join(directory, 'node_modules'));
  return { directory, remove: () => rm(directory, { recursive: true, force: true }) };
}
