/**
 * Runs a cluster of the library with the newest compatible versions of libp2p's packages. The exact
 * versions in package.json do not bind libp2p's own dependencies in a user's project.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { makeProject, root, run, step } from './workspace.ts';

/** Two nodes join a first one. Small and large values must reach all of them. */
const PROGRAM = `
  import { startNode } from 'kvorum';
  const secret = crypto.randomUUID() + crypto.randomUUID();
  let isDirect = true;
  const ignore = () => undefined;
  const warn = (_, message) => (isDirect &&= !message.startsWith('direct path disabled'));
  const logger = { debug: ignore, info: ignore, warn, error: console.error };
  const nodes = [];
  for (const name of ['n1', 'n2', 'n3']) {
    const join = nodes.length === 0 ? undefined : [nodes[0].address];
    nodes.push(await startNode({ name, dataDir: name, listen: '127.0.0.1:0', secret, join, logger }));
  }
  for (const bytes of [1, 70_000, 1_000_000]) {
    for (const [at, writer] of nodes.entries()) {
      const value = Buffer.alloc(bytes, String(at));
      await writer.put('key', value);
      for (const reader of nodes) {
        if (!value.equals((await reader.get('key')).entry.value)) throw new Error('read something else');
      }
    }
  }
  await Promise.all(nodes.map((node) => node.close()));
  console.log(isDirect ? 'the direct path' : "libp2p's streams");
`;

export function checkNewestLibp2p(tarball: string): void {
  step('install with the newest versions of libp2p');
  const pinned = Object.entries(manifestOf(root).dependencies).filter(([name]) => /^@?libp2p(?:\/|$)/.test(name));
  const overrides = Object.fromEntries(pinned.map(([name, version]) => [name, `^${version}`]));
  const project = makeProject('newest-project', { overrides });
  run('npm', ['install', '--no-audit', '--no-fund', tarball], project);
  const versions = pinned.map(([name]) => `${name} ${manifestOf(join(project, 'node_modules', name)).version}`);

  step(`a cluster with ${versions.join(', ')}`);
  writeFileSync(join(project, 'cluster.mjs'), PROGRAM);
  step(`its frames took ${run(process.execPath, ['cluster.mjs'], project).trim()}`);
}

function manifestOf(folder: string): { version: string; dependencies: Record<string, string> } {
  return JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8')) as ReturnType<typeof manifestOf>;
}
