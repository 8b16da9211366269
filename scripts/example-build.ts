/**
 * Compiles examples/peers into dist/, because Node.js strips no types below node_modules. Its
 * relative imports then lead to the built library.
 */
import { join } from 'node:path';

import { build } from 'rolldown';

const ROOT = join(import.meta.dirname, '..');

export async function buildExample(dist: string): Promise<void> {
  await build({
    input: ['demo.ts', 'instance.ts'].map((name) => join(ROOT, 'examples', 'peers', name)),
    platform: 'node',
    tsconfig: false,
    external: ['fastify', /^\.\.\//u],
    makeAbsoluteExternalsRelative: false,
    output: { dir: join(dist, 'examples', 'peers'), paths: (id) => id.replace(/\.ts$/u, '.js') },
  });
}
