/**
 * Compiles the examples with a demo into dist/, because Node.js strips no types below node_modules.
 * Their relative imports then lead to the built library.
 */
import { join } from 'node:path';

import { build } from 'rolldown';

const ROOT = join(import.meta.dirname, '..');
const PROGRAMS = { peers: ['demo.ts', 'instance.ts'], billing: ['demo.ts', 'worker.ts'] };

export async function buildExample(dist: string): Promise<void> {
  for (const [example, programs] of Object.entries(PROGRAMS)) {
    await build({
      input: programs.map((name) => join(ROOT, 'examples', example, name)),
      platform: 'node',
      tsconfig: false,
      external: ['fastify', 'pg', 'zod', /^\.\.\//u],
      makeAbsoluteExternalsRelative: false,
      output: { dir: join(dist, 'examples', example), paths: (id) => id.replace(/\.ts$/u, '.js') },
    });
  }
}
